//! Tells an iSNS server of the portals and targets that are served, and keeps that true.
//!
//! One connection for each time that there is something to say: after a change, and again and again before the
//! registration ends, for a server that was started anew may have forgotten all of it. Nothing else waits for the server.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use iscsi::isns::{Answer, AnswerError, Entity, HEADER_LEN, Portal, Registered, Request, Target};
use parking_lot::Mutex;
use san_config::access::advertised_address;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::config::{Config, Isns};
use crate::info::IsnsInfo;
use crate::limits;
use crate::notice::Notice;
use crate::service::{Inner, Service};

/// What the service has to do with a name server.
#[derive(Debug, Default)]
pub(crate) struct Registrar {
    /// There may be something new to tell.
    news: Arc<Notify>,
    /// What a server has from us; held while it is spoken to.
    told: tokio::sync::Mutex<Option<Told>>,
    /// Which one was spoken to last, and how that went; `None` before the first try.
    last: Mutex<Option<(SocketAddr, Result<(), String>)>>,
}

/// What a server has from us.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Told {
    server: SocketAddr,
    entity: Entity,
    /// Seconds without a word after which it forgets, as far as it has said; 0: never.
    period: u32,
}

/// Why a server was not told.
#[derive(Debug, thiserror::Error)]
enum TellError {
    #[error("no response within {} s", limits::ISNS_TIME_MAX.as_secs())]
    Silent,
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Answer(#[from] AnswerError),
}

impl Registrar {
    /// The configuration is another one.
    pub(crate) fn look(&self) {
        self.news.notify_one();
    }
}

impl Service {
    /// The name server of the configuration, and whether it knows of this host.
    pub fn isns(&self) -> Option<IsnsInfo> {
        let isns = self.config().isns.clone()?;
        let last = self.inner.isns.last.lock().clone();
        let last = last.filter(|(server, _)| *server == isns.server);
        let last = last.map(|(_, result)| result);
        Some(IsnsInfo {
            entity: entity_name(&isns),
            server: isns.server,
            registered: last == Some(Ok(())),
            reason: last.and_then(Result::err),
        })
    }

    /// Ends with the service.
    pub(crate) async fn keep_registered(inner: Weak<Inner>) {
        let mut wait = Duration::ZERO;
        loop {
            let Some(news) = inner.upgrade().map(|inner| Arc::clone(&inner.isns.news)) else {
                return;
            };
            // Either is a reason to look.
            let _ = timeout(wait, news.notified()).await;
            let Some(inner) = inner.upgrade() else { return };
            wait = Self { inner }.register().await;
        }
    }

    /// Tells the server what there is to tell, and how soon to come again.
    async fn register(&self) -> Duration {
        let mut told = self.inner.isns.told.lock().await;
        if self.inner.stopping.load(Ordering::Acquire) {
            return limits::ISNS_AGAIN_MAX;
        }
        let config = self.config();
        let wanted = config.isns.as_ref();
        let moved = |told: &Told| {
            wanted.is_none_or(|isns| {
                isns.server != told.server || entity_name(isns) != told.entity.name
            })
        };
        if told.as_ref().is_some_and(moved)
            && let Some(old) = told.take()
        {
            forget(&old).await;
        }
        let Some(isns) = wanted else {
            *self.inner.isns.last.lock() = None;
            return limits::ISNS_AGAIN_MAX;
        };
        let done = timeout(limits::ISNS_TIME_MAX, tell(&config, isns, told.as_ref())).await;
        let done = done.unwrap_or(Err(TellError::Silent));
        let (result, wait) = match done {
            Ok(now) => {
                let wait = again(now.period);
                *told = Some(now);
                (Ok(()), wait)
            }
            Err(error) => (Err(error.to_string()), limits::ISNS_RETRY),
        };
        self.note_registered(isns.server, result);
        wait
    }

    /// Events tell of changes alone.
    fn note_registered(&self, server: SocketAddr, result: Result<(), String>) {
        let last = (server, result.clone());
        let before = self.inner.isns.last.lock().replace(last);
        let is_news = |(old, before): (SocketAddr, Result<(), String>)| {
            old != server || before.is_ok() != result.is_ok()
        };
        if before.is_none_or(is_news) {
            self.shared().tell(match result {
                Ok(()) => Notice::IsnsRegistered { server },
                Err(reason) => Notice::IsnsFailed { server, reason },
            });
        }
    }

    /// The service stops: initiators shall not look for it here.
    pub(crate) async fn deregister(&self) {
        if let Some(told) = self.inner.isns.told.lock().await.take() {
            forget(&told).await;
        }
    }
}

/// Seldom enough to cost nothing, and thrice before the server forgets.
fn again(period: u32) -> Duration {
    let period = match period {
        0 => limits::ISNS_AGAIN_MAX,
        seconds => Duration::from_secs(seconds.into()) / 3,
    };
    period.clamp(limits::ISNS_RETRY / 10, limits::ISNS_AGAIN_MAX)
}

fn entity_name(isns: &Isns) -> String {
    let host = || {
        let system = rustix::system::uname();
        system.nodename().to_string_lossy().into_owned()
    };
    isns.entity.clone().unwrap_or_else(host)
}

/// What is served, as somebody sees it who is reached from a local address.
fn entity(config: &Config, isns: &Isns, local: IpAddr) -> Entity {
    let enabled = config.portals.iter().filter(|portal| portal.enabled);
    let reached = enabled.filter_map(|portal| Some((portal, advertised_address(portal, local)?)));
    let reached: Vec<_> = reached.collect();
    let target = |target: &crate::config::Target| Target {
        name: target.name.clone(),
        alias: target.alias.clone(),
        groups: reached
            .iter()
            .map(|(portal, _)| {
                target
                    .answers_on(&portal.name)
                    .then(|| config.group_tag(target, portal.group))
            })
            .collect(),
    };
    let portal = |(portal, address): &(&crate::config::Portal, SocketAddr)| Portal {
        address: *address,
        name: portal.name.clone(),
    };
    Entity {
        name: entity_name(isns),
        portals: reached.iter().map(portal).collect(),
        targets: config.targets.iter().map(target).collect(),
    }
}

async fn tell(config: &Config, isns: &Isns, told: Option<&Told>) -> Result<Told, TellError> {
    let mut stream = TcpStream::connect(isns.server).await?;
    let entity = entity(config, isns, stream.local_addr()?.ip());
    // What a server has of an earlier process, or has from us and is not there any more, goes first.
    let gone = |told: &Told| {
        let old = &told.entity;
        let targets = |it: &Entity| {
            it.targets
                .iter()
                .map(|it| it.name.clone())
                .collect::<Vec<_>>()
        };
        let kept = targets(&entity);
        old.portals != entity.portals || !targets(old).iter().all(|name| kept.contains(name))
    };
    if entity.targets.is_empty() {
        // Nobody is left to speak for the entity but those that it had.
        if let Some(request) = told.and_then(|told| told.entity.deregistration()) {
            ask(&mut stream, &request).await?;
        }
    }
    let mut period = told.map_or(0, |told| told.period);
    for request in entity.registration(told.is_none_or(gone)) {
        // Not every answer has it.
        match ask(&mut stream, &request).await?.period {
            0 => {}
            said => period = said,
        }
    }
    Ok(Told {
        server: isns.server,
        entity,
        period,
    })
}

/// Takes away what a server has; where it cannot be reached it forgets by itself.
async fn forget(told: &Told) {
    let Some(request) = told.entity.deregistration() else {
        return;
    };
    let asked = async {
        let mut stream = TcpStream::connect(told.server).await?;
        ask(&mut stream, &request).await
    };
    let asked = timeout(limits::ISNS_TIME_MAX, asked).await;
    if let Err(error) = asked.unwrap_or(Err(TellError::Silent)) {
        tracing::info!(server = %told.server, %error, "cannot deregister this host from the iSNS server");
    }
}

async fn ask(stream: &mut TcpStream, request: &Request) -> Result<Registered, TellError> {
    stream.write_all(&request.bytes).await?;
    let mut answer = Answer::to(request);
    loop {
        let mut header = [0; HEADER_LEN];
        stream.read_exact(&mut header).await?;
        let mut payload = vec![0; answer.header(&header)?];
        stream.read_exact(&mut payload).await?;
        if let Some(registered) = answer.payload(&payload)? {
            return Ok(registered);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_is_told_again_before_it_forgets() {
        assert_eq!(again(0), limits::ISNS_AGAIN_MAX);
        assert_eq!(again(u32::MAX), limits::ISNS_AGAIN_MAX);
        assert_eq!(again(60), Duration::from_secs(20));
        assert_eq!(again(1), limits::ISNS_RETRY / 10);
    }
}
