//! The protocol against a plain reading of it: handshakes, refusals, and streams of any bytes.

use proptest::prelude::*;

use super::*;
use crate::Extent;
use crate::nbd::wire::{GREETING_BYTES, REQUEST_BYTES};

pub(super) fn shape() -> Shape {
    Shape {
        size: 1 << 20,
        block: 512,
        physical_block: 4096,
        transfer_max: 64 << 10,
        read_only: false,
        discard: true,
        volatile_cache: true,
        rotational: false,
    }
}

fn option(code: u32, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::from(wire::OPTION_MAGIC.to_be_bytes());
    out.extend(code.to_be_bytes());
    out.extend(u32::try_from(data.len()).expect("short").to_be_bytes());
    out.extend(data);
    out
}

fn go(name: &[u8]) -> Vec<u8> {
    let mut data = Vec::from(u32::try_from(name.len()).expect("short").to_be_bytes());
    data.extend(name);
    data.extend([0, 0]);
    option(option::GO, &data)
}

fn context() -> Vec<u8> {
    let mut data = vec![0; 4];
    data.extend([0, 0, 0, 1, 0, 0, 0, 15]);
    data.extend(wire::BASE_ALLOCATION.as_bytes());
    option(option::SET_META_CONTEXT, &data)
}

/// Feeds everything; what came of it.
fn feed(engine: &mut Engine, mut bytes: &[u8], shape: &Shape) -> Result<Vec<Event>, Fatal> {
    let mut events = Vec::new();
    loop {
        let (taken, event) = engine.input(bytes, shape)?;
        let more = taken > 0 || event.is_some();
        bytes = &bytes[taken..];
        if let Some(Event::Request(request)) = &event
            && request.command == Command::Write
        {
            let len = (request.len as usize).min(bytes.len());
            bytes = &bytes[len..];
        }
        events.extend(event);
        if !more {
            return Ok(events);
        }
    }
}

fn ready(structured: bool) -> Engine {
    let mut engine = Engine::new("disk");
    let mut bytes = vec![0, 0, 0, 3];
    if structured {
        bytes.extend(option(option::STRUCTURED_REPLY, b""));
        bytes.extend(context());
    }
    bytes.extend(go(b"disk"));
    let events = feed(&mut engine, &bytes, &shape()).expect("a good handshake");
    assert_eq!(events, [Event::Ready]);
    engine.output();
    engine
}

fn header(command: u16, flags: u16, offset: u64, len: u32) -> Vec<u8> {
    let header = Header {
        flags,
        command,
        cookie: 9,
        offset,
        len,
    };
    header.bytes()
}

/// The error of a refusal.
fn refused(event: Option<Event>) -> Option<u32> {
    let Some(Event::Refused(bytes)) = event else {
        return None;
    };
    let mut fields = Fields(&bytes);
    match fields.u32()? {
        wire::SIMPLE_MAGIC => fields.u32(),
        wire::CHUNK_MAGIC => Fields(bytes.get(20..)?).u32(),
        _ => None,
    }
}

#[test]
fn a_greeting_and_an_option_without_data_are_answered_at_once() {
    let mut engine = Engine::new("disk");
    assert_eq!(engine.output().len(), GREETING_BYTES);
    feed(&mut engine, &[0, 0, 0, 3], &shape()).expect("good flags");
    feed(&mut engine, &option(option::LIST, b""), &shape()).expect("a good option");
    let output = engine.output();
    assert!(output.windows(4).any(|window| window == b"disk"));
    assert_eq!(output.len(), 20 + 8 + 20);
}

#[test]
fn what_cannot_be_done_has_its_own_error() {
    let table = [
        (0, 0, 1 << 20, 512, Some(22)),
        (0, 0, 1, 512, Some(22)),
        (0, 0, 0, 0, Some(22)),
        (0, 0, 0, u32::MAX, Some(22)),
        (1, 0, 1 << 20, 512, Some(28)),
        (1, 0, 0, 511, Some(22)),
        (1, flag::NO_HOLE, 0, 512, Some(22)),
        (4, 0, u64::MAX - 511, 512, Some(28)),
        (6, flag::FAST_ZERO, 0, 512, Some(95)),
        (7, 0, 0, 512, Some(22)),
        (8, 0, 0, 512, Some(22)),
        (3, 0, 77, 3, None),
        (6, flag::NO_HOLE | flag::FUA, 0, 1 << 20, None),
    ];
    for (command, flags, offset, len, error) in table {
        let mut engine = ready(false);
        let bytes = header(command, flags, offset, len);
        let (taken, event) = engine.input(&bytes, &shape()).expect("a whole request");
        assert_eq!(taken, REQUEST_BYTES);
        assert_eq!(refused(event), error, "command {command} at {offset}+{len}");
    }
}

#[test]
fn a_refused_writes_data_is_skipped_however_it_comes() {
    let mut engine = ready(true);
    let mut bytes = header(1, 0, 1, 1000);
    bytes.extend(vec![0xee; 1000]);
    bytes.extend(header(0, 0, 0, 512));
    let mut events = Vec::new();
    let mut start = 0;
    for end in 0..=bytes.len() {
        // One byte more at a time: never more than what has come is taken.
        loop {
            let (taken, event) = engine.input(&bytes[start..end], &shape()).expect("in step");
            start += taken;
            events.extend(event.clone());
            if taken == 0 && event.is_none() {
                break;
            }
        }
    }
    assert!(
        matches!(events[..], [Event::Refused(_), Event::Request(_)]),
        "{events:?}"
    );
}

#[test]
fn a_server_that_ends_refuses_everything() {
    let mut engine = ready(false);
    engine.stop();
    let (_, event) = engine
        .input(&header(0, 0, 0, 512), &shape())
        .expect("in step");
    assert_eq!(refused(event), Some(108));
    let mut fresh = Engine::new("disk");
    fresh.stop();
    fresh.output();
    let bytes = [vec![0, 0, 0, 3], go(b"disk")].concat();
    assert_eq!(feed(&mut fresh, &bytes, &shape()), Ok(vec![]));
    assert!(!fresh.output().is_empty());
}

#[test]
fn block_status_is_never_longer_than_asked_nor_empty() {
    let extent = |len, allocated| Extent {
        len,
        allocated,
        zero: !allocated,
    };
    let request = Request {
        command: Command::BlockStatus,
        cookie: 1,
        offset: 0,
        len: 8192,
        flags: 0,
    };
    let list = [extent(4096, true), extent(0, true), extent(1 << 40, false)];
    let list = list.map(|extent| contexts::allocation(&extent));
    let status = |request: &Request, list: &[(u64, u32)]| contexts::status(request, 1, list, true);
    let bytes = status(&request, &list).expect("extents");
    let mut fields = Fields(&bytes[24..]);
    let mut words = Vec::new();
    while let Some(word) = fields.u32() {
        words.push(word);
    }
    assert_eq!(words, [4096, 0, 4096, 3]);
    let one = Request {
        flags: flag::REQ_ONE,
        ..request
    };
    assert_eq!(status(&one, &list).map(|bytes| bytes.len()), Some(32));
    assert_eq!(status(&request, &[]), None);
}

proptest! {
    /// Any bytes: no panic, no more taken than given, output small between two calls, and only good
    /// requests come out.
    #[test]
    fn any_bytes(
        structured: bool,
        handshake: bool,
        chunks in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..64), 0..20),
    ) {
        let mut engine = if handshake { Engine::new("disk") } else { ready(structured) };
        engine.output();
        let mut pending = Vec::new();
        'all: for chunk in chunks {
            pending.extend(chunk);
            loop {
                let Ok((taken, event)) = engine.input(&pending, &shape()) else { break 'all };
                prop_assert!(taken <= pending.len());
                pending.drain(..taken);
                prop_assert!(engine.output().len() <= 512);
                if let Some(Event::Request(request)) = &event {
                    let len = u64::from(request.len);
                    prop_assert!(request.offset + len <= shape().size);
                    prop_assert!(len.is_multiple_of(512));
                }
                if taken == 0 && event.is_none() {
                    break;
                }
            }
        }
    }

    /// Requests with sensible magic, cut anywhere, say the same as whole ones.
    #[test]
    fn cuts_change_nothing(
        requests in prop::collection::vec((0_u16..9, 0_u16..32, 0_u64..2049, 0_u32..4), 1..12),
        cut in 1_usize..50,
    ) {
        let mut bytes = Vec::new();
        for (command, flags, block, blocks) in requests {
            // No disconnect: what comes after one is an error.
            let command = if command == 2 { 0 } else { command };
            bytes.extend(header(command, flags, block * 512, blocks * 512));
            if command == 1 {
                bytes.extend(vec![0x25; blocks as usize * 512]);
            }
        }
        let whole = feed(&mut ready(true), &bytes, &shape());
        let mut engine = ready(true);
        let mut events = Vec::new();
        let mut pending: Vec<u8> = Vec::new();
        let mut skip = 0;
        for chunk in bytes.chunks(cut) {
            pending.extend(chunk);
            loop {
                let skipped = skip.min(pending.len());
                pending.drain(..skipped);
                skip -= skipped;
                if skip > 0 {
                    break;
                }
                let (taken, event) = engine.input(&pending, &shape()).expect("in step");
                pending.drain(..taken);
                if let Some(Event::Request(request)) = &event
                    && request.command == Command::Write
                {
                    skip = request.len as usize;
                }
                events.extend(event.clone());
                if taken == 0 && event.is_none() {
                    break;
                }
            }
        }
        prop_assert_eq!(whole, Ok(events));
    }
}
