//! A service that answers what a test tells it to, for requests that need several hosts.

use std::io::{BufRead, BufReader, Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::process::Command;
use std::sync::{Arc, Mutex};

use serde_json::Value;
use tempfile::TempDir;
use tokio_tungstenite::tungstenite::handshake::derive_accept_key;
use tokio_tungstenite::tungstenite::protocol::Role;
use tokio_tungstenite::tungstenite::{Message, WebSocket};

use crate::harness::{Done, run_with, sanctum};

/// What was asked: `POST /cluster/nodes?force=true` and its body.
pub(crate) type Asked = (String, Value);

/// A socket with somebody behind it, until the test ends.
pub(crate) struct Fake {
    home: TempDir,
    asked: Arc<Mutex<Vec<Asked>>>,
}

impl Fake {
    /// Answers each request with what `answer` makes of it: a status and a body. With 101 a WebSocket begins, and the body is what
    /// is said there ([`talk`]).
    pub(crate) fn new(answer: impl FnMut(&str, &Value) -> (u16, Value) + Send + 'static) -> Self {
        let home = tempfile::tempdir().expect("a temporary directory");
        let listener = UnixListener::bind(home.path().join("api.sock")).expect("a socket");
        let asked = Arc::new(Mutex::new(Vec::new()));
        let (seen, mut answer) = (Arc::clone(&asked), answer);
        std::thread::spawn(move || {
            // One exchange a connection, one connection at a time: the command line asks like that.
            for stream in listener.incoming().map_while(Result::ok) {
                let Some(((what, body), key)) = request(&stream) else {
                    continue;
                };
                let (status, answer) = answer(&what, &body);
                seen.lock().expect("no panic").push((what, body));
                match status {
                    101 => talk(stream, &key, &answer, &seen),
                    _ => respond(stream, status, &answer.to_string()),
                }
            }
        });
        Self { home, asked }
    }

    /// `sanctum` with these words, talking to this service.
    pub(crate) fn command(&self, words: &str) -> Command {
        let mut command = sanctum(words);
        command.env("SANCTUM_SOCKET", self.home.path().join("api.sock"));
        command
    }

    /// Runs `sanctum` with these words, and this on standard input.
    pub(crate) fn run(&self, words: &str, input: &str) -> Done {
        run_with(&mut self.command(words), input)
    }

    /// What was asked since the last time.
    pub(crate) fn asked(&self) -> Vec<Asked> {
        std::mem::take(&mut self.asked.lock().expect("no panic"))
    }

    /// A place for files.
    pub(crate) fn scratch(&self, name: &str) -> std::path::PathBuf {
        self.home.path().join(name)
    }
}

/// What is asked, and the key of a WebSocket.
fn request(stream: &UnixStream) -> Option<(Asked, String)> {
    let mut input = BufReader::new(stream);
    let mut line = String::new();
    input.read_line(&mut line).ok()?;
    let mut words = line.split_whitespace();
    let (method, path) = (words.next()?, words.next()?);
    let what = format!("{method} {}", path.strip_prefix("/api/v1")?);
    let (mut length, mut key) = (0, String::new());
    loop {
        let mut header = String::new();
        input.read_line(&mut header).ok()?;
        let Some((name, value)) = header.trim().split_once(':') else {
            break;
        };
        match name.to_lowercase().as_str() {
            "content-length" => length = value.trim().parse().ok()?,
            "sec-websocket-key" => value.trim().clone_into(&mut key),
            _ => {}
        }
    }
    let mut body = vec![0; length];
    input.read_exact(&mut body).ok()?;
    let body = serde_json::from_slice(&body).unwrap_or_default();
    Some(((what, body), key))
}

fn respond(mut stream: UnixStream, status: u16, body: &str) {
    let head = format!(
        "HTTP/1.1 {status} -\r\ncontent-type: application/json\r\ncontent-length: {}\r\n\
         connection: close\r\n\r\n",
        body.len()
    );
    // Whoever asked may be gone already.
    let _ = stream.write_all((head + body).as_bytes());
}

/// A WebSocket. `says` what goes there first; then it ends, or `stays` until the other side has left, whose words are noted.
fn talk(mut stream: UnixStream, key: &str, how: &Value, seen: &Mutex<Vec<Asked>>) {
    let accept = derive_accept_key(key.as_bytes());
    let head = format!(
        "HTTP/1.1 101 -\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-accept: {accept}\r\n\r\n"
    );
    stream.write_all(head.as_bytes()).expect("somebody asks");
    let mut socket = WebSocket::from_raw_socket(stream, Role::Server, None);
    let says = how["says"].as_str().expect("a text");
    let says = Message::Binary(says.as_bytes().to_vec().into());
    socket.send(says).expect("somebody listens");
    while how["stays"] == true
        && let Ok(message) = socket.read()
    {
        if let Message::Binary(typed) = message {
            let typed = String::from_utf8_lossy(&typed).into_owned();
            let noted = ("typed".to_owned(), typed.into());
            seen.lock().expect("no panic").push(noted);
        }
    }
}
