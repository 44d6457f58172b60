//! Messages that may arrive twice, done once.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::limits;

type Answer = watch::Receiver<Option<Arc<[u8]>>>;

/// Remembers messages by sender and number, with their answers.
#[derive(Debug, Default)]
pub struct Once {
    known: Mutex<BTreeMap<(String, u64), (Instant, Answer)>>,
}

impl Once {
    /// Does `work` for the first copy of a message and gives all copies its answer. The work goes on
    /// when whoever brought the copy has gone. `None`: it broke off.
    pub async fn answer<W>(
        &self,
        sender: &str,
        number: u64,
        work: impl FnOnce() -> W,
    ) -> Option<Arc<[u8]>>
    where
        W: Future<Output = Vec<u8>> + Send + 'static,
    {
        let now = crate::now();
        let mut answer = {
            let mut known = self.known.lock();
            let place = (sender.to_owned(), number);
            let counts = |(at, answer): &&(Instant, Answer)| {
                let age = now.saturating_duration_since(*at);
                age < limits::ANSWERED_TIME || answer.borrow().is_none()
            };
            if let Some((_, answer)) = known.get(&place).filter(counts) {
                answer.clone()
            } else {
                make_room(&mut known, now);
                let (done, answer) = watch::channel(None);
                known.insert(place, (now, answer.clone()));
                let work = work();
                boxed::spawn(async move {
                    let bytes: Arc<[u8]> = work.await.into();
                    done.send_replace(Some(bytes));
                });
                answer
            }
        };
        let answered = answer.wait_for(Option::is_some).await.ok()?;
        answered.clone()
    }
}

impl Once {
    /// A further copy of a message is a new one.
    pub fn forget(&self, sender: &str, number: u64) {
        self.known.lock().remove(&(sender.to_owned(), number));
    }
}

/// A copy that comes later than this is not told from a new message: it would have to outlast its
/// sender's patience by far.
fn make_room(known: &mut BTreeMap<(String, u64), (Instant, Answer)>, now: Instant) {
    known.retain(|_, (at, answer)| {
        let age = now.saturating_duration_since(*at);
        age < limits::ANSWERED_TIME || answer.borrow().is_none()
    });
    let size = |answer: &Answer| answer.borrow().as_ref().map(|bytes| bytes.len());
    let is_full = |known: &BTreeMap<_, (Instant, Answer)>| {
        let held = known.values().filter_map(|(_, answer)| size(answer));
        known.len() >= limits::ANSWERED_MAX || held.sum::<usize>() > limits::ANSWERED_BYTES_MAX
    };
    while is_full(known) {
        // What is still being done goes last.
        let oldest = known
            .iter()
            .min_by_key(|(_, (at, answer))| (size(answer).is_none(), *at));
        let Some(place) = oldest.map(|(place, _)| place.clone()) else {
            return;
        };
        known.remove(&place);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    #[tokio::test]
    async fn copies_get_the_first_ones_answer() {
        let once = Once::default();
        let count = Arc::new(AtomicU32::new(0));
        let work = |count: &Arc<AtomicU32>| {
            let count = Arc::clone(count);
            move || async move {
                tokio::task::yield_now().await;
                vec![u8::try_from(count.fetch_add(1, Ordering::Relaxed)).unwrap()]
            }
        };
        let (one, two) = tokio::join!(
            once.answer("a", 1, work(&count)),
            once.answer("a", 1, work(&count))
        );
        assert_eq!(
            (one.as_deref(), two.as_deref()),
            (Some(&[0][..]), Some(&[0][..]))
        );
        let other = once.answer("b", 1, work(&count)).await;
        assert_eq!(other.as_deref(), Some(&[1][..]));
    }

    #[tokio::test]
    async fn goes_on_when_the_bringer_is_gone() {
        let once = Once::default();
        let (go, wait) = tokio::sync::oneshot::channel::<()>();
        let work = || async move {
            let _ = wait.await;
            vec![7]
        };
        let brought = once.answer("a", 1, work);
        let gone = tokio::time::timeout(std::time::Duration::from_millis(1), brought).await;
        assert!(gone.is_err());
        go.send(()).unwrap();
        let answer = once.answer("a", 1, || async { vec![8] }).await;
        assert_eq!(answer.as_deref(), Some(&[7][..]));
    }

    #[tokio::test]
    async fn room_is_made() {
        let once = Once::default();
        for number in 0..limits::ANSWERED_MAX as u64 + 5 {
            once.answer("a", number, || async { Vec::new() }).await;
        }
        assert!(once.known.lock().len() <= limits::ANSWERED_MAX);
    }
}
