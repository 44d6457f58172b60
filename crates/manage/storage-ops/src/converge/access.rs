//! The steps that give access to the data: the gateways, the pool, and Ceph's keys.

use api::gateway::CephAccess;
use api::{Result, problem};
use cluster::storage::{Layout, Stage, Storage};
use storage_rules::layout::usable;
use storage_rules::limits::QUOTA_PERCENT;
use storage_rules::report::facts;
use storage_rules::request::{Step, gateway_user};

use super::Round;
use crate::gateway::Request as Gateway;
use crate::site::{Site, new_keys};

impl Round<'_> {
    #[boxed::future]
    pub(super) async fn change_gateways(&mut self) -> Result<()> {
        let (site, layout) = (self.site, self.layout);
        let quota = (usable(layout) / 100 * QUOTA_PERCENT) >> 20 << 20;
        let has_pool = site.look(|state| state.pools.contains_key(&layout.pool));
        let changing = layout.hosts.iter().find(|host| {
            host.gateway != (host.stays() || host.gateway && !host.lost && !host.disks.is_empty())
        });
        if changing.is_none() && has_pool && (layout.stage, layout.quota) == (Stage::Active, quota)
        {
            return Ok(());
        }
        if facts(&self.reports)
            .and_then(|it| it.data.as_ref())
            .is_none_or(|data| data.unavailable)
        {
            self.waiting = Some("wait until the pool accepts writes".to_owned());
            return Ok(());
        }
        self.announce("set up the gateways").await?;
        let gateways = layout.members().filter(|host| host.gateway);
        let member = gateways.max_by_key(|host| {
            (
                self.reports.contains_key(&host.id),
                !self.storage.of(&host.name).excluded,
                host.stays(),
            )
        });
        let member = member.map(|host| &host.name).ok_or_else(|| {
            problem!(Refused, "the storage has no gateway left")
                .next("rebuild one with `sanctum gateway join` and the recovery key")
        });
        let Some(host) = changing else {
            let request = Gateway::Pool {
                name: layout.pool.clone(),
                quota,
                previous: layout.quota,
                grant: !has_pool,
            };
            if let Some(token) = site.ask_gateway(member?, request).await? {
                site.add_pool(&layout.pool, token.expose()).await?;
            }
            (self.next.stage, self.next.quota) = (Stage::Active, quota);
            return Ok(());
        };
        if host.stays() {
            let token = match member {
                Ok(member) => site.ask_gateway(member, Gateway::Token).await?,
                Err(_) => None,
            };
            let join = Gateway::Join {
                host: host.clone(),
                ceph: self.gateway_access()?,
                token,
                create: (layout.stage == Stage::New).then(|| layout.pool.clone()),
            };
            site.ask_gateway(&host.name, join).await?;
        } else if host.lost {
            site.ask_gateway(member?, Gateway::Remove(host.name.clone()))
                .await?;
        } else {
            self.check_paths().await?;
            site.ask_gateway(&host.name, Gateway::Leave { is_last: false })
                .await?;
        }
        self.edit(host, |host| host.gateway = !host.gateway);
        Ok(())
    }

    #[boxed::future]
    async fn check_paths(&self) -> Result<()> {
        let (site, layout) = (self.site, self.layout);
        site.collect_paths().await;
        let reports = site.ops.reports();
        let others = Vec::from_iter(layout.members().filter(|it| it.gateway && it.stays()));
        if let Some((role, _)) = storage_rules::view::stranded(&reports, &others).first() {
            return Err(
                problem!(InUse, "{role} has no path through the servers that remain")
                    .next("migrate or restart it"),
            );
        }
        Ok(())
    }

    fn gateway_access(&self) -> Result<CephAccess> {
        Ok(CephAccess {
            conf: None,
            user: Some(gateway_user(self.layout)),
            keyring: Some(self.site.keys(self.storage)?.gateway),
        })
    }

    /// Shuts out the lost hosts. This restarts each daemon, so it waits until the storage is whole again.
    #[boxed::future]
    pub(super) async fn replace_keys(&mut self) -> Result<()> {
        let (site, layout) = (self.site, self.layout);
        if let Some(host) = layout
            .members()
            .find(|host| host.key_generation < layout.key_generation)
        {
            if let Some((name, _)) = self.storage.status.iter().find(|(_, it)| it.released) {
                self.waiting = Some(format!("replace the keys once {name} is resumed"));
                return Ok(());
            }
            if let Some((_, disk)) = layout
                .disks()
                .find(|(_, disk)| storage_rules::view::is_stuck(&self.reports, disk))
            {
                self.waiting = Some(format!("replace the keys once osd.{} works", disk.number));
                return Ok(());
            }
            if !host.disks.is_empty()
                && let Some(waiting) = site.apply(self.storage, host, Step::ReplaceKeys).await?
            {
                self.waiting = Some(waiting);
                return Ok(());
            }
            if host.gateway {
                site.ask_gateway(&host.name, Gateway::User(self.gateway_access()?))
                    .await?;
            }
            self.edit(host, |host| host.key_generation = layout.key_generation);
        } else if layout.keys_exposed
            && layout
                .hosts
                .iter()
                .all(|host| !host.lost && self.reports.contains_key(&host.id))
            && storage_rules::view::view(self.storage, &self.reports).state == "healthy"
            && self.error.is_none()
        {
            let storage = Storage {
                keys: site.seal(&new_keys(Some(site.keys(self.storage)?))?)?,
                ..self.storage.clone()
            };
            site.commit(Site::replacement(
                &storage,
                Layout {
                    key_generation: layout.key_generation + 1,
                    keys_exposed: false,
                    ..layout.clone()
                },
            ))
            .await?;
        }
        Ok(())
    }
}
