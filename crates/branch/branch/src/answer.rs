//! Answers who asks for blocks (MS-PCCRR 3.2): another machine of the branch, or a hosted cache that comes for what
//! it was offered.
//!
//! Blocks leave as they lie in the store. Those that are just coming from the content server count as here: who asks
//! for one waits for it, so that many who want the same content at the same moment fetch it once.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use futures_util::stream;
use hyper::body::{Bytes, Incoming};
use hyper::{Method, Request, StatusCode, header};
use peerdist::SegmentId;
use peerdist::limits::BLOCKS_MAX;
use peerdist::retrieval::{self, BlockFrame, BlockRange, MessageError, Request as Question};
use tokio::time::{sleep, timeout};

use crate::expected::Expected;
use crate::figures::{Counters, Of};
use crate::flights::Flights;
use crate::limits;
use crate::rate::Rate;
use crate::store::{Held, Sealed, Store};
use crate::web::{Answer, Caller, Handler, Uploads, collected, dropped, pieces, whole};

/// What is answered from. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Retrieval {
    pub(crate) store: Store,
    pub(crate) flights: Flights,
    /// Places of those that are served at once.
    pub(crate) uploads: Uploads,
    pub(crate) rate: Arc<Rate>,
    pub(crate) figures: Counters,
    /// A hosted cache: who was sent to the content server, and what will come of it.
    pub(crate) expected: Option<Expected>,
}

/// Whether a request goes to one of our paths, which clients write in either case and with or without its last
/// stroke.
pub(crate) fn is_at(request: &Request<Incoming>, path: &str) -> bool {
    let asked = request.uri().path().trim_end_matches('/');
    asked.eq_ignore_ascii_case(path.trim_end_matches('/'))
}

impl Handler for Retrieval {
    async fn answer(&self, request: Request<Incoming>, caller: Caller) -> Answer {
        if !is_at(&request, retrieval::PATH) {
            return dropped(StatusCode::NOT_FOUND);
        }
        if request.method() != Method::POST {
            return dropped(StatusCode::METHOD_NOT_ALLOWED);
        }
        let most = peerdist::limits::REQUEST_BYTES_MAX;
        let taken = collected(request.into_body(), most);
        let Ok(Ok(message)) = timeout(limits::QUESTION_TIME_MAX, taken).await else {
            return dropped(StatusCode::BAD_REQUEST);
        };
        match retrieval::parse_request(&message) {
            Err(MessageError::Version(_)) => Answer::new(whole(retrieval::negotiated())),
            Err(error) => {
                tracing::debug!(%error, from = %caller.address, "invalid retrieval request");
                dropped(StatusCode::BAD_REQUEST)
            }
            Ok(asked) => self.reply(asked.request, &caller).await,
        }
    }
}

impl Retrieval {
    async fn reply(&self, question: Question<'_>, caller: &Caller) -> Answer {
        let asker = caller.address.ip();
        match question {
            Question::Negotiate { .. } => Answer::new(whole(retrieval::negotiated())),
            Question::GetBlockList { segment, ranges } => {
                // Ranges may name the same blocks again and again.
                let asked = |index: &u32| {
                    let mut ranges = ranges.iter();
                    ranges.any(|range| (range.index..range.end()).contains(index))
                };
                let wanted: BTreeSet<u32> = (0..BLOCKS_MAX).filter(asked).collect();
                let all = self.here(segment, wanted.clone(), asker).await;
                let listed: Vec<u32> = all.intersection(&wanted).copied().collect();
                let after = listed.last().map_or(u32::MAX, |last| last + 1);
                let next = all.range(after..).next().copied().unwrap_or_default();
                Answer::new(whole(retrieval::block_list(&segment, &runs(&listed), next)))
            }
            Question::GetBlocks { segment, ranges } => {
                let Some(index) = ranges.iter().map(|range| range.index).min() else {
                    return Answer::new(whole(BlockFrame::absent(&segment, 0, 0)));
                };
                self.give(segment, index, caller).await
            }
            Question::GetSegmentList { id, segments, .. } => {
                let held = self.segments(segments, asker).await;
                let places: Vec<u32> = held.iter().map(|(place, _)| *place).collect();
                let ages = held.iter().filter_map(|(place, age)| {
                    let hundredths = u32::try_from(age / 10).unwrap_or(u32::MAX);
                    Some((u8::try_from(*place).ok()?, hundredths))
                });
                let list =
                    retrieval::segment_list_answer(id, &runs(&places), &retrieval::ages(ages));
                Answer::new(whole(list))
            }
        }
    }

    async fn give(&self, segment: SegmentId, index: u32, caller: &Caller) -> Answer {
        // What is in memory leaves without a way over other threads.
        let at_hand = self.store.get_at_hand(&segment, index);
        if at_hand.is_none() {
            // Takes no place from those that are sent something.
            self.await_promise(&segment, index).await;
        }
        // Who finds no place gets nothing of what is listed, and so knows that it is busy here.
        let Some(place) = self.uploads.take(caller.address.ip()) else {
            return Answer::new(whole(BlockFrame::absent(&segment, index, 0)));
        };
        let (block, next) = match at_hand {
            Some((block, next)) => (Some(block), next),
            None => {
                let read = move |store: &Store| store.get_with_next(&segment, index);
                self.store.ask(read).await.unwrap_or_default()
            }
        };
        // Who would wait longer than others have patience asks somebody else.
        match block {
            Some(block) if self.rate.take(block.data.len()).await => {
                self.figures.add(Of::Given, block.data.len() as u64);
                caller.until_sent(place, limits::UPLOAD_TIME_MAX);
                sent(&segment, (index, next), block)
            }
            _ => Answer::new(whole(BlockFrame::absent(&segment, index, next))),
        }
    }

    /// The blocks of a segment that are here or just coming.
    async fn here(
        &self,
        segment: SegmentId,
        wanted: BTreeSet<u32>,
        asker: IpAddr,
    ) -> BTreeSet<u32> {
        // A promise ends when its block is stored, which may happen just after the store is read.
        let mut here = BTreeSet::new();
        if self.expected.is_none() {
            here.extend(self.flights.promised(&segment));
        }
        here.extend(
            self.held(segment)
                .await
                .into_iter()
                .flat_map(|held| held.blocks),
        );
        match &self.expected {
            None if self.flights.intends(&segment) => here.extend(wanted),
            None => here.extend(self.flights.promised(&segment)),
            Some(expected) => {
                for index in wanted {
                    if !here.contains(&index) && expected.others_bring(&segment, index, asker) {
                        here.insert(index);
                    }
                }
            }
        }
        here
    }

    async fn held(&self, segment: SegmentId) -> Option<Held> {
        let held = self.store.ask(move |store| store.held(&segment));
        held.await.flatten()
    }

    /// Waits for a block that is on its way, or will be, for as long as others wait.
    async fn await_promise(&self, segment: &SegmentId, index: u32) {
        let coming = async {
            loop {
                if let Some(coming) = self.flights.promise(segment, index) {
                    coming.ended().await;
                    return;
                }
                if !self.flights.intends(segment) {
                    return;
                }
                let of = *segment;
                let here = self.store.ask(move |store| store.has(&of, index));
                if here.await.unwrap_or(true) {
                    return;
                }
                sleep(limits::BUSY_PAUSE).await;
            }
        };
        let _ = timeout(limits::PROMISE_TIME_MAX, coming).await;
    }

    /// The segments that are here at least in part, by their places, with their ages in milliseconds.
    async fn segments(&self, segments: Vec<SegmentId>, asker: IpAddr) -> Vec<(u32, u64)> {
        let answers = self.clone();
        let look = move |store: &Store| {
            // Not all at once: each may have many blocks.
            let some = segments.chunks(limits::SEGMENTS_TOGETHER);
            let all = some.flat_map(|some| store.held_all(some));
            let place_of = (0_u32..).zip(segments.iter().zip(all));
            let held = place_of.filter_map(|(place, (segment, held))| {
                if let Some(held) = held.filter(|held| !held.blocks.is_empty()) {
                    return Some((place, held.age));
                }
                let coming = match &answers.expected {
                    None => {
                        answers.flights.intends(segment)
                            || !answers.flights.promised(segment).is_empty()
                    }
                    Some(expected) => expected.others_bring(segment, 0, asker),
                };
                coming.then_some((place, 0))
            });
            held.collect()
        };
        self.store.ask(look).await.unwrap_or_default()
    }
}

/// Sends a block.
fn sent(segment: &SegmentId, places: (u32, u32), block: Sealed) -> Answer {
    let bytes = block.data.len();
    let frame = BlockFrame::new(segment, places, (block.cipher, &block.vector), bytes);
    let length = frame.message_bytes(bytes);
    // What is behind the data goes with the end of it: a few bytes on their own would be a packet, and a system call, more.
    let mut data = block.data;
    let mut end = data
        .split_off(bytes.saturating_sub(limits::SENT_TOGETHER))
        .to_vec();
    end.extend(frame.back);
    let parts = [Bytes::from(frame.front), data, Bytes::from(end)];
    let mut answer = Answer::new(pieces(stream::iter(parts.map(Ok))));
    answer
        .headers_mut()
        .insert(header::CONTENT_LENGTH, length.into());
    answer
}

/// Numbers in order as ranges, no more than fit into a message.
fn runs(numbers: &[u32]) -> Vec<BlockRange> {
    let runs = numbers.chunk_by(|one, next| one + 1 == *next);
    let runs = runs.filter_map(|run| {
        Some(BlockRange {
            index: *run.first()?,
            count: u32::try_from(run.len()).ok()?,
        })
    });
    runs.take(peerdist::limits::RANGES_MAX as usize).collect()
}

#[cfg(test)]
mod tests {
    use peerdist::Algorithm;
    use peerdist::cipher::Cipher;

    use super::*;
    use crate::store::{Quota, Shape};

    #[test]
    fn a_block_that_is_stored_during_a_listing_is_listed() {
        let directory = tempfile::tempdir().unwrap();
        let quota = Quota {
            bytes: Some(1 << 30),
            percent: 0,
            age: 1_000_000,
        };
        let store = Store::open(directory.path(), quota, Arc::new(|| 10_000_000)).unwrap();
        let retrieval = Retrieval {
            store: store.clone(),
            flights: Flights::default(),
            uploads: Uploads::new(1),
            rate: Arc::new(Rate::new(0)),
            figures: Counters::default(),
            expected: None,
        };
        let segment = SegmentId::from_slice(&[7; 32]).unwrap();
        let claim = retrieval.flights.claim(&segment, 0).unwrap();
        claim.promise();
        let shape = Shape {
            algorithm: Algorithm::Sha256,
            length: 65_536,
            block_bytes: 65_536,
        };
        let block = Sealed {
            cipher: Cipher::Aes128,
            vector: vec![1; 16],
            data: vec![1; 65_552].into(),
        };
        let listing = retrieval.here(segment, [0].into(), [10, 0, 0, 1].into());
        // With one blocking thread, the block is stored after the listing has read the store and before it resumes.
        let storing = async {
            let (done, result) = std::sync::mpsc::sync_channel(1);
            let _task = boxed::spawn_blocking(move || {
                done.send(store.put(&segment, &shape, 0, &block).is_ok())
            });
            assert!(result.recv().unwrap());
            drop(claim);
        };
        let mut builder = tokio::runtime::Builder::new_current_thread();
        let runtime = builder
            .enable_time()
            .max_blocking_threads(1)
            .build()
            .unwrap();
        let (listed, ()) = runtime.block_on(futures_util::future::join(listing, storing));
        assert_eq!(listed, [0].into());
    }
}
