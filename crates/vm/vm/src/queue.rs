//! People ask a virtual machine one after the other: QEMU listens to one at a time at a socket, and so does a guest's agent.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use cluster::Place;
use parking_lot::Mutex;
use tokio::sync::{Mutex as Turn, OwnedMutexGuard};
use tokio::time::timeout;

use crate::{Trouble, limits};

/// The lines before all machines. One ends with the last who stands there.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<BTreeMap<Place, Weak<Turn<()>>>>);

impl Turns {
    /// Waits for one's turn at a machine, which lasts until what this gives is dropped.
    ///
    /// # Errors
    /// [`Trouble::Crowded`]
    pub(crate) async fn take(&self, place: &Place) -> Result<OwnedMutexGuard<()>, Trouble> {
        let line = self.join(place)?;
        let turn = timeout(limits::TURN_TIME, line.lock_owned()).await;
        turn.map_err(|_| Trouble::Crowded)
    }

    fn join(&self, place: &Place) -> Result<Arc<Turn<()>>, Trouble> {
        let mut lines = self.0.lock();
        lines.retain(|_, line| line.strong_count() > 0);
        let line = lines.get(place).and_then(Weak::upgrade);
        let line = line.unwrap_or_default();
        // Everybody who stands there holds it.
        if Arc::strong_count(&line) > limits::ASKING_MAX {
            return Err(Trouble::Crowded);
        }
        lines.insert(place.clone(), Arc::downgrade(&line));
        Ok(line)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::testing::place;

    #[tokio::test]
    async fn one_after_the_other_and_no_crowd() {
        let turns = Turns::default();
        let machine = place("machine");
        let first = turns.take(&machine).await.unwrap();
        drop(turns.take(&place("another")).await.unwrap());
        let mut line: Vec<_> = (1..limits::ASKING_MAX)
            .map(|_| Box::pin(turns.take(&machine)))
            .collect();
        for waits in &mut line {
            assert!(timeout(Duration::ZERO, waits).await.is_err());
        }
        let one_more = turns.take(&machine).await;
        assert!(matches!(one_more, Err(Trouble::Crowded)));
        drop(first);
        let second = line.remove(0).await.unwrap();
        // Whoever goes away before their turn keeps nobody waiting.
        drop(line);
        drop(second);
        drop(turns.take(&machine).await.unwrap());
        drop(turns.take(&place("another")).await.unwrap());
        assert_eq!(
            turns.0.lock().len(),
            1,
            "nothing is kept of a line that is over"
        );
    }
}
