//! Validates and normalizes directory settings.

use api::sign_in::DirectorySettings;
use api::{Code, Problem, Secret};

use crate::limits;

fn require(holds: bool, what: &str, next: &str) -> Result<(), Problem> {
    match holds {
        true => Ok(()),
        false => Err(Problem::new(Code::InvalidRequest, what).next(next)),
    }
}

fn is_name(text: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty()
            && label
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || b"-_".contains(&b))
    };
    text.len() <= 253 && text.split('.').all(is_label)
}

/// A server may accept a bind with an empty password as anonymous (RFC 4513, 5.1.2), and may cut a password at a NUL.
pub(super) fn is_usable_password(password: &Secret) -> bool {
    (1..=limits::PASSWORD_BYTES_MAX).contains(&password.expose().len())
        && !password.expose().contains('\0')
}

fn server_url(text: &str) -> Result<String, Problem> {
    let lower = text.trim().to_lowercase();
    let default = if lower.ends_with(":389") {
        "ldap"
    } else {
        "ldaps"
    };
    let (scheme, rest) = lower.split_once("://").unwrap_or((default, &lower));
    let rest = rest.trim_end_matches('/');
    let (host, port) = rest.split_once(':').unwrap_or((rest, "636"));
    require(
        ["ldap", "ldaps"].contains(&scheme)
            && is_name(host)
            && port.parse::<std::num::NonZeroU16>().is_ok(),
        &format!("invalid directory server {text:?}"),
        "use HOST, ldaps://HOST[:PORT], or ldap://HOST[:PORT] for StartTLS, with a host name or an IPv4 address",
    )?;
    Ok(format!("{scheme}://{rest}"))
}

pub(super) fn checked(
    mut settings: DirectorySettings,
    password: &Secret,
) -> Result<DirectorySettings, Problem> {
    let DirectorySettings {
        domain,
        servers,
        bind_user,
        base_dn,
        ca_certificates,
        user_attribute,
        user_filter,
        ..
    } = &mut settings;
    for optional in [
        base_dn,
        &mut *ca_certificates,
        &mut *user_attribute,
        &mut *user_filter,
    ] {
        optional.take_if(|text| text.trim().is_empty());
    }
    *domain = domain.trim().trim_end_matches('.').to_lowercase();
    let what = format!("invalid domain {domain:?}");
    require(is_name(domain), &what, "use the domain's DNS name")?;
    for server in servers {
        *server = server_url(server)?;
    }
    require(
        !bind_user.trim().is_empty() && is_usable_password(password),
        "the name or the password of the service account is missing or invalid",
        "give an account that can read users and groups",
    )?;
    if let Some(Err(fault)) = ca_certificates.as_deref().map(outgoing::check_certificates) {
        let next = "give only the CA certificate, in PEM (Base-64) format";
        require(false, &format!("the CA file {fault}"), next)?;
    }
    if let Some(name) = user_attribute {
        let what = format!("invalid user attribute {name:?}");
        require(is_name(name), &what, "use a name such as uid")?;
    }
    if let Some(filter) = user_filter {
        require(
            filter.starts_with('(')
                && filter.matches('(').count() <= limits::FILTER_TERMS_MAX
                && ldap3::parse_filter(&*filter).is_ok(),
            &format!("invalid user filter {filter:?}"),
            "use an LDAP filter such as (employeeType=staff)",
        )?;
    }
    check_limits(&settings)?;
    Ok(settings)
}

fn check_limits(settings: &DirectorySettings) -> Result<(), Problem> {
    let (servers, groups) = (settings.servers.len() as u64, settings.groups.len() as u64);
    for (what, value, least, most) in [
        (
            "number of servers",
            servers,
            1,
            limits::DIRECTORY_SERVERS_MAX as u64,
        ),
        (
            "number of mapped groups",
            groups,
            0,
            limits::MAPPED_GROUPS_MAX as u64,
        ),
        (
            "recheck interval in seconds",
            settings.recheck_seconds.unwrap_or(1),
            1,
            limits::RECHECK_MAX.as_secs(),
        ),
    ] {
        require(
            (least..=most).contains(&value),
            &format!("invalid {what}: {value}"),
            &format!("use {least} to {most}"),
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_servers_with_tls_are_accepted() {
        assert_eq!(
            server_url(" DC1.corp.test ").unwrap(),
            "ldaps://dc1.corp.test"
        );
        assert_eq!(server_url("dc1:389").unwrap(), "ldap://dc1:389");
        assert_eq!(server_url("LDAP://dc1/").unwrap(), "ldap://dc1");
        for wrong in [
            "",
            "ldap://",
            "ldapi://socket",
            "dc1:0",
            "ldaps://a@dc1",
            "dc1/dc=corp",
        ] {
            assert!(server_url(wrong).is_err(), "{wrong}");
        }
    }
}
