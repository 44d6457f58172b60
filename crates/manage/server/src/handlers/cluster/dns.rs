//! Checks requests for the cluster's DNS name and for the keys of DNS updates.

use api::cluster::{DnsName, KeyText};
use api::{Code, Problem, Result, Secret, problem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use cluster::Command;
use cluster::limits::KEYTAB_BYTES_MAX;
use cluster::model::KEYTAB_PREFIX;

/// The first two bytes of a keytab file.
const KEYTAB_MAGIC: [u8; 2] = [5, 2];
const PRINCIPAL_BYTES_MAX: usize = 256;

/// Adds a change of the DNS name to a change of the other settings. The name needs a cluster address, so it is set
/// last and removed first.
pub(super) fn with_name(others: Command, dns: Option<DnsName>, remove: bool) -> Result<Command> {
    if dns.is_none() && !remove {
        return Ok(others);
    }
    if dns.is_some() && remove {
        return Err(
            problem!(InvalidRequest, "cannot both set and remove the DNS name")
                .next("send either `dns` or `remove_dns`"),
        );
    }
    let mut commands = match others {
        Command::Each { commands } => commands,
        single => vec![single],
    };
    let position = if remove { 0 } else { commands.len() };
    commands.insert(position, Command::SetDnsName { dns });
    Ok(Command::Each { commands })
}

/// A key in the form that the cluster stores.
pub(super) fn stored_key(key: &KeyText, feature_level: u32) -> Result<Secret> {
    let secret = key.secret.expose().trim();
    let Some(principal) = key.principal.as_deref().map(str::trim) else {
        return Ok(Secret::new(secret));
    };
    if feature_level < cluster::UNATTENDED {
        return Err(
            problem!(Refused, "a keytab requires a higher feature level")
                .next("upgrade all members to this release, then run `sanctum cluster upgrade`"),
        );
    }
    check_keytab(&BASE64.decode(secret).unwrap_or_default(), principal)?;
    Ok(Secret::new(format!("{KEYTAB_PREFIX}{principal}:{secret}")))
}

fn check_keytab(keytab: &[u8], principal: &str) -> Result<()> {
    let invalid =
        |what: String, next: &str| Err(Problem::new(Code::InvalidRequest, what).next(next));
    let export = "export the keys of one account with `ktpass` or `samba-tool domain exportkeytab --principal`";
    if !keytab.starts_with(&KEYTAB_MAGIC) {
        return invalid("the file is not a Kerberos keytab".to_owned(), export);
    }
    if keytab.len() > KEYTAB_BYTES_MAX {
        return invalid(
            format!("the keytab is larger than {KEYTAB_BYTES_MAX} bytes"),
            export,
        );
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.$/@".contains(c);
    let is_plain = principal.len() <= PRINCIPAL_BYTES_MAX && principal.chars().all(is_allowed);
    let Some((account, realm)) = principal.split_once('@').filter(|_| is_plain) else {
        let next = "use ACCOUNT@REALM, such as sanctum-dns@CORP.EXAMPLE.COM";
        return invalid(format!("invalid principal {principal:?}"), next);
    };
    // A keytab entry starts with the number of name components, the realm and the components. Counts have 16 bits.
    let count = |count: usize| u16::try_from(count).unwrap_or(u16::MAX).to_be_bytes();
    let mut entry = count(account.split('/').count()).to_vec();
    for part in std::iter::once(realm).chain(account.split('/')) {
        entry.extend(count(part.len()));
        entry.extend(part.bytes());
    }
    if !keytab.windows(entry.len()).any(|bytes| bytes == entry) {
        let next = "copy the principal from `klist -k FILE`; it is case-sensitive";
        return invalid(format!("the keytab has no key for {principal}"), next);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_keytab_needs_the_feature_level() {
        let key = KeyText {
            secret: Secret::new(BASE64.encode(b"\x05\x02\0\0\0\x0d\0\x01\0\x04CORP\0\x03dns")),
            principal: Some("dns@CORP".to_owned()),
        };
        let stored = stored_key(&key, cluster::UNATTENDED).unwrap();
        assert!(stored.expose().starts_with("gss-tsig:dns@CORP:BQ"));
        let refused = stored_key(&key, cluster::OUTAGES).unwrap_err();
        assert!(refused.next_step.contains("sanctum cluster upgrade"));
    }
}
