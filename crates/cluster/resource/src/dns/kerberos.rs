//! Kerberos tickets for DNS updates with GSS-TSIG (RFC 3645).

use std::fs::{self, Permissions};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use secrecy::{ExposeSecret, SecretSlice};
use tempfile::TempDir;

use crate::tool::Tool;
use crate::{Trouble, limits};

const KDC_PORT: u16 = 88;

/// A ticket in a private directory. Dropping the ticket deletes the directory.
pub(super) struct Ticket(TempDir);

impl Ticket {
    /// Requests a ticket with `key`, which is `PRINCIPAL:KEYTAB` with the keytab in Base64.
    ///
    /// `server` is the first KDC to try. An Active Directory DNS server is a domain controller, so the node needs no
    /// Kerberos configuration of its own.
    pub(super) async fn request(run: &Path, key: &str, server: IpAddr) -> Result<Self, Trouble> {
        let invalid = || {
            let why = "the stored keytab is invalid: set it again with `sanctum cluster key set`";
            Trouble::Senseless(why.to_owned())
        };
        let (principal, keytab) = key.split_once(':').ok_or_else(invalid)?;
        let (_, realm) = principal.split_once('@').ok_or_else(invalid)?;
        super::plain(realm)?;
        let keytab = SecretSlice::from(BASE64.decode(keytab).map_err(|_| invalid())?);
        let kdc = SocketAddr::new(server, KDC_PORT);
        let ticket = Self::prepare(run, realm, kdc, keytab.expose_secret());
        let ticket = ticket.map_err(Trouble::Record)?;
        let kinit = ticket.give_to(Tool::new("kinit", "krb5-user")?);
        let kinit = kinit.args(["-k", "-t"]).arg(ticket.0.path().join("keytab"));
        kinit
            .args(["--", principal])
            .run(limits::DNS_TIME * 2)
            .await?;
        Ok(ticket)
    }

    fn prepare(run: &Path, realm: &str, kdc: SocketAddr, keytab: &[u8]) -> io::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix("kerberos-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in(run)?;
        let configuration = format!(
            "[libdefaults]\ndefault_realm = {realm}\ndns_lookup_kdc = false\ndns_canonicalize_hostname = false\n\
             rdns = false\n[realms]\n{realm} = {{\nkdc = {kdc}\n}}\n"
        );
        fs::write(directory.path().join("krb5.conf"), configuration)?;
        fs::write(directory.path().join("keytab"), keytab)?;
        Ok(Self(directory))
    }

    /// Makes a tool use this ticket. The node's own configuration can add KDCs.
    pub(super) fn give_to(&self, tool: Tool) -> Tool {
        let directory = self.0.path().display();
        tool.env(
            "KRB5_CONFIG",
            format!("{directory}/krb5.conf:/etc/krb5.conf"),
        )
        .env("KRB5CCNAME", format!("FILE:{directory}/ticket"))
    }
}
