//! From packets to records: which connections there are, and what is told of them.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use iscsi::pdu::BHS_LEN;
use scsi::lun_number;

use crate::capture::Packet;
use crate::connection::{Connection, gathered, index};
use crate::cutter::Cut;
use crate::limits;
use crate::packet::{Found, Segment, find};
use crate::plausible::is_header;
use crate::reassembly::Delivery;
use crate::record::{Direction, Fields, Record, Value};
use crate::summary::Summary;

/// iSCSI's port.
const PORT: u16 = 3260;

/// Where records go; false when nobody wants more.
pub type Sink<'a> = &'a mut dyn FnMut(Record) -> bool;

/// Which records are told. What is not asked for lets everything pass.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    /// Connections with this host at either end.
    pub host: Option<IpAddr>,
    /// Of this logical unit.
    pub lun: Option<u16>,
    /// PDUs of this name, or those of SCSI commands of this name, or of this operation code
    /// (`0x88`, `88h`). A name's beginning is enough; case and punctuation do not count.
    pub opcode: Option<String>,
    /// Of this task.
    pub itt: Option<u32>,
    /// What went wrong.
    pub errors_only: bool,
}

impl Filter {
    fn passes(&self, record: &Record) -> bool {
        let is_unit = |lun: u16| record.lun.and_then(lun_number) == Some(lun);
        self.lun.is_none_or(is_unit)
            && self.itt.is_none_or(|itt| record.itt == Some(itt))
            && (!self.errors_only || record.error)
            && self
                .opcode
                .as_ref()
                .is_none_or(|name| is_named(record, name))
    }
}

fn is_named(record: &Record, wanted: &str) -> bool {
    let lower = wanted.to_ascii_lowercase();
    let hex = lower.strip_prefix("0x").or_else(|| lower.strip_suffix('h'));
    let code = hex.and_then(|hex| u8::from_str_radix(hex, 16).ok());
    if let Some(code) = code {
        return record.opcode == Some(code);
    }
    let plain = |text: &str| -> String {
        let letters = text.chars().filter(char::is_ascii_alphanumeric);
        letters.map(|c| c.to_ascii_lowercase()).collect()
    };
    let wanted = plain(wanted);
    let fits = |name: &str| plain(name).starts_with(&wanted);
    !wanted.is_empty() && (fits(record.pdu) || record.command.is_some_and(fits))
}

/// What to follow and to tell.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Ports of targets; none: 3260, and connections that begin with a login wherever they go.
    pub ports: Vec<u16>,
    /// What is told.
    pub filter: Filter,
    /// Tells keys of persistent reservations.
    pub show_keys: bool,
}

/// Both ends, the smaller one first.
type Key = (SocketAddr, SocketAddr);

/// Takes packets, tells records.
#[derive(Debug)]
pub struct Tracer {
    options: Options,
    connections: Connections,
    count: u32,
    waiting: usize,
    summary: Summary,
    last_ns: u64,
    followed: bool,
}

#[derive(Default)]
struct Connections(HashMap<Key, Connection>);

impl std::fmt::Debug for Connections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} connections", self.0.len())
    }
}

fn key(segment: &Segment<'_>) -> Key {
    let (a, b) = (segment.source, segment.destination);
    if a <= b { (a, b) } else { (b, a) }
}

impl Tracer {
    /// Nothing seen yet.
    #[must_use]
    pub fn new(options: Options) -> Self {
        Self {
            options,
            connections: Connections::default(),
            count: 0,
            waiting: 0,
            summary: Summary::default(),
            last_ns: 0,
            followed: false,
        }
    }

    /// Whether the last packet was of a connection that is followed.
    #[must_use]
    pub const fn has_followed(&self) -> bool {
        self.followed
    }

    /// Packets that never came here (live).
    pub const fn dropped(&mut self, count: u64) {
        self.summary.dropped = self.summary.dropped.saturating_add(count);
    }

    /// Takes a packet; false when the sink wants no more.
    pub fn packet(&mut self, packet: &Packet, sink: Sink<'_>) -> bool {
        let summary = &mut self.summary;
        summary.packets = summary.packets.saturating_add(1);
        self.last_ns = packet.time_ns;
        self.followed = false;
        match find(packet) {
            Found::Tcp(segment) => return self.segment(packet.time_ns, &segment, sink),
            Found::Fragment => summary.fragments = summary.fragments.saturating_add(1),
            Found::UnknownLink => summary.unknown_link = summary.unknown_link.saturating_add(1),
            Found::Other => {}
        }
        true
    }

    /// The way a segment goes, if it is of a connection that is to be followed.
    fn way(&self, segment: &Segment<'_>) -> Option<Direction> {
        if let Some(connection) = self.connections.0.get(&key(segment))
            && !(segment.syn && segment.ack.is_none())
        {
            let is_request = connection.meaning.is_target(segment.destination);
            return Some(if is_request {
                Direction::ToTarget
            } else {
                Direction::ToInitiator
            });
        }
        let host = self.options.filter.host;
        let ends = [segment.source.ip(), segment.destination.ip()];
        if host.is_some_and(|host| !ends.contains(&host)) {
            return None;
        }
        let ports = &self.options.ports;
        let is_target = |port: u16| {
            if ports.is_empty() {
                port == PORT
            } else {
                ports.contains(&port)
            }
        };
        let (from, to) = (segment.source.port(), segment.destination.port());
        match (is_target(from), is_target(to)) {
            (false, true) => Some(Direction::ToTarget),
            (true, false) => Some(Direction::ToInitiator),
            // Both ends have such a port: who begins is the initiator.
            (true, true) if segment.syn && segment.ack.is_some() => Some(Direction::ToInitiator),
            (true, true) => Some(Direction::ToTarget),
            (false, false) if ports.is_empty() && is_login(segment.payload) => {
                Some(Direction::ToTarget)
            }
            (false, false) => None,
        }
    }

    fn segment(&mut self, time_ns: u64, segment: &Segment<'_>, sink: Sink<'_>) -> bool {
        let Some(way) = self.way(segment) else {
            return true;
        };
        self.followed = true;
        let counts = &mut self.summary;
        counts.segments = counts.segments.saturating_add(1);
        if segment.missing > 0 {
            counts.cut_short = counts.cut_short.saturating_add(1);
        }
        let key = key(segment);
        let mut go_on = true;
        if segment.syn && segment.ack.is_none() {
            // A new one between the same ports.
            go_on &= self.end(key, time_ns, "replaced", sink);
        }
        // What says nothing begins nothing: the last acknowledgement of a connection that ended.
        let is_empty = segment.payload.is_empty() && segment.missing == 0 && !segment.syn;
        if (is_empty || segment.rst) && !self.connections.0.contains_key(&key) {
            return go_on;
        }
        go_on &= self.ensure(key, way, segment, time_ns, sink);
        let Some(connection) = self.connections.0.get_mut(&key) else {
            return go_on;
        };
        connection.last_ns = time_ns;
        let before = waiting(connection);
        let mut flow = Flow {
            connection,
            time_ns,
            filter: &self.options.filter,
            summary: &mut self.summary,
            sink,
            go_on: true,
        };
        flow.take(way, segment);
        let fins = flow.connection.sides.iter().all(|side| side.fin);
        let after = waiting(flow.connection);
        self.waiting = self.waiting.saturating_sub(before).saturating_add(after);
        if self.waiting > limits::WAITING_BYTES_MAX_ALL {
            flow.give_up(way);
            let given_up = after.saturating_sub(waiting(flow.connection));
            self.waiting = self.waiting.saturating_sub(given_up);
        }
        go_on &= flow.go_on;
        if segment.rst {
            let by = if way == Direction::ToTarget {
                "initiator"
            } else {
                "target"
            };
            go_on &= self.end(key, time_ns, &format!("reset by the {by}"), sink);
        } else if fins {
            go_on &= self.end(key, time_ns, "closed", sink);
        }
        go_on
    }

    /// Makes the connection known, and makes room for it.
    fn ensure(
        &mut self,
        key: Key,
        way: Direction,
        segment: &Segment<'_>,
        time_ns: u64,
        sink: Sink<'_>,
    ) -> bool {
        if self.connections.0.contains_key(&key) {
            return true;
        }
        let mut go_on = true;
        if self.connections.0.len() >= limits::CONNECTIONS_MAX {
            let oldest = self.connections.0.iter().min_by_key(|(_, one)| one.last_ns);
            if let Some(oldest) = oldest.map(|(key, _)| *key) {
                go_on &= self.end(oldest, time_ns, "no longer followed", sink);
            }
        }
        self.count = self.count.saturating_add(1);
        self.summary.connections = self.summary.connections.saturating_add(1);
        let (initiator, target) = match way {
            Direction::ToTarget => (segment.source, segment.destination),
            Direction::ToInitiator => (segment.destination, segment.source),
        };
        let show = self.options.show_keys;
        let mut connection = Connection::new(self.count, initiator, target, show);
        let begins = segment.syn || is_login(segment.payload);
        if begins {
            connection
                .sides
                .iter_mut()
                .for_each(|side| side.cutter.begin());
        }
        let event = if begins {
            "opened"
        } else {
            "joined in the middle"
        };
        let ends = format!("{initiator}>{target}");
        let fields: Fields = vec![
            ("event", Value::Text(event.to_owned())),
            ("ends", Value::Text(ends)),
        ];
        let note = connection.meaning.note(time_ns, fields, false);
        self.connections.0.insert(key, connection);
        if self.options.filter.passes(&note) {
            go_on &= sink(note);
        }
        go_on
    }

    /// Ends a connection and tells so.
    fn end(&mut self, key: Key, time_ns: u64, how: &str, sink: Sink<'_>) -> bool {
        let Some(mut connection) = self.connections.0.remove(&key) else {
            return true;
        };
        self.waiting = self.waiting.saturating_sub(waiting(&connection));
        let mut flow = Flow {
            connection: &mut connection,
            time_ns,
            filter: &self.options.filter,
            summary: &mut self.summary,
            sink,
            go_on: true,
        };
        flow.finish(Direction::ToTarget);
        flow.finish(Direction::ToInitiator);
        let mut go_on = flow.go_on;
        let unanswered = connection.unanswered() as u64;
        self.summary.unanswered = self.summary.unanswered.saturating_add(unanswered);
        for side in &connection.sides {
            self.summary.add(side.half.counts);
        }
        let mut fields: Fields = vec![("event", Value::Text(how.to_owned()))];
        if unanswered > 0 {
            fields.push(("unanswered", Value::Number(unanswered)));
        }
        let note = connection.meaning.note(time_ns, fields, unanswered > 0);
        if self.options.filter.passes(&note) {
            go_on &= sink(note);
        }
        go_on
    }

    /// Nothing more comes: what is left is told, and what was seen in all.
    #[must_use]
    pub fn finish(mut self, sink: Sink<'_>) -> Summary {
        let mut keys: Vec<Key> = self.connections.0.keys().copied().collect();
        keys.sort_unstable();
        for key in keys {
            self.end(key, self.last_ns, "end of the capture", sink);
        }
        self.summary.conclude();
        self.summary
    }
}

fn waiting(connection: &Connection) -> usize {
    let sides = connection.sides.iter();
    sides.map(|side| side.half.waiting_bytes()).sum()
}

/// Whether a payload begins with a login: a header that can be nothing else, and a key.
fn is_login(payload: &[u8]) -> bool {
    let text = payload.get(BHS_LEN..).unwrap_or_default();
    payload.first() == Some(&0x43)
        && is_header(payload, Direction::ToTarget)
        && text.iter().take(64).any(|byte| *byte == b'=')
}

/// One connection while something of it is gone through.
struct Flow<'a> {
    connection: &'a mut Connection,
    time_ns: u64,
    filter: &'a Filter,
    summary: &'a mut Summary,
    sink: Sink<'a>,
    go_on: bool,
}

/// What is done with one direction's reassembly.
enum Work<'a> {
    Push(&'a Segment<'a>),
    Acknowledged(u32),
    GiveUp,
    Finish,
}

impl Flow<'_> {
    fn take(&mut self, way: Direction, segment: &Segment<'_>) {
        if segment.syn {
            let Some(side) = self.connection.sides.get_mut(index(way)) else {
                return;
            };
            side.half.begin(segment.seq);
            return;
        }
        self.work(way, &Work::Push(segment));
        if let Some(ack) = segment.ack {
            self.work(way.other(), &Work::Acknowledged(ack));
        }
        if segment.fin
            && let Some(side) = self.connection.sides.get_mut(index(way))
        {
            side.fin = true;
        }
    }

    fn give_up(&mut self, way: Direction) {
        self.work(way, &Work::GiveUp);
    }

    fn finish(&mut self, way: Direction) {
        self.work(way, &Work::Finish);
    }

    fn work(&mut self, way: Direction, work: &Work<'_>) {
        let (time_ns, filter) = (self.time_ns, self.filter);
        let [requests, answers] = &mut self.connection.sides;
        let (side, other) = match way {
            Direction::ToTarget => (requests, answers),
            Direction::ToInitiator => (answers, requests),
        };
        let meaning = &mut self.connection.meaning;
        let mut text = std::mem::take(gathered(side));
        let (half, cutter) = (&mut side.half, &mut side.cutter);
        let (summary, sink, go_on) = (&mut *self.summary, &mut *self.sink, &mut self.go_on);
        let mut deliver = |delivery: Delivery<'_>| {
            cutter.take(delivery, &mut |cutter, cut: Cut| {
                let (record, agreed) = meaning.cut(time_ns, way, cut, &mut text, summary);
                if let Some((header, data)) = agreed {
                    // The initiator waits for this answer, so both begin with the next PDU.
                    cutter.configure(header, data);
                    other.cutter.configure(header, data);
                }
                if *go_on && filter.passes(&record) {
                    *go_on = sink(record);
                }
            });
        };
        match work {
            Work::Push(segment) => {
                half.push(segment.seq, segment.payload, segment.missing, &mut deliver);
            }
            Work::Acknowledged(ack) if half.has_begun() => half.acknowledged(*ack, &mut deliver),
            Work::Acknowledged(_) => {}
            Work::GiveUp => half.give_up(&mut deliver),
            Work::Finish => half.finish(&mut deliver),
        }
        *gathered(side) = text;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_and_pdus_by_name_or_code() {
        let connection = Connection::new(1, ([1; 4], 1).into(), ([2; 4], 3260).into(), false);
        let mut record = connection.meaning.note(0, Vec::new(), false);
        record.pdu = "Data-In";
        record.command = Some("READ(16)");
        record.opcode = Some(0x88);
        for name in [
            "data-in", "DataIn", "read", "READ(16)", "read16", "0x88", "88h",
        ] {
            assert!(is_named(&record, name), "{name}");
        }
        for name in ["write", "0x8a", "data-out", "", "h", "()"] {
            assert!(!is_named(&record, name), "{name}");
        }
    }

    #[test]
    fn what_is_not_asked_for_passes() {
        let connection = Connection::new(1, ([1; 4], 1).into(), ([2; 4], 3260).into(), false);
        let mut record = connection.meaning.note(0, Vec::new(), false);
        (record.lun, record.itt) = (Some(7 << 48), Some(9));
        let filter = Filter::default();
        assert!(filter.passes(&record));
        let lun = |lun| Filter {
            lun: Some(lun),
            ..filter.clone()
        };
        assert!(lun(7).passes(&record) && !lun(8).passes(&record));
        let itt = |itt| Filter {
            itt: Some(itt),
            ..filter.clone()
        };
        assert!(itt(9).passes(&record) && !itt(8).passes(&record));
        let errors = Filter {
            errors_only: true,
            ..filter
        };
        assert!(!errors.passes(&record));
        record.error = true;
        assert!(errors.passes(&record));
    }
}
