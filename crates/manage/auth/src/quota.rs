//! Per-user and total limits on concurrent requests.

use std::collections::BTreeMap;
use std::sync::Arc;

use api::{Code, Problem};
use parking_lot::Mutex;

use crate::caller::{Caller, Credential};

/// Places of one kind.
#[derive(Clone, Debug)]
pub struct Quota {
    each: usize,
    all: usize,
    taken: Arc<Mutex<BTreeMap<String, usize>>>,
}

/// A place; free again when this is dropped.
#[derive(Debug)]
pub struct Permit {
    who: String,
    taken: Arc<Mutex<BTreeMap<String, usize>>>,
}

impl Quota {
    /// So many for each, and for all together.
    pub fn new(each: usize, all: usize) -> Self {
        Self {
            each,
            all,
            taken: Arc::default(),
        }
    }

    /// A place for whoever came over the network; those of the host itself need none.
    ///
    /// # Errors
    /// They have as many as they may, or all are taken.
    pub fn take(&self, caller: &Caller) -> Result<Option<Permit>, Problem> {
        if caller.proof == Credential::Here {
            return Ok(None);
        }
        self.take_as(caller.proof.person()).map(Some)
    }

    /// A place under a name, whoever has it.
    ///
    /// # Errors
    /// As [`take`](Self::take).
    pub fn take_as(&self, who: String) -> Result<Permit, Problem> {
        let mut taken = self.taken.lock();
        let own = taken.get(&who).copied().unwrap_or_default();
        if own >= self.each || taken.values().sum::<usize>() >= self.all {
            let what = format!("too many concurrent requests from {who}");
            return Err(Problem::new(Code::Busy, what).next("try again later"));
        }
        *taken.entry(who.clone()).or_default() += 1;
        drop(taken);
        Ok(Permit {
            who,
            taken: Arc::clone(&self.taken),
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut taken = self.taken.lock();
        let left = taken.get(&self.who).map_or(0, |count| count - 1);
        if left == 0 {
            taken.remove(&self.who);
        } else {
            taken.insert(self.who.clone(), left);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn caller(proof: Credential) -> Caller {
        Caller {
            name: "test".to_owned(),
            role: None,
            proof,
        }
    }

    #[test]
    fn nobody_takes_all_and_places_come_back() {
        let shares = Quota::new(2, 3);
        let user = |name: &str| caller(Credential::User(name.to_owned(), String::new()));
        let (anna, ben) = (user("anna"), user("ben"));
        let first = shares.take(&anna).unwrap();
        let _second = shares.take(&anna).unwrap();
        assert_eq!(shares.take(&anna).unwrap_err().code, Code::Busy);
        let _third = shares.take(&ben).unwrap();
        assert!(shares.take(&ben).is_err(), "all are taken");
        assert!(shares.take(&caller(Credential::Here)).unwrap().is_none());
        drop(first);
        assert!(shares.take(&ben).is_ok());
        assert_eq!(shares.taken.lock().get("user ben"), Some(&1));
    }
}
