//! A machine whose guest is here before all of its memory is (post-copy), with somebody who plays its QEMU.

use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{UnixListener, UnixStream};
use vm::setup::sockets;

use super::machines::machine;
use crate::moves::guest;
use crate::testing::{World, place};

/// Memory comes to it until it is asked for the second time. It listens to one client at a time, and another one stands behind the
/// first.
async fn qemu(listener: UnixListener, socket: PathBuf) {
    let mut stands = ["postcopy-active", "completed"].into_iter();
    let mut others = Vec::new();
    loop {
        let (client, _) = listener.accept().await.unwrap();
        others.push(UnixStream::connect(&socket).await.unwrap());
        let (asked, mut answers) = client.into_split();
        let mut asked = BufReader::new(asked).lines();
        let version = json!({"qemu": {"major": 10, "minor": 0, "micro": 2}});
        let greeting = json!({"QMP": {"version": version, "capabilities": []}});
        let mut line = format!("{greeting}\n");
        loop {
            answers.write_all(line.as_bytes()).await.unwrap();
            let Ok(Some(asked)) = asked.next_line().await else {
                break;
            };
            let command: Value = serde_json::from_str(&asked).unwrap();
            let answer = match command["execute"] == "query-migrate" {
                true => json!({"status": stands.next()}),
                false => json!({}),
            };
            let answer = json!({"return": answer, "id": command["id"]});
            line = format!("{answer}\n");
        }
    }
}

/// Whoever moves it on waits for the same socket, and has it as soon as all is here. That is no reason to end it.
#[tokio::test]
async fn a_machine_that_is_to_move_on_at_once_is_left_alone() {
    let (world, at) = (World::new(), place("machine"));
    let host = &world.host.0;
    host.records.begin(&machine()).unwrap();
    let directory = guest(&machine()).unwrap().directory(host);
    fs::create_dir(&directory).unwrap();
    let socket = directory.join(sockets::MOVES);
    tokio::spawn(qemu(UnixListener::bind(&socket).unwrap(), socket));
    let family = host.family(&at);
    let mut process = family.command(Path::new("/bin/sleep"));
    process.arg("600");
    family.start(process, &host.log(&at)).unwrap();
    world.host.gather(&at).await;
    assert!(family.is_alive());
    family.kill().await.unwrap();
}
