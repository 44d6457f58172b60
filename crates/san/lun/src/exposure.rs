//! How a logical unit is reached: the target, target ports and ALUA states that it reports.

use std::collections::HashMap;
use std::sync::Arc;

use san_config::{AccessState, Config, Portal, Target};
use scsi::alua;

/// How a device is reached: target and portal groups.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Exposure {
    pub(crate) target: String,
    pub(crate) ports: Vec<u16>,
    /// What is told of portal groups that are not simply the way to go.
    groups: Vec<alua::Group>,
    explicit: bool,
    pub(crate) management: Vec<String>,
}

impl Exposure {
    /// That of one device. For many, [`Exposures`] are quicker.
    pub fn of(config: &Config, device: &str) -> Arc<Self> {
        let backs = |target: &&Target| target.luns.iter().any(|lun| lun.device == device);
        let target = config.targets.iter().find(backs);
        let exposure = target.map(|target| Self::of_target(config, target));
        Arc::new(exposure.unwrap_or_default())
    }

    /// Adds the target ports of other gateways.
    #[must_use]
    pub fn with_ports(&self, ports: impl Iterator<Item = u16>) -> Self {
        let mut all = self.clone();
        all.ports.extend(ports);
        all.ports.sort_unstable();
        all.ports.dedup();
        all
    }

    fn of_target(config: &Config, target: &Target) -> Self {
        let answering = |portal: &&Portal| target.answers_on(&portal.name);
        let portals = config.portals.iter().filter(answering);
        let mut ports: Vec<u16> = portals
            .map(|portal| config.group_tag(target, portal.group))
            .collect();
        ports.sort_unstable();
        ports.dedup();
        let told = target.groups.iter().map(|group| alua::Group {
            tag: group.tag,
            state: alua_state(group.state),
            preferred: group.preferred,
        });
        let differs = |group: &alua::Group| {
            let usual = group.state == alua::State::default() && !group.preferred;
            ports.contains(&group.tag) && !usual
        };
        Self {
            target: target.name.clone(),
            groups: told.filter(differs).collect(),
            explicit: target.explicit_alua,
            management: config.management.clone(),
            ports,
        }
    }

    /// The ways to a unit: what the settings say of them, and what initiators have chosen.
    pub(crate) fn paths(&self, chosen: &[alua::Chosen]) -> Option<Arc<alua::Paths>> {
        alua::Paths::new(self.explicit, &self.groups, chosen)
    }
}

const fn alua_state(state: AccessState) -> alua::State {
    match state {
        AccessState::ActiveOptimized => alua::State::ActiveOptimized,
        AccessState::ActiveNonOptimized => alua::State::ActiveNonOptimized,
        AccessState::Standby => alua::State::Standby,
        AccessState::Unavailable => alua::State::Unavailable,
        AccessState::Offline => alua::State::Offline,
        AccessState::Transitioning => alua::State::Transitioning,
    }
}

/// How all devices of a configuration are reached. Worked out at once: there may be thousands.
#[derive(Debug, Default)]
pub struct Exposures(HashMap<String, Arc<Exposure>>);

impl Exposures {
    /// The exposures of all devices in a configuration.
    pub fn of(config: &Config) -> Self {
        let mut all = HashMap::new();
        for target in &config.targets {
            let exposure = Arc::new(Exposure::of_target(config, target));
            let devices = target.luns.iter().map(|lun| lun.device.clone());
            all.extend(devices.map(|device| (device, Arc::clone(&exposure))));
        }
        Self(all)
    }

    /// That of a device; of one that has no LUN, nothing.
    pub fn get(&self, device: &str) -> Arc<Exposure> {
        self.0.get(device).cloned().unwrap_or_default()
    }
}
