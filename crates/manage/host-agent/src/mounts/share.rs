//! Reads the address and the account of an SMB or NFS share.

use std::path::{Path, PathBuf};

use api::host_setup::NetworkShare;
use api::{Result, Secret, problem};

use super::fstab::Entry;

pub(super) struct Share {
    is_smb: bool,
    source: String,
    /// The text of the credentials file of `mount.cifs`.
    pub(super) credentials: Option<String>,
}

impl Share {
    /// Accepts `//HOST/SHARE`, `\\HOST\SHARE`, `HOST:/PATH`, and URLs with `smb://` or `nfs://`.
    pub(super) fn parse(share: &NetworkShare) -> Result<Self> {
        let text = user_text::trim(&share.address).replace('\\', "/");
        let (is_smb, parts) = match (
            text.strip_prefix("smb://")
                .or_else(|| text.strip_prefix("//")),
            text.strip_prefix("nfs://"),
        ) {
            (Some(rest), _) => (true, rest.split_once('/')),
            (_, Some(rest)) => (false, rest.split_once('/')),
            _ => (false, text.split_once(":/")),
        };
        let (host, path) =
            parts.map_or(("", ""), |(host, path)| (host, path.trim_end_matches('/')));
        let is_ipv6 = host
            .strip_prefix('[')
            .and_then(|host| host.strip_suffix(']')?.parse::<std::net::Ipv6Addr>().ok())
            .is_some();
        let is_name = host.starts_with(|c: char| c.is_ascii_alphanumeric())
            && host
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || ".-_".contains(c));
        let is_plain = |c: char| c == ' ' || !(c.is_control() || c.is_whitespace() || c == ',');
        if !(is_name || is_ipv6)
            || !path.chars().all(is_plain)
            || path.starts_with('/')
            || is_smb && path.is_empty()
        {
            return Err(problem!(
                InvalidRequest,
                "{:?} is not the address of a share",
                share.address
            )
            .next("give `//HOST/SHARE` for SMB, or `HOST:/PATH` for NFS"));
        }
        let user = share
            .user
            .as_deref()
            .map(str::trim)
            .filter(|user| !user.is_empty());
        let password = share.password.as_ref().map_or("", Secret::expose);
        if user.is_some_and(|user| !is_smb || user.contains(','))
            || [user.unwrap_or_default(), password]
                .iter()
                .any(|text| text.contains(char::is_control))
        {
            return Err(problem!(
                InvalidRequest,
                "only an SMB share takes a user and a password, of one line each; the user has no comma"
            ));
        }
        let credentials = user.map(|user| match user.split_once('\\') {
            Some((domain, user)) => {
                format!("username={user}\npassword={password}\ndomain={domain}\n")
            }
            None => format!("username={user}\npassword={password}\n"),
        });
        let source = if is_smb {
            format!("//{host}/{path}")
        } else {
            format!("{host}:/{path}")
        };
        Ok(Self {
            is_smb,
            source,
            credentials,
        })
    }

    /// The program that mounts the share, and its package.
    pub(super) const fn helper(&self) -> (&'static str, &'static str) {
        if self.is_smb {
            ("mount.cifs", "cifs-utils")
        } else {
            ("mount.nfs", "nfs-common")
        }
    }

    /// With the automount option, a server that starts later than this host is mounted at its first use. `nofail` drops the
    /// order that keeps a share mounted until the SAN has stopped. Naming the SAN's unit instead of the target would make its
    /// restart wait for a hung mount.
    pub(super) fn entry(
        &self,
        path: PathBuf,
        credentials: &Path,
        (user, group): (u32, u32),
    ) -> Entry {
        let account = self.credentials.as_ref().map_or_else(
            || "guest".to_owned(),
            |_| format!("credentials={}", credentials.display()),
        );
        let (file_system, options) = match self.is_smb {
            true => (
                "cifs",
                format!("{account},uid={user},gid={group},file_mode=0600,dir_mode=0700"),
            ),
            false => ("nfs", "retry=0".to_owned()),
        };
        Entry {
            source: self.source.clone(),
            path,
            file_system: file_system.to_owned(),
            options: format!(
                "{options},nosuid,nodev,noexec,nofail,_netdev,x-systemd.automount,x-systemd.before=remote-fs.target"
            ),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(address: &str, user: Option<&str>) -> Option<(String, Option<String>)> {
        let share = NetworkShare {
            address: address.to_owned(),
            user: user.map(str::to_owned),
            password: Some(Secret::new("a, b")),
        };
        Share::parse(&share)
            .ok()
            .map(|share| (share.source, share.credentials))
    }

    #[test]
    fn addresses_are_read_as_users_write_them_and_cannot_add_options() {
        for (text, source) in [
            (r" \\nas\VM backups\ ", "//nas/VM backups"),
            ("smb://nas.example/backup/site", "//nas.example/backup/site"),
            ("nas:/volume1/backup/", "nas:/volume1/backup"),
            ("nfs://[fd00::1]/", "[fd00::1]:/"),
        ] {
            assert_eq!(parse(text, None), Some((source.to_owned(), None)));
        }
        for text in [
            "",
            "/srv/backup",
            "//nas",
            "//-o/x",
            "//nas/a,uid=0",
            "nas:/a\n/dev/sda",
            "https://nas/x",
            "//a b/c",
        ] {
            assert_eq!(parse(text, None), None, "{text}");
        }
        assert_eq!(
            parse("//nas/b", Some(r"CORP\anna")).unwrap().1.unwrap(),
            "username=anna\npassword=a, b\ndomain=CORP\n"
        );
        assert_eq!(parse("//nas/b", Some("a\nb")), None);
        assert_eq!(parse("//nas/b", Some("a,sec=krb5")), None);
        assert_eq!(parse("nas:/b", Some("anna")), None);
    }
}
