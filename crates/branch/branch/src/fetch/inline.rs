//! Receives [inline content](crate::inline) as a run of missing blocks whose request was already answered.

use std::sync::Arc;

use futures_util::Stream;
use futures_util::future::join_all;
use hyper::body::Bytes;
use peerdist::content::Version;

use super::{Coming, FetchError, Slot, Slots, Stretch, Transfer};
use crate::discovery::Round;
use crate::flights::Flights;
use crate::source::Pieces;

impl Transfer {
    /// Like [`Self::bytes`], with the blocks in `body`. Blocks that do not arrive there are fetched as usual.
    /// `feedback` learns whether the branch already had the content.
    pub(crate) async fn inline(
        self: Arc<Self>,
        mut body: Pieces,
        feedback: impl FnOnce(bool) + Send + 'static,
    ) -> impl Stream<Item = Result<Bytes, FetchError>> + Send {
        let stretch = Stretch::at(&self.information, 0);
        let run = self.claim_all(&stretch);
        if let (Some(first), Some(last), Some(segment)) = (run.first(), run.last(), self.segment(0))
        {
            // The last block is the sample, because the first one may overlap the previous range.
            let (transfer, last) = (Arc::clone(&self), last.slot.clone());
            body.at = segment.offset + u64::from(segment.block(first.slot.index).start);
            stretch.wanted.lock().run = first.slot.place()..(last.segment, last.index + 1);
            let is_stored = self.held(&stretch).await.contains(&last.place());
            let check = boxed::spawn(async move {
                feedback(is_stored || transfer.is_in_branch(&last).await);
            });
            // A hosted cache must answer before it is offered the blocks. Only discovery is not waited for.
            if is_stored || self.engine.branch.takes_offers() {
                let _ = check.await;
            }
            *self.endless.lock() = Some(body);
            let transfer = Arc::clone(&self);
            let receive = async move { transfer.carry_out(run).await };
            self.runs.lock().spawn(receive);
        }
        self.bytes_from(Some(stretch))
    }

    /// Claims the blocks of the first stretch, and promises them to the branch.
    fn claim_all(self: &Arc<Self>, stretch: &Arc<Stretch>) -> Vec<Coming> {
        let slots = Slots {
            transfer: Arc::clone(self),
            segment: 0,
            index: None,
            stretch: Some(Arc::clone(stretch)),
        };
        let slots = slots.take_while(|slot| stretch.segments.contains(&slot.segment));
        let run = slots.map_while(|slot| {
            let id = self.id(self.segment(slot.segment)?);
            // A block that is claimed already is in the response nevertheless.
            let private = |_| Flights::default().claim(&id, slot.index);
            let claim = self.engine.expected.take(&id, slot.index);
            let claim = claim.or_else(private).ok()?;
            claim.promise();
            Some(Coming {
                slot,
                claim,
                awaited: true,
            })
        });
        run.collect()
    }

    /// Whether a peer or the hosted cache advertises a block.
    async fn is_in_branch(&self, slot: &Slot) -> bool {
        let segment = self.segment(slot.segment);
        let Some(segment) = segment.filter(|_| !self.engine.branch.is_given_up()) else {
            return false;
        };
        let id = self.id(segment);
        let peers = self.look(&slot.stretch, Round::Early).await.peers;
        if self.information.version() == Version::V1 {
            let needed = self.information.blocks_of(segment);
            join_all(peers.iter().map(|peer| peer.refresh(&id, needed.clone()))).await;
        }
        peers.iter().any(|peer| peer.may_have(&id, slot.index))
    }
}
