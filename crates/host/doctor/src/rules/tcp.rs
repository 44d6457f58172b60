//! TCP's settings against what the link needs.

use crate::check::{Judged, Missing, Seen, known};
use crate::facts::{Facts, Peer};
use crate::fix::Fix;
use crate::limits;
use crate::rules::{bytes, cables, figure};
use crate::wishes::Wishes;

/// Round trip that is reckoned with at least: queues in switches fill under load.
const ROUND_TRIP_US_MIN: u64 = 1000;

/// Link speed that is reckoned with where neither a wish nor an interface tells one, in Mbit/s.
const LINK_MBIT: u64 = 1000;

fn setting<'a>(host: &'a Facts, key: &str) -> Result<&'a str, Missing> {
    let fact = host.settings.get(key);
    let fact = fact.ok_or_else(|| Missing::new(format!("{key} was not collected")))?;
    known(fact).map(String::as_str)
}

fn set(key: &str, value: impl Into<String>) -> Fix {
    Fix::Sysctl {
        key: key.to_owned(),
        value: value.into(),
    }
}

/// Up to 64 KiB under way, or more.
pub(super) fn window_scaling(host: &Facts, _wishes: &Wishes) -> Judged {
    let key = "net.ipv4.tcp_window_scaling";
    Ok(vec![match setting(host, key)? {
        "0" => Seen::failure("window scaling is disabled")
            .why(
                "A connection can have at most 64 KiB in flight. At a round-trip time of 1 ms, that limits it to 0.5 Gbit/s.",
            )
            .fix(set(key, "1")),
        _ => Seen::ok("window scaling is enabled"),
    }])
}

/// What is lost is sent again alone.
pub(super) fn sack(host: &Facts, _wishes: &Wishes) -> Judged {
    let key = "net.ipv4.tcp_sack";
    Ok(vec![match setting(host, key)? {
        "0" => Seen::warning("selective acknowledgments are disabled")
            .why(
                "After a packet loss, TCP retransmits data that has already arrived. Throughput drops sharply under congestion.",
            )
            .fix(set(key, "1")),
        _ => Seen::ok("selective acknowledgments are enabled"),
    }])
}

/// Old packets are told from new ones.
pub(super) fn timestamps(host: &Facts, _wishes: &Wishes) -> Judged {
    let key = "net.ipv4.tcp_timestamps";
    Ok(vec![match setting(host, key)? {
        "0" => Seen::warning("timestamps are disabled")
            .why(
                "At 10 Gbit/s, sequence numbers wrap within seconds. Without timestamps, TCP can accept an old \
                 packet as new and measures round-trip times poorly.",
            )
            .fix(set(key, "1")),
        _ => Seen::ok("timestamps are enabled"),
    }])
}

/// Full speed at once after a pause.
pub(super) fn idle(host: &Facts, _wishes: &Wishes) -> Judged {
    let key = "net.ipv4.tcp_slow_start_after_idle";
    Ok(vec![match setting(host, key)? {
        "0" => Seen::ok("slow start after idle is disabled"),
        _ => Seen::note("slow start after idle is enabled (the kernel default)")
            .why("Storage traffic is bursty, and each burst starts at a reduced rate.")
            .mend(set(key, "0").command()),
    }])
}

/// What may be under way towards this host.
pub(super) fn receive_buffer(host: &Facts, wishes: &Wishes) -> Judged {
    buffer(host, wishes, "net.ipv4.tcp_rmem", "receive")
}

/// What may be under way from this host.
pub(super) fn send_buffer(host: &Facts, wishes: &Wishes) -> Judged {
    buffer(host, wishes, "net.ipv4.tcp_wmem", "send")
}

/// Speed and round trip of the way that has most under way: each peer by its own interface.
fn link(host: &Facts, wishes: &Wishes) -> (u64, u64) {
    let all = host.interfaces.get().map_or(&[][..], Vec::as_slice);
    let of = |name: &str| {
        let one = all.iter().find(|one| one.name == name)?;
        let below = cables::below(one, all);
        below.iter().filter_map(|cable| cable.unit.speed_mbit).max()
    };
    let reckoned = |told: Option<u64>| wishes.link_mbit.or(told).unwrap_or(LINK_MBIT);
    let peer = |peer: &Peer| {
        let round_trip = *peer.round_trip_us.get()?;
        let speed = peer.route.get().and_then(|route| of(&route.interface));
        Some((reckoned(speed), round_trip.max(ROUND_TRIP_US_MIN)))
    };
    let fastest = all.iter().filter_map(|interface| interface.speed_mbit);
    let here = (reckoned(fastest.max()), ROUND_TRIP_US_MIN);
    let ways = host.peers.iter().filter_map(peer);
    let most = ways.max_by_key(|(speed, round_trip)| speed.saturating_mul(*round_trip));
    most.unwrap_or(here)
}

fn buffer(host: &Facts, wishes: &Wishes, key: &str, word: &str) -> Judged {
    let text = setting(host, key)?;
    let fields: Vec<u64> = text
        .split(' ')
        .filter_map(|word| word.parse().ok())
        .collect();
    let &[least, usual, most] = fields.as_slice() else {
        return Err(Missing::new(format!(
            "cannot parse the value `{text}` of {key}"
        )));
    };
    let (mbit, round_trip_us) = link(host, wishes);
    // The kernel keeps about half of a buffer for its own bookkeeping.
    let all = mbit.saturating_mul(round_trip_us).saturating_mul(2) / 8;
    let needed = all.min(limits::TCP_BUFFER_BYTES_MAX);
    let mut need = format!("{mbit} Mbit/s × {round_trip_us} µs needs {}", bytes(all));
    if needed < all {
        let advised = bytes(needed);
        need.push_str(&format!(
            ", but the recommended maximum per connection is {advised}"
        ));
    }
    let seen = if most >= needed {
        Seen::ok(format!("maximum {word} buffer is {}; {need}", bytes(most)))
    } else {
        let better = needed.checked_next_power_of_two().unwrap_or(needed);
        let seen = format!("maximum {word} buffer is only {}; {need}", bytes(most));
        let why =
            "The buffer limits the data in flight, so one connection cannot saturate the link.";
        let value = format!("{least} {usual} {better}");
        // What was wished for in words is failed; what was only reckoned is a hint.
        let seen = if wishes.link_mbit.is_some() {
            Seen::failure(seen)
        } else {
            Seen::warning(seen)
        };
        seen.why(why).fix(set(key, value))
    };
    let seen = seen.measure("most", figure(most), "bytes");
    Ok(vec![seen.measure("needed", figure(needed), "bytes")])
}
