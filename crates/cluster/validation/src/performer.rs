//! The part of each host: does what a conductor asks, and ends what it has begun.

mod disk;
mod inventory;
mod network;
mod scratch;
mod targets;

use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, TcpListener};
use std::sync::Arc;
use std::time::Duration;

use doctor::collect::told;
use futures_util::future::join_all;
use initiator::{Initiator, Options};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use crate::facts::About;
use crate::limits;
use crate::request::{Answer, Request};
use disk::Disk;

/// Why a host did not do what it was asked for.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Trouble {
    /// More than one request may have.
    #[error("too many {what}: the limit is {max}")]
    TooMany {
        /// Of what.
        what: &'static str,
        /// The bound.
        max: usize,
    },
    /// It took too long.
    #[error("the test timed out after {} s", .0.as_secs())]
    Late(Duration),
    /// Somebody else has registered with the disk.
    #[error("the disk is in use by another host: it has the registered keys {0}")]
    Strangers(String),
    /// The disk is in use on this host.
    #[error("the disk is in use on this host")]
    InUse,
    /// Another run of tests has it.
    #[error("another validation is testing the disk: try again when it has finished")]
    Busy,
    /// It could not be done.
    #[error("{0}")]
    Failed(String),
}

impl Trouble {
    fn failed(error: impl fmt::Display) -> Self {
        Self::Failed(error.to_string())
    }
}

/// Does what a conductor asks of this host. A clone is the same one.
///
/// It is given a closed set of requests, each of them bounded. What stays behind one (sockets that echo
/// packets, sessions with disks, registrations, marks) ends with [`Request::End`], and by itself when
/// nobody has asked anything for [`limits::LEASE`].
#[derive(Clone)]
pub struct Performer(Arc<Inner>);

struct Inner {
    about: Mutex<About>,
    begun: Mutex<Begun>,
}

/// What stays behind requests.
#[derive(Default)]
struct Begun {
    /// When it ends by itself.
    until: Option<Instant>,
    echoes: Vec<network::Echo>,
    doors: Vec<TcpListener>,
    initiator: Option<Initiator>,
    disks: BTreeMap<String, Arc<tokio::sync::Mutex<Disk>>>,
}

impl fmt::Debug for Performer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Performer").finish_non_exhaustive()
    }
}

impl Performer {
    /// For the host that `about` tells of.
    #[must_use]
    pub fn new(about: About) -> Self {
        Self(Arc::new(Inner {
            about: Mutex::new(about),
            begun: Mutex::default(),
        }))
    }

    /// What is known of the host has changed.
    pub fn set_about(&self, about: About) {
        *self.0.about.lock() = about;
    }

    fn about(&self) -> About {
        self.0.about.lock().clone()
    }

    /// Does it.
    ///
    /// # Errors
    /// [`Trouble`]: what was asked for is not done, or not wholly.
    #[boxed::future]
    pub async fn perform(&self, request: Request) -> Result<Answer, Trouble> {
        self.stay();
        let bound = limits::REQUEST_TIME;
        let done = timeout(bound, self.answer(request)).await;
        self.stay();
        done.unwrap_or(Err(Trouble::Late(bound)))
    }

    async fn answer(&self, request: Request) -> Result<Answer, Trouble> {
        Ok(match request {
            Request::Look => Answer::Host(Box::new(inventory::look(self.about()).await?)),
            Request::Clock => Answer::Clock(micros()),
            Request::Names { names } => {
                within("names", names.len(), limits::NAMES_MAX)?;
                Answer::Names(blocking(move || addresses(names)).await?)
            }
            Request::Echo { at } => {
                within("addresses", at.len(), limits::ECHOES_MAX)?;
                let echoes = join_all(at.into_iter().map(network::Echo::open)).await;
                let echoes: Vec<_> = echoes.into_iter().flatten().collect();
                let at = echoes.iter().map(network::Echo::address).collect();
                self.0.begun.lock().echoes = echoes;
                Answer::Echoes(at)
            }
            Request::Doors { on } => {
                within("addresses", on.len(), limits::ECHOES_MAX)?;
                // The kernel answers who connects; nobody has anything to say.
                let open = |address: IpAddr| TcpListener::bind((address, limits::DOOR)).ok();
                let doors: Vec<TcpListener> = on.into_iter().filter_map(open).collect();
                let on = doors.iter().filter_map(|door| door.local_addr().ok());
                let on = on.map(|at| at.ip()).collect();
                self.0.begun.lock().doors = doors;
                Answer::Doors(on)
            }
            Request::Way(asked) => Answer::Way(network::way(asked).await?),
            Request::Targets { source } => {
                let name = self.about().initiator;
                let found = targets::look(&self.initiator()?, &name, &source).await;
                Answer::Targets(found?)
            }
            Request::Disk {
                run,
                host,
                disk,
                step,
            } => {
                let disk = self.disk(disk, run, host)?;
                let initiator = self.initiator()?;
                let mut disk = disk.lock().await;
                if !disk.is_for(run, host) {
                    return Err(Trouble::Busy);
                }
                Answer::Step(disk.step(&initiator, step).await?)
            }
            Request::EndDisk {
                run,
                host,
                identity,
            } => self.end_disk(run, host, &identity).await?,
            Request::End => {
                self.end().await;
                Answer::Ended
            }
        })
    }

    /// Somebody asks still.
    fn stay(&self) {
        let until = Instant::now() + limits::LEASE;
        let before = self.0.begun.lock().until.replace(until);
        if before.is_none() {
            boxed::spawn(self.clone().watch());
        }
    }

    /// Ends everything when nobody asks any more.
    async fn watch(self) {
        loop {
            let until = {
                let mut begun = self.0.begun.lock();
                match begun.until {
                    Some(until) if until > Instant::now() => until,
                    _ => {
                        begun.until = None;
                        break;
                    }
                }
            };
            sleep_until(until).await;
        }
        self.end().await;
    }

    async fn end_disk(&self, run: u16, host: u8, identity: &str) -> Result<Answer, Trouble> {
        let disk = self.0.begun.lock().disks.get(identity).cloned();
        if let Some(disk) = disk {
            let mut disk = disk.lock().await;
            if disk.is_for(run, host) {
                disk.end(&self.initiator()?).await;
                self.0.begun.lock().disks.remove(identity);
            }
        }
        Ok(Answer::Ended)
    }

    async fn end(&self) {
        let (echoes, disks, initiator) = {
            let mut begun = self.0.begun.lock();
            let echoes = std::mem::take(&mut begun.echoes);
            begun.doors.clear();
            let disks = std::mem::take(&mut begun.disks);
            (echoes, disks, begun.initiator.take())
        };
        drop(echoes);
        if let Some(initiator) = initiator {
            for disk in disks.into_values() {
                disk.lock().await.end(&initiator).await;
            }
            // Its threads are waited for.
            let _ = blocking(move || drop(initiator)).await;
        }
    }

    /// The initiator service, which runs as long as disks are looked at.
    fn initiator(&self) -> Result<Initiator, Trouble> {
        let mut begun = self.0.begun.lock();
        if let Some(initiator) = &begun.initiator {
            return Ok(initiator.clone());
        }
        let started = Initiator::start(&Options::default()).map_err(Trouble::failed)?;
        begun.initiator = Some(started.clone());
        Ok(started)
    }

    fn disk(
        &self,
        disk: crate::request::DiskAt,
        run: u16,
        host: u8,
    ) -> Result<Arc<tokio::sync::Mutex<Disk>>, Trouble> {
        let about = self.about();
        if about.disks.contains(&disk.identity) {
            return Err(Trouble::InUse);
        }
        let mut begun = self.0.begun.lock();
        let known = begun.disks.len();
        if let Some(disk) = begun.disks.get(&disk.identity) {
            return Ok(Arc::clone(disk));
        }
        within("disks", known + 1, limits::DISKS_MAX)?;
        let identity = disk.identity.clone();
        let new = Disk::new(disk, about.initiator, run, host);
        let new = Arc::new(tokio::sync::Mutex::new(new));
        begun.disks.insert(identity, Arc::clone(&new));
        Ok(new)
    }
}

fn within(what: &'static str, count: usize, max: usize) -> Result<(), Trouble> {
    if count > max {
        return Err(Trouble::TooMany { what, max });
    }
    Ok(())
}

/// Runs what waits for disks, programs or packets on a thread for such.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Trouble> {
    boxed::spawn_blocking(work).await.map_err(Trouble::failed)
}

/// Microseconds since 1970.
#[expect(
    clippy::disallowed_methods,
    reason = "what is asked for is the real clock of this host"
)]
fn micros() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |time| {
        u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
    })
}

fn addresses(names: Vec<String>) -> BTreeMap<String, Vec<IpAddr>> {
    let is_name = |name: &String| {
        let fine = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
        (1..=253).contains(&name.len()) && !name.starts_with('-') && name.chars().all(fine)
    };
    let names = names.into_iter().filter(is_name);
    let found = names.map(|name| {
        let text = told(&["getent", "ahosts", &name]).unwrap_or_default();
        let words = text
            .lines()
            .filter_map(|line| line.split_whitespace().next());
        let mut addresses: Vec<IpAddr> = words.filter_map(|word| word.parse().ok()).collect();
        addresses.sort_unstable();
        addresses.dedup();
        (name, addresses)
    });
    found.collect()
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream, UdpSocket};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn what_was_begun_ends_when_nobody_asks() {
        let performer = Performer::new(About::default());
        let at = vec![(Ipv4Addr::LOCALHOST, 0).into()];
        let answer = performer.perform(Request::Echo { at }).await.unwrap();
        let Answer::Echoes(echoes) = answer else {
            panic!("{answer:?}");
        };
        let is_taken = || UdpSocket::bind(echoes[0]).is_err();
        for _ in 0..4 {
            tokio::time::sleep(limits::LEASE * 3 / 4).await;
            assert!(is_taken(), "somebody asks still");
            performer.perform(Request::Clock).await.unwrap();
        }
        tokio::time::sleep(limits::LEASE * 2).await;
        assert!(!is_taken());
    }

    #[tokio::test]
    async fn connections_are_taken_until_the_end() {
        let performer = Performer::new(About::default());
        // Nobody else has this one.
        let address = IpAddr::from([127, 9, 8, 7]);
        let on = vec![address];
        let answer = performer.perform(Request::Doors { on }).await.unwrap();
        assert_eq!(answer, Answer::Doors(vec![address]));
        let connects = || TcpStream::connect((address, limits::DOOR)).is_ok();
        assert!(connects());
        let other_test = Request::EndDisk {
            run: 0,
            host: 0,
            identity: "naa.1".to_owned(),
        };
        performer.perform(other_test).await.unwrap();
        assert!(connects());
        performer.perform(Request::End).await.unwrap();
        assert!(!connects());
    }

    #[tokio::test]
    async fn too_much_at_once_is_refused() {
        let performer = Performer::new(About::default());
        let names = vec![String::new(); limits::NAMES_MAX + 1];
        let refused = performer.perform(Request::Names { names }).await;
        assert!(matches!(refused, Err(Trouble::TooMany { .. })));
    }
}
