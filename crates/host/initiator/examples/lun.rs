//! A process around the service, for suites in other languages: JSON lines in, JSON lines out.
//!
//! Each line of standard input is a request: `{"id": 1, "do": "read", "lun": "a", "lba": 0, "blocks":
//! 8}`. Its answer is `{"id": 1, "ok": …}` or `{"id": 1, "error": "Unreachable", "text": "…"}`, in any
//! order: requests run side by side. What happens to attachments comes between them:
//! `{"lun": "a", "event": "PathDown", "text": "…"}`. At the end of input sessions are cut.
//!
//! `Request` and its parts are the list of requests. Data are hexadecimal; a write may name one byte
//! and a number of blocks instead, and a read with `"brief": true` tells only whether all bytes are the
//! same one. Secrets are read from files.

use std::collections::HashMap;
use std::io::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use initiator::{
    Attach, Chap, Discovery, Initiator, Isid, Login, Lun, LunEvent, Options, Portal, Wish,
};
use iscsi::initiator::{Algorithm, Secret};
use parking_lot::Mutex;
use scsi::reservation::{Key, Type};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::io::{AsyncBufReadExt, BufReader};

/// How to log in.
#[derive(Debug, Deserialize)]
struct Account {
    portals: Vec<SocketAddr>,
    #[serde(default)]
    target: String,
    initiator: String,
    /// Of the ISID; the initiator's name where it is left out.
    seed: Option<String>,
    user: Option<String>,
    secret_file: Option<String>,
    mutual_user: Option<String>,
    mutual_secret_file: Option<String>,
    /// `CHAP_A` numbers, best first; all where it is empty.
    #[serde(default)]
    algorithms: Vec<u8>,
    /// `avoid`, `prefer`, `require`: for headers and data.
    digests: Option<(String, String)>,
}

/// One LUN, and how patient its callers are.
#[derive(Debug, Deserialize)]
struct Attachment {
    /// What it is called in other requests.
    lun: String,
    #[serde(flatten)]
    account: Account,
    #[serde(default)]
    number: u16,
    /// Seconds; none: for ever.
    patience: Option<f64>,
    first_wait: Option<f64>,
    identity: Option<String>,
    key: Option<u64>,
    depth: Option<usize>,
    #[serde(default)]
    predecessor: bool,
    reset: Option<bool>,
    /// Without waiting for the first path.
    #[serde(default)]
    later: bool,
}

/// Requests of the service.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Request {
    /// Whether the process answers, and which I/O driver it has.
    Alive,
    Attach(Box<Attachment>),
    Discover(Box<Account>),
    Luns(Box<Account>),
}

/// A request of one attachment.
#[derive(Debug, Deserialize)]
struct OnLun {
    lun: String,
    #[serde(flatten)]
    verb: Verb,
}

/// What an attachment is asked.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Verb {
    /// Waits for what runs, and logs out.
    Detach,
    /// Cuts the sessions.
    Drop,
    Read {
        lba: u64,
        blocks: u32,
        #[serde(default)]
        brief: bool,
    },
    Write {
        lba: u64,
        /// Hexadecimal; or `byte` and `blocks`.
        data: Option<String>,
        byte: Option<u8>,
        blocks: Option<u32>,
        #[serde(default)]
        fua: bool,
    },
    Flush,
    Unmap {
        runs: Vec<(u64, u32)>,
    },
    WriteSame {
        lba: u64,
        blocks: u32,
        data: String,
        #[serde(default)]
        unmap: bool,
    },
    CompareAndWrite {
        lba: u64,
        compare: String,
        write: String,
    },
    LbaStatus {
        lba: u64,
    },
    Rescan,
    Facts,
    Paths,
    /// Why the handle is dead, if it is.
    Fenced,
    Register {
        old: u64,
        new: u64,
        #[serde(default)]
        aptpl: bool,
    },
    RegisterAndIgnore {
        new: u64,
        #[serde(default)]
        aptpl: bool,
    },
    Reserve {
        key: u64,
        kind: u8,
    },
    Release {
        key: u64,
        kind: u8,
    },
    Clear {
        key: u64,
    },
    Preempt {
        key: u64,
        victim: u64,
        kind: u8,
    },
    PreemptAndAbort {
        key: u64,
        victim: u64,
        kind: u8,
    },
    Keys,
    Reservation,
    FullStatus,
}

/// The name of an error's kind, and its text.
type Failure = (String, String);

fn failed<E: std::fmt::Debug + std::fmt::Display>(error: E) -> Failure {
    (kind_of(&error), error.to_string())
}

/// The first word of a value's debug form: its variant.
fn kind_of(value: &impl std::fmt::Debug) -> String {
    let text = format!("{value:?}");
    let end = text.find(|c: char| !c.is_alphanumeric());
    text[..end.unwrap_or(text.len())].to_owned()
}

fn bad(text: &str) -> Failure {
    ("Request".to_owned(), text.to_owned())
}

fn say(line: &Value) {
    let mut out = std::io::stdout().lock();
    // Who does not listen any more has closed our input as well, which ends us.
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

fn hex(bytes: &[u8]) -> String {
    use std::fmt::Write as _;
    let mut text = String::with_capacity(bytes.len() * 2);
    for byte in bytes {
        let _ = write!(text, "{byte:02x}");
    }
    text
}

fn unhex(text: &str) -> Result<Vec<u8>, Failure> {
    let digits = |at| text.get(at..at + 2).map(|two| u8::from_str_radix(two, 16));
    (0..text.len())
        .step_by(2)
        .map(|at| match digits(at) {
            Some(Ok(byte)) => Ok(byte),
            _ => Err(bad("data are pairs of hexadecimal digits")),
        })
        .collect()
}

fn buffer(bytes: &[u8]) -> ring::SharedBuffer {
    let mut buffer = ring::Buffer::zeroed(bytes.len());
    buffer.copy_from_slice(bytes);
    buffer.share()
}

fn kind(code: u8) -> Result<Type, Failure> {
    Type::from_code(code).ok_or_else(|| bad("there is no such reservation type"))
}

fn secret(path: &str) -> Result<Secret, Failure> {
    let bytes = std::fs::read(path).map_err(|error| bad(&format!("{path}: {error}")))?;
    Ok(Secret::new(bytes.trim_ascii_end().to_vec()))
}

fn wish(word: &str) -> Result<Wish, Failure> {
    match word {
        "avoid" => Ok(Wish::Avoid),
        "prefer" => Ok(Wish::Prefer),
        "require" => Ok(Wish::Require),
        _ => Err(bad("digests are avoided, preferred or required")),
    }
}

impl Account {
    fn isid(&self) -> Isid {
        Isid::from_seed(self.seed.as_ref().unwrap_or(&self.initiator).as_bytes())
    }

    fn chap(&self) -> Result<Option<Chap>, Failure> {
        let (Some(user), Some(file)) = (&self.user, &self.secret_file) else {
            return Ok(None);
        };
        let mutual = match &self.mutual_secret_file {
            Some(file) => Some((self.mutual_user.clone(), secret(file)?)),
            None => None,
        };
        let named = |number: &u8| match number {
            5 => Ok(Algorithm::Md5),
            6 => Ok(Algorithm::Sha1),
            7 => Ok(Algorithm::Sha256),
            8 => Ok(Algorithm::Sha3_256),
            _ => Err(bad("CHAP_A is 5, 6, 7 or 8")),
        };
        Ok(Some(Chap {
            user: user.clone(),
            secret: secret(file)?,
            algorithms: self
                .algorithms
                .iter()
                .map(named)
                .collect::<Result<_, _>>()?,
            mutual,
        }))
    }

    fn login(&self) -> Result<Login, Failure> {
        let portals = self.portals.iter().copied().map(Portal::from).collect();
        let mut login = Login::new(&self.initiator, &self.target, portals, self.isid());
        login.chap = self.chap()?;
        if let Some((header, data)) = &self.digests {
            (login.header_digest, login.data_digest) = (wish(header)?, wish(data)?);
        }
        Ok(login)
    }

    fn discovery(&self) -> Result<Discovery, Failure> {
        Ok(Discovery {
            portal: *self.portals.first().ok_or_else(|| bad("no portal"))?,
            initiator_name: self.initiator.clone(),
            isid: self.isid(),
            chap: self.chap()?,
        })
    }
}

impl Attachment {
    fn wish(&self) -> Result<Attach, Failure> {
        let mut wish = Attach::new(self.account.login()?, self.number);
        wish.patience = self.patience.map(Duration::from_secs_f64);
        if let Some(seconds) = self.first_wait {
            wish.first_wait = Duration::from_secs_f64(seconds);
        }
        wish.identity.clone_from(&self.identity);
        wish.key = self.key.map(Key);
        wish.depth = self.depth.unwrap_or(wish.depth);
        wish.predecessor = self.predecessor;
        wish.reset = self.reset.unwrap_or(true);
        Ok(wish)
    }
}

/// The service and its attachments by name.
struct Driver {
    service: Initiator,
    luns: Mutex<HashMap<String, Lun>>,
}

impl Driver {
    async fn run(&self, request: Value) -> Result<Value, Failure> {
        let unread = |error: serde_json::Error| bad(&error.to_string());
        let word = request
            .get("do")
            .and_then(Value::as_str)
            .unwrap_or_default();
        if ["alive", "attach", "discover", "luns"].contains(&word) {
            return self
                .serve(serde_json::from_value(request).map_err(unread)?)
                .await;
        }
        let request: OnLun = serde_json::from_value(request).map_err(unread)?;
        let name = request.lun;
        let ends = matches!(request.verb, Verb::Detach | Verb::Drop);
        let found = {
            let mut luns = self.luns.lock();
            if ends {
                luns.remove(&name)
            } else {
                luns.get(&name).cloned()
            }
        };
        let lun = found.ok_or_else(|| bad("there is no such attachment"))?;
        match request.verb {
            Verb::Detach => {
                lun.detach().await;
                Ok(Value::Null)
            }
            Verb::Drop => Ok(Value::Null),
            verb => on_blocks(&lun, verb).await,
        }
    }

    async fn serve(&self, request: Request) -> Result<Value, Failure> {
        match request {
            Request::Alive => {
                let driver = self.service.driver().map(|kind| format!("{kind:?}"));
                Ok(json!({"driver": driver}))
            }
            Request::Attach(wish) => self.attach(&wish).await,
            Request::Discover(account) => {
                let found = self.service.discover(&account.discovery()?).await;
                let told = found.map_err(failed)?.into_iter().map(|found| {
                    let portals = found.portals.iter().map(|portal| {
                        json!({"address": portal.address.to_string(), "group": portal.group})
                    });
                    json!({"target": found.target_name, "portals": portals.collect::<Vec<_>>()})
                });
                Ok(told.collect())
            }
            Request::Luns(account) => {
                let found = self.service.report_luns(&account.login()?).await;
                let told = found.map_err(failed)?.into_iter().map(|lun| {
                    json!({"lun": lun.lun, "number": lun.number, "type": lun.device_type,
                        "identity": lun.identity, "serial": lun.serial, "size": lun.size})
                });
                Ok(told.collect())
            }
        }
    }

    async fn attach(&self, attachment: &Attachment) -> Result<Value, Failure> {
        let wish = attachment.wish()?;
        let lun = if attachment.later {
            self.service.attach_later(wish)
        } else {
            self.service.attach(wish).await
        };
        let lun = lun.map_err(failed)?;
        let (mut events, told) = (lun.events(), attachment.lun.clone());
        tokio::spawn(async move {
            loop {
                match events.recv().await {
                    Ok(event) => tell(&told, &event),
                    Err(tokio::sync::broadcast::error::RecvError::Lagged(missed)) => {
                        say(&json!({"lun": told, "event": "Lagged", "text": missed}));
                    }
                    Err(_) => return,
                }
            }
        });
        let facts = facts(&lun);
        self.luns.lock().insert(attachment.lun.clone(), lun);
        Ok(facts)
    }
}

async fn on_blocks(lun: &Lun, verb: Verb) -> Result<Value, Failure> {
    match verb {
        Verb::Read { lba, blocks, brief } => {
            let data = lun.read(lba, blocks).await.map_err(failed)?;
            let first = data.first().copied();
            let same = first.filter(|first| data.iter().all(|byte| byte == first));
            let data = (!brief).then(|| hex(&data));
            Ok(json!({"data": data, "same": same}))
        }
        Verb::Write {
            lba,
            data,
            byte,
            blocks,
            fua,
        } => {
            let bytes = match (data, byte, blocks) {
                (Some(data), _, _) => unhex(&data)?,
                (None, Some(byte), Some(blocks)) => {
                    vec![byte; blocks as usize * lun.facts().block as usize]
                }
                _ => return Err(bad("a write has data, or a byte and blocks")),
            };
            let range = 0..bytes.len();
            done(lun.write(lba, buffer(&bytes), range, fua).await)
        }
        Verb::Flush => done(lun.flush().await),
        Verb::Unmap { runs } => done(lun.unmap(&runs).await),
        Verb::WriteSame {
            lba,
            blocks,
            data,
            unmap,
        } => {
            let block = buffer(&unhex(&data)?);
            done(lun.write_same(lba, blocks, block, unmap).await)
        }
        Verb::CompareAndWrite {
            lba,
            compare,
            write,
        } => {
            let data = [unhex(&compare)?, unhex(&write)?].concat();
            done(lun.compare_and_write(lba, buffer(&data)).await)
        }
        Verb::LbaStatus { lba } => {
            let runs = lun.lba_status(lba).await.map_err(failed)?;
            let runs = runs
                .iter()
                .map(|run| json!([run.lba, run.blocks, run.mapped]));
            Ok(runs.collect())
        }
        Verb::Rescan => lun.rescan().await.map(|_| facts(lun)).map_err(failed),
        Verb::Facts => Ok(facts(lun)),
        Verb::Paths => Ok(lun.paths().iter().map(path).collect()),
        Verb::Fenced => Ok(json!(lun.fenced().map(|fence| kind_of(&fence)))),
        verb => on_reservations(lun, verb).await,
    }
}

async fn on_reservations(lun: &Lun, verb: Verb) -> Result<Value, Failure> {
    let reservations = lun.reservations();
    match verb {
        Verb::Register { old, new, aptpl } => {
            done(reservations.register(Key(old), Key(new), aptpl).await)
        }
        Verb::RegisterAndIgnore { new, aptpl } => {
            done(reservations.register_and_ignore(Key(new), aptpl).await)
        }
        Verb::Reserve { key, kind: code } => {
            done(reservations.reserve(Key(key), kind(code)?).await)
        }
        Verb::Release { key, kind: code } => {
            done(reservations.release(Key(key), kind(code)?).await)
        }
        Verb::Clear { key } => done(reservations.clear(Key(key)).await),
        Verb::Preempt {
            key,
            victim,
            kind: code,
        } => {
            let (key, victim) = (Key(key), Key(victim));
            done(reservations.preempt(key, victim, kind(code)?).await)
        }
        Verb::PreemptAndAbort {
            key,
            victim,
            kind: code,
        } => {
            let (key, victim) = (Key(key), Key(victim));
            let kind = kind(code)?;
            done(reservations.preempt_and_abort(key, victim, kind).await)
        }
        Verb::Keys => {
            let keys = reservations.read_keys().await.map_err(failed)?;
            let list: Vec<u64> = keys.keys.iter().map(|key| key.0).collect();
            Ok(json!({"generation": keys.generation, "keys": list}))
        }
        Verb::Reservation => {
            let holder = reservations.read_reservation().await.map_err(failed)?;
            let held = holder.reservation.map(|(key, kind)| (key.0, kind.code()));
            Ok(json!({"generation": holder.generation, "held": held}))
        }
        Verb::FullStatus => {
            let status = reservations.read_full_status().await.map_err(failed)?;
            let list = status.registrants.iter().map(|entry| {
                let port = entry.port.as_ref();
                json!({"key": entry.key.0, "holds": entry.holds.map(Type::code),
                    "name": port.map(|port| port.name.clone()),
                    "isid": port.and_then(|port| port.isid).map(|isid| hex(&isid))})
            });
            let list: Vec<Value> = list.collect();
            Ok(json!({"generation": status.generation, "registrants": list}))
        }
        _ => Err(bad("not a request")),
    }
}

fn done(result: Result<(), initiator::OpError>) -> Result<Value, Failure> {
    result.map(|()| Value::Null).map_err(failed)
}

fn facts(lun: &Lun) -> Value {
    let facts = lun.facts();
    json!({
        "identity": facts.identity, "serial": facts.serial, "vendor": facts.vendor,
        "product": facts.product, "revision": facts.revision, "type": facts.device_type,
        "blocks": facts.blocks, "block": facts.block, "physical_block": facts.physical_block,
        "transfer_max": facts.transfer_max, "thin": facts.thin, "unmap": facts.unmap,
        "write_same_max": facts.write_same_max, "write_cache": facts.write_cache,
        "compare_and_write_max": facts.compare_and_write_max, "read_only": facts.read_only,
    })
}

fn path(path: &initiator::PathStatus) -> Value {
    json!({
        "path": path.path, "portal": path.portal.to_string(), "home": path.home.to_string(),
        "isid": path.isid.to_string(), "group": path.group, "state": path.state.to_string(),
        "access": path.access.map(|access| format!("{access:?}")), "digests": path.digests,
        "latency": path.latency.as_secs_f64(), "in_flight": path.in_flight,
        "commands": path.commands, "bytes_read": path.bytes_read,
        "bytes_written": path.bytes_written, "replays": path.replays, "losses": path.losses,
        "trouble": path.trouble,
    })
}

fn tell(lun: &str, event: &LunEvent) {
    say(&json!({"lun": lun, "event": kind_of(event), "text": format!("{event:?}")}));
}

async fn answer(driver: Arc<Driver>, id: Value, request: Value) {
    let outcome = driver.run(request).await;
    say(&match outcome {
        Ok(value) => json!({"id": id, "ok": value}),
        Err((kind, text)) => json!({"id": id, "error": kind, "text": text}),
    });
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let service = Initiator::start(&Options::default())?;
    let driver = Arc::new(Driver {
        service,
        luns: Mutex::default(),
    });
    let mut lines = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match serde_json::from_str::<Value>(&line) {
            Ok(request) => {
                let id = request.get("id").cloned().unwrap_or_default();
                tokio::spawn(answer(Arc::clone(&driver), id, request));
            }
            Err(error) => say(&json!({"id": null, "error": "Request", "text": error.to_string()})),
        }
    }
    Ok(())
}
