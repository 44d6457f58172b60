//! Resolves a suffix of a target name, such as `data`, to the full name of a discovered target.

use std::net::SocketAddr;

use api::initiator::{Chap, Discover};
use api::{Client, Code, Problem};

/// Returns the one discovered target whose name ends in `:suffix`.
///
/// Asks the first of `portals` that responds, or the configured discovery portals if `portals` is empty.
pub(super) async fn resolve(
    client: &Client,
    suffix: &str,
    portals: &[SocketAddr],
    chap: Option<&Chap>,
) -> Result<String, Problem> {
    let mut addresses: Vec<_> = portals.iter().copied().map(Some).collect();
    if addresses.is_empty() {
        addresses.push(None);
    }
    let mut problem = not_found(suffix);
    for address in addresses {
        let request = Discover {
            address,
            chap: chap.cloned(),
            luns: false,
        };
        match client.discover(&request).await {
            Ok(found) => {
                let names = found.targets.into_iter().map(|target| target.name);
                return unique(suffix, names);
            }
            Err(error) => problem = problem.detail(format!("discovery failed: {error}")),
        }
    }
    Err(problem)
}

fn unique(suffix: &str, names: impl Iterator<Item = String>) -> Result<String, Problem> {
    let ending = format!(":{}", suffix.strip_prefix(':').unwrap_or(suffix)).to_lowercase();
    let mut matches: Vec<String> = names
        .filter(|name| name.to_lowercase().ends_with(&ending))
        .collect();
    if matches.len() > 1 {
        let what = format!("`{suffix}` matches several targets: {}", matches.join(", "));
        return Err(Problem::new(Code::InvalidRequest, what).next("specify the full target name"));
    }
    matches.pop().ok_or_else(|| not_found(suffix))
}

fn not_found(suffix: &str) -> Problem {
    let what = format!("`{suffix}` is neither a discovered target nor a portal address");
    Problem::new(Code::InvalidRequest, what).next(
        "list the targets with `sanctum initiator target list`, or specify a portal with --portal ADDRESS",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suffix_must_be_unique_and_start_after_a_colon() {
        let names = [
            "iqn.2026-11.a:data",
            "iqn.2026-11.a:x:logs",
            "iqn.2026-11.a:y:logs",
        ];
        let find = |suffix| unique(suffix, names.map(str::to_owned).into_iter());
        for suffix in ["data", ":data", "DATA"] {
            assert_eq!(find(suffix).unwrap(), names[0]);
        }
        assert_eq!(find("y:logs").unwrap(), names[2]);
        let ambiguous = find("logs").unwrap_err().what;
        assert!(ambiguous.contains(names[1]) && ambiguous.contains(names[2]));
        for suffix in ["ata", "x", "", ":"] {
            assert!(
                find(suffix).unwrap_err().what.contains("neither"),
                "{suffix}"
            );
        }
    }
}
