//! Tells a host that is about to restore a cluster whether that cluster is still running.

use api::Result;
use node::node::{Activity, initiator_prefix};

use super::Call;

/// The caller is not in the database. It has certified itself with the keys in the backup.
pub(super) async fn activity(Call { app, cluster, .. }: Call, (): ()) -> Result<Activity> {
    let (host, san) = (app.cluster(), app.san());
    let (name, witness) = (host.options().name, host.witness().member(&cluster));
    let running = if host.node().is_some_and(|node| node.cluster() == cluster) {
        Some(format!("{name} is still one of its nodes"))
    } else if witness
        .as_ref()
        .is_some_and(|one| one.voter().state().quorum)
    {
        Some(format!("its witness {name} still has quorum"))
    } else {
        let (prefix, mut sessions) = (initiator_prefix(&cluster), san.sessions().into_iter());
        let session = sessions.find(|session| session.initiator.starts_with(&prefix));
        session.map(|session| {
            format!(
                "{} is still connected to its disks on {name}",
                session.peer.ip()
            )
        })
    };
    let gates = san
        .devices()
        .into_iter()
        .filter_map(|device| device.cluster);
    let epochs = gates
        .filter(|gate| gate.id == cluster)
        .map(|gate| gate.epoch);
    let voted = witness.map_or(0, |one| one.voter().look(|state| state.epoch.0));
    let known = host.rosters().get(&cluster);
    let restored = known.as_ref().and_then(|known| Some(known.restore?.epoch));
    let epoch = epochs.chain(restored).fold(voted, u32::max);
    Ok(Activity {
        running,
        epoch,
        known,
    })
}
