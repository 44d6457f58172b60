//! The disk witness in the database.

use consensus_types::VoterId;

use super::{State, unknown};
use crate::check;
use crate::command::Refusal;
use crate::events::Code;
use crate::model::{DiskWitness, Millis};

impl State {
    /// The name and the voter of the witness, whether it is a host or a disk.
    #[must_use]
    pub fn any_witness(&self) -> Option<(&str, VoterId)> {
        match &self.disk_witness {
            Some(witness) => Some((DiskWitness::NAME, witness.voter)),
            None => self
                .witness()
                .and_then(|(name, helper)| Some((name.as_str(), helper.voter?))),
        }
    }

    /// Whether the LUN with this identity holds the disk witness.
    #[must_use]
    pub fn is_witness_disk(&self, identity: &str) -> bool {
        let witness = self.disk_witness.as_ref();
        witness.is_some_and(|witness| witness.disk.identity == identity)
    }

    pub(super) fn set_disk_witness(
        &mut self,
        at: Millis,
        witness: &DiskWitness,
    ) -> Result<(), Refusal> {
        let (name, disk) = (DiskWitness::NAME, &witness.disk);
        check::size(name, witness)?;
        if let Some((other, _)) = self.any_witness() {
            return Err(Refusal::Exists {
                what: "witness".to_owned(),
                name: other.to_owned(),
            });
        }
        let mut disks = self.disks.iter();
        if let Some((other, _)) = disks.find(|(_, other)| other.identity == disk.identity) {
            let why = format!("this LUN is already cluster disk {other}");
            return Err(check::senseless(name, why));
        }
        let mut secrets = disk.accounts().map(|account| &account.secret);
        if let Some(secret) = secrets.find(|secret| !self.secrets.contains_key(*secret)) {
            return Err(unknown("secret", secret));
        }
        (self.disk_witness, self.witness_lost) = (Some(witness.clone()), false);
        let detail = format!("witness set: LUN {} of {}", disk.lun, disk.target);
        self.note(at, Code::Changed, name, &detail);
        Ok(())
    }

    pub(super) fn remove_disk_witness(
        &mut self,
        at: Millis,
        voter: VoterId,
    ) -> Result<(), Refusal> {
        if self
            .disk_witness
            .as_ref()
            .is_none_or(|it| it.voter != voter)
        {
            return Err(Refusal::Changed);
        }
        self.forget_disk_witness();
        self.note(at, Code::Changed, DiskWitness::NAME, "witness removed");
        Ok(())
    }

    /// Also after a forced quorum or a restore, because the store on the LUN belongs to the old consensus.
    pub(super) fn forget_disk_witness(&mut self) {
        let Some(witness) = self.disk_witness.take() else {
            return;
        };
        for account in witness.disk.accounts() {
            self.secrets.remove(&account.secret);
        }
        self.witness_lost = false;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::model::{Account, Disk, Epoch, Helper, NodeId};
    use crate::{Command, testing};

    const VOTER: VoterId = VoterId(100);

    fn disk(identity: &str) -> Disk {
        Disk {
            identity: identity.to_owned(),
            ..Disk::default()
        }
    }

    fn set(identity: &str) -> Command {
        let chap = Some(Account {
            user: "nodes".to_owned(),
            secret: DiskWitness::SECRET.to_owned(),
        });
        let witness = DiskWitness {
            voter: VOTER,
            disk: Disk {
                chap,
                ..disk(identity)
            },
        };
        let secret = Command::SetSecret {
            name: DiskWitness::SECRET.to_owned(),
            sealed: "sealed".to_owned(),
        };
        Command::each([secret, Command::SetDiskWitness { witness }])
    }

    fn with_witness() -> State {
        let mut state = testing::cluster(2);
        state.apply(0, &set("naa.1")).unwrap();
        state
    }

    #[test]
    fn it_votes_and_only_nodes_speak_for_it() {
        let mut state = with_witness();
        for node in state.nodes.values_mut() {
            node.life = crate::model::Life::Up;
        }
        let voters = crate::voters(&state, &BTreeSet::new());
        assert!(voters.len() == 3 && voters.contains(&VOTER));
        assert!(state.hears(&state.nodes[&NodeId(2)].host, Some(VOTER)));
        assert!(!state.hears("an evicted node", Some(VOTER)));
    }

    #[test]
    fn there_is_one_witness_and_its_lun_has_no_other_use() {
        let add = |identity| Command::AddDisk {
            name: "data".to_owned(),
            disk: disk(identity),
        };
        let helper = Helper {
            voter: Some(VoterId(101)),
            ..testing::helper("san1")
        };
        let host = Command::SetHelper { helper };
        let name = DiskWitness::SECRET.to_owned();
        let secret = Command::RemoveSecret { name };
        for refused in [&set("naa.2"), &host, &add("naa.1"), &secret] {
            assert!(with_witness().apply(0, refused).is_err(), "{refused:?}");
        }
        for first in [host, add("naa.1")] {
            let mut state = testing::cluster(2);
            state.apply(0, &first).unwrap();
            assert!(state.apply(0, &set("naa.1")).is_err(), "{first:?}");
        }
    }

    #[test]
    fn it_needs_its_feature_level() {
        let mut state = testing::cluster(2);
        state.settings.feature_level = crate::POOLS;
        assert!(state.apply(0, &set("naa.1")).is_err());
    }

    #[test]
    fn removal_forced_quorum_and_restore_end_it() {
        let is_gone = |state: &State| state.any_witness().is_none() && state.secrets.is_empty();
        let host = with_witness().nodes[&NodeId(1)].host.clone();
        let voter = VoterId(7);
        let late = Command::RemoveDiskWitness { voter };
        assert!(with_witness().apply(0, &late).is_err());
        for command in [
            Command::RemoveDiskWitness { voter: VOTER },
            Command::Reform { host, voter },
        ] {
            let mut state = with_witness();
            state.apply(0, &command).unwrap();
            assert!(is_gone(&state), "{command:?}");
        }
        assert!(is_gone(&with_witness().restored(Epoch(0), 0).unwrap()));
    }
}
