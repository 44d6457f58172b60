//! A node's access to the storage's part of the database, and to the agents of the hosts.

use api::{Problem, Result, Secret, problem};
use cluster::site::ServiceRole;
use cluster::storage::{Host, Layout, Storage, StorageCommand};
use cluster::{Command, State};
use cluster_ops::site::{Service, services};
use node::links::Links;
use node::node::Node;
use node::route::Route;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use storage_rules::report::Report;
use storage_rules::request::{Keys, Request, Setup, Step};

use crate::{AGENT, GATEWAY, PATHS, REPORT, StorageOps, limits};

/// The name under which the keys are sealed.
const KEYS: &str = "storage/keys";

#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) ops: StorageOps,
    pub(crate) node: Node,
    pub(crate) links: Links,
}

pub(crate) fn decode<T: DeserializeOwned>(value: Value) -> Result<T> {
    serde_json::from_value(value).map_err(|_| {
        problem!(Refused, "cannot decode a message about the storage")
            .next("run the same release on all hosts")
    })
}

fn random() -> Result<[u8; 16]> {
    let mut bytes = [0; 16];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|error| tasks::internal(&error))?;
    Ok(bytes)
}

pub(crate) fn new_uuid() -> Result<String> {
    let hex = san_config::info::hex(&random()?);
    Ok([
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..],
    ]
    .join("-"))
}

/// A cephx key: the type (AES), a creation time, the length and the secret.
pub(crate) fn new_key() -> Result<Secret> {
    use base64::Engine;
    Ok(Secret::new(
        base64::engine::general_purpose::STANDARD
            .encode([&[1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 16, 0][..], &random()?].concat()),
    ))
}

/// New keys, which follow `old`.
pub(crate) fn new_keys(old: Option<Keys>) -> Result<Keys> {
    let admin = new_key()?;
    Ok(Keys {
        monitor: new_key()?,
        previous_admin: old.map_or_else(|| admin.clone(), |old| old.admin),
        admin,
        gateway: new_key()?,
    })
}

impl StorageOps {
    pub(crate) fn site(&self) -> Result<Site> {
        let node =
            cluster_ops::site::node_of(self.san.cluster()).map_err(host_ops::cluster_problem)?;
        let own = |state: &State| {
            state
                .nodes
                .values()
                .find(|it| it.name == node.name())
                .map(|it| it.certificate.clone())
        };
        let certificate = node.member().voter().look(own).unwrap_or_default();
        let (cluster, known) = (node.cluster().to_owned(), &mut self.shared.lock().links);
        known.take_if(|(of, _)| *of != certificate);
        let (_, links) = known.get_or_insert_with(|| {
            (
                certificate,
                Links::new(self.san.cluster().trust(), cluster, limits::TICK),
            )
        });
        Ok(Site {
            ops: self.clone(),
            links: links.clone(),
            node,
        })
    }

    /// Waits until this host is a node of a site with storage.
    #[boxed::future]
    pub(crate) async fn with_storage(&self) -> (Site, Storage) {
        loop {
            if let Some(found) = self
                .site()
                .ok()
                .and_then(|site| site.storage().ok().map(|storage| (site, storage)))
            {
                return found;
            }
            tokio::time::sleep(node::until_shared_tick(limits::RECHECK)).await;
        }
    }
}

impl Site {
    pub(crate) fn look<R>(&self, read: impl FnOnce(&State) -> R) -> R {
        self.node.member().voter().look(read)
    }

    pub(crate) fn storage(&self) -> Result<Storage> {
        self.look(|state| state.storage.clone()).ok_or_else(|| {
            problem!(NotFound, "the site has no replicated storage")
                .next("create it with `sanctum storage create`")
        })
    }

    /// The term in which this node leads.
    pub(crate) fn term(&self) -> Option<u64> {
        let state = self.node.member().voter().state();
        state.leads().then_some(state.term)
    }

    /// Brings this node's database up to date.
    #[boxed::future]
    pub(crate) async fn sync(&self) -> Result<()> {
        self.node.member().voter().read().await.map_err(|_| {
            problem!(Busy, "this node has no quorum").next("check `sanctum cluster status`")
        })
    }

    #[boxed::future]
    pub(crate) async fn commit(&self, command: Command) -> Result<()> {
        self.node
            .member()
            .ask(command)
            .await
            .map_err(host_ops::cluster_problem)?;
        self.sync().await
    }

    /// The command that replaces the layout of `storage`.
    pub(crate) fn replacement(storage: &Storage, mut layout: Layout) -> Command {
        layout.revision = layout.revision.max(storage.layout.revision) + 1;
        StorageCommand::Set(
            storage.layout.revision,
            Box::new(layout),
            storage.keys.clone(),
        )
        .into()
    }

    /// Takes over the setup of a host, after the database has gone back in time.
    #[boxed::future]
    pub(crate) async fn adopt(&self, host: &str) -> Result<()> {
        let setup: Option<Setup> = decode(self.ask(host, Request::Stored).await?)?;
        let setup = setup.ok_or_else(|| {
            problem!(NotFound, "{host} has no replicated storage")
                .next("run the command on one of its servers")
        })?;
        self.sync().await?;
        let storage = Storage {
            keys: self.seal(&setup.keys)?,
            ..self.storage().unwrap_or_default()
        };
        if setup.layout.revision > storage.layout.revision {
            self.commit(Self::replacement(&storage, setup.layout))
                .await?;
        }
        Ok(())
    }

    pub(crate) fn seal(&self, keys: &Keys) -> Result<String> {
        self.node
            .keyring()
            .seal(KEYS, json!(keys).to_string().as_bytes())
            .map_err(|error| tasks::internal(&error))
    }

    pub(crate) fn keys(&self, storage: &Storage) -> Result<Keys> {
        let plain = self
            .node
            .keyring()
            .open(KEYS, &storage.keys)
            .map_err(|error| tasks::internal(&error))?;
        decode(serde_json::from_slice(&plain).unwrap_or_default())
    }

    /// The service of a host with the first of these roles that it has.
    pub(crate) fn service(&self, host: &str, roles: &[ServiceRole]) -> Result<Service> {
        let all = self.look(services);
        let found = roles
            .iter()
            .find_map(|role| all.iter().find(|it| it.host == host && it.role == *role))
            .cloned();
        found.ok_or_else(|| {
            problem!(
                NotFound,
                "the site has no {} service on {host}",
                roles[0].name()
            )
            .next("check `sanctum site status`; `sanctum site prepare --san` adds a SAN to a node")
        })
    }

    #[boxed::future]
    pub(crate) async fn call(
        &self,
        host: &str,
        route: &Route<Value, Result<Value>>,
        request: Value,
    ) -> Result<Value> {
        let is_gateway = route.name == GATEWAY.name;
        let result = if !is_gateway && host == self.node.name() {
            self.ops.clone().ask_agent(request).await
        } else {
            let roles = [ServiceRole::Node, ServiceRole::Witness, ServiceRole::San];
            let place = self
                .service(host, &roles[if is_gateway { 2 } else { 0 }..])?
                .place;
            let place =
                place.ok_or_else(|| problem!(Busy, "{host} has not joined since the restore"))?;
            let limit = if [REPORT.name, PATHS.name].contains(&route.name) {
                limits::REPORT_TIME
            } else {
                limits::STEP_TIME
            };
            let response = self.links.call(&place, route, &request, limit).await;
            response.unwrap_or_else(|error| Err(problem!(Busy, "{error}").next("check the host; if it is gone for good, run `sanctum site remove HOST --force`")))
        };
        result.map_err(|problem| Problem {
            what: format!("{host}: {}", problem.what),
            ..problem
        })
    }

    #[boxed::future]
    pub(crate) async fn ask(&self, host: &str, request: Request) -> Result<Value> {
        self.call(host, AGENT, json!(request)).await
    }

    #[boxed::future]
    pub(crate) async fn report(&self, host: &str) -> Result<Report> {
        decode(self.call(host, REPORT, json!(Request::Report)).await?)
    }

    /// Has a host perform a step. Returns what the step still waits for.
    #[boxed::future]
    pub(crate) async fn apply(
        &self,
        storage: &Storage,
        host: &Host,
        step: Step,
    ) -> Result<Option<String>> {
        let setup = Setup {
            layout: storage.layout.clone(),
            keys: self.keys(storage)?,
            own: host.id,
        };
        decode(
            self.ask(&host.name, Request::Apply(Box::new(setup), step))
                .await?,
        )
    }

    /// Has any server perform a step: this one if its agent works and reaches Ceph.
    #[boxed::future]
    pub(crate) async fn administer(&self, storage: &Storage, step: Step) -> Result<Option<String>> {
        let reports = self.ops.reports();
        let rank = |host: &&Host| {
            let reaches_ceph = reports.get(&host.id).map(|it| {
                it.facts
                    .as_ref()
                    .is_some_and(|it| it.age < storage_rules::limits::FACTS_AGE_MAX)
            });
            (reaches_ceph, host.name == self.node.name())
        };
        let host = storage
            .layout
            .members()
            .filter(|host| !host.disks.is_empty())
            .max_by_key(rank);
        self.apply(
            storage,
            host.ok_or_else(|| problem!(Refused, "the storage has no server left"))?,
            step,
        )
        .await
    }
}
