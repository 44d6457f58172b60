//! When the input is used up the trouble stops, and the initiator does all that it should. Then everything has to come to an end: a
//! command that is forgotten breaks no rule of order or contents, and would pass without this.

use std::time::Duration;

use iscsi::pdu::{FINAL, NO_TAG, NopOut, READ, TaskManagement, TmfFunction, WRITE};

use super::service::CIDS;
use super::{OTHER_TAG, Player};

/// Things that the initiator does until all has ended: far more than a full window of the longest writes takes.
const DEEDS_MAX: usize = 1000;
/// How long it waits where there is nothing to do; well below what the target takes for silence.
const PAUSE: Duration = Duration::from_secs(5);
/// For [`Player::acknowledge`]: all statuses have arrived, and an answer is wanted.
const ANSWERED: u8 = 4;
/// The tag of the ping that finds out whether a connection still takes requests.
pub(super) const PROBE_TAG: u32 = 2 * OTHER_TAG;

impl Player {
    /// All that has begun ends, and a session that is still there serves as a new one would.
    pub(super) fn calm_down(&mut self) {
        (0..CIDS).for_each(|cid| self.probe(cid));
        self.finish();
        if self.service.is_over() {
            return;
        }
        let first = self.commands.len() as u32;
        self.acknowledge(0, ANSWERED);
        self.exchange();
        self.command(0, WRITE, u8::MAX, 0);
        self.command(0, READ, u8::MAX, 0);
        self.finish();
        let served = self.service.answered.range(first..).count();
        assert_eq!(served, 2, "commands that are served after the trouble");
    }

    fn finish(&mut self) {
        for _ in 0..DEEDS_MAX {
            self.exchange();
            if self.service.is_over() || !self.help() {
                return;
            }
        }
        let (owed, next) = (self.service.owed(), self.exp_cmd_sn);
        panic!("no end: {owed:?} have no status, CmdSN {next} is expected");
    }

    /// All that is on its way arrives.
    fn exchange(&mut self) {
        for cid in 0..CIDS {
            self.deliver(cid);
        }
        self.listen();
    }

    /// Does the next thing that the target may be waiting for; `false` when nothing is left.
    fn help(&mut self) -> bool {
        let service = &self.service;
        let is_missed = |cid: &usize| service.is_lost(*cid) || *cid == 0 && !service.is_present(0);
        let is_asked = |cid: &usize| service.is_present(*cid) && !self.links[*cid].asked.is_empty();
        let is_deaf = |cid: usize| service.is_present(cid) && self.links[cid].is_probed;
        if (0..CIDS).any(is_deaf) {
            // A damaged length has taken the probe for data. The target has to give such a connection up.
            self.pause();
        } else if let Some(cid) = (0..CIDS).find(is_missed) {
            self.log_in(cid);
        } else if let Some(itt) = service.stranded() {
            self.reassign(itt);
        } else if let Some(cid) = (0..CIDS).find(is_asked) {
            // All in one deed: the target asks anew after each long pause, so there can be hundreds of stale R2Ts.
            (0..self.links[cid].asked.len()).for_each(|_| self.supply(cid, 0, 0));
        } else if service.can_answer() {
            self.service.answer(0, 0);
        } else if self.exp_cmd_sn != self.cmd_sn {
            self.fill_gap();
        } else if !service.owed().is_empty() {
            // Data was lost, which only the target's clock can find out.
            self.pause();
        } else {
            return false;
        }
        true
    }

    /// Time passes, and each connection gives a sign of life.
    fn pause(&mut self) {
        self.service.pass(PAUSE);
        (0..CIDS).for_each(|cid| self.acknowledge(cid, 0));
    }

    fn probe(&mut self, cid: usize) {
        let ping = NopOut {
            immediate: true,
            flags: FINAL,
            itt: PROBE_TAG,
            ttt: NO_TAG,
            cmd_sn: self.cmd_sn,
            ..NopOut::default()
        };
        self.send(cid, ping.encode(), &[]);
        self.links[cid].is_probed = true;
    }

    fn reassign(&mut self, itt: u32) {
        let request = TaskManagement {
            immediate: true,
            flags: FINAL | TmfFunction::TaskReassign.to_wire(),
            itt: OTHER_TAG,
            referenced_itt: itt,
            cmd_sn: self.cmd_sn,
            ..TaskManagement::default()
        };
        self.send(0, request.encode(), &[]);
    }

    /// A ping takes the number of a request that was lost; a second one finds out what is expected then.
    fn fill_gap(&mut self) {
        let ping = NopOut {
            flags: FINAL,
            itt: OTHER_TAG,
            ttt: NO_TAG,
            cmd_sn: self.exp_cmd_sn,
            ..NopOut::default()
        };
        self.send(0, ping.encode(), &[]);
        self.acknowledge(0, ANSWERED);
    }
}
