//! Validation of the SMB server's settings and of shares.

use std::collections::HashSet;

use super::{Checked, fail, no_more};
use crate::config::{Account, Config, Content, Share};
use crate::limits;

/// Characters that a share name cannot contain (MS-FSCC 2.1.6).
const FORBIDDEN: &str = "\"\\/[]:|<>+=;,*?";

/// Names that clients treat as something other than a disk share.
const RESERVED: [&str; 3] = ["IPC$", "pipe", "mailslot"];

pub(super) fn check(config: &Config, secret_exists: &dyn Fn(&str) -> bool) -> Checked {
    let keytab = config.smb.keytab.as_deref();
    if keytab.is_some_and(|name| !secret_exists(name)) {
        // The value may be the keytab itself, so it is not repeated.
        let reason = "the secrets store has no keytab of this name; import the file with `sanctum branch smb set \
            --keytab FILE`";
        return fail("smb.keytab", reason);
    }
    let mut seen: Vec<(&Share, &str)> = Vec::new();
    for (n, content) in config.contents.iter().enumerate() {
        let Some(share) = &content.share else {
            continue;
        };
        let path = format!("content[{n}].share");
        name(&format!("{path}.name"), share)?;
        if let Some((other, at)) = seen.iter().find(|(other, _)| other.is_named(&share.name)) {
            let reason = format!(
                "content `{at}` already has share `{}` (letter case is ignored); choose another name, or change that \
                 share with `sanctum branch content set`",
                other.name
            );
            return fail(format!("{path}.name"), reason);
        }
        seen.push((share, &content.path));
        access(&path, content, share)?;
        groups(&format!("{path}.groups"), share, keytab.is_some())?;
    }
    Ok(())
}

fn name(path: &str, share: &Share) -> Checked {
    let name = &share.name;
    if RESERVED.iter().any(|reserved| share.is_named(reserved)) {
        return fail(
            path,
            format!("share name `{name}` is reserved; choose another name"),
        );
    }
    let is_valid = (1..=limits::SHARE_NAME_MAX).contains(&name.encode_utf16().count())
        && !name.contains(|c: char| c.is_control() || FORBIDDEN.contains(c))
        && name.trim() == name
        && !name.ends_with('.');
    if is_valid {
        return Ok(());
    }
    let reason = format!(
        "invalid share name {name:?}: use 1 to {} characters, none of {FORBIDDEN} and no leading space or trailing \
         space or dot",
        limits::SHARE_NAME_MAX
    );
    fail(path, reason)
}

fn access(path: &str, content: &Content, share: &Share) -> Checked {
    if content.directory.is_none() {
        return fail(
            path,
            "only a directory can be shared over SMB, not a web server",
        );
    }
    if content.accounts.is_empty() && share.groups.is_empty() {
        let reason = format!(
            "share `{}` needs an account (`--user`) or a domain group (`--group`), because there is no guest access",
            share.name
        );
        return fail(path, reason);
    }
    let mut seen = HashSet::new();
    for Account { user, .. } in &content.accounts {
        let cause = if user.contains(['\\', '/']) {
            "use a local name without a slash or backslash, or admit domain users by their group (`--group`)"
        } else if user.eq_ignore_ascii_case("guest") {
            "clients treat this name as a guest logon; choose another name"
        } else if !seen.insert(user.to_uppercase()) {
            "another account has the same name, because SMB ignores letter case; remove one of them"
        } else {
            continue;
        };
        return fail(
            path,
            format!("account `{user}` cannot be used for a share: {cause}"),
        );
    }
    Ok(())
}

fn groups(path: &str, share: &Share, has_keytab: bool) -> Checked {
    no_more(path, share.groups.len(), limits::GROUPS_MAX)?;
    for (n, group) in share.groups.iter().enumerate() {
        if !is_sid(group) {
            let reason = format!(
                "{group:?} is not a SID such as S-1-5-21-1-2-3-1104; find a group's SID with `Get-ADGroup NAME` or \
                 `samba-tool group show NAME`, or run `sanctum directory set` to use group names"
            );
            return fail(path, reason);
        }
        if share.groups[..n].contains(group) {
            return fail(path, format!("`{group}` is listed twice; remove one entry"));
        }
    }
    if share.groups.is_empty() || has_keytab {
        return Ok(());
    }
    let reason = format!(
        "share `{}` allows domain groups, which requires a keytab; import one with `--keytab FILE`, or first remove \
         the groups",
        share.name
    );
    fail(path, reason)
}

/// Whether `text` is a SID in canonical decimal form: an authority and 1 to 15 subauthorities (MS-DTYP 2.4.2.1).
fn is_sid(text: &str) -> bool {
    let is_number = |part: &str| {
        part.parse::<u32>()
            .is_ok_and(|number| number.to_string() == part)
    };
    text.strip_prefix("S-1-").is_some_and(|rest| {
        (2..=16).contains(&rest.split('-').count()) && rest.split('-').all(is_number)
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use crate::{Config, check};

    /// The path of the error after one value of valid settings is replaced.
    fn error_at(pointer: &str, value: Value) -> Option<String> {
        let mut settings = json!({
            "smb": {"listen": ["10.0.0.1"], "keytab": "k"},
            "publish": {"listen": ["10.0.0.1"]},
            "content": [
                {"path": "/a", "directory": "/a", "account": [{"user": "u", "secret": "k"}], "share": {"name": "Büro"}},
                {"path": "/b", "directory": "/b", "share": {"name": "b", "groups": ["S-1-5-21-1-2-3-513"]}},
            ],
        });
        *settings.pointer_mut(pointer).unwrap() = value;
        let config: Config = serde_json::from_value(settings).unwrap();
        check(&config, &|name| name == "k")
            .err()
            .map(|error| error.path)
    }

    #[test]
    fn share_names() {
        let with = |name: &str| error_at("/content/1/share/name", json!(name));
        for name in ["hidden$", "Two words", "資料", &"x".repeat(80)] {
            assert_eq!(with(name), None, "{name}");
        }
        for name in [
            "",
            "ipc$",
            "BÜRO",
            "a\\b",
            "a:b",
            " a",
            "..",
            "a\n",
            &"x".repeat(81),
        ] {
            assert_eq!(with(name).unwrap(), "content[1].share.name", "{name}");
        }
    }

    #[test]
    fn groups_are_distinct_sids_and_need_a_keytab() {
        let path = "content[1].share.groups";
        for sid in [
            "Staff",
            "S-1-5",
            "S-1-5-",
            "S-1-5-011",
            "S-1-5-4294967296",
            "S-1-5-11",
        ] {
            let found = error_at("/content/1/share/groups", json!(["S-1-5-11", sid]));
            assert_eq!(found.unwrap(), path, "{sid}");
        }
        assert_eq!(error_at("/smb/keytab", Value::Null).unwrap(), path);
        assert_eq!(
            error_at("/smb/keytab", json!("other")).unwrap(),
            "smb.keytab"
        );
    }

    #[test]
    fn a_share_needs_a_directory_a_reader_and_its_own_port() {
        let origin = json!({"path": "/a", "origin": "http://a", "share": {"name": "a", "groups": ["S-1-5-11"]}});
        for (pointer, value) in [
            ("/content/0", origin),
            ("/content/0/account", json!([])),
            (
                "/content/0/account",
                json!([{"user": "u", "secret": "k"}, {"user": "U", "secret": "k"}]),
            ),
            ("/content/0/account/0/user", json!("Guest")),
            ("/content/0/account/0/user", json!("CORP\\u")),
        ] {
            assert_eq!(error_at(pointer, value).unwrap(), "content[0].share");
        }
        assert_eq!(
            error_at("/smb/listen/0", json!("0.0.0.0:80")).unwrap(),
            "smb.listen"
        );
    }
}
