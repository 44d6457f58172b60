//! Keeps what runs like what the settings say: listeners, whom the client asks, and what is told of it.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use boxed::{JoinHandle, JoinSet};
use tokio::time::sleep;

use super::{Inner, Refused, Running, Shown, uncertified, unkept};
use crate::branch::Way;
use crate::caches::HostedCaches;
use crate::causes::with_causes;
use crate::certificate::Certificate;
use crate::config::{Config, Mode};
use crate::discovery::{self, Discovery};
use crate::dnssd::Announced;
use crate::hosted::HostedCache;
use crate::limits;
use crate::status::{Listens, Notice, Purpose, SmbStatus, Trouble};
use crate::wanted::{Wanted, on_battery, own_addresses, trouble_of, unknown_to_itself, wanted};
use crate::web::{Listening, Uploads};

/// Keeps what runs like what is wanted, and the store in order, until the service is gone.
pub(super) async fn tend(service: Weak<Inner>) {
    let (mut turn, mut tidying) = (0_u32, None::<JoinHandle<()>>);
    loop {
        sleep(limits::STORE_SYNC_EVERY).await;
        let Some(inner) = service.upgrade() else {
            return;
        };
        turn = turn.wrapping_add(1);
        let tidy = turn.is_multiple_of(limits::TIDY_EVERY);
        // A disk that hangs stops nothing else.
        if tidying.as_ref().is_none_or(JoinHandle::is_finished) {
            let store = inner.parts.engine.store.clone();
            tidying = Some(boxed::spawn_blocking(move || {
                let synced = store.sync();
                let done = synced.and_then(|()| if tidy { store.tidy() } else { Ok(()) });
                if let Err(error) = done {
                    tracing::warn!(%error, "cache maintenance failed");
                }
            }));
        }
        if tidy {
            inner.parts.content.tidy().await;
        }
        if turn.is_multiple_of(limits::SETTLE_EVERY) {
            inner.settle().await;
        }
    }
}

impl Inner {
    pub(super) async fn certificate(&self) -> Result<Certificate, Refused> {
        let directory = self.options.directory.clone();
        let read = boxed::spawn_blocking(move || Certificate::of(&directory)).await;
        read.map_err(|error| unkept().because(error))?
            .map_err(|error| uncertified().because(error))
    }

    /// Starts what is wanted and does not run, ends what is not wanted, and notes what does not work.
    pub(super) async fn settle(&self) {
        let mut running = self.running.lock().await;
        // Only now: who has changed it meanwhile waits behind this, and finds it done.
        let config = self.config.read().clone();
        let mut problems = Vec::new();
        match own_addresses().await {
            Ok(own) => *self.parts.own.write() = own,
            Err(cause) if self.parts.own.read().is_empty() => {
                problems.push(unknown_to_itself(cause))
            }
            // The last ones hold.
            Err(_) => {}
        }
        self.settle_branch(&config, &mut running, &mut problems);
        let wanted = wanted(&config);
        running.end(|known| !wanted.contains(known)).await;
        self.parts.content.probe();
        self.settle_smb(&config, &mut running, &mut problems).await;
        match config.hosted.listen.is_empty() && config.hosted.listen_tls.is_empty() {
            true => running.hosted = None,
            false => {
                if let Some((cache, ..)) = &running.hosted {
                    cache.apply(&config.hosted);
                }
            }
        }
        for wanted in wanted {
            if !running.listening.contains_key(&wanted)
                && let Err(problem) = self.listen(&config, &wanted, &mut running).await
            {
                problems.push(problem);
            }
        }
        let first = config
            .hosted
            .listen
            .first()
            .filter(|_| config.hosted.announce);
        if running.announced.as_ref().map(|(at, _)| at) != first {
            running.announced = match first.map(|at| (*at, Announced::start(*at))) {
                Some((at, Ok(announced))) => Some((at, announced)),
                Some((at, Err(error))) => {
                    problems.push(Trouble {
                        what: format!("cannot advertise the hosted cache at {at} with DNS-SD; clients cannot discover it"),
                        cause: error.to_string(),
                        next_step: "configure it on each client with `sanctum branch set --mode hosted --server HOST`"
                            .to_owned(),
                    });
                    None
                }
                None => None,
            };
        }
        self.show(&config, &running, problems.clone());
        self.tell(&mut running.told, &problems);
    }

    /// Starts and ends SMB listeners. Ending a listener closes its connections.
    async fn settle_smb(
        &self,
        config: &Config,
        running: &mut Running,
        problems: &mut Vec<Trouble>,
    ) {
        let wanted = &config.smb.listen;
        let ended = running
            .smb
            .extract_if(.., |address, _| !wanted.contains(address));
        for (_, listening) in ended.collect::<Vec<_>>() {
            listening.end().await;
        }
        for &address in wanted {
            if running.smb.contains_key(&address) {
                continue;
            }
            match self.parts.content.listen_smb(address) {
                Ok(listening) => {
                    tracing::info!(%address, what = "SMB", "listening");
                    running.smb.insert(address, listening);
                }
                Err(error) => problems.push(Trouble {
                    what: format!("the SMB server is not listening on {address}"),
                    cause: with_causes(&error),
                    next_step: "choose a free address of this host with `sanctum branch smb set --listen ADDRESS`; if Samba \
                     has the port (`ss -tlpn` shows it), set `interfaces` and `bind interfaces only` in smb.conf"
                        .to_owned(),
                }),
            }
        }
    }

    /// Whom the client asks, and whom this host answers.
    fn settle_branch(&self, config: &Config, running: &mut Running, problems: &mut Vec<Trouble>) {
        let port = config.peer.listen.port();
        if config.mode != Mode::Distributed {
            running.discovery = None;
        }
        if config.mode != Mode::Hosted {
            running.caches = None;
        }
        match config.mode {
            Mode::Disabled | Mode::Local => self.parts.engine.branch.set(Way::Alone),
            Mode::Hosted => {
                let same =
                    |(servers, at, _): &(_, u16, _)| *servers == config.servers && *at == port;
                if !running.caches.as_ref().is_some_and(same) {
                    let caches = HostedCaches::new(config.servers.clone(), port);
                    self.parts.engine.branch.set(Way::Hosted(caches.clone()));
                    running.caches = Some((config.servers.clone(), port, caches));
                }
                if let Some((.., caches)) = &running.caches {
                    boxed::spawn(caches.clone().find_out());
                }
            }
            Mode::Distributed => {
                let interfaces = &config.peer.interfaces;
                let same =
                    |(known, at, _): &(Vec<String>, u16, _)| known == interfaces && *at == port;
                if !running.discovery.as_ref().is_some_and(same) {
                    running.discovery = None;
                    let started = Discovery::start(discovery::Parts {
                        store: self.parts.engine.store.clone(),
                        flights: self.parts.engine.flights.clone(),
                        port,
                        interfaces: interfaces.clone(),
                        clock: Arc::clone(&self.parts.clock),
                    });
                    match started {
                        Ok(discovery) => {
                            self.parts
                                .engine
                                .branch
                                .set(Way::Network(discovery.clone()));
                            running.discovery = Some((interfaces.clone(), port, discovery));
                        }
                        Err(error) => {
                            self.parts.engine.branch.set(Way::Alone);
                            problems.push(Trouble {
                                what: "peer discovery cannot listen on UDP port 3702; content is not shared with peers"
                                    .to_owned(),
                                cause: error.to_string(),
                                next_step: "find the program that uses the port with `ss -ulpn sport = :3702` and stop it"
                                    .to_owned(),
                            });
                        }
                    }
                }
                if let Some((_, _, discovery)) = &running.discovery {
                    discovery.be_quiet(!config.serve_on_battery && on_battery());
                }
            }
        }
    }

    async fn listen(
        &self,
        config: &Config,
        wanted: &Wanted,
        running: &mut Running,
    ) -> Result<(), Trouble> {
        let tls = match wanted.what.is_secure() {
            false => None,
            true => {
                let certificate = self.certificate().await;
                let config = certificate.and_then(|certificate| {
                    certificate
                        .server()
                        .map_err(|error| uncertified().because(error))
                });
                Some(
                    config
                        .map_err(|refused| trouble_of(wanted, &refused))?
                        .into(),
                )
            }
        };
        let address = wanted.address;
        let listening = match wanted.what {
            Purpose::Proxy | Purpose::Origin => match self.parts.proxy(wanted.server.as_deref()) {
                None => return Ok(()),
                Some(proxy) => Listening::start(address, tls, proxy),
            },
            Purpose::Peer => {
                let uploads = Uploads::new(wanted.uploads);
                Listening::start(address, tls, self.parts.retrieval(uploads, None))
            }
            Purpose::HostedCache | Purpose::HostedCacheTls => {
                let cache = self.hosted(config, wanted.uploads, running);
                Listening::start(address, tls, cache)
            }
            Purpose::Content | Purpose::ContentTls => {
                Listening::start(address, tls, self.parts.content.clone())
            }
            Purpose::Discovery => return Ok(()),
        };
        let listening = listening.map_err(|error| trouble_of(wanted, &error))?;
        tracing::info!(%address, what = ?wanted.what, "listening");
        running.listening.insert(wanted.clone(), listening);
        Ok(())
    }

    /// The hosted cache that all of its addresses lead to.
    fn hosted(&self, config: &Config, uploads: u32, running: &mut Running) -> HostedCache {
        running.hosted.take_if(|(_, before, _)| *before != uploads);
        let (cache, ..) = running.hosted.get_or_insert_with(|| {
            let expected = self.parts.engine.expected.clone();
            let places = Uploads::new(uploads);
            let retrieval = self.parts.retrieval(places, Some(expected.clone()));
            let cache = HostedCache::new(retrieval, expected, Arc::clone(&self.parts.own));
            let mut tasks = JoinSet::new();
            tasks.spawn(cache.clone().tend());
            (cache, uploads, tasks)
        });
        cache.apply(&config.hosted);
        cache.clone()
    }

    fn show(&self, config: &Config, running: &Running, mut problems: Vec<Trouble>) {
        let peers = running
            .discovery
            .as_ref()
            .map_or(0, |(.., discovery)| discovery.machines());
        let caches = running.caches.as_ref().map(|(.., caches)| caches);
        if let Some(cause) = caches.and_then(HostedCaches::trouble) {
            problems.push(Trouble {
                what: "the hosted cache is unavailable".to_owned(),
                cause,
                next_step: "check that the hosted cache is running and reachable from this host; `sanctum branch servers` shows its state"
                    .to_owned(),
            });
        }
        if config.mode == Mode::Distributed && peers > limits::PEERS_FOR_HOSTED {
            problems.push(Trouble {
                what: format!("{peers} peers use distributed cache mode on this network"),
                cause: "every discovery probe goes to all peers, which scales poorly".to_owned(),
                next_step: "run `sanctum branch hosted-cache enable` on one server and `sanctum branch set --mode hosted` on the clients"
                    .to_owned(),
            });
        }
        let mut listening: Vec<Listens> = running
            .listening
            .iter()
            .map(|(wanted, listening)| Listens {
                address: listening.address,
                what: wanted.what,
            })
            .collect();
        if let Some((_, port, _)) = running.discovery {
            // Probes arrive at the first port, and answers to this host's probes at the second.
            listening.extend([peerdist::discovery::PORT, port].map(|port| Listens {
                address: SocketAddr::from(([0, 0, 0, 0], port)),
                what: Purpose::Discovery,
            }));
        }
        let has_smb = !config.smb.listen.is_empty() || config.smb.keytab.is_some();
        *self.shown.lock() = Shown {
            smb: has_smb.then(|| SmbStatus {
                listen: running.smb.values().map(|smb| smb.address).collect(),
                ..SmbStatus::default()
            }),
            listening,
            problems,
            caches: caches.cloned(),
            peers,
        };
    }

    /// Tells each trouble once, as long as it lasts.
    fn tell(&self, told: &mut BTreeSet<String>, problems: &[Trouble]) {
        told.retain(|what| problems.iter().any(|problem| problem.what == *what));
        for problem in problems {
            if told.insert(problem.what.clone()) {
                let notice = Notice {
                    good: false,
                    code: "branch-trouble",
                    subject: "branch".to_owned(),
                    message: problem.what.clone(),
                    cause: Some(problem.cause.clone()),
                    next_step: Some(problem.next_step.clone()),
                };
                // Who does not listen sees it in the status.
                let _ = self.notices.try_send(notice);
            }
        }
    }
}
