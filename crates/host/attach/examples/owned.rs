//! One cluster disk of a host, for suites in other languages: what a node's service does with it.
//!
//! `owned PROGRAM DIRECTORY` reads requests, a JSON line each, and answers each with one, in order:
//! `{"do": "claim", …}` (`Wish` has its fields), `{"do": "raise"}`, `{"do": "abandon"}`, and with an
//! `epoch` `look`, `give_back` and `drop_now`. An answer is `{"ok": …, "seconds": …}` or `{"error": …,
//! "next_step": …, "lasting": …, "seconds": …}`. The disk outlives the end of input.

use std::io::{BufRead, Write};
use std::net::SocketAddr;
use std::time::Duration;

use attach::owned::{Claim, Claimed, Owned};
use attach::wanted::Secrets;
use attach::{Owner, Refusal};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;

/// What is claimed.
#[derive(Deserialize)]
struct Wish {
    initiator: String,
    target: String,
    lun: u16,
    portals: Vec<SocketAddr>,
    identity: String,
    /// The reservation key.
    key: u64,
    /// How long the claim may take, in seconds.
    within: f64,
    user: Option<String>,
    secret: Option<String>,
    /// It is for a virtual machine.
    #[serde(default)]
    machine: bool,
}

#[derive(Deserialize)]
#[serde(tag = "do", rename_all = "snake_case")]
enum Request {
    Claim(Wish),
    Raise,
    Abandon,
    Look { epoch: u64 },
    GiveBack { epoch: u64 },
    DropNow { epoch: u64 },
}

struct Host {
    disk: Owned,
    claimed: Option<Claimed>,
}

impl Host {
    async fn claim(&mut self, wish: Wish) -> Result<Value, Refusal> {
        let secrets = Secrets {
            secret: wish.secret,
            mutual: None,
        };
        let claim = Claim {
            id: "disk".to_owned(),
            initiator: wish.initiator,
            target: wish.target,
            lun: wish.lun,
            portals: wish.portals,
            user: wish.user,
            identity: wish.identity,
            owner: Owner(wish.key),
            machine: wish.machine,
            gated: false,
            read_only: false,
            temporary: false,
            timeout: 10,
        };
        let within = Duration::from_secs_f64(wish.within);
        self.claimed = Some(self.disk.claim(&claim, secrets, within).await?);
        Ok(Value::Null)
    }

    async fn done(&mut self, request: Request) -> Result<Value, Refusal> {
        match request {
            Request::Claim(wish) => self.claim(wish).await,
            Request::Raise => match self.claimed.take() {
                Some(claimed) => Ok(json!(claimed.raise().await?)),
                None => Ok(Value::Null),
            },
            Request::Abandon => {
                self.claimed = None;
                Ok(Value::Null)
            }
            Request::Look { epoch } => Ok(json!(self.disk.look(epoch).await?)),
            Request::GiveBack { epoch } => Ok(json!(self.disk.give_back(epoch).await?)),
            Request::DropNow { epoch } => Ok(json!(self.disk.drop_now(epoch).await?)),
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut words = std::env::args_os().skip(1);
    let (Some(program), Some(directory)) = (words.next(), words.next()) else {
        return Err("usage: owned PROGRAM DIRECTORY".into());
    };
    let mut host = Host {
        disk: Owned::new(directory.into(), program.into()),
        claimed: None,
    };
    for line in std::io::stdin().lock().lines() {
        let request = serde_json::from_str(&line?)?;
        let began = Instant::now();
        let done = host.done(request).await;
        let seconds = began.elapsed().as_secs_f64();
        let answer = match done {
            Ok(value) => json!({"ok": value, "seconds": seconds}),
            Err(refusal) => json!({
                "error": refusal.what, "next_step": refusal.next_step, "lasting": refusal.lasting,
                "seconds": seconds
            }),
        };
        let mut out = std::io::stdout().lock();
        writeln!(out, "{answer}")?;
        out.flush()?;
    }
    Ok(())
}
