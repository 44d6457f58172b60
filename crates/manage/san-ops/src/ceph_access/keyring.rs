//! Finds a user's key in a Ceph keyring.

use std::collections::BTreeMap;

use api::{Code, Problem, Result, Secret, problem};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// Length of a cephx key's header: type, creation time and the length of the secret.
const HEADER_BYTES: usize = 12;

/// Returns the user and the key. `text` is a keyring or a key alone. Without `user`, a keyring's only user is chosen,
/// and otherwise `default`. Errors never quote the text.
pub(super) fn find(text: &str, user: Option<&str>, default: &str) -> Result<(String, Secret)> {
    let text = user_text::trim(text);
    if is_key(text) {
        return Ok((user.unwrap_or(default).to_owned(), Secret::new(text)));
    }
    let keys = parse(text);
    let only = keys.keys().next().copied().filter(|_| keys.len() == 1);
    let user = user.or(only).unwrap_or(default);
    let what = match keys.get(user) {
        Some((_, key)) if is_key(key) => return Ok((user.to_owned(), Secret::new(*key))),
        Some((line, _)) => {
            format!("line {line} of the keyring: the key of client.{user} is not a valid cephx key")
        }
        None if keys.is_empty() => {
            "the keyring has no `[client.NAME]` section with a `key = ...` line".to_owned()
        }
        None => {
            let users = Vec::from_iter(keys.keys().copied()).join(", ");
            return Err(problem!(
                InvalidRequest,
                "the keyring has no key for client.{user}; its users are: {users}"
            )
            .next("choose the user with --ceph-user"));
        }
    };
    Err(Problem::new(Code::InvalidRequest, what)
        .next("export the keyring with `ceph auth get client.NAME -o FILE`"))
}

/// The line number and the key of each client.
fn parse(text: &str) -> BTreeMap<&str, (usize, &str)> {
    let (mut keys, mut user) = (BTreeMap::new(), None);
    for (index, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
        let line = user_text::trim(line.split(['#', ';']).next().unwrap_or_default());
        if let Some(section) = line.strip_prefix('[') {
            user = section
                .strip_suffix(']')
                .and_then(|name| name.trim().strip_prefix("client."));
        } else if let (Some(user), Some((name, value))) = (user, line.split_once('='))
            && name.trim().eq_ignore_ascii_case("key")
        {
            keys.insert(user, (index + 1, value.trim().trim_matches(['"', '\''])));
        }
    }
    keys
}

fn is_key(text: &str) -> bool {
    let bytes = secrecy::zeroize::Zeroizing::new(STANDARD.decode(text).unwrap_or_default());
    bytes
        .split_first_chunk::<HEADER_BYTES>()
        .is_some_and(|([.., low, high], secret)| {
            !secret.is_empty() && secret.len() == usize::from(u16::from_le_bytes([*low, *high]))
        })
}
