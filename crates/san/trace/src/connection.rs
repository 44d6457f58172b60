//! What the PDUs of one connection mean.

use std::collections::HashMap;
use std::net::SocketAddr;

use iscsi::pdu::{
    ACKNOWLEDGE, AsyncEvent, AsyncMessage, BIDI_OVERFLOW, BIDI_UNDERFLOW, CONTINUE, DataIn,
    DataOut, FINAL, LoginRequest, LoginResponse, LoginStatus, LogoutReason, LogoutRequest,
    LogoutResponse, LogoutStatus, NO_TAG, NopIn, NopOut, OVERFLOW, Opcode, READ, ReadyToTransfer,
    Reject, RejectReason, STATUS, ScsiCommand, ScsiResponse, Snack, SnackType, TRANSIT,
    TaskAttribute, TaskManagement, TaskManagementResponse, TextRequest, TextResponse, TmfFunction,
    TmfResponse, UNDERFLOW, WRITE,
};

use crate::cutter::{Check, Cut, Cutter, Pdu};
use crate::reassembly::Half;
use crate::record::{Direction, Fields, Record, Value};
use crate::summary::{Summary, count};
use crate::{cdb, limits, names, sense, text, wire};

/// A request without an answer.
#[derive(Clone, Debug)]
struct Task {
    time_ns: u64,
    lun: Option<u64>,
    command: Option<&'static str>,
    opcode: Option<u8>,
    /// The command's number.
    cmd_sn: Option<u32>,
    /// The parameter list of PERSISTENT RESERVE OUT is still to come.
    wants_list: bool,
}

/// One direction.
pub(crate) struct Side {
    pub(crate) half: Half,
    pub(crate) cutter: Cutter,
    pub(crate) fin: bool,
    /// Text of the PDUs before, which goes on.
    text: Vec<u8>,
}

impl Side {
    fn new(direction: Direction) -> Self {
        Self {
            half: Half::default(),
            cutter: Cutter::new(direction),
            fin: false,
            text: Vec::new(),
        }
    }
}

/// What a connection is, apart from its bytes.
pub(crate) struct Meaning {
    number: u32,
    initiator: SocketAddr,
    target: SocketAddr,
    tasks: HashMap<u32, Task>,
    /// Commands without an answer that are not among the tasks any more.
    forgotten: usize,
    /// Digests as agreed on so far.
    digests: (bool, bool),
    show_keys: bool,
}

/// A connection.
pub(crate) struct Connection {
    pub(crate) sides: [Side; 2],
    pub(crate) meaning: Meaning,
    pub(crate) last_ns: u64,
}

pub(crate) const fn index(direction: Direction) -> usize {
    match direction {
        Direction::ToTarget => 0,
        Direction::ToInitiator => 1,
    }
}

impl Connection {
    pub(crate) fn new(
        number: u32,
        initiator: SocketAddr,
        target: SocketAddr,
        show_keys: bool,
    ) -> Self {
        Self {
            sides: [
                Side::new(Direction::ToTarget),
                Side::new(Direction::ToInitiator),
            ],
            meaning: Meaning {
                number,
                initiator,
                target,
                tasks: HashMap::new(),
                forgotten: 0,
                digests: (false, false),
                show_keys,
            },
            last_ns: 0,
        }
    }

    /// Requests without an answer.
    pub(crate) fn unanswered(&self) -> usize {
        let meaning = &self.meaning;
        meaning.forgotten.saturating_add(meaning.waiting())
    }
}

const fn number(name: &'static str, value: u32) -> (&'static str, Value) {
    (name, Value::Number(value as u64))
}

fn word(name: &'static str, value: impl Into<String>) -> (&'static str, Value) {
    (name, Value::Text(value.into()))
}

fn hex(name: &'static str, value: u32) -> (&'static str, Value) {
    word(name, format!("{value:08x}"))
}

/// A code's name, or its number.
fn code<T: std::fmt::Debug>(
    name: &'static str,
    known: Option<T>,
    raw: u32,
) -> (&'static str, Value) {
    match known {
        Some(known) => word(name, format!("{known:?}")),
        None => word(name, format!("{raw:02x}h")),
    }
}

fn flag(fields: &mut Fields, name: &'static str, is_set: bool) {
    if is_set {
        fields.push((name, Value::Flag(true)));
    }
}

impl Meaning {
    /// Whether an address is the target's end.
    pub(crate) fn is_target(&self, address: SocketAddr) -> bool {
        self.target == address
    }

    /// A record about the connection as a whole.
    pub(crate) const fn note(&self, time_ns: u64, fields: Fields, error: bool) -> Record {
        Record {
            time_ns,
            connection: self.number,
            initiator: self.initiator,
            target: self.target,
            direction: None,
            pdu: "connection",
            itt: None,
            lun: None,
            command: None,
            opcode: None,
            latency_us: None,
            error,
            fields,
        }
    }

    /// What a cutter found.
    pub(crate) fn cut(
        &mut self,
        time_ns: u64,
        direction: Direction,
        cut: Cut,
        gathered: &mut Vec<u8>,
        summary: &mut Summary,
    ) -> (Record, Option<(bool, bool)>) {
        match cut {
            Cut::Pdu(pdu) => self.pdu(time_ns, direction, &pdu, gathered, summary),
            Cut::Found { skipped } => {
                summary.searches = summary.searches.saturating_add(1);
                gathered.clear();
                let fields = vec![
                    word("event", "searched for a PDU"),
                    ("skipped", Value::Number(skipped)),
                ];
                let mut record = self.note(time_ns, fields, false);
                record.direction = Some(direction);
                (record, None)
            }
        }
    }

    fn pdu(
        &mut self,
        time_ns: u64,
        direction: Direction,
        pdu: &Pdu,
        gathered: &mut Vec<u8>,
        summary: &mut Summary,
    ) -> (Record, Option<(bool, bool)>) {
        let mut record = self.note(time_ns, Vec::new(), false);
        record.direction = Some(direction);
        let itt = pdu.header.itt();
        record.itt = Some(itt).filter(|itt| *itt != NO_TAG);
        let opcode = pdu.header.opcode();
        record.pdu = opcode.map_or("unknown", name);
        count(&mut summary.pdus, record.pdu);
        let mut agreed = None;
        match opcode {
            Some(Opcode::ScsiCommand) => self.command(pdu, &mut record, summary),
            Some(Opcode::LoginRequest | Opcode::TextRequest) => {
                self.request_text(pdu, &mut record, gathered);
            }
            Some(Opcode::LoginResponse | Opcode::TextResponse) => {
                agreed = self.answer_text(pdu, &mut record, gathered);
            }
            Some(
                Opcode::NopOut
                | Opcode::TaskManagement
                | Opcode::DataOut
                | Opcode::LogoutRequest
                | Opcode::Snack,
            ) => self.other_request(pdu, &mut record),
            Some(_) => self.answer(pdu, &mut record, summary),
            None => {
                let raw = pdu.header.raw_opcode();
                record.fields.push(word("opcode", format!("{raw:02x}h")));
            }
        }
        damage(pdu, &mut record, summary);
        (record, agreed)
    }

    /// SCSI commands without an answer.
    fn waiting(&self) -> usize {
        let is_command = |task: &&Task| task.opcode.is_some();
        self.tasks.values().filter(is_command).count()
    }

    /// Remembers a request until its answer comes.
    fn remember(&mut self, record: &Record, wants_list: bool) {
        let Some(itt) = record.itt else { return };
        if self.tasks.len() >= limits::TASKS_MAX && !self.tasks.contains_key(&itt) {
            // The capture misses their answers, or they have none.
            self.forgotten = self.forgotten.saturating_add(self.waiting());
            self.tasks.clear();
        }
        let task = Task {
            time_ns: record.time_ns,
            lun: record.lun,
            command: record.command,
            opcode: record.opcode,
            cmd_sn: None,
            wants_list,
        };
        self.tasks.insert(itt, task);
    }

    /// Puts down what it belongs to; `ends`: whether it is the answer.
    fn recall(&mut self, record: &mut Record, ends: bool) {
        let Some(itt) = record.itt else { return };
        let task = if ends {
            self.tasks.remove(&itt)
        } else {
            self.tasks.get(&itt).cloned()
        };
        let Some(task) = task else { return };
        record.lun = record.lun.or(task.lun);
        record.command = task.command;
        record.opcode = task.opcode;
        if ends {
            record.latency_us = Some(record.time_ns.saturating_sub(task.time_ns) / 1000);
        }
    }

    fn command(&mut self, pdu: &Pdu, record: &mut Record, summary: &mut Summary) {
        let command = ScsiCommand::decode(&pdu.header);
        let mut bytes = command.cdb.to_vec();
        bytes.extend_from_slice(extended(&pdu.ahs));
        let decoded = cdb::decode(&bytes);
        record.lun = Some(command.lun);
        record.command = Some(decoded.name);
        record.opcode = Some(decoded.opcode);
        record.fields = decoded.fields;
        let is_reserve = decoded.opcode == 0x5f;
        let listed = is_reserve && pdu.data.len() >= 24;
        if listed {
            record
                .fields
                .extend(cdb::reserve_list(&pdu.data, self.show_keys));
        }
        let fields = &mut record.fields;
        if command.flags & READ != 0 {
            fields.push(number("in", command.edtl));
        }
        if command.flags & WRITE != 0 {
            fields.push(number("out", command.edtl));
        }
        if pdu.header.data_len() > 0 {
            fields.push(number("brings", pdu.header.data_len()));
        }
        match TaskAttribute::from_flags(command.flags) {
            TaskAttribute::Simple | TaskAttribute::Untagged => {}
            other => fields.push(word("attribute", format!("{other:?}"))),
        }
        flag(fields, "immediate", command.immediate);
        fields.push(number("cmdsn", command.cmd_sn));
        let earlier = self.tasks.get(&command.itt);
        if earlier.is_some_and(|task| task.cmd_sn == Some(command.cmd_sn)) {
            // The initiator believes that it was lost. It is still the same one, and took its time since then.
            flag(fields, "again", true);
            return;
        }
        let entry = summary.commands.entry(decoded.name).or_default();
        entry.requests = entry.requests.saturating_add(1);
        entry.bytes = entry.bytes.saturating_add(command.edtl.into());
        self.remember(record, is_reserve && !listed);
        if let Some(task) = self.tasks.get_mut(&command.itt) {
            task.cmd_sn = Some(command.cmd_sn);
        }
    }

    fn request_text(&mut self, pdu: &Pdu, record: &mut Record, gathered: &mut Vec<u8>) {
        if pdu.header.opcode() == Some(Opcode::LoginRequest) {
            let login = LoginRequest::decode(&pdu.header);
            record.fields = stages(login.flags);
            let isid = login.isid.map(|byte| format!("{byte:02x}")).concat();
            record.fields.push(word("isid", isid));
            record.fields.push(number("tsih", login.tsih.into()));
            record.fields.push(number("cid", login.cid.into()));
            record.fields.push(number("cmdsn", login.cmd_sn));
            self.keys(pdu, login.flags & CONTINUE != 0, record, gathered);
        } else {
            let request = TextRequest::decode(&pdu.header);
            flag(&mut record.fields, "final", request.flags & FINAL != 0);
            record.fields.push(number("cmdsn", request.cmd_sn));
            self.keys(pdu, request.flags & CONTINUE != 0, record, gathered);
        }
        self.remember(record, false);
    }

    /// The answer to a login or a text; the digests, where it ends the login.
    fn answer_text(
        &mut self,
        pdu: &Pdu,
        record: &mut Record,
        gathered: &mut Vec<u8>,
    ) -> Option<(bool, bool)> {
        self.recall(record, true);
        if pdu.header.opcode() != Some(Opcode::LoginResponse) {
            let answer = TextResponse::decode(&pdu.header);
            flag(&mut record.fields, "final", answer.flags & FINAL != 0);
            record.fields.push(number("statsn", answer.stat_sn));
            self.keys(pdu, answer.flags & CONTINUE != 0, record, gathered);
            return None;
        }
        let login = LoginResponse::decode(&pdu.header);
        record.fields = stages(login.flags);
        record.error = login.status != 0;
        let status = LoginStatus::from_wire(login.status);
        record
            .fields
            .push(code("status", status, login.status.into()));
        record.fields.push(number("tsih", login.tsih.into()));
        record.fields.push(number("statsn", login.stat_sn));
        self.keys(pdu, login.flags & CONTINUE != 0, record, gathered);
        let is_over = login.status == 0 && login.flags & TRANSIT != 0 && login.flags & 3 == 3;
        is_over.then_some(self.digests)
    }

    /// Tells the keys of a text once it is whole, and learns the digests from them.
    fn keys(&mut self, pdu: &Pdu, goes_on: bool, record: &mut Record, gathered: &mut Vec<u8>) {
        let room = limits::TEXT_BYTES_MAX.saturating_sub(gathered.len());
        let data = pdu.data.get(..room.min(pdu.data.len())).unwrap_or_default();
        gathered.extend_from_slice(data);
        if goes_on {
            record.fields.push(("goes-on", Value::Flag(true)));
            return;
        }
        let pairs = text::pairs(&std::mem::take(gathered));
        for pair in &pairs {
            // An offer has commas; what is agreed on has none.
            let is_crc = match pair.value.as_str() {
                "CRC32C" => true,
                "None" => false,
                _ => continue,
            };
            match pair.key.as_str() {
                "HeaderDigest" => self.digests.0 = is_crc,
                "DataDigest" => self.digests.1 = is_crc,
                _ => {}
            }
        }
        if !pairs.is_empty() {
            let keys: Vec<String> = pairs
                .iter()
                .map(|pair| format!("{}={}", pair.key, pair.value))
                .collect();
            record
                .fields
                .push(word("keys", format!("[{}]", keys.join(" "))));
        }
    }

    fn other_request(&mut self, pdu: &Pdu, record: &mut Record) {
        let header = &pdu.header;
        match header.opcode() {
            Some(Opcode::NopOut) => {
                let ping = NopOut::decode(header);
                if ping.ttt != NO_TAG {
                    record.fields.push(hex("ttt", ping.ttt));
                }
                record.fields.push(number("length", header.data_len()));
                self.remember(record, false);
            }
            Some(Opcode::TaskManagement) => {
                let request = TaskManagement::decode(header);
                record.lun = Some(request.lun);
                let function = request.flags & 0x7f;
                let known = TmfFunction::from_wire(function);
                record.fields.push(code("function", known, function.into()));
                if request.referenced_itt != NO_TAG {
                    record
                        .fields
                        .push(hex("referenced", request.referenced_itt));
                }
                record.fields.push(number("cmdsn", request.cmd_sn));
                self.remember(record, false);
            }
            Some(Opcode::DataOut) => self.data_out(pdu, record),
            Some(Opcode::LogoutRequest) => {
                let request = LogoutRequest::decode(header);
                let reason = request.flags & 0x7f;
                let known = LogoutReason::from_wire(reason);
                record.fields.push(code("reason", known, reason.into()));
                record.fields.push(number("cid", request.cid.into()));
                self.remember(record, false);
            }
            _ => {
                let request = Snack::decode(header);
                self.recall(record, false);
                let kind = request.flags & 0x0f;
                let known = SnackType::from_wire(kind);
                record.fields.push(code("type", known, kind.into()));
                if request.ttt != NO_TAG {
                    record.fields.push(hex("ttt", request.ttt));
                }
                record.fields.push(number("from", request.beg_run));
                record.fields.push(number("count", request.run_length));
            }
        }
    }

    fn data_out(&mut self, pdu: &Pdu, record: &mut Record) {
        let data = DataOut::decode(&pdu.header);
        self.recall(record, false);
        record.fields.push(number("offset", data.buffer_offset));
        record.fields.push(number("length", pdu.header.data_len()));
        record.fields.push(number("datasn", data.data_sn));
        if data.ttt != NO_TAG {
            record.fields.push(hex("ttt", data.ttt));
        }
        flag(&mut record.fields, "final", data.flags & FINAL != 0);
        let wants = self.tasks.get_mut(&data.itt);
        if let Some(task) = wants.filter(|task| task.wants_list && data.buffer_offset == 0) {
            task.wants_list = false;
            record
                .fields
                .extend(cdb::reserve_list(&pdu.data, self.show_keys));
        }
    }

    fn answer(&mut self, pdu: &Pdu, record: &mut Record, summary: &mut Summary) {
        let header = &pdu.header;
        match header.opcode() {
            Some(Opcode::ScsiResponse) => self.response(pdu, record, summary),
            Some(Opcode::DataIn) => self.data_in(pdu, record, summary),
            Some(Opcode::ReadyToTransfer) => {
                let wish = ReadyToTransfer::decode(header);
                record.lun = Some(wish.lun).filter(|lun| *lun != 0);
                self.recall(record, false);
                record.fields.push(number("offset", wish.buffer_offset));
                record.fields.push(number("length", wish.desired_len));
                record.fields.push(number("r2tsn", wish.r2t_sn));
                record.fields.push(hex("ttt", wish.ttt));
            }
            Some(Opcode::TaskManagementResponse) => {
                let answer = TaskManagementResponse::decode(header);
                self.recall(record, true);
                let known = TmfResponse::from_wire(answer.response);
                record
                    .fields
                    .push(code("response", known, answer.response.into()));
                record.fields.push(number("statsn", answer.stat_sn));
                record.error = !matches!(answer.response, 0 | 7);
            }
            Some(Opcode::NopIn) => {
                let ping = NopIn::decode(header);
                self.recall(record, true);
                if ping.ttt != NO_TAG {
                    record.fields.push(hex("ttt", ping.ttt));
                }
                record.fields.push(number("length", header.data_len()));
            }
            Some(Opcode::LogoutResponse) => {
                let answer = LogoutResponse::decode(header);
                self.recall(record, true);
                let known = LogoutStatus::from_wire(answer.response);
                record
                    .fields
                    .push(code("response", known, answer.response.into()));
                record.error = answer.response != 0;
            }
            Some(Opcode::AsyncMessage) => asynchronous(pdu, record),
            _ => reject(pdu, record),
        }
    }

    fn response(&mut self, pdu: &Pdu, record: &mut Record, summary: &mut Summary) {
        let answer = ScsiResponse::decode(&pdu.header);
        self.recall(record, true);
        let fields = &mut record.fields;
        if answer.response == 0 {
            fields.push(word("status", names::status(answer.status)));
        } else {
            fields.push(word(
                "response",
                format!("{:02x}h (target failure)", answer.response),
            ));
        }
        let sense_len = usize::from(wire::be16(&pdu.data, 0)).saturating_add(2);
        if sense_len > 2 && pdu.data.len() > 2 {
            let sense = pdu.data.get(2..sense_len.min(pdu.data.len()));
            fields.extend(sense::decode(sense.unwrap_or_default()));
        }
        residual(fields, answer.flags, answer.residual);
        if answer.flags & (BIDI_OVERFLOW | BIDI_UNDERFLOW) != 0 {
            fields.push(number("bidi-residual", answer.bidi_residual));
        }
        fields.push(number("statsn", answer.stat_sn));
        let window = answer
            .max_cmd_sn
            .wrapping_sub(answer.exp_cmd_sn)
            .wrapping_add(1);
        fields.push(number("window", window));
        let is_good = answer.response == 0 && matches!(answer.status, 0 | 4);
        record.error = !is_good;
        let status = if answer.response == 0 {
            names::status(answer.status)
        } else {
            "TARGET-FAILURE"
        };
        ended(record, status, summary);
    }

    fn data_in(&mut self, pdu: &Pdu, record: &mut Record, summary: &mut Summary) {
        let data = DataIn::decode(&pdu.header);
        let ends = data.flags & STATUS != 0;
        self.recall(record, ends);
        let fields = &mut record.fields;
        fields.push(number("offset", data.buffer_offset));
        fields.push(number("length", pdu.header.data_len()));
        fields.push(number("datasn", data.data_sn));
        flag(fields, "final", data.flags & FINAL != 0);
        if data.flags & ACKNOWLEDGE != 0 {
            // A SNACK with this tag is to say that all has come up to here.
            fields.push(hex("acknowledge", data.ttt));
        }
        if ends {
            fields.push(word("status", names::status(data.status)));
            residual(fields, data.flags, data.residual);
            fields.push(number("statsn", data.stat_sn));
            record.error = !matches!(data.status, 0 | 4);
            ended(record, names::status(data.status), summary);
        }
    }
}

/// A SCSI command has ended.
fn ended(record: &Record, status: &'static str, summary: &mut Summary) {
    count(&mut summary.statuses, status);
    if let (Some(command), Some(latency)) = (record.command, record.latency_us) {
        let entry = summary.commands.entry(command).or_default();
        entry.answered(latency, record.error);
    }
}

/// Digests that do not match, and what the capture has not.
fn damage(pdu: &Pdu, record: &mut Record, summary: &mut Summary) {
    if pdu.header_digest == Check::Bad {
        summary.header_digest_errors = summary.header_digest_errors.saturating_add(1);
        record
            .fields
            .push(("header-digest-wrong", Value::Flag(true)));
        record.error = true;
    }
    if pdu.data_digest == Check::Bad {
        summary.data_digest_errors = summary.data_digest_errors.saturating_add(1);
        record.fields.push(("data-digest-wrong", Value::Flag(true)));
        record.error = true;
    }
    if pdu.missing > 0 {
        record
            .fields
            .push(("not-captured", Value::Number(pdu.missing)));
    }
}

fn residual(fields: &mut Fields, flags: u8, residual: u32) {
    if flags & OVERFLOW != 0 {
        fields.push(number("overflow", residual));
    } else if flags & UNDERFLOW != 0 {
        fields.push(number("underflow", residual));
    }
}

/// Stages of a login.
fn stages(flags: u8) -> Fields {
    let name = |stage: u8| match stage & 3 {
        0 => "security",
        1 => "operational",
        3 => "full-feature",
        _ => "?",
    };
    let now = name(flags >> 2);
    if flags & TRANSIT == 0 {
        return vec![word("stage", now)];
    }
    vec![word("stage", format!("{now}>{}", name(flags)))]
}

/// What a CDB has beyond 16 bytes: the extended CDB among the additional header segments.
fn extended(ahs: &[u8]) -> &[u8] {
    let mut rest = ahs;
    while rest.len() >= 4 {
        let len = usize::from(wire::be16(rest, 0));
        if wire::byte(rest, 2) & 0x3f == 1 {
            // The length counts a reserved byte before the CDB.
            return rest.get(4..len.saturating_add(3)).unwrap_or_default();
        }
        let step = len.saturating_add(3).next_multiple_of(4);
        rest = rest.get(step..).unwrap_or_default();
    }
    &[]
}

fn asynchronous(pdu: &Pdu, record: &mut Record) {
    let message = AsyncMessage::decode(&pdu.header);
    let known = AsyncEvent::from_wire(message.event);
    record
        .fields
        .push(code("event", known, message.event.into()));
    record.error = true;
    match known {
        Some(AsyncEvent::Scsi) => {
            record.lun = Some(message.lun);
            let len = usize::from(wire::be16(&pdu.data, 0)).saturating_add(2);
            let sense = pdu.data.get(2..len.min(pdu.data.len()));
            record
                .fields
                .extend(sense::decode(sense.unwrap_or_default()));
        }
        Some(AsyncEvent::LogoutRequest | AsyncEvent::NegotiationRequest) => {
            record
                .fields
                .push(number("seconds", message.parameter3.into()));
        }
        Some(AsyncEvent::ConnectionDrop | AsyncEvent::SessionDrop) => {
            record.fields.push(number("cid", message.parameter1.into()));
            record
                .fields
                .push(number("time2wait", message.parameter2.into()));
            record
                .fields
                .push(number("time2retain", message.parameter3.into()));
        }
        _ => {}
    }
    record.fields.push(number("statsn", message.stat_sn));
}

fn reject(pdu: &Pdu, record: &mut Record) {
    let reject = Reject::decode(&pdu.header);
    let known = RejectReason::from_wire(reject.reason);
    record
        .fields
        .push(code("reason", known, reject.reason.into()));
    let rejected = Opcode::from_wire(wire::byte(&pdu.data, 0) & 0x3f);
    record
        .fields
        .push(word("rejected", rejected.map_or("unknown", name)));
    record
        .fields
        .push(hex("its-itt", wire::be32(&pdu.data, 16)));
    record.fields.push(number("statsn", reject.stat_sn));
    record.error = true;
}

/// Names of PDUs.
pub(crate) const fn name(opcode: Opcode) -> &'static str {
    match opcode {
        Opcode::NopOut => "NOP-Out",
        Opcode::ScsiCommand => "SCSI-Command",
        Opcode::TaskManagement => "Task-Mgmt",
        Opcode::LoginRequest => "Login-Request",
        Opcode::TextRequest => "Text-Request",
        Opcode::DataOut => "Data-Out",
        Opcode::LogoutRequest => "Logout-Req",
        Opcode::Snack => "SNACK",
        Opcode::NopIn => "NOP-In",
        Opcode::ScsiResponse => "SCSI-Response",
        Opcode::TaskManagementResponse => "Task-Mgmt-Rsp",
        Opcode::LoginResponse => "Login-Response",
        Opcode::TextResponse => "Text-Response",
        Opcode::DataIn => "Data-In",
        Opcode::LogoutResponse => "Logout-Rsp",
        Opcode::ReadyToTransfer => "R2T",
        Opcode::AsyncMessage => "Async",
        Opcode::Reject => "Reject",
    }
}

/// The text gathered by a side, taken out while its cutter works.
pub(crate) fn gathered(side: &mut Side) -> &mut Vec<u8> {
    &mut side.text
}

#[cfg(test)]
mod tests {
    use super::*;

    /// PDUs of one connection, a millisecond after one another.
    struct Seen {
        connection: Connection,
        summary: Summary,
        time_ns: u64,
    }

    impl Seen {
        fn take(&mut self, direction: Direction, header: iscsi::pdu::Header) -> Record {
            self.time_ns += 1_000_000;
            let pdu = Pdu {
                header,
                ahs: Vec::new(),
                data: Vec::new(),
                header_digest: Check::None,
                data_digest: Check::None,
                missing: 0,
            };
            let (meaning, mut text) = (&mut self.connection.meaning, Vec::new());
            let cut = Cut::Pdu(pdu);
            let (record, _) =
                meaning.cut(self.time_ns, direction, cut, &mut text, &mut self.summary);
            record
        }
    }

    #[test]
    fn what_is_sent_again_counts_once() {
        let mut seen = Seen {
            connection: Connection::new(1, ([1; 4], 1).into(), ([2; 4], 3260).into(), false),
            summary: Summary::default(),
            time_ns: 0,
        };
        let mut command = ScsiCommand {
            flags: FINAL | READ,
            itt: 7,
            cmd_sn: 3,
            edtl: 512,
            ..Default::default()
        };
        command.cdb[0] = 0x88;
        let again = ("again", Value::Flag(true));
        let record = seen.take(Direction::ToTarget, command.encode());
        assert!(!record.fields.contains(&again));
        let record = seen.take(Direction::ToTarget, command.encode());
        assert!(record.fields.contains(&again));
        let snack = Snack {
            flags: FINAL,
            itt: 7,
            ttt: NO_TAG,
            beg_run: 1,
            run_length: 2,
            ..Default::default()
        };
        let record = seen.take(Direction::ToTarget, snack.encode());
        assert_eq!(record.command, Some("READ(16)"));
        assert_eq!(record.fields[0], word("type", "Data"));
        let response = ScsiResponse {
            flags: FINAL,
            itt: 7,
            ..Default::default()
        };
        let record = seen.take(Direction::ToInitiator, response.encode());
        assert_eq!(record.latency_us, Some(3000), "since it was first sent");
        let record = seen.take(Direction::ToInitiator, response.encode());
        assert_eq!(record.latency_us, None);
        let counted = &seen.summary.commands["READ(16)"];
        assert_eq!((counted.requests, counted.answers), (1, 1));
        // The tag is free for another command.
        command.cmd_sn = 4;
        seen.take(Direction::ToTarget, command.encode());
        assert_eq!(seen.summary.commands["READ(16)"].requests, 2);
        assert_eq!(seen.connection.unanswered(), 1);
    }
}
