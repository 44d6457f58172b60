//! Metadata contexts: which ones a client selects, and their block status replies.

use std::ops::Range;

use super::engine::Request;
use super::wire::{self, chunk, flag};
use crate::{Extent, limits};

/// The ID of the first dirty bitmap. The others follow in the order of [`crate::Volume::dirty_bitmaps`].
const FIRST_BITMAP_ID: u32 = wire::BASE_ALLOCATION_ID + 1;
const _: () = assert!(FIRST_BITMAP_ID as usize + limits::NBD_BITMAPS_MAX <= u64::BITS as usize);

/// The contexts that a client has selected, as one bit for each ID.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Selection(u64);

impl Selection {
    pub(super) fn insert(&mut self, id: u32) {
        self.0 |= 1 << id;
    }

    pub(super) fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub(super) fn ids(self) -> impl Iterator<Item = u32> {
        (0..u64::BITS).filter(move |id| self.0 & (1 << id) != 0)
    }
}

/// The index of the dirty bitmap with this context ID, or `None` for `base:allocation`.
pub(super) fn bitmap_index(id: u32) -> Option<usize> {
    id.checked_sub(FIRST_BITMAP_ID).map(|index| index as usize)
}

/// IDs and names of the contexts that match `queries`. Only a listing accepts a namespace, or no query at all.
pub(super) fn matching(bitmaps: &[String], queries: &[&[u8]], listing: bool) -> Vec<(u32, String)> {
    let bitmaps = bitmaps.iter().take(limits::NBD_BITMAPS_MAX);
    let bitmaps = bitmaps.map(|name| format!("{}{name}", wire::DIRTY_BITMAP));
    let names = std::iter::once(wire::BASE_ALLOCATION.to_owned()).chain(bitmaps);
    let matches = |name: &[u8]| {
        let is_namespace = |query: &&[u8]| query.ends_with(b":") && name.starts_with(query);
        queries.contains(&name)
            || listing && (queries.is_empty() || queries.iter().any(is_namespace))
    };
    (wire::BASE_ALLOCATION_ID..)
        .zip(names)
        .filter(|(_, name)| matches(name.as_bytes()))
        .collect()
}

/// The most extents of one context in the reply to `request`.
pub(super) fn extents_max(request: &Request) -> usize {
    if request.has(flag::REQ_ONE) {
        1
    } else {
        limits::NBD_EXTENTS_MAX
    }
}

/// Length and `base:allocation` state of an extent.
pub(super) fn allocation(extent: &Extent) -> (u64, u32) {
    let hole = if extent.allocated {
        0
    } else {
        wire::STATE_HOLE
    };
    let zero = if extent.zero { wire::STATE_ZERO } else { 0 };
    (extent.len, hole | zero)
}

/// Splits the start of `range` into at most `max` runs: their lengths, and whether they are marked.
///
/// `marked` has the first `max` marked ranges that overlap `range`, in ascending order.
pub(crate) fn runs(range: &Range<u64>, marked: &[Range<u64>], max: usize) -> Vec<(u64, bool)> {
    let edges = marked
        .iter()
        .flat_map(|one| [(one.start, false), (one.end, true)]);
    let unmarked_rest = (marked.len() < max).then_some((range.end, false));
    let mut at = range.start;
    let runs = edges.chain(unmarked_rest).map(|(end, is_marked)| {
        let len = end.min(range.end).saturating_sub(at);
        at += len;
        (len, is_marked)
    });
    runs.filter(|(len, _)| *len > 0).take(max).collect()
}

/// The reply chunk with the lengths and states of one context, clipped to the request. `None` if it would be empty.
pub(super) fn status(
    request: &Request,
    id: u32,
    states: &[(u64, u32)],
    is_last: bool,
) -> Option<Vec<u8>> {
    let mut list = Vec::from(id.to_be_bytes());
    let mut left = request.len;
    for (len, state) in states
        .iter()
        .filter(|(len, _)| *len > 0)
        .take(extents_max(request))
    {
        let len = u32::try_from(*len).unwrap_or(left).min(left);
        list.extend(len.to_be_bytes());
        list.extend(state.to_be_bytes());
        left -= len;
        if left == 0 {
            break;
        }
    }
    let flags = if is_last { chunk::DONE } else { 0 };
    let (mut out, len) = (Vec::new(), u32::try_from(list.len()).ok()?);
    wire::chunk_head(&mut out, flags, chunk::BLOCK_STATUS, request.cookie, len);
    out.extend(list);
    (left < request.len).then_some(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_namespace_lists_contexts_but_selects_none() {
        let bitmaps = ["mon".to_owned(), "monday".to_owned()];
        let ids = |queries: &[&[u8]], listing| -> Vec<u32> {
            matching(&bitmaps, queries, listing)
                .iter()
                .map(|(id, _)| *id)
                .collect()
        };
        assert_eq!(ids(&[], true), [1, 2, 3]);
        assert_eq!(ids(&[b"base:"], true), [1]);
        assert_eq!(ids(&[b"qemu:", b"qemu:dirty-bitmap:"], true), [2, 3]);
        assert_eq!(ids(&[b"qemu:dirty-bitmap:mon"], true), [2]);
        assert_eq!(
            ids(&[b"qemu:dirty-bitmap:monday", b"base:allocation"], false),
            [1, 3]
        );
        assert!(ids(&[b"qemu:", b"qemu:dirty-bitmap:x"], false).is_empty());
        assert!(ids(&[], false).is_empty());
    }

    proptest! {
        #[test]
        fn runs_agree_with_the_bitmap(bits: u64, start in 0_u64..32, end in 32_u64..64, max in 1_usize..40) {
            let is_set = |at: &u64| bits & (1 << at) != 0;
            let marked: Vec<_> = (start..end).filter(is_set).map(|at| at..at + 1).take(max).collect();
            let mut at = start;
            for (len, is_marked) in runs(&(start..end), &marked, max) {
                prop_assert!((at..at + len).all(|at| is_set(&at) == is_marked));
                at += len;
            }
            prop_assert!(start < at && at <= end);
        }
    }
}
