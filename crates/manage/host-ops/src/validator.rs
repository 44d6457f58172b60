//! Cluster validation: runs in progress and stored reports.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::cluster::{
    NewValidation, ValidationEntry, ValidationQuery, ValidationStarted, ValidationView,
};
use api::task::{ObjectType, TaskKind};
use api::{Code, Problem, Result, problem};
use changes::{Admin, By};
use cluster_ops::ClusterHost;
use node::admit::Guest;
use node::links::{Links, Place};
use node::route::Route;
use node::trust::Token;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tasks::{Running, blocking};
use tokio::sync::watch;
use tokio::time::timeout;
use validation::{About, Account, Answer, Asked, Choice, Host, Performer, Plan, Request, Source};

use crate::limits;

const LIST_REPORTS: &str = "list the reports with `sanctum cluster report list`";

/// This host's part in validation, and the runs that were started here.
#[derive(Debug)]
pub struct Validator {
    admin: Admin,
    host: ClusterHost,
    performer: Performer,
    runs: Mutex<BTreeMap<u64, Under>>,
}

impl Validator {
    /// Creates the state.
    pub fn new(admin: Admin, host: ClusterHost) -> Self {
        Self {
            admin,
            host,
            performer: Performer::new(About::default()),
            runs: Mutex::default(),
        }
    }
}

/// A run under way.
#[derive(Debug)]
struct Under {
    run: watch::Receiver<Run>,
    task: u64,
}

/// A run, as far as it is.
#[derive(Clone, Debug, Default)]
struct Run {
    lines: Vec<String>,
    report: Option<serde_json::Value>,
    given_up: bool,
}

impl Run {
    const fn has_ended(&self) -> bool {
        self.given_up || self.report.is_some()
    }
}

/// This host.
struct Own {
    name: String,
    performer: Performer,
}

impl Host for Own {
    fn name(&self) -> &str {
        &self.name
    }

    fn ask(&self, request: Request) -> Asked<'_> {
        Box::pin(async move {
            let done = self.performer.perform(request).await;
            done.map_err(|trouble| trouble.to_string())
        })
    }
}

/// A host that is reached by a token, or as a member.
struct Other {
    name: String,
    links: Links,
    place: Place,
    route: &'static Route<Request, Answer>,
}

impl Host for Other {
    fn name(&self) -> &str {
        &self.name
    }

    fn ask(&self, request: Request) -> Asked<'_> {
        Box::pin(async move {
            let patience = validation::limits::REQUEST_TIME + Duration::from_secs(5);
            let answer: Result<Answer, _> = self
                .links
                .call(&self.place, self.route, &request, patience)
                .await;
            answer.map_err(|error| error.to_string())
        })
    }
}

/// This host as the tests see it now.
fn own_host(validator: &Validator) -> Result<Arc<Own>> {
    let clustered = &validator.host;
    let options = clustered.options();
    let document = &validator.admin.current()?.document;
    let attached = document.initiator.attachments.iter().filter_map(|at| {
        let status = validator.admin.initiator().supervisor.status(&at.id)?;
        Some(status.unit?.identity)
    });
    let mut disks: Vec<String> = attached.collect();
    let mut initiator = document.initiator.name.clone();
    if let Some(node) = clustered.node() {
        initiator = Some(node.initiator());
        // What roles use is no test's, wherever it is now.
        let known = node.member().voter().look(|state| {
            let used = state.disks.iter().filter(|(name, _)| {
                state
                    .roles_of_disk(name)
                    .any(|role| state.roles[role].at.is_some())
            });
            used.map(|(_, disk)| disk.identity.clone())
                .collect::<Vec<_>>()
        });
        disks.extend(known);
    }
    let performer = validator.performer.clone();
    performer.set_about(About {
        name: options.name.clone(),
        host: options.trust.fingerprint().to_string(),
        version: options.version.clone(),
        feature_level: ::cluster::FEATURE_LEVEL,
        listen: options.listen.clone(),
        initiator: initiator
            .unwrap_or_else(|| format!("iqn.2026-11.local.sanctum:host.{}", options.name)),
        data_dir: validator.admin.data_dir().path().to_owned(),
        disks,
    });
    let name = options.name;
    Ok(Arc::new(Own { name, performer }))
}

/// Performs one test for the host that runs a validation.
#[boxed::future]
pub async fn perform(validator: &Validator, request: Request) -> Result<Answer> {
    let answer = own_host(validator)?.performer.perform(request).await;
    answer.map_err(|error| {
        Problem::new(Code::Refused, error.to_string()).next("see the validation report")
    })
}

/// Starts a run as a task, and returns the number of its report.
#[boxed::future]
pub async fn begin(own: Arc<Validator>, by: By, new: NewValidation) -> Result<ValidationStarted> {
    let (validator, clustered) = (&*own, &own.host);
    let choice = Choice::new(&new.only, &new.skip).map_err(|error| {
        Problem::new(Code::InvalidRequest, error.to_string())
            .next("choose one of the listed tests or categories")
    })?;
    let mut hosts: Vec<Arc<dyn Host>> = vec![own_host(validator)?];
    for secret in &new.nodes {
        hosts.push(Arc::new(by_token(clustered, secret.expose()).await?));
    }
    let mut plan = Plan {
        choice,
        disks: sources(&new),
        consent: new.consent,
        cluster: None,
        accept_single_failure: new.accept_single_failure,
        taken: format!("{:.0}", jiff::Timestamp::now()),
    };
    if let Some(node) = clustered.node() {
        plan.cluster = Some(node.member().voter().look(|state| Box::new(state.clone())));
        add_own_disks(&node, &mut plan.disks).await;
        if new.nodes.is_empty() {
            let others = members(&node).into_iter();
            hosts.extend(others.map(|host| Arc::new(host) as Arc<dyn Host>));
        }
    }
    let (sender, run) = watch::channel(Run::default());
    let directory = directory(validator);
    let at = directory.clone();
    let id = blocking(move || next_id(&at))
        .await?
        .map_err(|error| tasks::internal(&error))?;
    let mut runs = validator.runs.lock();
    // A run in progress has no file yet.
    let id = runs.keys().fold(id, |id, other| id.max(other + 1));
    // A run that has ended is read from its file.
    runs.retain(|_, under| !under.run.borrow().has_ended());
    if runs.len() >= limits::VALIDATIONS_MAX {
        return Err(problem!(Busy, "too many validation runs are in progress")
            .next("wait for them to finish, then try again"));
    }
    let objects = [ObjectType::Cluster.named(&clustered.options().name)];
    let what = "validate the cluster".to_owned();
    let mut new = by.task(TaskKind::Verify, objects, what);
    new.has_own_limit = true;
    let task = validator.admin.tasks().spawn(new, |running| {
        let work = boxed::spawn_on(
            clustered.runtime(),
            carry_out(hosts, plan, (directory, id), sender, running),
        );
        async { work.await.map_err(|error| tasks::internal(&error))? }
    })?;
    runs.insert(id, Under { run, task: task.id });
    Ok(ValidationStarted { id })
}

/// Runs the tests until the task is canceled, and stores their report.
async fn carry_out(
    hosts: Vec<Arc<dyn Host>>,
    plan: Plan,
    (directory, id): (PathBuf, u64),
    sender: watch::Sender<Run>,
    running: Running,
) -> Result<()> {
    let sender = Arc::new(sender);
    let told = Arc::clone(&sender);
    let progress = move |progress: validation::Progress| {
        told.send_modify(|run| run.lines.push(progress.to_string()));
    };
    let report = tokio::select! {
        report = validation::validate(&hosts, &plan, progress) => report,
        // What hosts have begun they end by themselves once nobody asks for it.
        () = running.cancelled() => {
            sender.send_modify(|run| run.given_up = true);
            return Err(problem!(Cancelled, "the validation was canceled"));
        }
    };
    let value = serde_json::to_value(&report).unwrap_or_default();
    let text = value.to_string();
    let kept = blocking(move || keep(&directory, id, &text)).await;
    if let Ok(Err(error)) = kept {
        tracing::warn!(%error, "cannot save the validation report");
    }
    let next = format!("see `sanctum cluster report show {id}`");
    running.conclude(&format!("{next}: {}", report.verdict.word()));
    sender.send_modify(|run| run.report = Some(value));
    match report.fails() {
        true => Err(problem!(Refused, "the validation did not pass").next(next)),
        false => Ok(()),
    }
}

/// Tests whether a third-party array can fence a disk of this node's cluster.
#[boxed::future]
pub async fn check_fencing(
    validator: &Validator,
    node: &node::node::Node,
    disk: validation::DiskAt,
) -> Result<validation::Fencing> {
    let is_running = |under: &Under| !under.run.borrow().has_ended();
    if validator.runs.lock().values().any(is_running) {
        return Err(problem!(Busy, "a validation run is in progress")
            .next("wait for it to finish, then try again"));
    }
    let is_up = |other: &Other| {
        node.member().voter().look(|state| {
            state
                .nodes
                .values()
                .any(|one| one.name == other.name && one.life != ::cluster::model::Life::Down)
        })
    };
    let other = members(node)
        .into_iter()
        .find(is_up)
        .map(|other| Arc::new(other) as Arc<dyn Host>);
    Ok(validation::check_fencing(own_host(validator)?, other, disk).await)
}

fn sources(new: &NewValidation) -> Vec<Source> {
    let secret = |secret: &api::Secret| validation::Secret::new(secret.expose());
    let account = new.chap.as_ref().map(|chap| Account {
        user: chap.user.clone(),
        secret: secret(&chap.secret),
        mutual: chap
            .mutual_secret
            .as_ref()
            .map(|own| (chap.mutual_user.clone(), secret(own))),
    });
    let source = |at: &api::cluster::DisksToTest| Source {
        portal: at.portal,
        target: at.target.clone(),
        lun: at.lun,
        account: account.clone(),
    };
    new.disks.iter().map(source).collect()
}

/// Sees to it that the cluster's disks are looked at, with the accounts that its SANs know the nodes by.
async fn add_own_disks(node: &node::node::Node, sources: &mut Vec<Source>) {
    let disks = node.member().voter().look(|state| {
        let disks = state.disks.values().cloned();
        let secret = |disk: &::cluster::model::Disk| {
            let account = disk.chap.clone()?;
            let sealed = state.secrets.get(&account.secret)?.clone();
            Some((account, sealed))
        };
        disks.map(|disk| (secret(&disk), disk)).collect::<Vec<_>>()
    });
    for (account, disk) in disks {
        let account = account.and_then(|(account, sealed)| {
            let secret = node.keyring().open(&account.secret, &sealed).ok()?;
            Some(Account {
                user: account.user,
                secret: validation::Secret::new(std::str::from_utf8(&secret).ok()?),
                mutual: None,
            })
        });
        let mut known = false;
        for source in sources.iter_mut() {
            if disk.portals.contains(&source.portal) {
                let target = source.target.as_ref();
                known |= target.is_none_or(|target| *target == disk.target);
                source.account = source.account.take().or_else(|| account.clone());
            }
        }
        if let Some(portal) = disk.portals.first().filter(|_| !known) {
            let reached = match disk.portals.len() == 1 {
                true => None,
                false => node::reach::first_reached(&disk.portals).await,
            };
            sources.push(Source {
                portal: reached.unwrap_or(*portal),
                target: Some(disk.target),
                lun: None,
                account,
            });
        }
    }
}

async fn by_token(clustered: &ClusterHost, secret: &str) -> Result<Other> {
    let token: Token = secret
        .trim()
        .parse()
        .map_err(|error: node::trust::TokenError| {
            Problem::new(Code::InvalidRequest, error.to_string())
                .next("create a token on that host with `sanctum host token --for validate`")
        })?;
    let guest = Guest::meet(&clustered.trust(), &token)
        .await
        .map_err(|error| {
            Problem::new(Code::Refused, error.to_string())
                .next("check that the host is running and reachable, then create a new token on it")
        })?;
    Ok(Other {
        name: guest.introduction.name.clone(),
        links: Links::by_token(clustered.trust(), &token),
        place: Place {
            host: token.host(),
            addresses: token.addresses().to_vec(),
        },
        route: peer_api::VALIDATE_GUEST,
    })
}

fn members(node: &node::node::Node) -> Vec<Other> {
    let own = node.id();

    node.member().voter().look(|state| {
        let others = state.nodes.iter().filter(|(id, _)| Some(**id) != own);
        let other = |(_, one): (_, &::cluster::model::Node)| {
            Some(Other {
                name: one.name.clone(),
                links: node.member().links().clone(),
                place: Place::of(&one.host, &one.addresses)?,
                route: peer_api::VALIDATE,
            })
        };
        others.filter_map(other).collect()
    })
}

/// The progress of a run after a line. Waits a limited time for news.
#[boxed::future]
pub async fn follow(own: Arc<Validator>, id: u64, from: ValidationQuery) -> Result<ValidationView> {
    let (runs, after) = (&own.runs, from.after);
    let run = runs.lock().get(&id).map(|under| under.run.clone());
    let Some(mut run) = run else {
        return Ok(ValidationView {
            progress: Vec::new(),
            done: true,
            report: Some(stored(&own, id).await?),
        });
    };
    let news = run.wait_for(|run| run.has_ended() || run.lines.len() > after);
    let _ = timeout(api::limits::TASK_WAIT_MAX, news).await;
    let run = run.borrow().clone();
    Ok(ValidationView {
        done: run.has_ended(),
        progress: run.lines.into_iter().skip(after).collect(),
        report: run.report,
    })
}

/// The report of a run as an HTML page.
#[boxed::future]
pub async fn html(validator: Arc<Validator>, id: u64) -> Result<String> {
    Ok(stored::<doctor::Report>(&validator, id).await?.html())
}

/// Cancels a run. It leaves no report.
#[boxed::future]
pub async fn give_up(validator: Arc<Validator>, id: u64) -> Result<()> {
    let runs = validator.runs.lock();
    let under = runs.get(&id).filter(|it| !it.run.borrow().has_ended());
    let under = under
        .ok_or_else(|| problem!(NotFound, "validation {id} is not running").next(LIST_REPORTS))?;
    validator.admin.tasks().cancel(under.task).map(drop)
}

async fn stored<T: DeserializeOwned + Send + 'static>(own: &Validator, id: u64) -> Result<T> {
    let path = directory(own).join(format!("{id}.json"));
    let unknown = problem!(NotFound, "validation report {id} does not exist").next(LIST_REPORTS);
    blocking(move || read(&path)).await?.ok_or(unknown)
}

/// The stored reports, newest first.
#[boxed::future]
pub async fn list(validator: Arc<Validator>) -> Result<Vec<ValidationEntry>> {
    let directory = directory(&validator);
    blocking(move || {
        let mut ids = ids(&directory);
        ids.reverse();
        let entry = |id: u64| {
            let report = read::<doctor::Report>(&directory.join(format!("{id}.json")))?;
            Some(ValidationEntry {
                id,
                taken: report.taken,
                title: report.title,
                verdict: report.verdict.word().to_owned(),
            })
        };
        ids.into_iter().filter_map(entry).collect()
    })
    .await
}

fn directory(validator: &Validator) -> PathBuf {
    validator.admin.data_dir().path().join("validation")
}

fn ids(directory: &Path) -> Vec<u64> {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    let id = |entry: std::fs::DirEntry| entry.path().file_stem()?.to_str()?.parse().ok();
    let mut ids: Vec<u64> = entries.filter_map(id).collect();
    ids.sort_unstable();
    ids
}

fn next_id(directory: &Path) -> std::io::Result<u64> {
    std::fs::create_dir_all(directory)?;
    Ok(ids(directory).last().map_or(1, |last| last + 1))
}

fn keep(directory: &Path, id: u64, text: &str) -> std::io::Result<()> {
    atomic_file::write(&directory.join(format!("{id}.json")), text.as_bytes())?;
    let ids = ids(directory);
    let old = ids.len().saturating_sub(limits::REPORTS_KEPT);
    for id in &ids[..old] {
        std::fs::remove_file(directory.join(format!("{id}.json")))?;
    }
    Ok(())
}

fn read<T: DeserializeOwned>(path: &Path) -> Option<T> {
    serde_json::from_slice(&std::fs::read(path).ok()?).ok()
}
