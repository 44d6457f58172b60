//! TCP as the engines see it: two byte streams for each connection, whose pieces arrive in order,
//! late, or never.
//!
//! A route is what lies between a host and a portal. While it is cut in a direction, what was sent
//! that way waits with the sender's TCP and arrives some time after it has healed; while it is held,
//! packets stand in a queue on the way. What a kernel has taken goes out whatever becomes of its
//! process; of a sender that is gone altogether, packets arrive for [`PACKET_LIFE`] at most.

use std::collections::{BTreeMap, VecDeque};

use crate::agenda::{Agenda, Event};
use crate::clock::Time;
use crate::limits::{MILLISECOND, PACKET_LIFE, RETRANSMIT_MAX, SECOND, SEND_TIME_MAX};

/// The host's side of a connection.
pub const HOST: usize = 0;
/// The target's side.
pub const TARGET: usize = 1;

/// What goes over a stream.
#[derive(Clone, Debug)]
enum Item {
    Data(Vec<u8>),
    Fin,
    Reset,
}

#[derive(Debug)]
struct Segment {
    due: Time,
    sent: Time,
    item: Item,
}

/// What one side has sent.
#[derive(Debug, Default)]
struct Pipe {
    segments: VecDeque<Segment>,
    last_due: Time,
    /// Bytes the kernel has and that have not arrived.
    bytes: usize,
    /// The route is cut; healing goes on with it.
    stalled: bool,
    /// Since when the sender has been gone, so that nobody sends anything again.
    gone: Option<Time>,
    /// The process waits for room.
    wants_room: bool,
}

/// Where a connection stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Phase {
    Knocking,
    Open,
}

#[derive(Debug)]
struct Connection {
    host: usize,
    portal: usize,
    phase: Phase,
    /// By side: the process has the socket.
    open: [bool; 2],
    /// By sender.
    pipes: [Pipe; 2],
}

/// What lies between a host and a portal. Directions by sender.
#[derive(Clone, Debug, Default)]
pub struct Route {
    /// Nothing arrives.
    pub cut: [bool; 2],
    /// Nothing arrives before.
    pub held: [Time; 2],
    /// Number of cuts, so that a heal ends only its own.
    pub cuts: u32,
    /// Shortest time on the way.
    pub latency: u64,
}

/// How the network behaves in a run.
#[derive(Clone, Debug)]
pub struct Nature {
    /// Most that is added to the latency.
    pub jitter: u64,
    /// Bytes a host's kernel takes on a connection.
    pub send_buffer: usize,
    /// Of a thousand writes to a socket, so many are cut into small pieces.
    pub pieces: u32,
}

/// What happens to a side of a connection.
#[derive(Debug)]
pub enum News {
    /// The target's kernel has a new connection.
    Accepted {
        /// The connection.
        connection: u32,
        /// Through this portal.
        portal: usize,
    },
    /// The host's connection attempt succeeded.
    Connected {
        /// The connection.
        connection: u32,
    },
    /// Bytes arrived.
    Data {
        /// The connection.
        connection: u32,
        /// At this side.
        side: usize,
        /// These.
        bytes: Vec<u8>,
    },
    /// It is over.
    Closed {
        /// The connection.
        connection: u32,
        /// For this side.
        side: usize,
        /// Why.
        why: &'static str,
    },
    /// There is room for more.
    Room {
        /// The connection.
        connection: u32,
        /// For this side.
        side: usize,
    },
}

/// All connections and routes.
#[derive(Debug)]
pub struct Network {
    connections: BTreeMap<u32, Connection>,
    made: u32,
    routes: Vec<Vec<Route>>,
    nature: Nature,
    /// The portal's process listens.
    pub listening: bool,
    /// The target's machine runs: its kernel refuses what nobody listens for.
    pub powered: bool,
}

impl Network {
    /// Routes from each of `hosts` to each of `portals`.
    pub fn new(hosts: usize, portals: usize, nature: Nature, rng: &mut fastrand::Rng) -> Self {
        let mut route = || Route {
            latency: rng.u64(20..2 * MILLISECOND),
            ..Route::default()
        };
        Self {
            connections: BTreeMap::new(),
            made: 0,
            routes: (0..hosts)
                .map(|_| (0..portals).map(|_| route()).collect())
                .collect(),
            nature,
            listening: true,
            powered: true,
        }
    }

    /// A route.
    pub fn route(&mut self, host: usize, portal: usize) -> &mut Route {
        &mut self.routes[host][portal]
    }

    /// Hosts and portals.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        (self.routes.len(), self.routes.first().map_or(0, Vec::len))
    }

    /// Connections that exist in some way.
    #[must_use]
    pub fn connections(&self) -> Vec<u32> {
        self.connections.keys().copied().collect()
    }

    /// Where a connection goes from and to.
    #[must_use]
    pub fn ends(&self, connection: u32) -> Option<(usize, usize)> {
        let connection = self.connections.get(&connection)?;
        Some((connection.host, connection.portal))
    }

    /// A host asks for a connection.
    pub fn connect(&mut self, now: Time, host: usize, portal: usize, agenda: &mut Agenda) -> u32 {
        self.made += 1;
        let connection = Connection {
            host,
            portal,
            phase: Phase::Knocking,
            open: [true, false],
            pipes: Default::default(),
        };
        self.connections.insert(self.made, connection);
        let latency = self.routes[host][portal].latency;
        let knock = Event::Knock {
            connection: self.made,
            tries: 0,
        };
        agenda.at(now.after(latency), knock);
        self.made
    }

    /// A connection attempt reaches the portal, or is made again later.
    pub fn knock(
        &mut self,
        now: Time,
        id: u32,
        tries: u32,
        agenda: &mut Agenda,
        news: &mut Vec<News>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if !connection.open[HOST] {
            self.connections.remove(&id);
            return;
        }
        let route = &self.routes[connection.host][connection.portal];
        let passes = |side: usize| !route.cut[side] && route.held[side] <= now;
        if !(passes(HOST) && passes(TARGET) && self.powered) {
            let again = Event::Knock {
                connection: id,
                tries: tries + 1,
            };
            agenda.at(now.after(SECOND << tries.min(4)), again);
            return;
        }
        if !self.listening {
            self.connections.remove(&id);
            news.push(News::Closed {
                connection: id,
                side: HOST,
                why: "refused",
            });
            return;
        }
        connection.phase = Phase::Open;
        connection.open[TARGET] = true;
        news.push(News::Accepted {
            connection: id,
            portal: connection.portal,
        });
        news.push(News::Connected { connection: id });
    }

    /// Gives bytes to the sender's kernel, which takes as many as it has room for.
    pub fn send(
        &mut self,
        now: Time,
        (id, side): (u32, usize),
        bytes: &[u8],
        agenda: &mut Agenda,
        rng: &mut fastrand::Rng,
    ) -> usize {
        let room = if side == HOST {
            self.nature.send_buffer
        } else {
            usize::MAX
        };
        let pieces = rng.u32(0..1000) < self.nature.pieces;
        let Some(connection) = self.connections.get_mut(&id) else {
            return bytes.len();
        };
        if !connection.open[side] {
            return bytes.len();
        }
        let pipe = &mut connection.pipes[side];
        let taken = bytes.len().min(room.saturating_sub(pipe.bytes));
        pipe.wants_room = taken < bytes.len();
        pipe.bytes += taken;
        let mut rest = &bytes[..taken];
        while !rest.is_empty() {
            let most = if pieces {
                rng.usize(1..2000)
            } else {
                16 * 1024
            };
            let (piece, left) = rest.split_at(rest.len().min(most));
            self.push(now, (id, side), Item::Data(piece.to_vec()), agenda, rng);
            rest = left;
        }
        taken
    }

    fn push(
        &mut self,
        now: Time,
        (id, side): (u32, usize),
        item: Item,
        agenda: &mut Agenda,
        rng: &mut fastrand::Rng,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let latency = self.routes[connection.host][connection.portal].latency;
        let pipe = &mut connection.pipes[side];
        let due = now.after(latency + rng.u64(0..=self.nature.jitter));
        let due = due.max(pipe.last_due);
        pipe.last_due = due;
        pipe.segments.push_back(Segment {
            due,
            sent: now,
            item,
        });
        let deliver = Event::Deliver {
            connection: id,
            from: side,
        };
        agenda.at(due, deliver);
    }

    /// The process closes its side: after what it has sent, or by an RST.
    pub fn close(
        &mut self,
        now: Time,
        (id, side): (u32, usize),
        abrupt: bool,
        agenda: &mut Agenda,
        rng: &mut fastrand::Rng,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        if !std::mem::take(&mut connection.open[side]) {
            return;
        }
        let pipe = &mut connection.pipes[side];
        pipe.wants_room = false;
        pipe.gone = Some(now);
        if abrupt {
            // What waits at the kernel goes with the socket; what is on its way goes on.
            if pipe.stalled {
                pipe.segments.clear();
                pipe.bytes = 0;
            }
            self.push(now, (id, side), Item::Reset, agenda, rng);
        } else {
            self.push(now, (id, side), Item::Fin, agenda, rng);
        }
    }

    /// The machine of a side is gone: nothing more is sent, not even again.
    pub fn vanish(&mut self, now: Time, id: u32, side: usize) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        connection.open[side] = false;
        let pipe = &mut connection.pipes[side];
        pipe.wants_room = false;
        pipe.gone = Some(now);
        if pipe.stalled {
            pipe.segments.clear();
            pipe.bytes = 0;
        }
    }

    /// Something in the middle ends a connection for both.
    pub fn reset(&mut self, id: u32, news: &mut Vec<News>) {
        let Some(connection) = self.connections.remove(&id) else {
            return;
        };
        for side in [HOST, TARGET] {
            if connection.open[side] {
                news.push(News::Closed {
                    connection: id,
                    side,
                    why: "reset",
                });
            }
        }
    }

    /// What one side has sent arrives, as far as it is due and the route lets it.
    pub fn deliver(
        &mut self,
        now: Time,
        (id, from): (u32, usize),
        agenda: &mut Agenda,
        news: &mut Vec<News>,
    ) {
        loop {
            let Some(connection) = self.connections.get_mut(&id) else {
                return;
            };
            let route = &self.routes[connection.host][connection.portal];
            let pipe = &mut connection.pipes[from];
            let Some(head) = pipe.segments.front() else {
                break;
            };
            if head.due > now {
                break;
            }
            if pipe.gone.is_some_and(|gone| now.since(gone) > PACKET_LIFE) {
                pipe.segments.clear();
                break;
            }
            if route.cut[from] {
                pipe.stalled = true;
                if from == TARGET && now.since(head.sent) > SEND_TIME_MAX {
                    self.reset(id, news);
                }
                return;
            }
            if route.held[from] > now {
                let deliver = Event::Deliver {
                    connection: id,
                    from,
                };
                agenda.at(route.held[from], deliver);
                return;
            }
            pipe.stalled = false;
            let Some(Segment { item, .. }) = pipe.segments.pop_front() else {
                break;
            };
            self.arrive(now, (id, from), item, agenda, news);
        }
        self.tidy(id);
    }

    fn arrive(
        &mut self,
        now: Time,
        (id, from): (u32, usize),
        item: Item,
        agenda: &mut Agenda,
        news: &mut Vec<News>,
    ) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let to = 1 - from;
        match item {
            Item::Data(bytes) => {
                let pipe = &mut connection.pipes[from];
                pipe.bytes = pipe.bytes.saturating_sub(bytes.len());
                if std::mem::take(&mut pipe.wants_room) {
                    news.push(News::Room {
                        connection: id,
                        side: from,
                    });
                }
                if connection.open[to] {
                    news.push(News::Data {
                        connection: id,
                        side: to,
                        bytes,
                    });
                } else if to == HOST || self.powered {
                    // The kernel there has no such socket any more, and says so.
                    let latency = self.routes[connection.host][connection.portal].latency;
                    let pipe = &mut connection.pipes[to];
                    let due = now.after(latency).max(pipe.last_due);
                    pipe.last_due = due;
                    pipe.segments.push_back(Segment {
                        due,
                        sent: now,
                        item: Item::Reset,
                    });
                    let deliver = Event::Deliver {
                        connection: id,
                        from: to,
                    };
                    agenda.at(due, deliver);
                }
            }
            Item::Fin | Item::Reset => {
                if std::mem::take(&mut connection.open[to]) {
                    connection.pipes[to].gone = Some(now);
                    news.push(News::Closed {
                        connection: id,
                        side: to,
                        why: if matches!(item, Item::Fin) {
                            "closed"
                        } else {
                            "reset"
                        },
                    });
                }
            }
        }
    }

    fn tidy(&mut self, id: u32) {
        let over = self.connections.get(&id).is_some_and(|connection| {
            connection.phase == Phase::Open
                && connection.open == [false, false]
                && connection.pipes.iter().all(|pipe| pipe.segments.is_empty())
        });
        if over {
            self.connections.remove(&id);
        }
    }

    /// What waits for a route that has healed goes on, when TCP tries again.
    pub fn healed(
        &mut self,
        now: Time,
        (host, portal): (usize, usize),
        agenda: &mut Agenda,
        rng: &mut fastrand::Rng,
    ) {
        let route = &self.routes[host][portal];
        for (id, connection) in &mut self.connections {
            if (connection.host, connection.portal) != (host, portal) {
                continue;
            }
            for from in [HOST, TARGET] {
                let pipe = &mut connection.pipes[from];
                if route.cut[from] || !pipe.stalled {
                    continue;
                }
                let due = now.after(rng.u64(0..RETRANSMIT_MAX));
                pipe.last_due = pipe.last_due.max(due);
                for segment in &mut pipe.segments {
                    segment.due = segment.due.max(due);
                }
                let deliver = Event::Deliver {
                    connection: *id,
                    from,
                };
                agenda.at(pipe.last_due, deliver);
                agenda.at(due, deliver);
            }
        }
    }

    /// Connections of which a side has its socket.
    #[must_use]
    pub fn open_at(&self, side: usize) -> Vec<u32> {
        let open = self.connections.iter().filter(|(_, it)| it.open[side]);
        open.map(|(id, _)| *id).collect()
    }
}
