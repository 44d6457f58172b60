//! Reports a node's new addresses while the leader cannot reach the node at the old ones.

use cluster::command::Hello;
use cluster::model::NodeId;
use futures_util::future::join_all;

use crate::limits;
use crate::links::Place;
use crate::node::Inner;
use crate::route;

/// A node that hears no leader cannot propose a command, so it asks the other members to do that.
pub(crate) async fn announce(inner: &Inner, node: NodeId, hello: &Hello) {
    let voter = inner.member.voter();
    let is_known = inner.look(|state| {
        state
            .nodes
            .get(&node)
            .is_none_or(|known| known.addresses == hello.addresses)
    });
    if is_known || voter.state().leader.is_some() {
        return;
    }
    let others = voter
        .members()
        .voters
        .into_iter()
        .filter(|(id, _)| *id != voter.id());
    let others =
        Vec::<Place>::from_iter(others.filter_map(|(_, member)| member.address.parse().ok()));
    let links = inner.member.links();
    join_all(
        others
            .iter()
            .map(|place| links.call(place, route::ADDRESSES, hello, limits::SAN_QUERY_TIME)),
    )
    .await;
}
