//! Whether a gateway can use its Ceph cluster and fence the other gateways.

use crate::check::{Judged, Seen, known};
use crate::facts::{CephAccess, Facts};
use crate::wishes::Wishes;

pub(super) fn access(host: &Facts, _wishes: &Wishes) -> Judged {
    let Some(ceph) = &host.ceph else {
        return Ok(Vec::new());
    };
    let seen = match known(ceph)? {
        CephAccess::Complete { user, pool } => Seen::ok(format!("client.{user} can read pool {pool} and blocklist clients")),
        CephAccess::NoBlocklist { user } => Seen::failure(format!("client.{user} may not blocklist clients"))
            .why("This gateway cannot fence a failed gateway, so it cannot take over that gateway's LUNs.")
            .mend(format!("give the user the capability `mon 'profile rbd'` with `ceph auth caps client.{user}`")),
        CephAccess::Failed { error } => Seen::failure(format!("cannot use Ceph: {error}"))
            .why("This host cannot serve RBD devices.")
            .mend("check `ceph status`, the section [iscsi.ceph] of the settings, and that the service's user can read the Ceph configuration"),
    };
    Ok(vec![seen])
}
