//! Talks to the agent in a guest, where one runs (Debian's package `qemu-guest-agent`).
//!
//! What it says is the guest's word. It is waited for no longer than [`limits::AGENT_TIME`], and nothing depends on it.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher as _, Hasher as _};
use std::io;
use std::net::IpAddr;
use std::path::Path;

use cluster::guest::Inside;
use cluster::model::Millis;
use qmp::agent::{
    self, Answers, HostName, Interface, MARK, QueryInterfaces, QuerySystem, QueryTime, SetTime,
    ShutDown, Sync,
};
use qmp::command::Unexpected;
use qmp::{Command, Malformed, Refusal};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::limits;
use crate::owner::reach;

#[cfg(test)]
mod tests;

/// Why a guest's agent does not do something.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// There is none, or it does not speak.
    #[error(
        "the guest agent did not respond within {} s: check that qemu-guest-agent is running in the guest",
        limits::AGENT_TIME.as_secs()
    )]
    Silent,
    /// The connection is gone.
    #[error("the connection to the guest agent was closed")]
    Ended(#[source] io::Error),
    /// It says too much.
    #[error("invalid response from the guest agent: {0}")]
    Malformed(#[from] Malformed),
    /// It does not do that.
    #[error("the guest agent rejected {command}: {refusal}")]
    Refused {
        /// What.
        command: &'static str,
        /// Its reason.
        refusal: Refusal,
    },
    /// It says something else.
    #[error("invalid response from the guest agent: {0}")]
    Unexpected(#[from] Unexpected),
}

/// A connection to an agent.
#[derive(Debug)]
pub struct Agent {
    stream: UnixStream,
    answers: Answers,
}

impl Agent {
    /// Connects to the agent behind a socket. Waits for as long as it takes: where there is none, for ever.
    ///
    /// # Errors
    /// See [`AgentError`].
    #[boxed::future]
    pub async fn connect(socket: &Path) -> Result<Self, AgentError> {
        let stream = reach(socket).await.map_err(AgentError::Ended)?;
        let answers = Answers::default();
        let mut agent = Self { stream, answers };
        // Not that of somebody whose answer is still under way.
        let chance = RandomState::new().build_hasher().finish() >> 33;
        let id = u32::try_from(chance).unwrap_or_default();
        agent.say(&[MARK]).await?;
        agent.say(agent::line(&Sync { id }).as_bytes()).await?;
        while agent.answer().await? != Ok(id.into()) {}
        Ok(agent)
    }

    /// Has something done.
    ///
    /// # Errors
    /// See [`AgentError`].
    pub async fn ask<C: Command>(&mut self, command: &C) -> Result<C::Answer, AgentError> {
        self.say(agent::line(command).as_bytes()).await?;
        let answer = self.answer().await?;
        let answer = answer.map_err(|refusal| AgentError::Refused {
            command: C::NAME,
            refusal,
        })?;
        Ok(C::answer(answer)?)
    }

    async fn say(&mut self, bytes: &[u8]) -> Result<(), AgentError> {
        let said = self.stream.write_all(bytes).await;
        said.map_err(AgentError::Ended)
    }

    async fn answer(&mut self) -> Result<Result<serde_json::Value, Refusal>, AgentError> {
        let mut buffer = [0; 4096];
        loop {
            if let Some(answer) = self.answers.next() {
                return Ok(answer);
            }
            let got = self.stream.read(&mut buffer).await;
            match got.map_err(AgentError::Ended)? {
                0 => return Err(AgentError::Ended(io::ErrorKind::UnexpectedEof.into())),
                got => self.answers.push(&buffer[..got])?,
            }
        }
    }

    /// By how many milliseconds the guest's clock is behind.
    async fn behind(&mut self, clock: fn() -> Millis) -> Result<i64, AgentError> {
        let theirs = self.ask(&QueryTime {}).await? / 1_000_000;
        Ok(signed(clock()).saturating_sub(theirs))
    }
}

fn signed(time: Millis) -> i64 {
    i64::try_from(time).unwrap_or(i64::MAX)
}

/// Asks the guest's agent to shut the guest down. The agent does not confirm that.
///
/// # Errors
/// See [`AgentError`].
pub(crate) async fn shut_down(socket: &Path) -> Result<(), AgentError> {
    let asks = async {
        let mut agent = Agent::connect(socket).await?;
        agent.say(agent::line(&ShutDown {}).as_bytes()).await
    };
    timeout(limits::AGENT_TIME, asks)
        .await
        .unwrap_or(Err(AgentError::Silent))
}

/// What a guest says of itself. What it does not tell is left out.
///
/// # Errors
/// See [`AgentError`].
#[boxed::future]
pub async fn inside(socket: &Path) -> Result<Inside, AgentError> {
    let asks = async {
        let mut agent = Agent::connect(socket).await?;
        let name = told(agent.ask(&HostName {}).await)?;
        let system = told(agent.ask(&QuerySystem {}).await)?;
        let interfaces = told(agent.ask(&QueryInterfaces {}).await)?;
        let system = match system.pretty_name.is_empty() {
            true => system.name,
            false => system.pretty_name,
        };
        Ok(Inside {
            name: clean(&name.host_name),
            system: clean(&system),
            addresses: addresses(&interfaces),
        })
    };
    let asked = timeout(limits::AGENT_TIME, asks).await;
    asked.map_err(|_| AgentError::Silent)?
}

/// Not every agent knows every command, and some are told not to obey them.
fn told<T: Default>(answer: Result<T, AgentError>) -> Result<T, AgentError> {
    match answer {
        Err(AgentError::Refused { .. } | AgentError::Unexpected(_)) => Ok(T::default()),
        answer => answer,
    }
}

/// A guest's text, fit for a page and for a terminal.
fn clean(text: &str) -> String {
    let letters = text.chars().filter(|letter| !letter.is_control());
    letters.take(limits::AGENT_TEXT_MAX).collect()
}

/// Those by which others may reach it.
fn addresses(interfaces: &[Interface]) -> Vec<IpAddr> {
    let all = interfaces.iter().flat_map(|one| &one.ip_addresses);
    let all = all.filter_map(|one| one.ip_address.parse::<IpAddr>().ok());
    let of_every_host = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.is_loopback() || address.is_link_local(),
        IpAddr::V6(address) => address.is_loopback() || address.is_unicast_link_local(),
    };
    let all = all.filter(|address| !of_every_host(address));
    all.take(limits::AGENT_ADDRESSES_MAX).collect()
}

/// Sets a guest's clock by ours; by how many milliseconds it was behind.
///
/// # Errors
/// See [`AgentError`].
#[boxed::future]
pub async fn set_clock(socket: &Path, clock: fn() -> Millis) -> Result<i64, AgentError> {
    let sets = async {
        let mut agent = Agent::connect(socket).await?;
        let was = agent.behind(clock).await?;
        if was.abs() < limits::CLOCK_SLACK {
            return Ok(was);
        }
        let time = signed(clock()).saturating_mul(1_000_000);
        let set = agent.ask(&SetTime { time }).await;
        // An agent that cannot set the machine's own clock, too, says that it has failed, and has set that of the system.
        match set {
            Err(AgentError::Refused { .. }) if agent.behind(clock).await?.abs() < was.abs() => {}
            set => drop(set?),
        }
        Ok(was)
    };
    let set = timeout(limits::AGENT_TIME, sets).await;
    set.map_err(|_| AgentError::Silent)?
}
