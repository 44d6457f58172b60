//! `/branch/smb`: the settings that all SMB shares have in common, including the keytab.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpListener};

use api::branch::{Smb, SmbChange};
use api::view::Applied;
use api::{Code, Problem, Result, Secret, problem};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use changes::{Admin, By, NewSecrets};
use secrecy::SecretString;
use settings::KEYTAB_SECRET;
use settings::limits::KEYTAB_BYTES_MAX;

use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default().on(op::change_branch_smb(), change)
}

async fn change(admin: Admin, by: By, to: SmbChange) -> Result<Applied> {
    admin.branch_cache()?;
    if to.remove_keytab && to.keytab.is_some() {
        let what = "`keytab` and `remove_keytab` cannot be combined";
        return Err(Problem::new(Code::InvalidRequest, what).next("omit one of them"));
    }
    let parts = [
        ("addresses", to.listen.is_some()),
        ("hash publication", to.hash_publication.is_some()),
        ("new keytab", to.keytab.is_some()),
        ("no keytab", to.remove_keytab),
    ];
    let parts = Vec::from_iter(parts.iter().filter(|it| it.1).map(|it| it.0));
    let what = format!("change the SMB server: {}", parts.join(", "));
    let changed = admin.edit_with_secrets(by, what, move |document| {
        let smb = &mut document.branch.smb;
        if let Some(listen) = to.listen {
            check_addresses(smb, &listen)?;
            smb.listen = listen;
        }
        smb.hash_publication = to.hash_publication.unwrap_or(smb.hash_publication);
        if to.remove_keytab {
            smb.keytab = None;
        }
        Ok(((), set_keytab(smb, to.keytab.as_ref())?))
    });
    Ok(changed.await?.applied())
}

/// Refuses a new listen address that cannot be bound now.
pub(super) fn check_addresses(smb: &Smb, addresses: &[SocketAddr]) -> Result<()> {
    for address in addresses {
        let overlaps = |own: &SocketAddr| {
            own == address
                || own.port() == address.port()
                    && (own.ip().is_unspecified() || address.ip().is_unspecified())
        };
        if smb.listen.iter().any(overlaps) {
            continue;
        }
        TcpListener::bind(address).map_err(|error| {
            let next = match error.kind() {
                ErrorKind::AddrInUse => "choose another address, or restrict the other server (`ss -ltnp` names it); for Samba, see `sanctum doctor --role branch`",
                ErrorKind::PermissionDenied => "choose a port above 1023, or run the packaged sanctum-branch service",
                _ => "choose an address of this host (`ip address` lists them)",
            };
            problem!(Refused, "cannot listen for SMB on {address}: {error}").next(next)
        })?;
    }
    Ok(())
}

/// Validates a new keytab, names it in `smb`, and returns the secret to store with the change.
pub(super) fn set_keytab(smb: &mut Smb, keytab: Option<&Secret>) -> Result<NewSecrets> {
    let Some(keytab) = keytab else {
        return Ok(NewSecrets::new());
    };
    let invalid = |cause: &str| {
        problem!(InvalidRequest, "cannot import the keytab: {cause}")
            .next("see \"Allow domain groups\" on the manual page \"File shares\"")
    };
    // The `base64` command wraps its output.
    let text: String = keytab.expose().split_whitespace().collect();
    let bytes = STANDARD
        .decode(&text)
        .map_err(|_| invalid("it is not Base64"))?;
    if bytes.len() > KEYTAB_BYTES_MAX {
        return Err(invalid(&format!(
            "it is larger than {KEYTAB_BYTES_MAX} bytes"
        )));
    }
    smb_auth::Keytab::parse(&bytes).map_err(|error| invalid(&error.to_string()))?;
    smb.keytab = Some(KEYTAB_SECRET.to_owned());
    Ok(vec![(KEYTAB_SECRET.to_owned(), SecretString::from(text))])
}
