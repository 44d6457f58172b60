//! Names in DNS, by dynamic updates (RFC 2136) signed with TSIG (RFC 8945) or GSS-TSIG (RFC 3645).
//!
//! `nsupdate` sends them: whoever has a server that takes updates has it at hand to try keys with, and
//! its words are the ones to look for. A name stays when its role stops; it leads to the address, and that
//! moves with the role.

mod kerberos;

use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};

use cluster::Place;
use cluster::model::{KEYTAB_PREFIX, Kind};
use secrecy::{ExposeSecret, SecretString};

use self::kerberos::Ticket;
use crate::host::Shared;
use crate::tool::Tool;
use crate::{Secret, Trouble, limits, log};

const PACKAGE: &str = "bind9-dnsutils";

/// Seconds that others may remember an address for. It seldom changes, but then all should know soon.
const REMEMBERED: u32 = 60;

/// A name of a role.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Name<'a> {
    pub(crate) place: &'a Place,
    pub(crate) name: &'a str,
    /// The resource that is its address.
    pub(crate) on: &'a str,
    pub(crate) server: SocketAddr,
    pub(crate) key: Option<(&'a str, &'a Secret)>,
}

impl Name<'_> {
    /// Gives it its address, and no other one of the same family.
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let address = self.address(host)?;
        let seconds = limits::DNS_TIME.as_secs().to_string();
        let update = Tool::new("nsupdate", PACKAGE)?.args(["-t", &seconds]);
        let secret = self.key.map(|(_, secret)| secret.expose_secret());
        let Some(keytab) = secret.and_then(|secret| secret.strip_prefix(KEYTAB_PREFIX)) else {
            let update = update.input(self.script(address)?);
            return update.run(limits::DNS_TIME * 2).await.map(drop);
        };
        let script = Self { key: None, ..self }.script(address)?;
        let ticket = Ticket::request(&host.directory, keytab, self.server.ip()).await?;
        let update = ticket.give_to(update).arg("-g").input(script);
        let result = update.status(limits::DNS_TIME * 2).await?;
        // Samba's internal DNS server applies the update, but nsupdate can reject the signature of the response.
        if result.words().contains("tsig verify failure") && self.look(host, true).await.is_ok() {
            return Ok(());
        }
        result.good().map(drop)
    }

    /// Asks the server for it, where there is time.
    pub(crate) async fn look(self, host: &Shared, thorough: bool) -> Result<(), Trouble> {
        if !thorough {
            return Ok(());
        }
        let address = self.address(host)?;
        let (server, port) = (
            format!("@{}", self.server.ip()),
            self.server.port().to_string(),
        );
        let dig = Tool::new("dig", PACKAGE)?
            .args([&server, "-p", &port, "-q", self.name, "-t", kind(address)])
            .args(["+short", "+tries=2", "+time=2"]);
        let said = dig.run(limits::DNS_TIME).await?.out;
        if said.lines().any(|line| line.trim().parse() == Ok(address)) {
            return Ok(());
        }
        Err(Trouble::OtherName {
            server: self.server,
            name: self.name.to_owned(),
            found: log::words(&said),
            wanted: address,
        })
    }

    fn address(self, host: &Shared) -> Result<IpAddr, Trouble> {
        let record = host.records.beside(self.place, self.on);
        match record.map(|record| record.orders.kind) {
            Some(Kind::Address { address, .. }) => Ok(address),
            _ => Err(Trouble::NotHere(self.on.to_owned())),
        }
    }

    fn script(self, address: IpAddr) -> Result<SecretString, Trouble> {
        let (server, kind) = (self.server, kind(address));
        let name = self.name.trim_end_matches('.');
        plain(name)?;
        let mut script = format!("server {} {}\n", server.ip(), server.port());
        if let Some((key, secret)) = self.key {
            let secret = secret.expose_secret();
            let (algorithm, secret) = secret.split_once(':').unwrap_or(("hmac-sha256", secret));
            plain(key)?;
            plain(algorithm)?;
            if !secret
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "+/=".contains(c))
            {
                let why = format!(
                    "the secret of TSIG key {key} is not valid Base64: set it again with `sanctum cluster key set`"
                );
                return Err(Trouble::Senseless(why));
            }
            // A text that grows leaves copies behind.
            script.reserve(1024 + secret.len());
            let _ = writeln!(script, "key {algorithm}:{key} {secret}");
        }
        let _ = writeln!(script, "update delete {name}. {kind}");
        let _ = writeln!(script, "update add {name}. {REMEMBERED} {kind} {address}");
        script.push_str("send\n");
        Ok(script.into())
    }
}

const fn kind(address: IpAddr) -> &'static str {
    if address.is_ipv4() { "A" } else { "AAAA" }
}

/// What stands in a script must not be able to say more than it should.
fn plain(name: &str) -> Result<(), Trouble> {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if name.is_empty() || !name.chars().all(plain) {
        return Err(Trouble::Senseless(format!(
            "invalid DNS name {name:?}: use letters, digits, hyphens, underscores and dots"
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::place;

    #[test]
    fn an_update_replaces_the_address() {
        let secret = Secret::from("hmac-sha512:c2VjcmV0".to_owned());
        let name = Name {
            place: &place("name"),
            name: "files.example.net",
            on: "address",
            server: "[::1]:53".parse().unwrap(),
            key: Some(("role", &secret)),
        };
        let address = "192.0.2.7".parse().unwrap();
        assert_eq!(
            name.script(address).unwrap().expose_secret(),
            "server ::1 53\nkey hmac-sha512:role c2VjcmV0\nupdate delete files.example.net. A\n\
             update add files.example.net. 60 A 192.0.2.7\nsend\n"
        );
        let more = Secret::from("x\nupdate delete example.net.".to_owned());
        let key = Some(("role", &more));
        assert!(Name { key, ..name }.script(address).is_err());
        assert!(
            Name {
                name: "a\nb",
                ..name
            }
            .script(address)
            .is_err()
        );
    }
}
