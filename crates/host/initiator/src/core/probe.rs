//! What a new session is asked before it is used: whether it is ready, which unit it leads to, how
//! large that is, which access state the port has, and whether our registration still stands.

use iscsi::initiator::Completion;
use scsi::client::{self, BadAnswer, GroupState, Registrant};
use scsi::reservation::Key;

use crate::facts::Facts;
use crate::limits;

/// One question.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Question {
    Ready,
    Inquiry,
    Serial,
    Identification,
    Limits,
    Provisioning,
    Capacity,
    Caching,
    Groups,
    Registrants,
    Keys,
    Flush,
}

impl Question {
    const ALL: [Self; 11] = [
        Self::Ready,
        Self::Inquiry,
        Self::Serial,
        Self::Identification,
        Self::Limits,
        Self::Provisioning,
        Self::Capacity,
        Self::Caching,
        Self::Groups,
        Self::Flush,
        Self::Registrants,
    ];

    /// CDB and bytes that may come.
    pub(super) fn command(self) -> ([u8; 16], u32) {
        const PAGE: u16 = 1024;
        const REPORT: u16 = 60 * 1024;
        let page = |page| (client::inquiry_page(page, PAGE), u32::from(PAGE));
        let report = u32::from(REPORT);
        match self {
            Self::Ready => (client::test_unit_ready(), 0),
            Self::Inquiry => (client::inquiry_standard(255), 255),
            Self::Serial => page(0x80),
            Self::Identification => page(0x83),
            Self::Limits => page(0xb0),
            Self::Provisioning => page(0xb2),
            Self::Capacity => (client::read_capacity(32), 32),
            Self::Caching => (client::mode_caching(192), 192),
            Self::Groups => (client::report_port_groups(report), report),
            Self::Registrants => (
                client::reserve_in(client::ReadAction::FullStatus, REPORT),
                report,
            ),
            Self::Flush => (client::synchronize_cache(), 0),
            Self::Keys => (client::reserve_in(client::ReadAction::Keys, REPORT), report),
        }
    }

    /// Whether a unit may refuse it and be used all the same.
    pub(super) const fn optional(self) -> bool {
        !matches!(self, Self::Ready | Self::Inquiry | Self::Capacity)
    }
}

/// What a session has answered so far.
#[derive(Debug, Default)]
pub(super) struct Probe {
    /// Next of [`Question::ALL`].
    next: usize,
    /// Instead of READ FULL STATUS, which the unit does not do.
    ask_keys: bool,
    /// The unit has reported a deferred error, and may fail the next flush for the same loss.
    pub(super) ask_flush: bool,
    pub(super) attentions: u16,
    /// When to ask again: the unit was not ready.
    pub(super) again: Option<std::time::Instant>,
    pub(super) facts: Facts,
    tpgs: u8,
    pub(super) port_group: Option<u16>,
    pub(super) target_port: Option<u16>,
    pub(super) access: Option<GroupState>,
    /// All groups, as the unit reports them.
    pub(super) groups: Vec<client::PortGroup>,
    /// The access states changed after the groups were requested.
    pub(super) groups_outdated: bool,
    pub(super) registered: Option<Registered>,
    /// Registrations acknowledged before that was asked.
    pub(super) anchors: u64,
}

/// Who is registered, as far as the unit tells.
#[derive(Debug)]
pub(super) enum Registered {
    /// Every registration.
    All(Vec<Registrant>),
    /// Keys alone.
    Keys(Vec<Key>),
    /// The unit does not do persistent reservations.
    Nobody,
}

impl Probe {
    /// What to ask next; `None`: all is known. `key`: whether we are registered.
    pub(super) fn question(&mut self, key: bool) -> Option<Question> {
        loop {
            let question = *Question::ALL.get(self.next)?;
            let skip = match question {
                Question::Groups => self.tpgs == 0,
                Question::Registrants => !key,
                Question::Flush => !self.ask_flush,
                // An optical drive has neither.
                Question::Limits | Question::Provisioning | Question::Caching => {
                    self.facts.device_type != 0
                }
                _ => false,
            };
            if !skip {
                let keys = question == Question::Registrants && self.ask_keys;
                return Some(if keys { Question::Keys } else { question });
            }
            self.next += 1;
        }
    }

    /// Goes on after a good answer.
    pub(super) fn answer(&mut self, question: Question, data: &[u8]) -> Result<(), BadAnswer> {
        if question == Question::Registrants {
            self.registered = Some(Registered::All(client::full_status(data)?.1));
        }
        self.next += 1;
        let facts = &mut self.facts;
        match question {
            Question::Ready | Question::Registrants | Question::Flush => {}
            Question::Inquiry => {
                let inquiry = client::inquiry(data)?;
                if inquiry.qualifier != 0 {
                    return Err(BadAnswer {
                        command: "INQUIRY",
                        why: "the LUN does not exist on the target",
                    });
                }
                (facts.vendor, facts.product) = (inquiry.vendor, inquiry.product);
                (facts.revision, facts.device_type) = (inquiry.revision, inquiry.device_type);
                self.tpgs = inquiry.tpgs;
            }
            Question::Serial => facts.serial = client::serial(data)?,
            Question::Identification => {
                let found = client::identification(data)?;
                facts.identity = found.unit.unwrap_or_default();
                (self.port_group, self.target_port) = (found.group, found.port);
            }
            Question::Limits => self.limits(&client::block_limits(data)?),
            Question::Provisioning => {
                let (unmap, write_same) = client::thin(data)?;
                facts.write_same_unmaps = write_same;
                if !unmap {
                    facts.unmap = None;
                }
            }
            Question::Capacity => {
                let capacity = client::capacity(data)?;
                (facts.blocks, facts.block) = (capacity.blocks, capacity.block);
                (facts.physical_block, facts.thin) = (capacity.physical_block, capacity.thin);
                facts.unmapped_is_zero = capacity.reads_zero;
            }
            Question::Caching => {
                // Where a unit does not tell, the worse is assumed.
                facts.write_cache = client::write_cache(data).unwrap_or(true);
                facts.read_only = data.get(3).is_some_and(|flags| flags & 0x80 != 0);
            }
            Question::Groups => self.groups(client::port_groups(data)?),
            Question::Keys => self.registered = Some(Registered::Keys(client::keys(data)?.keys)),
        }
        Ok(())
    }

    fn limits(&mut self, page: &client::BlockLimits) {
        let facts = &mut self.facts;
        // In blocks until the block's length is known.
        facts.transfer_max = page.transfer_max;
        facts.compare_and_write_max = page.compare_and_write_max;
        let runs = page.unmap_runs_max.min(255);
        facts.unmap =
            (page.unmap_blocks_max > 0 && runs > 0).then_some((page.unmap_blocks_max, runs));
        facts.write_same_max = (page.write_same_max > 0).then_some(page.write_same_max);
    }

    fn groups(&mut self, groups: Vec<client::PortGroup>) {
        let own = groups.iter().find(|group| match self.port_group {
            Some(number) => group.group == number,
            None => self
                .target_port
                .is_some_and(|port| group.ports.contains(&port)),
        });
        self.access = own.map(|group| group.state);
        self.groups = groups;
    }

    /// Goes on without an answer.
    pub(super) const fn skip(&mut self) {
        self.next += 1;
    }

    /// Goes on after a refusal of what a unit need not do; whether it was that.
    pub(super) fn refused(&mut self, question: Question) -> bool {
        match question {
            Question::Registrants => self.ask_keys = true,
            Question::Keys => {
                self.registered = Some(Registered::Nobody);
                self.next += 1;
            }
            Question::Caching => {
                self.facts.write_cache = true;
                self.next += 1;
            }
            question if question.optional() => self.next += 1,
            _ => return false,
        }
        true
    }

    /// Facts as they are published, once all is known.
    pub(super) fn finish(&self) -> Facts {
        let mut facts = self.facts.clone();
        if facts.identity.is_empty() {
            facts.identity = facts.serial.clone();
        }
        let max = limits::TRANSFER_BYTES_MAX;
        facts.transfer_max = match facts.transfer_max {
            0 => max,
            blocks => blocks.saturating_mul(facts.block).min(max),
        };
        if !facts.thin {
            facts.unmap = None;
            facts.write_same_unmaps = false;
        }
        facts
    }
}

/// Whether a completion is a refusal of a command that the unit does not do.
pub(super) fn is_refusal(completion: &Completion) -> bool {
    completion.status == 2 && client::sense(&completion.sense).is_some_and(|sense| sense.key == 5)
}
