//! The leader's steps towards the layout. Each can be repeated, and its completion is a change of the layout.

mod access;

use api::{Problem, Result};
use cluster::model::Sensitivity;
use cluster::storage::{Host, Layout, Progress, Stage, Storage, StorageCommand};
use futures_util::future::join_all;
use storage_rules::layout::{advance, place_monitors};
use storage_rules::report::{Reports, facts};
use storage_rules::request::{Request, Step};
use tokio::time::sleep;

use crate::gateway::Request as Gateway;
use crate::site::Site;
use crate::{StorageOps, limits, networks};

/// Never returns.
#[boxed::future]
pub(crate) async fn follow(ops: &StorageOps) {
    let mut checked = tasks::now();
    loop {
        let (
            site,
            Storage {
                layout, progress, ..
            },
        ) = ops.with_storage().await;
        let is_finished = progress.revision == layout.revision && progress.step.is_none();
        if site.term().is_some() && (!is_finished || checked.elapsed() > limits::UPKEEP) {
            checked = tasks::now();
            match Round::run(&site).await {
                Ok(true) => continue,
                Ok(false) => {}
                Err(problem) => {
                    tracing::info!(%problem, "cannot update the replicated storage; will retry")
                }
            }
        }
        sleep(limits::POLL).await;
    }
}

/// One pass over the layout. A part that fails does not hold up the others.
struct Round<'a> {
    site: &'a Site,
    storage: &'a Storage,
    layout: &'a Layout,
    reports: Reports,
    /// The layout with the completed steps.
    next: Layout,
    waiting: Option<String>,
    error: Option<Problem>,
}

impl Round<'_> {
    /// Returns whether the layout has changed.
    #[boxed::future]
    async fn run(site: &Site) -> Result<bool> {
        let reports = site.ops.reports();
        site.sync().await?;
        let storage = &site.storage()?;
        let layout = &storage.layout;
        if let Some(host) = layout.members().find(|host| {
            !host.disks.is_empty()
                && reports
                    .get(&host.id)
                    .is_some_and(|it| it.revision > layout.revision)
        }) {
            return site.adopt(&host.name).await.map(|()| true);
        }
        let mut round = Round {
            site,
            storage,
            layout,
            reports,
            next: layout.clone(),
            waiting: None,
            error: None,
        };
        for part in 0..9 {
            let result = match part {
                0 if layout.stage > Stage::Active => round.destroy().await,
                _ if layout.stage > Stage::Active => break,
                0 => {
                    round.arrange();
                    Ok(())
                }
                1 => round.update_hosts().await,
                2 => round.change_monitors().await,
                3 => round.remove_disks().await,
                4 => round.add_disks().await,
                5 => round.configure().await,
                6 => round.change_gateways().await,
                7 => round.drop_hosts().await,
                _ => round.replace_keys().await,
            };
            round.note(result);
            if round.next != *layout {
                return site
                    .commit(Site::replacement(storage, round.next))
                    .await
                    .map(|()| true);
            }
            if round.error.is_some() && layout.stage == Stage::New {
                break;
            }
        }
        round.finish().await.map(|()| false)
    }

    #[boxed::future]
    async fn finish(self) -> Result<()> {
        let (revision, old) = (self.layout.revision, &self.storage.progress);
        let error = self.error.as_ref().map(|it| {
            Vec::from_iter(
                [&it.what]
                    .into_iter()
                    .chain(&it.details)
                    .chain([&it.next_step])
                    .filter(|it| !it.is_empty())
                    .cloned(),
            )
            .join("; ")
        });
        let step = self
            .waiting
            .or_else(|| error.as_ref().map(|_| "repeat a failed step".to_owned()));
        // Health reports the failures that come after a change has finished.
        if old.revision != revision || old.step.is_some() {
            publish(
                self.site,
                Progress {
                    revision,
                    step,
                    error,
                },
            )
            .await?;
        }
        self.error.map_or(Ok(()), Err)
    }

    fn note(&mut self, result: Result<()>) {
        self.error = self.error.take().or_else(|| result.err());
    }

    #[boxed::future]
    async fn announce(&self, step: &str) -> Result<()> {
        let (revision, old) = (self.layout.revision, &self.storage.progress);
        if old.revision == revision && old.error.is_some() {
            return Ok(());
        }
        publish(
            self.site,
            Progress {
                revision,
                step: Some(step.to_owned()),
                error: None,
            },
        )
        .await
    }

    fn edit(&mut self, host: &Host, edit: impl FnMut(&mut Host)) {
        self.next
            .hosts
            .iter_mut()
            .filter(|it| it.id == host.id)
            .for_each(edit);
    }

    fn arrange(&mut self) {
        self.next.keys_exposed |= self.layout.hosts.iter().any(|host| host.lost);
        self.site.look(|state| {
            self.next.relaxed = state.settings.sensitivity == Sensitivity::Wide;
            place_monitors(
                &mut self.next,
                networks::witness(state, self.layout).filter(|_| !state.witness_lost),
            );
        });
    }

    /// A host that is down gets the layout when it returns.
    #[boxed::future]
    async fn update_hosts(&self) -> Result<()> {
        let hosts = self
            .layout
            .members()
            .filter(|host| self.reports.contains_key(&host.id) || host.monitor == Some(Stage::New));
        let results = join_all(Vec::from_iter(
            hosts.map(|host| self.site.apply(self.storage, host, Step::Update)),
        ))
        .await;
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    #[boxed::future]
    async fn change_monitors(&mut self) -> Result<()> {
        let hosts = &self.layout.hosts;
        // A dead monitor leaves first, because the quorum may need a running one until then.
        if let Some(host) = hosts
            .iter()
            .filter(|host| host.monitor == Some(Stage::Leaving))
            .min_by_key(|host| facts(&self.reports).is_some_and(|it| it.quorum.contains(&host.id)))
        {
            self.site
                .administer(self.storage, Step::RemoveMonitor(host.id))
                .await?;
            self.edit(host, |host| host.monitor = None);
        } else if hosts.iter().any(|host| host.monitor == Some(Stage::New)) {
            self.announce("start the monitors").await?;
            self.site
                .administer(self.storage, Step::AwaitMonitors)
                .await?;
            self.next
                .hosts
                .iter_mut()
                .flat_map(|host| &mut host.monitor)
                .for_each(|stage| *stage = Stage::Active);
        }
        Ok(())
    }

    /// Adds one disk on each host. The disks of a host take turns, so that one failure does not block the others.
    #[boxed::future]
    async fn add_disks(&mut self) -> Result<()> {
        let next = |host: &Host| {
            let new = Vec::from_iter(host.disks.iter().filter(|disk| disk.stage == Stage::New));
            Some(
                new[usize::try_from(node::clock())
                    .ok()?
                    .checked_rem(new.len())?]
                .number,
            )
        };
        let disks = Vec::from_iter(
            self.layout
                .members()
                .filter_map(|host| Some((host, next(host)?))),
        );
        if !disks.is_empty() {
            self.announce("format and start the disks").await?;
        }
        let results = join_all(Vec::from_iter(disks.iter().map(|(host, number)| {
            self.site.apply(self.storage, host, Step::AddDisk(*number))
        })))
        .await;
        for ((_, number), result) in disks.iter().zip(results) {
            let result = result.map(|_| advance(&mut self.next, &[*number], Stage::Active));
            self.note(result);
        }
        Ok(())
    }

    #[boxed::future]
    async fn remove_disks(&mut self) -> Result<()> {
        let is_short = self.layout.members().filter(|host| host.stays()).count()
            < self.layout.scheme.servers();
        for (host, disk) in Vec::from_iter(self.layout.disks()) {
            match disk.stage {
                Stage::Removed => {
                    self.site
                        .administer(self.storage, Step::DeleteDisk(disk.number))
                        .await?;
                    self.edit(host, |host| host.disks.retain(|it| it != disk));
                }
                // These wait for a replacement of their server.
                Stage::Leaving if host.lost && is_short => {}
                Stage::Leaving => match self
                    .site
                    .administer(self.storage, Step::AwaitEmpty(disk.number))
                    .await?
                {
                    None => advance(&mut self.next, &[disk.number], Stage::Removed),
                    waiting => self.waiting = waiting,
                },
                Stage::New | Stage::Active => {}
            }
        }
        Ok(())
    }

    /// Data moves only once, after all new disks have started.
    #[boxed::future]
    async fn configure(&mut self) -> Result<()> {
        if self
            .layout
            .disks()
            .all(|(_, disk)| disk.stage != Stage::New)
        {
            self.waiting = self
                .site
                .administer(self.storage, Step::Configure)
                .await?
                .or_else(|| self.waiting.take());
        }
        Ok(())
    }

    #[boxed::future]
    async fn drop_hosts(&mut self) -> Result<()> {
        if let Some(host) = self
            .layout
            .hosts
            .iter()
            .find(|host| host.disks.is_empty() && host.monitor.is_none() && !host.gateway)
        {
            if !host.lost {
                self.site
                    .ask(&host.name, Request::Forget(self.layout.fsid.clone()))
                    .await?;
            }
            self.next.hosts.retain(|it| it.id != host.id);
        }
        Ok(())
    }

    /// No disk is erased before each gateway has confirmed that it has no LUN.
    #[boxed::future]
    async fn destroy(&mut self) -> Result<()> {
        let (site, layout) = (self.site, self.layout);
        self.announce("stop Ceph and erase the disks").await?;
        if layout.stage == Stage::Leaving {
            for host in Vec::from_iter(layout.members().filter(|host| host.gateway || host.stays()))
            {
                // `--force` has already given up the disks.
                if host.stays() {
                    site.ask_gateway(&host.name, Gateway::CheckUnused).await?;
                }
                site.ask_gateway(&host.name, Gateway::Leave { is_last: true })
                    .await?;
            }
            advance(
                &mut self.next,
                &Vec::from_iter(0..layout.next_disk),
                Stage::Removed,
            );
            self.next.stage = Stage::Removed;
            return Ok(());
        }
        for host in Vec::from_iter(layout.members()) {
            if site.report(&host.name).await?.fsid == layout.fsid {
                site.apply(self.storage, host, Step::Update).await?;
            }
        }
        for host in Vec::from_iter(layout.members()) {
            site.ask(&host.name, Request::Forget(layout.fsid.clone()))
                .await?;
        }
        let emptied = Site::replacement(
            self.storage,
            Layout {
                hosts: Vec::new(),
                ..layout.clone()
            },
        );
        site.commit(cluster::Command::each([
            emptied,
            StorageCommand::Delete.into(),
        ]))
        .await
    }
}

#[boxed::future]
async fn publish(site: &Site, mut progress: Progress) -> Result<()> {
    progress
        .error
        .iter_mut()
        .for_each(|text| text.truncate(text.floor_char_boundary(cluster::limits::WHY_BYTES_MAX)));
    if site.storage().is_ok_and(|it| it.progress != progress) {
        site.commit(StorageCommand::Progress(progress).into())
            .await?;
    }
    Ok(())
}
