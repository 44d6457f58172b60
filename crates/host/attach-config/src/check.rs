//! Validation of the initiator settings. It does no I/O.

use std::collections::HashSet;
use std::net::SocketAddr;

use crate::config::{Attachment, Config, Proof};
use crate::limits;

/// Something in the configuration cannot be.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{path}: {reason}")]
pub struct ConfigError {
    /// Where, such as `attachment[1].lun`.
    pub path: String,
    /// What is wrong and what would be right.
    pub reason: String,
}

type Checked = Result<(), ConfigError>;

fn fail(path: impl Into<String>, reason: impl Into<String>) -> Checked {
    Err(ConfigError {
        path: path.into(),
        reason: reason.into(),
    })
}

/// Checks names, references, ranges and limits. `secret_exists` tells whether the store has a
/// secret.
///
/// # Errors
/// The first thing found wrong, with its path.
pub fn check(config: &Config, secret_exists: &dyn Fn(&str) -> bool) -> Checked {
    if let Some(name) = &config.name
        && let Err(error) = iscsi_name::normalize(name)
    {
        return fail("name", error.to_string());
    }
    for (path, have, most) in [
        ("portal", config.portals.len(), limits::PORTALS_MAX),
        ("chap", config.accounts.len(), limits::ACCOUNTS_MAX),
        (
            "attachment",
            config.attachments.len(),
            limits::ATTACHMENTS_MAX,
        ),
    ] {
        if have > most {
            return fail(path, format!("has {have} entries; the maximum is {most}"));
        }
    }
    let mut names = HashSet::new();
    for (n, account) in config.accounts.iter().enumerate() {
        let path = |key: &str| format!("chap[{n}].{key}");
        label(&path("name"), &account.name)?;
        if !names.insert(account.name.as_str()) {
            return fail(
                path("name"),
                format!(
                    "`{}` is listed twice; remove or rename one entry",
                    account.name
                ),
            );
        }
        if account.user.is_empty() || account.user.len() > limits::USER_BYTES_MAX {
            return fail(path("user"), "must be 1 to 255 bytes");
        }
        // What stands there may be a secret by mistake: it is never repeated.
        if !secret_exists(&account.secret) {
            let name = &account.name;
            let reason = format!(
                "the secret of CHAP account `{name}` is not in the secrets store; give the name of a stored secret, \
             not the secret itself"
            );
            return fail(path("secret"), reason);
        }
    }
    let mut addresses = HashSet::new();
    for (n, portal) in config.portals.iter().enumerate() {
        address(&format!("portal[{n}].address"), portal.address)?;
        if !addresses.insert(portal.address) {
            let reason = format!("{} is listed twice; remove one entry", portal.address);
            return fail(format!("portal[{n}].address"), reason);
        }
        proof(&format!("portal[{n}].proof"), &portal.proof, &names)?;
    }
    let (mut ids, mut units) = (HashSet::new(), HashSet::new());
    for (n, at) in config.attachments.iter().enumerate() {
        attachment(&format!("attachment[{n}]"), at, &names)?;
        if !ids.insert(at.id.as_str()) {
            return fail(
                format!("attachment[{n}].id"),
                format!("`{}` is listed twice; remove or rename one entry", at.id),
            );
        }
        if !units.insert((at.target.to_lowercase(), at.lun)) {
            let reason = format!("LUN {} of target {} is already attached", at.lun, at.target);
            return fail(format!("attachment[{n}].lun"), reason);
        }
    }
    Ok(())
}

/// An initiator's name in the form in which names are compared.
///
/// # Errors
/// Why it is none.
pub fn initiator_name(name: &str) -> Result<String, String> {
    iscsi_name::normalize(name).map_err(|error| error.to_string())
}

fn attachment(path: &str, at: &Attachment, accounts: &HashSet<&str>) -> Checked {
    label(&format!("{path}.id"), &at.id)?;
    if let Err(error) = iscsi_name::normalize(&at.target) {
        return fail(format!("{path}.target"), error.to_string());
    }
    if at.lun > 16_383 {
        return fail(format!("{path}.lun"), "must be 0 to 16383");
    }
    let most = limits::PATHS_MAX;
    if at.portals.is_empty() || at.portals.len() > most {
        return fail(
            format!("{path}.portals"),
            format!("must list 1 to {most} portals, one for each path"),
        );
    }
    let mut seen = HashSet::new();
    for (n, portal) in at.portals.iter().enumerate() {
        address(&format!("{path}.portals[{n}]"), *portal)?;
        if !seen.insert(portal) {
            return fail(
                format!("{path}.portals[{n}]"),
                format!("{portal} is listed twice; remove one entry"),
            );
        }
    }
    if at.patience > limits::PATIENCE_SECONDS_MAX {
        let reason = format!(
            "must be 0 to {} seconds (0 waits indefinitely)",
            limits::PATIENCE_SECONDS_MAX
        );
        return fail(format!("{path}.patience"), reason);
    }
    proof(&format!("{path}.proof"), &at.proof, accounts)
}

fn address(path: &str, address: SocketAddr) -> Checked {
    if address.port() == 0 || address.ip().is_unspecified() || address.ip().is_multicast() {
        return fail(
            path,
            format!(
                "invalid portal {address}: use a unicast address of the target and a port from 1 to 65535"
            ),
        );
    }
    Ok(())
}

fn proof(path: &str, proof: &Proof, accounts: &HashSet<&str>) -> Checked {
    for (key, name) in [("account", &proof.account), ("mutual", &proof.mutual)] {
        if let Some(name) = name
            && !accounts.contains(name.as_str())
        {
            return fail(
                format!("{path}.{key}"),
                format!("CHAP account `{name}` is not defined in `[[initiator.chap]]`"),
            );
        }
    }
    if proof.mutual.is_some() && proof.account.is_none() {
        let reason = "mutual CHAP also requires `account`, the CHAP account of this host";
        return fail(format!("{path}.mutual"), reason);
    }
    Ok(())
}

/// A name that is a file's name, too.
fn label(path: &str, text: &str) -> Checked {
    let most = limits::NAME_BYTES_MAX;
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:@".contains(&byte);
    let starts = text
        .bytes()
        .next()
        .is_some_and(|byte| byte.is_ascii_alphanumeric());
    if starts && text.len() <= most && text.bytes().all(plain) {
        return Ok(());
    }
    fail(
        path,
        format!(
            "must be 1 to {most} letters, digits or - _ . : @, starting with a letter or digit"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::{Account, DiscoveryPortal};

    fn good() -> Config {
        let mut at = Attachment::new("d-0", "iqn.2026-11.a:d", 0);
        at.portals = vec!["10.0.0.1:3260".parse().unwrap()];
        at.proof.account = Some("a".to_owned());
        Config {
            name: Some("iqn.2026-11.host:a".to_owned()),
            portals: vec![DiscoveryPortal {
                address: "10.0.0.1:3260".parse().unwrap(),
                proof: Proof::default(),
            }],
            accounts: vec![Account {
                name: "a".to_owned(),
                user: "u".to_owned(),
                secret: "s".to_owned(),
            }],
            attachments: vec![at],
        }
    }

    fn refused(change: impl FnOnce(&mut Config)) -> String {
        let mut config = good();
        change(&mut config);
        check(&config, &|name| name == "s").unwrap_err().path
    }

    #[test]
    fn what_is_wrong_is_named() {
        assert_eq!(check(&good(), &|_| true), Ok(()));
        assert_eq!(refused(|config| config.name = Some("x".to_owned())), "name");
        for id in ["", "../a", "a/b", ".a", "a b"] {
            let path = refused(|config| config.attachments[0].id = id.to_owned());
            assert_eq!(path, "attachment[0].id");
        }
        let path = refused(|config| config.attachments[0].target = "disk".to_owned());
        assert_eq!(path, "attachment[0].target");
        let path = refused(|config| config.attachments[0].portals.clear());
        assert_eq!(path, "attachment[0].portals");
        let path = refused(|config| config.attachments[0].lun = 16_384);
        assert_eq!(path, "attachment[0].lun");
        let path = refused(|config| config.attachments[0].patience = u32::MAX);
        assert_eq!(path, "attachment[0].patience");
        let path = refused(|config| config.accounts.clear());
        assert_eq!(path, "attachment[0].proof.account");
        let path = refused(|config| config.accounts[0].secret = "t".to_owned());
        assert_eq!(path, "chap[0].secret");
        let path = refused(|config| {
            config.attachments[0].proof.account = None;
            config.attachments[0].proof.mutual = Some("a".to_owned());
        });
        assert_eq!(path, "attachment[0].proof.mutual");
        let path = refused(|config| {
            let mut again = config.attachments[0].clone();
            again.id = "e".to_owned();
            config.attachments.push(again);
        });
        assert_eq!(path, "attachment[1].lun");
        let path = refused(|config| {
            config.portals[0].address = "0.0.0.0:3260".parse().unwrap();
        });
        assert_eq!(path, "portal[0].address");
    }
}
