//! Identifies the sender of a request between hosts.

use api::{Code, Problem, Result};
use node::member::Member;
use node::trust::{Caller, Fingerprint, Refused};
pub(super) use san_ops::peers::disk_grant::refused;

use crate::App;

/// Who has shown a certificate.
pub(super) fn host(caller: &Caller) -> Result<Fingerprint> {
    match caller {
        Caller::Host(host) | Caller::Member { host, .. } => Ok(*host),
        Caller::Nobody => Err(refused("this request requires a host certificate")),
    }
}

/// A member of a cluster that this host belongs to.
pub(super) fn member(app: &App, caller: &Caller, cluster: &str) -> Result<(Member, Fingerprint)> {
    let Caller::Member {
        cluster: shown,
        host,
        ..
    } = caller
    else {
        return Err(refused("only members of the cluster may send this request"));
    };
    if shown != cluster {
        return Err(refused("the certificate belongs to another cluster"));
    }
    let node = app
        .cluster()
        .node()
        .filter(|node| node.cluster() == cluster);
    let member = node.map(|node| node.member().clone());
    let member = member.or_else(|| app.cluster().witness().member(cluster));
    let member = member.ok_or_else(|| refused("this host is not a member of that cluster"))?;
    Ok((member, *host))
}

/// Whether the caller is a current member of its cluster. A host without a vote relies on the leader's reports.
pub(crate) fn is_member(app: &App, caller: &Caller) -> bool {
    let Caller::Member { cluster, .. } = caller else {
        return false;
    };
    let Ok((member, host)) = member(app, caller, cluster) else {
        return !app.cluster().rosters().is_former(caller);
    };
    let host = host.to_string();
    member.voter().look(|state| {
        let mut helpers = state.helpers.values();
        // A witness that a restored cluster does not use still has the old database.
        state.is_node(&host) && !app.cluster().rosters().is_former(caller)
            || helpers.any(|helper| helper.host == host)
    })
}

/// The same, for what only nodes may ask of one another and of the witness.
pub(super) fn of_node(app: &App, caller: &Caller, cluster: &str) -> Result<Member> {
    let (member, host) = member(app, caller, cluster)?;
    let is_node = member
        .voter()
        .look(|state| state.is_node(&host.to_string()));
    match is_node {
        true => Ok(member),
        false => Err(refused("only nodes of the cluster may send this request")),
    }
}

/// Somebody came with a token that opens nothing: people are told, for it may be a thief.
pub(super) fn refuse(app: &App, host: Fingerprint, refusal: Refused) -> Problem {
    tracing::warn!(%host, %refusal, "host token rejected");
    let draft = events::Draft::warning("token-refused", &host.to_string(), &refusal.to_string());
    app.events().record(draft);
    let problem = Problem::new(Code::Forbidden, refusal.to_string());
    problem.next(
        "tokens are created with `sanctum site prepare` or `sanctum host token --for PURPOSE`",
    )
}
