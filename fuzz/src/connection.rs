//! Harness of the target's engine: the byte stream of an initiator, with a service that answers
//! everything.
//!
//! Input: one byte of choices, then the stream. The CHAP challenge is fixed, so that a recorded login opens the full feature
//! phase.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use iscsi::Output;
use iscsi::limits;
use iscsi::target::{
    Acceptance, Account, Authentication, ChapPolicy, Config, Connection, Digest, Event, Extended,
    LoginPolicy, LogoutStatus, ScsiStatus, Secret, TargetRecord, TmfResponse,
};

use crate::host;

/// Events of one input; each consumes input or ends a task, so more than this means a loop.
const EVENTS_MAX: usize = 100_000;
/// Bytes of a read that the service gives at most.
const READ_MAX: u32 = 64 * 1024;

/// Choices: into which pieces the stream is cut.
const CUT: u8 = 3;
/// CHAP is asked for.
const CHAP: u8 = 4;
/// Recovery levels are offered.
const RECOVERY: u8 = 8;
/// The target can prove itself, too.
const MUTUAL: u8 = 0x10;
/// And has to be asked for that.
const MUTUAL_REQUIRED: u8 = 0x20;
/// Short inputs reach the limits: of text, of the command window, of a listing that fits one PDU.
const NARROW: u8 = 0x40;
/// The stream lacks its digests, and gets the right ones: no mutation would come past them.
const DIGESTED: u8 = 0x80;

/// Counts what goes out.
#[derive(Default)]
struct Sink {
    bytes: usize,
}

impl Output for Sink {
    type Payload = Arc<[u8]>;

    fn bytes(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
    }

    fn payload(&mut self, payload: Self::Payload, range: Range<usize>) {
        assert!(
            !range.is_empty() && range.end <= payload.len(),
            "a range outside the payload"
        );
        self.bytes += range.len();
    }
}

/// The byte stream of an initiator.
pub fn pdu(data: &[u8]) {
    let _ = drive(data);
}

/// Runs the stream; where it comes to the full feature phase, how many commands and listings it asks for.
pub(crate) fn drive(data: &[u8]) -> Option<usize> {
    let (&choices, mut stream) = data.split_first()?;
    let mut opened = false;
    // The engine's time is the harness's own: one fixed instant and what is added to it.
    let mut now = node::now();
    let mut service = Service {
        choices,
        asked: 0,
        zeroes: vec![0; READ_MAX as usize].into(),
        out: Sink::default(),
    };
    let mut config = Config::default();
    if choices & RECOVERY != 0 {
        config.offer.error_recovery_level = limits::RECOVERY_LEVEL_MAX;
        config.offer.default_time2retain = 20;
    }
    if choices & NARROW != 0 {
        (config.text_bytes_max, config.command_window) = (256, 2);
    }
    let mut connection = Connection::new(Arc::new(config), now);
    let piece = [usize::MAX, 1, 7, 48][usize::from(choices & CUT)];
    while !stream.is_empty() {
        let part = match choices & DIGESTED != 0 {
            true => digested(&connection, &mut stream),
            false => std::mem::take(&mut stream).to_vec(),
        };
        for chunk in part.chunks(piece) {
            now += Duration::from_millis(1);
            let goes_on = service.feed(&mut connection, now, chunk);
            opened |= connection.full_feature();
            if !goes_on || connection.closing() {
                return opened.then_some(service.asked);
            }
            let _ = connection.tick(now, &mut service.out);
        }
    }
    opened.then_some(service.asked)
}

/// Takes a PDU off a stream, and gives it with the digests that are in force.
fn digested(connection: &Connection, stream: &mut &[u8]) -> Vec<u8> {
    let Some(&[_, _, _, _, words, high, middle, low]) = stream.first_chunk::<8>() else {
        return std::mem::take(stream).to_vec();
    };
    let data = u32::from_be_bytes([0, high, middle, low]).next_multiple_of(4) as usize;
    let agreed = connection.negotiated();
    let mut pdu = Vec::new();
    for (len, digest) in [
        (48 + 4 * usize::from(words), agreed.header_digest),
        (data, agreed.data_digest),
    ] {
        let (part, rest) = stream.split_at(len.min(stream.len()));
        *stream = rest;
        pdu.extend_from_slice(part);
        if digest == Digest::Crc32c && connection.full_feature() && len > 0 {
            pdu.extend(crc_fast::crc32_iscsi(part).to_le_bytes());
        }
    }
    pdu
}

struct Service {
    choices: u8,
    asked: usize,
    zeroes: Arc<[u8]>,
    out: Sink,
}

impl Service {
    /// Gives bytes to the engine and answers its events; `false` when the connection is to be
    /// dropped.
    fn feed(&mut self, connection: &mut Connection, now: Instant, mut input: &[u8]) -> bool {
        for _ in 0..EVENTS_MAX {
            let event = match connection.next(now, &mut input, &mut self.out) {
                Ok(Some(event)) => event,
                Ok(None) => {
                    assert!(input.is_empty(), "bytes are left, and yet no event");
                    return true;
                }
                Err(_) => return false,
            };
            self.answer(connection, event);
            assert!(
                connection.tasks() <= limits::TASKS_MAX as usize,
                "{} tasks",
                connection.tasks()
            );
            let bound = limits::HEADER_BYTES_MAX
                + 2 * limits::SEND_TARGETS_BYTES_MAX
                + limits::WAITING_BYTES_MAX;
            assert!(
                connection.buffered_bytes() <= bound,
                "{} bytes gathered",
                connection.buffered_bytes()
            );
        }
        panic!("more than {EVENTS_MAX} events of one input");
    }

    fn answer(&mut self, connection: &mut Connection, event: Event<'_>) {
        let out = &mut self.out;
        self.asked += usize::from(matches!(
            event,
            Event::Command(_) | Event::SendTargets { .. }
        ));
        match event {
            Event::LoginStart(_) => {
                let _ = connection.login_answer(LoginPolicy::Accept(acceptance(self.choices)), out);
            }
            Event::LoginReady(_) => connection.admit(1, out),
            Event::Command(command) => {
                if command.write {
                    connection.solicit(command.task, out);
                } else if command.read {
                    let len = command.read_len.min(READ_MAX);
                    let status = ScsiStatus::good(len);
                    connection.data_in(
                        command.task,
                        Arc::clone(&self.zeroes),
                        0..len as usize,
                        Some(&status),
                        out,
                    );
                } else {
                    connection.respond(command.task, &ScsiStatus::good(0), out);
                }
            }
            Event::DataComplete { task } => connection.respond(task, &ScsiStatus::good(0), out),
            Event::TaskAborted { task, .. } => {
                let sense = [0x70, 0, 0x0b, 0, 0, 0, 0, 10, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
                connection.respond(
                    task,
                    &ScsiStatus {
                        status: 2,
                        sense: &sense,
                        transfer: 0,
                    },
                    out,
                );
            }
            Event::TaskManagement(tmf) => {
                if let Some(task) = tmf.referenced {
                    connection.forget(task);
                }
                connection.tmf_respond(tmf.itt, TmfResponse::Complete, out);
            }
            Event::SendTargets { .. } => {
                let targets = if self.choices & NARROW != 0 { 20 } else { 1 };
                connection.text_answer(&vec![listing(); targets], out);
            }
            Event::Logout { .. } => {
                let tasks: Vec<_> = connection.task_ids().collect();
                for task in tasks {
                    connection.forget(task);
                }
                connection.logout_done(LogoutStatus::Success, out);
            }
            Event::Extended(Extended::LogoutOther { itt, .. }) => {
                connection.logout_other_done(itt, LogoutStatus::Success, out);
            }
            Event::Data { .. } | Event::LoginRefused(_) | Event::Extended(_) => {}
        }
    }
}

/// The one target that there is.
pub(crate) fn listing() -> TargetRecord {
    TargetRecord {
        name: "iqn.2026-11.test:fuzz".to_owned(),
        addresses: vec!["127.0.0.1:3260,1".to_owned()],
    }
}

/// Everybody may log in; with [`CHAP`] who knows the secret.
fn acceptance(choices: u8) -> Acceptance {
    if choices & CHAP == 0 {
        return host::acceptance();
    }
    let account = |user: &str, secret: &[u8; 16]| Account {
        user: user.to_owned(),
        secret: Secret::new(secret.to_vec()),
    };
    let policy = ChapPolicy {
        accounts: vec![account("joe", b"secret-of-16-byt")],
        algorithms: Vec::new(),
        challenge: vec![0x5a; 16],
        identifier: 7,
        mutual: (choices & MUTUAL != 0).then(|| account("san", b"another-16-bytes")),
        mutual_required: choices & MUTUAL_REQUIRED != 0,
    };
    Acceptance {
        authentication: Authentication::Chap(Box::new(policy)),
        alias: Some("fuzz".to_owned()),
        ..host::acceptance()
    }
}
