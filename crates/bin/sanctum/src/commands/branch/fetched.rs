//! What programs of this host have asked for.

use api::branch::Fetched;
use api::{Code, Problem};
use branch::ShareUrl;
use percent_encoding::percent_decode_str;

use super::status::{fetched, from_branch};
use super::way::typed_address;
use crate::cli::Context;
use crate::commands::cluster::events::time as when;
use crate::commands::count;
use crate::failure::Failure;
use crate::limits;
use crate::size::show as bytes;

pub(super) async fn list(context: &Context) -> Result<(), Failure> {
    let all = context.client.branch_fetched().await?;
    let rows = all.iter().map(|one| {
        let from = &one.from;
        vec![
            when(one.at),
            bytes(one.bytes),
            bytes(from_branch(from)),
            bytes(from.from_server + from.not_shared),
            if one.not_shared.is_none() {
                "yes"
            } else {
                "no"
            }
            .to_owned(),
            readable(&one.url),
        ]
    });
    let header = [
        "last request",
        "size",
        "from branch",
        "from server",
        "shared",
        "url",
    ];
    context.output.list(&all, &header, rows.collect())
}

/// Shows the names in an `smb://` URL without percent-encoding.
fn readable(url: &str) -> String {
    ShareUrl::parse(url).map_or_else(|_| url.to_owned(), |url| format!("{url:#}"))
}

pub(super) async fn why(context: &Context, url: &str) -> Result<(), Failure> {
    let all = context.client.branch_fetched().await?;
    let one = find(&all, url)?;
    context.output.one(one, fields(one))
}

/// The content of an address, or the one whose address has this in it.
fn find<'a>(all: &'a [Fetched], url: &str) -> Result<&'a Fetched, Problem> {
    let share = ShareUrl::parse(&typed_address(url))
        .ok()
        .map(|url| url.to_string());
    // What could be a secret is not kept.
    let plain = url.split(['?', '#']).next().unwrap_or(url);
    let plain = share.as_deref().unwrap_or(plain);
    if let Some(found) = all.iter().find(|one| one.url == url || one.url == plain) {
        return Ok(found);
    }
    let has_name = |one: &&Fetched| {
        percent_decode_str(&one.url)
            .decode_utf8_lossy()
            .contains(url)
    };
    let mut similar: Vec<&Fetched> = all.iter().filter(has_name).collect();
    if similar.is_empty() {
        similar.extend(all.iter().filter(|one| one.url.contains(plain)));
    }
    match similar.as_slice() {
        [found] => Ok(found),
        [] => {
            let what = format!("no recent download on this host matches {url}");
            Err(Problem::new(Code::NotFound, what).next(
                "list downloads with `sanctum branch list`; programs must use the proxy that `sanctum branch status` shows",
            ))
        }
        several => {
            let what = format!("{url} matches {} downloads", several.len());
            let named = several.iter().take(limits::NAMED_MAX);
            let problem = named.fold(Problem::new(Code::InvalidRequest, what), |problem, one| {
                problem.detail(readable(&one.url))
            });
            Err(problem.next("give the full URL"))
        }
    }
}

fn fields(one: &Fetched) -> Vec<(&'static str, String)> {
    let shared = match (&one.not_shared, one.from.from_server) {
        (Some(reason), _) => format!("no: {reason}"),
        (None, 0) => "yes, completely".to_owned(),
        (None, left) => format!(
            "yes; {} came from the server because no cache in the branch supplied it in time",
            bytes(left)
        ),
    };
    let (held, blocks) = one.segments.iter().fold((0, 0), |(held, blocks), segment| {
        (
            held + u64::from(segment.held),
            blocks + u64::from(segment.blocks),
        )
    });
    let mut fields = vec![
        ("url", readable(&one.url)),
        ("size", bytes(one.bytes)),
        (
            "requests",
            format!("{}, last at {}", one.times, when(one.at)),
        ),
        ("downloaded", fetched(&one.from)),
        ("shared", shared),
    ];
    if !one.segments.is_empty() {
        let told = one.segments.len() as u64;
        let of = match told < one.segments_all {
            true => format!(
                " of the first {}",
                count(usize::try_from(told).unwrap_or(usize::MAX), "segment")
            ),
            false => String::new(),
        };
        let mut lines = vec![format!(
            "{held} of {blocks} blocks{of} are in the local cache"
        )];
        let shown = one.segments.iter().take(limits::NAMED_MAX);
        lines.extend(shown.map(|segment| segment.id.clone()));
        let more = (one.segments_all + 1).saturating_sub(lines.len() as u64);
        if more > 0 {
            lines.push(format!("and {more} more"));
        }
        fields.push(("segments", lines.join("\n")));
    }
    fields
}

#[cfg(test)]
mod tests {
    use api::branch::{Figures, SegmentStatus};

    use super::*;
    use crate::output;

    fn content(url: &str) -> Fetched {
        Fetched {
            url: url.to_owned(),
            at: 1_795_003_200_000,
            times: 2,
            bytes: 3 << 20,
            from: Figures {
                from_peers: 2 << 20,
                from_server: 1 << 20,
                ..Figures::default()
            },
            not_shared: None,
            segments: vec![SegmentStatus {
                id: "0a1b".to_owned(),
                blocks: 48,
                held: 40,
            }],
            segments_all: 12,
        }
    }

    #[test]
    fn found_by_a_part_of_its_address() {
        let all = [content("http://hq/a.iso"), content("http://hq/ab.iso")];
        assert_eq!(find(&all, "http://hq/a.iso?key=1").unwrap().url, all[0].url);
        assert_eq!(find(&all, "ab").unwrap().url, all[1].url);
        assert_eq!(find(&all, "hq").unwrap_err().details.len(), 2);
        assert_eq!(find(&all, "none").unwrap_err().code, Code::NotFound);
    }

    #[test]
    fn a_file_of_a_share_is_found_as_it_was_typed() {
        let all = [
            content("smb://hq/s/C%23%20100%25"),
            content("smb://hq/s/%C3%BC"),
        ];
        for typed in ["C# 100%", "smb://HQ:445/s/C# 100%", r"\\hq\s\C# 100%"] {
            assert_eq!(
                readable(&find(&all, typed).unwrap().url),
                "smb://hq/s/C# 100%"
            );
        }
    }

    #[test]
    fn says_why() {
        let mut one = content("http://hq/a.iso");
        insta::assert_snapshot!(output::block(fields(&one)), @r"
        url         http://hq/a.iso
        size        3 MiB
        requests    2, last at 2026-11-18T12:00:00Z
        downloaded  2 MiB from peers
                    1 MiB from the server
        shared      yes; 1 MiB came from the server because no cache in the branch supplied it in time
        segments    40 of 48 blocks of the first 1 segment are in the local cache
                    0a1b
                    and 11 more
        ");
        one.not_shared = Some("the server gives no hashes".to_owned());
        let told = output::block(fields(&one));
        assert!(told.contains("no: the server gives no hashes"), "{told}");
    }
}
