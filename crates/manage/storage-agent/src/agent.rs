//! Serves the requests about the replicated storage, and keeps its daemons running.

use std::sync::Arc;

use api::{Result, problem};
use cluster::storage::{Disk, Host, Layout, Stage};
use host_agent::tool;
use parking_lot::{Mutex, MutexGuard};
use serde_json::{Value, json};
use storage_rules::limits::FACTS_AGE_MAX;
use storage_rules::report::Report;
use storage_rules::request::{Request, Setup, Step};

use crate::admin::{Admin, is_flagged};
use crate::home::{Home, own};
use crate::watch::{Watch, repeat};
use crate::{check, daemons, disks, limits};

/// What a step still waits for.
pub(crate) type Waiting = Option<String>;

#[derive(Debug)]
pub(crate) struct Agent {
    home: Home,
    admin: Admin,
    watch: Watch,
    /// Never locked during I/O.
    setup: Mutex<Option<Arc<Setup>>>,
    /// Held during each change.
    turn: Mutex<()>,
}

/// The context of a step.
pub(crate) struct Work<'a> {
    pub(crate) home: &'a Home,
    pub(crate) admin: &'a Admin,
    pub(crate) watch: &'a Watch,
    pub(crate) setup: &'a Setup,
    pub(crate) layout: &'a Layout,
    pub(crate) own: &'a Host,
}

impl Agent {
    pub(crate) fn start(home: Home) -> Arc<Self> {
        let setup = home
            .load()
            .inspect_err(
                |problem| tracing::error!(%problem, "Ceph waits for its layout from the cluster"),
            )
            .ok()
            .flatten();
        // A new release may have another configuration.
        if let Some(Err(problem)) = setup.as_ref().map(|setup| home.store(setup)) {
            tracing::warn!(%problem, "cannot update Ceph's configuration");
        }
        let agent = Self {
            admin: Admin::new(home.clone()),
            home,
            watch: Watch::default(),
            setup: Mutex::default(),
            turn: Mutex::default(),
        };
        agent.set(setup);
        let agent = repeat(Arc::new(agent), limits::POLL, |agent| {
            if let Some(setup) = agent.setup()
                && let Err(problem) = start_daemons(&agent.home, &setup)
            {
                tracing::warn!(%problem, "cannot start Ceph");
            }
        });
        let agent = repeat(agent, limits::POLL, Self::refresh_maps);
        let agent = repeat(agent, limits::POLL / 2, |agent| {
            _ = agent
                .server_setup()
                .map(|_| agent.watch.read_statistics(&agent.admin))
        });
        repeat(agent, limits::POLL / 4, |agent| {
            _ = agent
                .server_setup()
                .map(|setup| agent.watch.read_facts(&agent.admin, &setup.layout))
        })
    }

    /// Makes an OSD fetch the latest map.
    /// An OSD learns that it was marked down only from an OSD that is up. Without one, it would never rejoin.
    fn refresh_map(&self, own: &Host, number: u32) -> Result<()> {
        // In an OSD that waits to boot, the request would cancel the subscription that ends the wait.
        if daemons::is_active(&self.home, number) && !is_flagged(&self.admin.read("osd dump")?, own)
        {
            daemons::ask_osd(&self.home, number, "get_latest_osdmap")?;
        }
        Ok(())
    }

    fn refresh_maps(&self) {
        let report = self.watch.report();
        let (Some(setup), Some(facts)) = (self.setup(), report.facts) else {
            return;
        };
        let Ok(own) = own(&setup) else { return };
        for number in own.data_disks().map(|disk| disk.number) {
            if facts.age < FACTS_AGE_MAX
                && !facts.up.contains(&number)
                && !report.inactive.contains(&number)
                && let Err(problem) = self.refresh_map(own, number)
            {
                tracing::debug!(%problem, "osd.{number} cannot fetch Ceph's map");
            }
        }
    }

    fn setup(&self) -> Option<Arc<Setup>> {
        self.setup.lock().clone()
    }

    fn server_setup(&self) -> Option<Arc<Setup>> {
        self.setup()
            .filter(|setup| own(setup).is_ok_and(|own| own.data_disks().next().is_some()))
    }

    fn set(&self, setup: Option<Setup>) {
        self.watch.follow(&self.home, setup.as_ref());
        *self.setup.lock() = setup.map(Arc::new);
    }

    fn turn(&self) -> Result<MutexGuard<'_, ()>> {
        self.turn.try_lock_for(limits::TURN_TIME).ok_or_else(|| {
            problem!(Busy, "the host agent is busy with another step").next("try again")
        })
    }

    /// A client other than root is the unprivileged service of a witness, which may only run a monitor.
    pub(crate) fn serve(&self, request: Value, is_root: bool) -> Result<Value> {
        let request = serde_json::from_value(request).map_err(|_| {
            problem!(InvalidRequest, "the host agent cannot decode the request")
                .next("run the same release on all hosts")
        })?;
        Ok(match request {
            Request::Report => json!(self.report()),
            Request::Check(is_server) => json!(check::check(&self.home, is_server)?),
            Request::Forget(fsid) if is_root || self.server_setup().is_none() => {
                json!(self.forget(&fsid)?)
            }
            Request::Apply(setup, step)
                if is_root
                    || step == Step::Update
                        && own(&setup)?.disks.is_empty()
                        && self.server_setup().is_none() =>
            {
                json!(self.apply(&setup, &step)?)
            }
            Request::Disks(names) if is_root => json!(disks::candidates(&names)?),
            Request::Claim(disk, uuid) if is_root => {
                json!(self.turn().and_then(|_turn| disks::claim(&disk, &uuid))?)
            }
            Request::Stored if is_root => json!(self.setup()),
            _ => return Err(problem!(Forbidden, "only a node may send this request")),
        })
    }

    fn report(&self) -> Report {
        let (fsid, revision) = self
            .setup()
            .map(|it| (it.layout.fsid.clone(), it.layout.revision))
            .unwrap_or_default();
        let system = rustix::system::sysinfo();
        Report {
            fsid,
            revision,
            boot: std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default(),
            memory: (system.totalram * u64::from(system.mem_unit)) >> 20,
            clock: jiff::Timestamp::now().as_millisecond().cast_unsigned(),
            ..self.watch.report()
        }
    }

    fn forget(&self, fsid: &str) -> Result<()> {
        let (_turn, setup) = (self.turn()?, self.setup());
        if setup.as_ref().map_or("", |it| &it.layout.fsid) != fsid {
            return Ok(());
        }
        daemons::created(&self.home)
            .iter()
            .try_for_each(|name| daemons::delete(&self.home, name))?;
        setup
            .iter()
            .flat_map(|setup| own(setup))
            .for_each(|own| daemons::pin_address(own, "delete"));
        self.home.delete()?;
        self.set(None);
        self.admin.disconnect();
        Ok(())
    }

    fn accept(&self, setup: &Setup) -> Result<()> {
        let (old, layout) = (self.setup(), &setup.layout);
        let is_same = |old: &Setup| (&old.layout.fsid, old.own) == (&layout.fsid, setup.own);
        // The configuration tells whose files these are if the stored setup is damaged.
        let is_ours = || {
            tool::read(self.home.at("ceph.conf").as_ref()).is_ok_and(|text| {
                text.is_some_and(|text| text.contains(&format!("fsid = {}\n", layout.fsid)))
            })
        };
        match old.as_deref() {
            Some(old) if old == setup => return Ok(()),
            Some(old) if is_same(old) && old.layout.revision > layout.revision => {
                return Err(problem!(GenerationConflict, "the host has a newer layout"));
            }
            Some(old) if is_same(old) => {}
            None if is_ours() => {}
            _ => check::check(&self.home, own(setup)?.stays())?,
        }
        self.home.store(setup)?;
        self.set(Some(setup.clone()));
        Ok(())
    }

    fn apply(&self, setup: &Setup, step: &Step) -> Result<Waiting> {
        let layout = &setup.layout;
        let work = Work {
            home: &self.home,
            admin: &self.admin,
            watch: &self.watch,
            setup,
            layout,
            own: own(setup)?,
        };
        // A failover must not wait for another step, or for this host's system disk.
        let is_urgent = matches!(step, Step::Exclude(_) | Step::AwaitMayStop(_))
            && self.setup().is_some_and(|it| it.layout.fsid == layout.fsid);
        let _turn = (!is_urgent)
            .then(|| {
                self.turn()
                    .and_then(|turn| self.accept(setup).map(|()| turn))
            })
            .transpose()?;
        let unexpected = || problem!(InvalidRequest, "the step does not match the layout");
        let disk = |number: &u32, stage| {
            layout
                .disks()
                .map(|(_, disk)| disk)
                .find(|disk: &&Disk| (disk.number, disk.stage) == (*number, stage))
                .ok_or_else(unexpected)
        };
        match step {
            Step::Update => work.update()?,
            Step::AwaitMonitors => work.await_monitors()?,
            Step::RemoveMonitor(id) => work.remove_monitor(
                layout
                    .hosts
                    .iter()
                    .find(|host| host.id == *id)
                    .ok_or_else(unexpected)?,
            )?,
            Step::AddDisk(number) => work.add_disk(disk(number, Stage::New)?)?,
            Step::Configure => return work.configure(),
            Step::AwaitEmpty(number) => return work.await_empty(disk(number, Stage::Leaving)?),
            Step::DeleteDisk(number) => work.delete_disk(disk(number, Stage::Removed)?)?,
            Step::Exclude(hosts) => work.exclude(hosts)?,
            Step::AwaitMayStop(hosts) => return work.await_may_stop(hosts),
            Step::ForceMonitor => work.force_monitor()?,
            Step::GiveUp(lost) => return work.give_up(lost),
            Step::ReplaceKeys => return work.replace_keys(),
        }
        Ok(None)
    }
}

fn start_daemons(home: &Home, setup: &Setup) -> Result<()> {
    let results = Vec::from_iter(
        daemons::wanted(setup)
            .iter()
            .filter(|name| home.has(name))
            .map(|name| daemons::start(home, name)),
    );
    results.into_iter().collect()
}

impl Work<'_> {
    fn update(&self) -> Result<()> {
        let (home, wanted) = (self.home, daemons::wanted(self.setup));
        for name in daemons::created(home)
            .iter()
            .filter(|name| !wanted.contains(name))
        {
            // An OSD that a layout from before a restore does not know keeps its files.
            if name
                .strip_prefix("osd.")
                .and_then(|it| it.parse::<u32>().ok())
                .is_none_or(|number| number < self.layout.next_disk)
            {
                daemons::delete(home, name)?;
            }
        }
        for disk in self
            .own
            .disks
            .iter()
            .filter(|disk| disk.stage == Stage::Removed)
        {
            // A failed disk must be removable.
            if let Err(problem) = disks::erase(disk) {
                tracing::warn!(%problem, "a removed disk keeps its label");
            }
        }
        if self.layout.stage > Stage::Active {
            return Ok(());
        }
        if matches!(self.own.monitor, Some(Stage::New | Stage::Active)) && !home.has("mon") {
            self.create_monitor()?;
        }
        self.update_monitor_key()?;
        if daemons::has_manager(self.setup)
            && !home.has("mgr")
            && self
                .layout
                .members()
                .any(|host| host.monitor == Some(Stage::Active))
        {
            self.create_manager()?;
        }
        start_daemons(home, self.setup)
    }
}
