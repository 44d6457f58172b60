//! Harness of whole sessions: three initiators log in, send commands, reserve, abort, lose their connections and log out, in
//! any order and with any nonsense between. A model says what has to come of each step, and what the disk holds.
//!
//! Input: steps of three bytes. The first says who (bits 6-7) and what ([`Player::step`]), the others are its values.

mod initiator;
mod model;
mod request;
mod service;

use initiator::{Answer, DATA_IN, Initiator, LOGOUT, MANAGEMENT, NOP, R2T, REJECT, RESPONSE, TEXT};
use model::{BLOCKS, INITIATORS, Model, Verdict, key};
use request::{BLOCK, Request};
use service::Service;

/// Steps of one input.
const STEPS_MAX: usize = 2000;
/// Writes of one initiator that wait for their data.
const HELD_MAX: usize = 6;
/// Types of persistent reservations.
const KINDS: [u8; 6] = [1, 3, 5, 6, 7, 8];

/// Whole sessions of several initiators.
pub fn session(data: &[u8]) {
    let _ = drive(data);
}

/// Plays the input; how many commands were answered well.
pub(crate) fn drive(data: &[u8]) -> usize {
    let mut player = Player::new();
    for step in data.as_chunks::<3>().0.iter().take(STEPS_MAX) {
        player.step(step[0], step[1], step[2]);
        player.check();
    }
    player.well
}

/// A write whose data somebody keeps back.
struct Held {
    request: Request,
    /// What the target has asked for; its tag is the command's.
    r2t: Answer,
    out: Vec<u8>,
}

/// How a command ended.
struct Ended {
    status: u8,
    /// Sense data or data-in.
    data: Vec<u8>,
}

struct Player {
    service: Service,
    model: Model,
    seats: [Option<Initiator>; INITIATORS],
    held: [Vec<Held>; INITIATORS],
    /// Writes that were aborted; their data may still come, and do nothing.
    dead: [Vec<Held>; INITIATORS],
    well: usize,
}

impl Player {
    fn new() -> Self {
        Self {
            service: Service::new(),
            model: Model::new(),
            seats: Default::default(),
            held: Default::default(),
            dead: Default::default(),
            well: 0,
        }
    }

    /// The disk holds what the model says, and connections are there where it says so.
    fn check(&self) {
        for (block, fill) in self.service.disk().chunks(BLOCK).zip(self.model.blocks) {
            // In one comparison: a loop over bytes, each traced for the fuzzer, took six sevenths of all time.
            assert!(block == [fill; BLOCK], "contents");
        }
        assert_eq!(self.service.disk().len(), BLOCKS * BLOCK, "size");
        for who in 0..INITIATORS {
            let there = self.seats[who].is_some();
            assert_eq!(self.service.has(who), there, "connection of {who}");
        }
    }

    fn step(&mut self, step: u8, a: u8, b: u8) {
        let who = usize::from(step >> 6) % INITIATORS;
        if self.seats[who].is_none() {
            return self.log_in(who, a);
        }
        let (lba, blocks) = (a % 68, b % 4 + 1);
        let kind = KINDS[usize::from(a) % KINDS.len()];
        let mine = key(who);
        let request = match step & 0x3f {
            0 => return self.log_in(who, a),
            1 => return self.log_out(who),
            2 => return self.lose(who),
            3 => return self.hold(who, lba, blocks, b),
            4 => return self.supply(who, a),
            5 => return self.late(who, a),
            6 => return self.abort(who, a),
            7 => return self.abort_set(who),
            8 => return self.clear_set(who),
            9 => return self.reset(who),
            10 => return self.ping(who, a),
            11 => return self.ask(who),
            12 => return self.nonsense(who, a, b),
            13 => return self.elsewhere(who, a),
            14 => Request::Ready,
            15 => Request::Inquiry,
            16 => Request::Sense,
            17 => Request::Unknown,
            18 => Request::Register { key: mine },
            19 => Request::Register { key: 0 },
            20 => Request::Reserve { kind, key: mine },
            21 => Request::Release { kind, key: mine },
            22 => Request::Clear { key: mine },
            23 => Request::Preempt {
                kind,
                key: mine,
                victim: key((who + 1 + usize::from(b) % (INITIATORS - 1)) % INITIATORS),
                abort: b & 0x80 != 0,
            },
            24 => Request::Keys,
            25 => Request::Take,
            26 => Request::Leave,
            27..=31 => Request::Swap {
                lba,
                from: b & 3,
                to: b >> 2 & 3,
            },
            32..=35 => Request::Unmap { lba, blocks },
            36..=39 => Request::Repeat {
                lba,
                blocks,
                fill: b >> 2 & 3,
            },
            40..=49 => Request::Write {
                lba,
                blocks,
                fill: b >> 2 & 3,
            },
            _ => Request::Read { lba, blocks },
        };
        self.run(who, request);
    }

    // -- sessions --

    /// Logs in, in place of the session that there may be.
    fn log_in(&mut self, who: usize, a: u8) {
        self.service.connect(who);
        let (mut initiator, bytes) = Initiator::login(who, a & 1 != 0);
        let answers = initiator.hear(&self.service.feed(who, &bytes));
        let [answer] = &answers[..] else {
            panic!("{} answers to a login", answers.len());
        };
        assert_eq!((answer.opcode(), answer.flags()), (0x23, 0x87), "a login");
        assert_eq!(answer.word(36) >> 16, 0, "status of a login");
        self.forget(who);
        self.model.enter(who);
        self.seats[who] = Some(initiator);
    }

    fn log_out(&mut self, who: usize) {
        let answer = self.ask_once(who, LOGOUT, (0, &[]), &[]);
        assert_eq!((answer.opcode(), answer.verdict().0), (0x26, 0), "a logout");
        self.gone(who);
    }

    /// The connection breaks, maybe in the middle of a request.
    fn lose(&mut self, who: usize) {
        let spelled = Request::Write {
            lba: 0,
            blocks: 1,
            fill: 0xff,
        }
        .spell();
        if let Some(initiator) = &mut self.seats[who] {
            let (_, bytes) = initiator.command(0, &spelled, false);
            let said = self.service.feed(who, &bytes[..47]);
            assert!(said.is_empty(), "an answer to half a request");
        }
        self.service.end(who);
        self.gone(who);
    }

    fn gone(&mut self, who: usize) {
        self.seats[who] = None;
        self.forget(who);
        self.model.leave(who);
    }

    fn forget(&mut self, who: usize) {
        self.held[who].clear();
        self.dead[who].clear();
    }

    // -- commands --

    /// Runs a command to its end, and compares it with what the model says.
    fn run(&mut self, who: usize, request: Request) {
        let Some(verdict) = self.model.judge(who, request, false) else {
            return;
        };
        let Some(initiator) = &mut self.seats[who] else {
            return;
        };
        let spelled = request.spell();
        let (tag, bytes) = initiator.command(0, &spelled, false);
        let said = self.service.feed(who, &bytes);
        let ended = self.end(who, tag, &said, &spelled.out);
        self.compare(who, request, verdict, &ended);
        for other in 0..INITIATORS {
            if self.model.aborted[other] {
                self.kill(other);
            }
        }
    }

    /// Supplies what is asked for until the command has ended.
    fn end(&mut self, who: usize, tag: u32, said: &[u8], out: &[u8]) -> Ended {
        let Some(initiator) = &mut self.seats[who] else {
            panic!("nobody is there");
        };
        let mut answers = initiator.hear(said);
        let mut data = Vec::new();
        while !answers.is_empty() {
            let mut more = Vec::new();
            for answer in answers {
                assert_eq!(answer.tag(), tag, "{answer:?} to another command");
                match answer.opcode() {
                    R2T => more.extend(initiator.supply(&answer, out)),
                    DATA_IN => {
                        assert_eq!(answer.word(40) as usize, data.len(), "place of data-in");
                        data.extend_from_slice(&answer.data);
                        if answer.flags() & 1 != 0 {
                            let status = answer.verdict().1;
                            return Ended { status, data };
                        }
                    }
                    RESPONSE => {
                        let status = answer.verdict().1;
                        let sense = answer.data.get(2..).unwrap_or_default().to_vec();
                        return Ended {
                            status,
                            data: if status == 0 { data } else { sense },
                        };
                    }
                    other => panic!("opcode {other:#x} to a command"),
                }
            }
            answers = initiator.hear(&self.service.feed(who, &more));
        }
        panic!("a command without an end");
    }

    fn compare(&mut self, who: usize, request: Request, verdict: Verdict, ended: &Ended) {
        let sense = || {
            let code = u16::from_be_bytes([ended.data[12], ended.data[13]]);
            (ended.data[2] & 0x0f, code)
        };
        match verdict {
            Verdict::Good(known) => {
                assert_eq!(ended.status, 0, "{request:?} of {who}");
                if let Some(known) = known {
                    assert!(ended.data == known, "{request:?} of {who}: data");
                }
                self.well += 1;
            }
            Verdict::Attention => {
                assert_eq!((ended.status, sense().0), (2, 6), "{request:?} of {who}");
                let told = self.model.owed[who].remove(&sense().1);
                assert!(told, "{who} is told {:04x} for nothing", sense().1);
            }
            Verdict::Sense => {
                assert_eq!(ended.status, 0, "{request:?} of {who}");
                if self.model.owed[who].is_empty() {
                    assert_eq!(sense(), (0, 0), "sense for nothing");
                } else {
                    assert!(self.model.owed[who].remove(&sense().1), "wrong sense");
                }
            }
            Verdict::Conflict => assert_eq!(ended.status, 0x18, "{request:?} of {who}"),
            Verdict::Refused(wanted, code) => {
                assert_eq!(ended.status, 2, "{request:?} of {who}");
                assert_eq!(sense(), (wanted, code), "{request:?} of {who}");
            }
        }
    }

    // -- writes that wait --

    /// A write whose data are kept back.
    fn hold(&mut self, who: usize, lba: u8, blocks: u8, b: u8) {
        let fill = b >> 2 & 3;
        let request = Request::Write { lba, blocks, fill };
        if self.held[who].len() >= HELD_MAX {
            return;
        }
        let verdict = self.model.judge(who, request, true);
        let Some(initiator) = &mut self.seats[who] else {
            return;
        };
        let spelled = request.spell();
        let (tag, bytes) = initiator.command(0, &spelled, true);
        let said = self.service.feed(who, &bytes);
        if let Some(verdict) = verdict {
            let ended = self.end(who, tag, &said, &spelled.out);
            return self.compare(who, request, verdict, &ended);
        }
        let mut answers = initiator.hear(&said);
        let r2t = answers.pop().filter(|it| it.opcode() == R2T);
        let Some(r2t) = r2t.filter(|it| answers.is_empty() && it.tag() == tag) else {
            panic!("{request:?} of {who} is not asked for its data");
        };
        self.held[who].push(Held {
            request,
            r2t,
            out: spelled.out,
        });
    }

    /// The data of a write come after all.
    fn supply(&mut self, who: usize, a: u8) {
        let count = self.held[who].len();
        if count == 0 {
            return;
        }
        let held = self.held[who].remove(usize::from(a) % count);
        let verdict = self.model.finish(who, held.request);
        let Some(initiator) = &mut self.seats[who] else {
            return;
        };
        let bytes = initiator.supply(&held.r2t, &held.out);
        let said = self.service.feed(who, &bytes);
        let ended = self.end(who, held.r2t.tag(), &said, &held.out);
        self.compare(who, held.request, verdict, &ended);
    }

    /// The data of an aborted write come: nobody says or does anything.
    fn late(&mut self, who: usize, a: u8) {
        let count = self.dead[who].len();
        if count == 0 {
            return;
        }
        let dead = self.dead[who].remove(usize::from(a) % count);
        if let Some(initiator) = &mut self.seats[who] {
            let bytes = initiator.supply(&dead.r2t, &dead.out);
            let said = self.service.feed(who, &bytes);
            assert!(said.is_empty(), "an answer for an aborted write");
        }
    }

    fn kill(&mut self, who: usize) {
        let held = std::mem::take(&mut self.held[who]);
        self.dead[who].extend(held);
        // No more than an input can look back to.
        let old = self.dead[who].len().saturating_sub(HELD_MAX);
        self.dead[who].drain(..old);
    }

    // -- task management --

    fn manage(&mut self, who: usize, function: u8, task: Option<u32>) -> u8 {
        let Some(initiator) = &mut self.seats[who] else {
            return 0;
        };
        let (tag, bytes) = initiator.manage(function, task);
        let answers = initiator.hear(&self.service.feed(who, &bytes));
        let [answer] = &answers[..] else {
            panic!("{} answers to function {function}", answers.len());
        };
        assert_eq!((answer.opcode(), answer.tag()), (MANAGEMENT | 0x20, tag));
        answer.verdict().0
    }

    /// ABORT TASK of a write that waits, or of a task that is not there.
    fn abort(&mut self, who: usize, a: u8) {
        let at = usize::from(a);
        if at >= self.held[who].len() {
            let response = self.manage(who, 1, Some(0x7000_0000));
            return assert_eq!(response, 1, "abort of nothing");
        }
        let held = self.held[who].remove(at);
        assert_eq!(self.manage(who, 1, Some(held.r2t.tag())), 0, "an abort");
        self.dead[who].push(held);
    }

    fn abort_set(&mut self, who: usize) {
        assert_eq!(self.manage(who, 2, None), 0, "ABORT TASK SET");
        self.kill(who);
    }

    fn clear_set(&mut self, who: usize) {
        let waiting = [0, 1, 2].map(|other: usize| !self.held[other].is_empty());
        self.model.clear(who, waiting);
        assert_eq!(self.manage(who, 4, None), 0, "CLEAR TASK SET");
        (0..INITIATORS).for_each(|other| self.kill(other));
    }

    fn reset(&mut self, who: usize) {
        let there = [0, 1, 2].map(|other: usize| self.seats[other].is_some());
        self.model.reset(there);
        assert_eq!(self.manage(who, 5, None), 0, "LOGICAL UNIT RESET");
        (0..INITIATORS).for_each(|other| self.kill(other));
    }

    // -- the rest --

    /// One request that is answered by one PDU.
    fn ask_once(&mut self, who: usize, opcode: u8, place: (u32, &[u8]), data: &[u8]) -> Answer {
        let Some(initiator) = &mut self.seats[who] else {
            panic!("nobody is there");
        };
        let (tag, bytes) = initiator.request(opcode, 0, place, data);
        let mut answers = initiator.hear(&self.service.feed(who, &bytes));
        let answer = answers.pop().filter(|_| answers.is_empty());
        let answer = answer.unwrap_or_else(|| panic!("not one answer to {opcode:#x}"));
        assert_eq!(answer.tag(), tag, "tag of an answer");
        answer
    }

    fn ping(&mut self, who: usize, a: u8) {
        let data = vec![a; usize::from(a)];
        let answer = self.ask_once(who, NOP, (u32::MAX, &[]), &data);
        assert_eq!(answer.opcode(), 0x20, "a ping");
        assert!(answer.data == data, "a ping's data");
    }

    fn ask(&mut self, who: usize) {
        let answer = self.ask_once(who, TEXT, (u32::MAX, &[]), b"SendTargets=\0");
        assert_eq!(answer.opcode(), 0x24, "text");
        assert!(
            answer
                .data
                .starts_with(b"TargetName=iqn.2026-11.test:fuzz\0")
        );
    }

    /// A PDU with an opcode that initiators have not: rejected, or the end.
    fn nonsense(&mut self, who: usize, a: u8, b: u8) {
        let opcode = 0x20 | a & 0x1f;
        let Some(initiator) = &mut self.seats[who] else {
            return;
        };
        let (_, bytes) = initiator.request(opcode | 0x40, b, (u32::from(b), &[]), &[a; 7]);
        let answers = initiator.hear(&self.service.feed(who, &bytes));
        if self.service.has(who) {
            let rejected = answers.iter().map(Answer::opcode).eq([REJECT]);
            assert!(rejected, "{answers:?} to opcode {opcode:#x}");
        } else {
            self.gone(who);
        }
    }

    /// A command to a LUN that is not there.
    fn elsewhere(&mut self, who: usize, a: u8) {
        let Some(initiator) = &mut self.seats[who] else {
            return;
        };
        let spelled = Request::Ready.spell();
        let (tag, bytes) = initiator.command(a.max(1), &spelled, false);
        let said = self.service.feed(who, &bytes);
        let ended = self.end(who, tag, &said, &[]);
        let refused = Verdict::Refused(5, 0x2500);
        self.compare(who, Request::Ready, refused, &ended);
    }
}
