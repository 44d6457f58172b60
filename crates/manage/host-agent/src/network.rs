//! Applies a network change, and undoes it unless it is confirmed in time.
//!
//! The [`Plan`] is on disk before the first file changes, and its deletion is the confirmation. A plan that the agent
//! finds at its start is undone.

mod advice;
mod ifupdown;
mod kernel;
mod networkd;
mod plan;
#[cfg(test)]
mod tests;

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Instant;

use api::host_setup::{HostNetwork, Link, LinkChange, NetworkManager, PendingChange};
use api::{Result, problem};
use parking_lot::{Condvar, Mutex, MutexGuard};

use self::plan::{Config, Plan, Side};
use crate::{limits, tool};

pub(crate) struct Network {
    journal: PathBuf,
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    pending: Option<Pending>,
    undone: Option<String>,
}

struct Pending {
    id: u64,
    plan: Plan,
    deadline: Instant,
    /// The default gateway, if it answered before the change.
    gateway: Option<IpAddr>,
    /// Why the change is being undone. It can no longer be confirmed.
    undoing: Option<String>,
}

/// The system that configures the host, with its configuration if Sanctum can change it.
fn detect(root: &Path, links: &[Link]) -> Result<(NetworkManager, Option<Box<dyn Config>>)> {
    let interfaces = ifupdown::Interfaces::read(root)?;
    if tool::exists("ifup") && links.iter().any(|link| interfaces.defines(&link.name)) {
        return Ok(match root.join("usr/share/ifupdown2").exists() {
            true => (NetworkManager::Unknown, None),
            false => (NetworkManager::Ifupdown, Some(Box::new(interfaces))),
        });
    }
    let units = networkd::Units::read(root, &kernel::indexes()?)?;
    let has = |directory: &str| !tool::list(&root.join(directory)).is_empty();
    Ok(if units.is_netplan() {
        (NetworkManager::Netplan, None)
    } else if units.is_in_use() {
        (NetworkManager::Networkd, Some(Box::new(units)))
    } else if has("run/NetworkManager/devices") {
        (NetworkManager::Nmcli, None)
    } else {
        (NetworkManager::Unknown, None)
    })
}

impl Network {
    pub(crate) fn open(data_dir: &Path) -> Self {
        let network = Self {
            journal: data_dir.join("network-change.json"),
            state: Mutex::default(),
            changed: Condvar::new(),
        };
        let stored = tool::read(&network.journal).map_err(|problem| problem.what);
        let parse = |text: String| serde_json::from_str(&text).map_err(|error| error.to_string());
        let mut state = network.state.lock();
        match stored.and_then(|text| text.map(parse).transpose()) {
            Ok(plan) => {
                state.pending = plan.map(|plan| Pending::new(plan, None));
                network.roll_back(
                    &mut state,
                    "the host or its agent restarted before the confirmation",
                );
            }
            Err(error) => {
                tracing::error!(%error, "cannot read the unconfirmed network change");
                state.undone = Some(format!(
                    "an unconfirmed change could not be undone: {error}"
                ));
            }
        }
        drop(state);
        network
    }

    fn lock(&self) -> Result<MutexGuard<'_, State>> {
        let state = self.state.try_lock_for(limits::TRANSFER_TIME);
        state.ok_or_else(|| {
            problem!(Busy, "a network change is being applied or undone")
                .next("try again in a moment")
        })
    }

    pub(crate) fn view(&self) -> Result<HostNetwork> {
        view(&*self.lock()?)
    }

    pub(crate) fn change(&self, change: &LinkChange) -> Result<HostNetwork> {
        let mut state = self.lock()?;
        if let Some(pending) = &state.pending {
            return Err(problem!(
                InUse,
                "another change awaits its confirmation: {}",
                pending.plan.what
            )
            .next("confirm or undo it first"));
        }
        let cannot = |problem: api::Problem| problem.context(&format!("cannot {change}"));
        let links = kernel::links()?;
        plan::check(change, &links)
            .and_then(|()| check_unused(change, &links))
            .map_err(cannot)?;
        let plan = match detect(Path::new("/"), &links)? {
            (manager, Some(config)) => {
                Plan::new(change, &links, manager, config).map_err(cannot)?
            }
            (manager, None) => return Err(cannot(advice::commands(manager, change, &links))),
        };
        let gateway = kernel::gateway().filter(|gateway| kernel::probe(*gateway).is_ok());
        tool::write(
            &self.journal,
            Some(&serde_json::json!(plan).to_string()),
            0o600,
        )?;
        tracing::info!(change = plan.what, "changing the network");
        let applied = switch(&plan, &plan.before, &plan.after)
            .and_then(|errors| settle(&plan.after, &errors));
        state.pending = Some(Pending::new(plan, gateway));
        state.undone = None;
        self.changed.notify_one();
        if let Err(problem) = applied {
            self.roll_back(&mut state, &problem.what);
            return Err(
                problem!(Refused, "{}", state.undone.clone().unwrap_or_default())
                    .next("see `journalctl -u sanctum-host`; if an address did not return, check the cables and the switch"),
            );
        }
        view(&state)
    }

    pub(crate) fn confirm(&self, id: u64) -> Result<HostNetwork> {
        let mut state = self.lock()?;
        if let Some(gateway) = state.awaiting(id)?.gateway {
            kernel::probe(gateway).map_err(|_| {
                problem!(Refused, "the default gateway {gateway} no longer answers")
                    .next("fix the switch and confirm again, or let the change be undone")
            })?;
        }
        tool::write(&self.journal, None, 0)?;
        state.pending = None;
        view(&state)
    }

    pub(crate) fn undo(&self, id: u64) -> Result<HostNetwork> {
        let mut state = self.lock()?;
        state.awaiting(id)?;
        match self.roll_back(&mut state, "an administrator asked for that") {
            true => view(&state),
            false => Err(problem!(
                Refused,
                "{}",
                state.undone.clone().unwrap_or_default()
            )),
        }
    }

    pub(crate) fn undo_when_due(&self) -> ! {
        let mut state = self.state.lock();
        let reason = format!(
            "it was not confirmed within {} seconds",
            limits::CONFIRM_TIME.as_secs()
        );
        loop {
            match state.pending.as_ref().map(|pending| pending.deadline) {
                None => self.changed.wait(&mut state),
                Some(deadline) if tool::now() < deadline => {
                    _ = self.changed.wait_until(&mut state, deadline)
                }
                Some(_) => _ = self.roll_back(&mut state, &reason),
            }
        }
    }

    /// Copies the files that were edited since the change, because the undo replaces them. Returns a note on that.
    fn save_edits(&self, plan: &Plan) -> String {
        let save = |(path, before): (&PathBuf, &Option<String>)| {
            let text = tool::read(path)
                .ok()
                .filter(|text| text != before && *text != plan.after.files[path])??;
            let copy = self
                .journal
                .with_file_name("edited")
                .join(path.file_name()?);
            Some(match tool::write(&copy, Some(&text), 0o600) {
                Ok(()) => format!(
                    "; later edits of {} are saved in {}",
                    path.display(),
                    copy.display()
                ),
                Err(_) => format!("; later edits of {} are lost", path.display()),
            })
        };
        plan.before.files.iter().filter_map(save).collect()
    }

    /// Returns whether the host is as it was before. While its files cannot be restored, the change stays pending.
    fn roll_back(&self, state: &mut State, reason: &str) -> bool {
        let Some(mut pending) = state.pending.take() else {
            return true;
        };
        let reason = pending
            .undoing
            .get_or_insert_with(|| reason.to_owned())
            .clone();
        let plan = &pending.plan;
        let copies = self.save_edits(plan);
        let restored = switch(plan, &plan.after, &plan.before)
            .and_then(|errors| tool::write(&self.journal, None, 0).map(|()| errors));
        let is_stuck = restored.is_err();
        let result = restored.and_then(|errors| settle(&plan.before, &errors));
        let message = match &result {
            Ok(()) => format!("the change \"{}\" was undone, because {reason}", plan.what),
            Err(problem) => format!(
                "the change \"{}\" had to be undone, because {reason}, but that failed: {}",
                plan.what, problem.what
            ),
        };
        let message = message + &copies;
        tracing::warn!("{message}");
        state.undone = Some(message);
        if is_stuck {
            pending.deadline = tool::now() + limits::UNDO_RETRY;
            state.pending = Some(pending);
            self.changed.notify_one();
        }
        result.is_ok()
    }
}

impl State {
    fn awaiting(&self, id: u64) -> Result<&Pending> {
        let pending = self
            .pending
            .as_ref()
            .filter(|pending| pending.id == id && pending.undoing.is_none());
        pending.ok_or_else(|| match &self.undone {
            Some(undone) => problem!(NotFound, "too late: {undone}").next("repeat the change"),
            None => problem!(
                NotFound,
                "network change {id} does not await a confirmation"
            ),
        })
    }
}

impl Pending {
    fn new(plan: Plan, gateway: Option<IpAddr>) -> Self {
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
        Self {
            id: time.tv_sec.unsigned_abs() * 1000 + time.tv_nsec.unsigned_abs() / 1_000_000,
            plan,
            deadline: tool::now() + limits::CONFIRM_TIME,
            gateway,
            undoing: None,
        }
    }
}

/// Refuses to remove a VLAN with an address that a service listens on. No other interface would get the address.
fn check_unused(change: &LinkChange, links: &[Link]) -> Result<()> {
    let is_removed = |link: &&Link| {
        link.parent.is_some()
            && *change
                == LinkChange::Remove {
                    name: link.name.clone(),
                }
    };
    for address in links
        .iter()
        .filter(is_removed)
        .flat_map(|link| &link.addresses)
    {
        let address = address.split('/').next().unwrap_or_default();
        if !tool::run("ss", &["-Hltn", "src", &format!("[{address}]")])?
            .trim()
            .is_empty()
        {
            return Err(problem!(InUse, "a service listens on {address}")
                .next("first remove the portal or listen address"));
        }
    }
    Ok(())
}

fn view(state: &State) -> Result<HostNetwork> {
    let mut links = kernel::links()?;
    let (manager, config) = detect(Path::new("/"), &links)?;
    links.retain(|link| link.kind != "tun");
    for link in &mut links {
        link.removable = config
            .as_ref()
            .is_some_and(|config| config.ports(&link.name).is_some());
    }
    let describe = |pending: &Pending| PendingChange {
        id: pending.id,
        what: pending.plan.what.clone(),
        seconds: pending
            .deadline
            .saturating_duration_since(tool::now())
            .as_secs(),
    };
    Ok(HostNetwork {
        manager,
        links,
        pending: state.pending.as_ref().map(describe),
        undone: state.undone.clone(),
    })
}

/// Takes the host to `to`, from `from` or from any point between the two. Fails if a file cannot be replaced, and
/// returns the errors of the tools.
fn switch(plan: &Plan, from: &Side, to: &Side) -> Result<Vec<String>> {
    let mut errors = Vec::new();
    let mut attempt = |program, arguments: &[&str]| {
        errors.extend(
            tool::run(program, arguments)
                .err()
                .map(|problem| problem.what),
        )
    };
    let is_ifupdown = plan.manager == NetworkManager::Ifupdown;
    let gone = Vec::from_iter(
        from.restart
            .iter()
            .filter(|name| !to.restart.contains(name)),
    );
    // These fail for an interface that is already down or gone.
    for name in gone
        .iter()
        .copied()
        .chain(to.restart.iter().rev())
        .filter(|_| is_ifupdown)
    {
        let _ = tool::run("ifdown", &["--force", name]);
        let _ = tool::run("ip", &["address", "flush", "dev", name, "scope", "global"]);
    }
    for name in gone {
        let _ = tool::run("ip", &["link", "delete", "dev", name]);
    }
    let written = to
        .files
        .iter()
        .try_for_each(|(path, text)| match tool::read(path) {
            Ok(present) if present == *text => Ok(()),
            _ => tool::write(path, text.as_deref(), 0o644),
        });
    if !is_ifupdown {
        attempt("networkctl", &["reload"]);
    }
    for name in &to.restart {
        match is_ifupdown {
            // A NIC that had no configuration stays down.
            true if tool::run("ifquery", &[name]).is_err() => {}
            true => attempt("ifup", &["--force", name]),
            // A new interface may not exist yet, and then needs no reconfiguration.
            false => _ = tool::run("networkctl", &["reconfigure", name]),
        }
    }
    for (name, mtu) in &to.mtus {
        attempt("ip", &["link", "set", "dev", name, "mtu", &mtu.to_string()]);
    }
    written.map(|()| errors)
}

/// Waits until the kernel has the interfaces of `side`. `errors` are those of the tools that should have made them.
fn settle(side: &Side, errors: &[String]) -> Result<()> {
    if !errors.is_empty() {
        return Err(problem!(Refused, "{}", errors.join("; ")));
    }
    tool::poll(limits::SETTLE_TIME, || side.check(&kernel::links()?))
}
