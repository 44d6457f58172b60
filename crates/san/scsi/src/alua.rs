//! Asymmetric logical unit access (SPC-4, 5.15): what a unit answers through each portal group.
//!
//! A portal group of a target is one target port, and a target port group of its own. Its state comes from
//! the operator, for all LUNs of the target; where the target lets them, initiators change it by SET TARGET
//! PORT GROUPS, each for the unit that the command is sent to. What they have chosen holds until the operator
//! says something else of that group, and never over a group that the operator has taken out of service.
//!
//! Where all groups are alike, nothing of this is published, and a command looks at one null pointer.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::attention::Attention;
use crate::change::{Applied, Selector};
use crate::command::Response;
use crate::nexus::Nexus;
use crate::reservation::Access;
use crate::sense::{Code, Key, Sense};
use crate::unit::Unit;

/// 04/0A LOGICAL UNIT NOT ACCESSIBLE, ASYMMETRIC ACCESS STATE TRANSITION
const IN_TRANSITION: Code = Code(0x040a);
/// 04/0B LOGICAL UNIT NOT ACCESSIBLE, TARGET PORT IN STANDBY STATE
const IN_STANDBY: Code = Code(0x040b);
/// 04/0C LOGICAL UNIT NOT ACCESSIBLE, TARGET PORT IN UNAVAILABLE STATE
const UNAVAILABLE: Code = Code(0x040c);
/// 04/12 LOGICAL UNIT NOT READY, OFFLINE
const OFFLINE: Code = Code(0x0412);
/// 67/0A SET TARGET PORT GROUPS COMMAND FAILED
const SET_FAILED: Code = Code(0x670a);

/// State of a target port group.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, Hash, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum State {
    /// The way to go.
    #[default]
    ActiveOptimized,
    /// Everything works, and other ways are better.
    ActiveNonOptimized,
    /// No blocks; who the unit is, and reservations, can be asked and set.
    Standby,
    /// Only which state it is in can be asked, and who the unit is.
    Unavailable,
    /// Out of service.
    Offline,
    /// About to change: initiators wait and ask again.
    Transitioning,
}

impl State {
    /// ASYMMETRIC ACCESS STATE.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::ActiveOptimized => 0x0,
            Self::ActiveNonOptimized => 0x1,
            Self::Standby => 0x2,
            Self::Unavailable => 0x3,
            Self::Offline => 0xe,
            Self::Transitioning => 0xf,
        }
    }

    /// The states that SET TARGET PORT GROUPS can ask for: of the others one is of single ports, and one passes
    /// by itself.
    pub(crate) const fn wanted(code: u8) -> Option<Self> {
        Some(match code {
            0x0 => Self::ActiveOptimized,
            0x1 => Self::ActiveNonOptimized,
            0x2 => Self::Standby,
            0x3 => Self::Unavailable,
            _ => return None,
        })
    }

    /// What a command hears that is not answered in this state; `None` where all are.
    const fn refusal(self) -> Option<Code> {
        Some(match self {
            Self::ActiveOptimized | Self::ActiveNonOptimized => return None,
            Self::Standby => IN_STANDBY,
            Self::Unavailable => UNAVAILABLE,
            Self::Offline => OFFLINE,
            Self::Transitioning => IN_TRANSITION,
        })
    }

    /// Whether a command is answered in this state although its blocks are not to be had. In standby hosts
    /// also find out how large the unit is, or they would not know it when the path becomes active.
    const fn answers(self, code: u8, action: Option<u8>) -> bool {
        let always = matches!((code, action), (0x03 | 0x12 | 0xa0, _) | (0xa3, Some(0x0a)));
        let set = matches!((code, action), (0xa4, Some(0x0a)));
        let standby = matches!(
            (code, action),
            (
                0x15 | 0x1a
                    | 0x1c
                    | 0x1d
                    | 0x25
                    | 0x3b
                    | 0x3c
                    | 0x4c
                    | 0x4d
                    | 0x55
                    | 0x5a
                    | 0x5e
                    | 0x5f,
                _
            ) | (0x9e, Some(0x10))
                | (0xa3, _)
        );
        match self {
            Self::ActiveOptimized | Self::ActiveNonOptimized => true,
            Self::Standby => always || set || standby,
            Self::Unavailable | Self::Offline => always || set,
            Self::Transitioning => always,
        }
    }

    /// The operator has taken the group out: no initiator brings it back.
    const fn is_out(self) -> bool {
        matches!(
            self,
            Self::Unavailable | Self::Offline | Self::Transitioning
        )
    }
}

/// What the operator says of a portal group.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Group {
    /// Portal group tag.
    pub tag: u16,
    /// Its state.
    pub state: State,
    /// PREF: better than others of its state.
    pub preferred: bool,
}

/// What an initiator has chosen for a portal group. Kept beside the device.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Chosen {
    /// Portal group tag.
    pub tag: u16,
    /// Its state.
    pub state: State,
    /// What the operator said of it then. Once that is something else, the choice is void.
    pub over: State,
}

/// The ways to a unit, where they are not all alike or initiators may change them.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Paths {
    explicit: bool,
    told: Vec<Group>,
    chosen: Vec<Chosen>,
}

impl Paths {
    /// From what the operator says, and what initiators have chosen; choices that hold no more are left out.
    /// `explicit`: initiators may choose. `None` where there is nothing to tell of.
    pub fn new(explicit: bool, told: &[Group], chosen: &[Chosen]) -> Option<Arc<Self>> {
        if !explicit && told.is_empty() {
            return None;
        }
        let mut paths = Self {
            explicit,
            told: told.to_vec(),
            chosen: Vec::new(),
        };
        let holds = |choice: &&Chosen| {
            let told = paths.told(choice.tag).state;
            explicit && choice.over == told && !told.is_out()
        };
        paths.chosen = chosen.iter().filter(holds).copied().collect();
        Some(Arc::new(paths))
    }

    /// The same with other choices.
    pub fn with_chosen(&self, chosen: &[Chosen]) -> Option<Arc<Self>> {
        Self::new(self.explicit, &self.told, chosen)
    }

    /// Whether SET TARGET PORT GROUPS is there.
    pub const fn is_explicit(&self) -> bool {
        self.explicit
    }

    /// What initiators have chosen.
    pub fn chosen(&self) -> &[Chosen] {
        &self.chosen
    }

    fn told(&self, tag: u16) -> Group {
        let told = self.told.iter().find(|group| group.tag == tag);
        told.copied().unwrap_or_else(|| Group {
            tag,
            ..Group::default()
        })
    }

    fn choice(&self, tag: u16) -> Option<State> {
        let choice = self.chosen.iter().find(|choice| choice.tag == tag)?;
        Some(choice.state)
    }

    /// A group as it is now.
    pub fn group(&self, tag: u16) -> Group {
        let mut group = self.told(tag);
        group.state = self.choice(tag).unwrap_or(group.state);
        group
    }

    /// STATUS CODE: why a group is in its state.
    pub(crate) fn cause(&self, tag: u16) -> u8 {
        match (self.choice(tag), self.told(tag).state) {
            // By SET TARGET PORT GROUPS; by the target itself.
            (Some(_), _) => 1,
            (None, State::ActiveOptimized) => 0,
            (None, _) => 2,
        }
    }

    /// Why a command that came through a group is not answered, if so.
    pub(crate) fn trouble(&self, tag: u16, code: u8, action: Option<u8>) -> Option<Sense> {
        let state = self.group(tag).state;
        let refusal = state.refusal().filter(|_| !state.answers(code, action))?;
        Some(Sense::new(Key::NotReady, refusal))
    }
}

/// The qualifier of the device type in INQUIRY data: where blocks cannot be had through a port at all, the
/// device counts as not connected there.
pub(crate) fn is_connected(unit: &Unit, port: u16) -> bool {
    let state = unit.paths.as_ref().map(|paths| paths.group(port).state);
    !matches!(state, Some(State::Unavailable | State::Offline))
}

/// Carries out SET TARGET PORT GROUPS: all that is asked for, or nothing.
pub(crate) fn set(
    unit: &Unit,
    nexus: &Nexus,
    wanted: &[(u16, State)],
) -> Result<Applied, Response> {
    if !unit.allows(nexus, Access::Write) {
        return Err(Response::conflict());
    }
    let failed = || Response::error(Key::HardwareError, SET_FAILED);
    let paths = unit.paths.as_ref().filter(|paths| paths.explicit);
    let before = paths.ok_or_else(failed)?;
    let mut next = Paths::clone(before);
    for (tag, state) in wanted {
        let over = before.told(*tag).state;
        if over.is_out() {
            return Err(failed());
        }
        next.chosen.retain(|choice| choice.tag != *tag);
        if *state != over {
            next.chosen.push(Chosen {
                tag: *tag,
                state: *state,
                over,
            });
        }
    }
    let changes = |tag: &u16| before.group(*tag).state != next.group(*tag).state;
    let changed = unit.identity.ports.iter().any(changes);
    let mut applied = Applied::new(unit.clone());
    if changed {
        applied.unit.paths = Some(Arc::new(next));
        applied.persist = true;
        let others = Selector::AllExcept(nexus.clone());
        applied.attentions.push((others, Attention::AccessChanged));
    }
    Ok(applied)
}
