//! The part of one host: asks all of them, and judges what was seen.

mod disks;
mod fencing;
mod script;

pub use fencing::check_fencing;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;

use doctor::check::{Finding, Verdict};
use doctor::facts::Facts;
use doctor::{Report, Role, Wishes};
use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::catalogue::Need;
use crate::evidence::{ClockSeen, Evidence, Member, Shared, StorageSeen, WaySeen, networks};
use crate::facts::HostFacts;
use crate::limits;
use crate::plan::Plan;
use crate::request::{Answer, Request, WayAsked};
use crate::rules::{count, judge, list};

/// The port for machines, where a host does not say that it listens.
const PORT: u16 = 7260;

/// An answer that is on its way.
pub type Asked<'a> = Pin<Box<dyn Future<Output = Result<Answer, String>> + Send + 'a>>;

/// A host that takes part: this one by its [`crate::Performer`], others over a network.
pub trait Host: Send + Sync {
    /// What it is called until it has told its own name.
    fn name(&self) -> &str;

    /// Asks it. Answers within [`limits::REQUEST_TIME`] and some seconds, or says why not.
    fn ask(&self, request: Request) -> Asked<'_>;
}

/// How far a run is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Progress {
    /// Which part it is at, from 1.
    pub part: usize,
    /// How many parts there are.
    pub of: usize,
    /// What it does.
    pub what: String,
}

impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}/{}] {}", self.part, self.of, self.what)
    }
}

/// Parts of a run, each for what tests need.
const PARTS: [Need; 6] = [
    Need::Hosts,
    Need::Compared,
    Need::Ways,
    Need::Units,
    Need::Reads,
    Need::Trials,
];

struct Run<'a> {
    plan: &'a Plan,
    needs: Vec<Need>,
    progress: &'a (dyn Fn(Progress) + Send + Sync),
    /// Which of the needs is being met, from 1.
    part: usize,
    /// Hosts that answered, in the order of [`Evidence::hosts`].
    hosts: Vec<Arc<dyn Host>>,
    evidence: Evidence,
}

/// Tests hosts together, and says what was found. Hosts that do not answer are part of the report.
///
/// Given up in the middle, it leaves nothing behind: hosts end by themselves what they have begun.
pub async fn validate(
    hosts: &[Arc<dyn Host>],
    plan: &Plan,
    progress: impl Fn(Progress) + Send + Sync,
) -> Report {
    let hosts = &hosts[..hosts.len().min(limits::HOSTS_MAX)];
    let mut run = Run {
        plan,
        needs: needs(plan),
        progress: &progress,
        part: 0,
        hosts: Vec::new(),
        evidence: Evidence {
            cluster: plan.cluster.clone(),
            accept_single_failure: plan.accept_single_failure,
            consent: plan.consent,
            ..Evidence::default()
        },
    };
    tokio::select! {
        () = run.gather(hosts) => {}
        // Ends never, but where there is nobody to ask.
        _ = join_all(hosts.iter().map(|host| stay(&**host))), if !hosts.is_empty() => {}
    }
    join_all(run.hosts.iter().map(|host| host.ask(Request::End))).await;
    report(plan, &run.evidence)
}

/// What the chosen tests need, with what that needs itself.
fn needs(plan: &Plan) -> Vec<Need> {
    let wanted: Vec<Need> = plan.choice.tests().map(|test| test.needs).collect();
    let needed = |need: &Need| match need {
        Need::Hosts => true,
        Need::Units => wanted.iter().any(|wanted| *wanted >= Need::Units),
        Need::Reads => wanted.iter().any(|wanted| *wanted >= Need::Reads),
        need => wanted.contains(need),
    };
    PARTS.into_iter().filter(needed).collect()
}

/// A host keeps what it has begun only as long as somebody asks.
async fn stay(host: &dyn Host) -> Infallible {
    loop {
        sleep(limits::STAY).await;
        // One that does not answer is told of by the tests.
        let _ = host.ask(Request::Clock).await;
    }
}

fn strange(answer: &Answer) -> String {
    let text = format!("{answer:?}");
    let kind = text.split('(').next().unwrap_or_default();
    format!("unexpected response ({kind}): the host may run a different release")
}

impl Run<'_> {
    async fn gather(&mut self, hosts: &[Arc<dyn Host>]) {
        for (number, need) in self.needs.clone().into_iter().enumerate() {
            self.part = number + 1;
            match need {
                Need::Hosts => {
                    self.say(format!(
                        "collecting the inventory of {}",
                        count(hosts.len(), "host")
                    ));
                    self.look(hosts).await;
                }
                Need::Compared => {
                    self.say("checking clocks and name resolution");
                    self.compare().await;
                }
                Need::Ways => {
                    self.say("testing the network paths between the hosts");
                    self.try_ways().await;
                }
                Need::Units => {
                    self.say("discovering disks from each host");
                    self.find_units().await;
                    self.test_cluster_disks().await;
                }
                Need::Reads => {
                    self.say("measuring disk latency");
                    self.measure_disks().await;
                }
                Need::Trials => self.try_disks().await,
            }
        }
    }

    fn say(&self, what: impl Into<String>) {
        (self.progress)(Progress {
            part: self.part,
            of: self.needs.len(),
            what: what.into(),
        });
    }

    async fn look(&mut self, hosts: &[Arc<dyn Host>]) {
        let answers = join_all(hosts.iter().map(|host| host.ask(Request::Look))).await;
        for (host, answer) in hosts.iter().zip(answers) {
            match answer {
                Ok(Answer::Host(mut facts)) => {
                    // Reports know each host by one name.
                    facts.seen.host = facts.name().to_owned();
                    self.hosts.push(Arc::clone(host));
                    self.evidence.hosts.push(*facts);
                }
                Ok(other) => self.silent(host.name(), strange(&other)),
                Err(why) => self.silent(host.name(), why),
            }
        }
    }

    fn silent(&mut self, host: &str, why: String) {
        self.evidence.silent.push((host.to_owned(), why));
    }

    /// Hosts with their names.
    fn named(&self) -> impl Iterator<Item = (&Arc<dyn Host>, &str)> {
        let names = self.evidence.hosts.iter().map(HostFacts::name);
        self.hosts.iter().zip(names)
    }

    async fn compare(&mut self) {
        let begun = Instant::now();
        let clocks = join_all(self.hosts.iter().map(|host| clock(&**host, begun))).await;
        let first = clocks.iter().find_map(|clock| clock.as_ref().ok()).copied();
        let (first, first_within) = first.unwrap_or_default();
        let seen = self
            .named()
            .zip(clocks)
            .map(|((_, name), clock)| ClockSeen {
                host: name.to_owned(),
                within_us: clock
                    .as_ref()
                    .map_or(0, |(_, within)| within + first_within),
                ahead_us: clock.map(|(base, _)| base - first),
            });
        self.evidence.clocks = seen.collect();
        let names: Vec<String> = self.named().map(|(_, name)| name.to_owned()).collect();
        let asked = self.hosts.iter().map(|host| {
            host.ask(Request::Names {
                names: names.clone(),
            })
        });
        let found = join_all(asked).await;
        let found = names.into_iter().zip(found);
        let found = found.filter_map(|(name, answer)| match answer {
            Ok(Answer::Names(found)) => Some((name, found)),
            _ => None,
        });
        self.evidence.names = found.collect();
    }

    /// Has each host echo packets in its networks, and take connections; where they do.
    async fn open(&self, nets: &[Shared<'_>]) -> Vec<(Vec<SocketAddr>, Vec<IpAddr>)> {
        let opened = self.hosts.iter().enumerate().map(|(index, host)| {
            let members = nets.iter().filter_map(|net| net.members.get(&index));
            let at: Vec<SocketAddr> = members.map(place).collect();
            let on = at.iter().map(SocketAddr::ip).collect();
            async move {
                let echoes = match host.ask(Request::Echo { at }).await {
                    Ok(Answer::Echoes(at)) => at,
                    _ => Vec::new(),
                };
                // Earlier releases do not know the question.
                let doors = match host.ask(Request::Doors { on }).await {
                    Ok(Answer::Doors(on)) => on,
                    _ => Vec::new(),
                };
                (echoes, doors)
            }
        });
        join_all(opened).await
    }

    async fn try_ways(&mut self) {
        let nets = networks(&self.evidence.hosts);
        let opened = self.open(&nets).await;
        let mut asked: BTreeMap<usize, Vec<(WaySeen, WayAsked)>> = BTreeMap::new();
        for net in &nets {
            for (from, own) in &net.members {
                for (to, other) in net.members.iter().filter(|(to, _)| *to != from) {
                    let at = place(other);
                    let (echoes, doors) = &opened[*to];
                    let way = WayAsked {
                        from: own.address,
                        to: at,
                        echo: echoes.contains(&at).then_some(at),
                        door: doors.contains(&at.ip()),
                        mtu: own.interface.mtu,
                    };
                    let seen = WaySeen {
                        net: net.net,
                        from: self.evidence.hosts[*from].name().to_owned(),
                        to: self.evidence.hosts[*to].name().to_owned(),
                        at,
                        way: Err("the path was not tested".to_owned()),
                    };
                    asked.entry(*from).or_default().push((seen, way));
                }
            }
        }
        // Each host tries one way after the other, so that its own packets do not delay each other.
        let tried = asked.into_iter().map(|(from, ways)| {
            let host = &self.hosts[from];
            async move {
                let mut tried = Vec::new();
                for (mut seen, way) in ways {
                    seen.way = match host.ask(Request::Way(way)).await {
                        Ok(Answer::Way(way)) => Ok(way),
                        Ok(other) => Err(strange(&other)),
                        Err(why) => Err(why),
                    };
                    tried.push(seen);
                }
                tried
            }
        });
        self.evidence.ways = join_all(tried).await.into_iter().flatten().collect();
    }

    async fn find_units(&mut self) {
        let sources = &self.plan.disks;
        let asked = self.named().map(|(host, name)| async move {
            let mut found = Vec::new();
            for source in sources.iter().take(limits::PORTALS_MAX) {
                let source = source.clone();
                let portal = source.portal;
                let targets = match host.ask(Request::Targets { source }).await {
                    Ok(Answer::Targets(targets)) => Ok(targets),
                    Ok(other) => Err(strange(&other)),
                    Err(why) => Err(why),
                };
                found.push(StorageSeen {
                    host: name.to_owned(),
                    portal,
                    targets,
                });
            }
            found
        });
        let found = join_all(asked).await;
        self.evidence.storage = found.into_iter().flatten().collect();
    }
}

/// Where a host's machine listener answers in a network, or should.
fn place(member: &Member<'_>) -> SocketAddr {
    let default = SocketAddr::new(member.address, PORT);
    member.listens.unwrap_or(default)
}

/// What a host's clock says of the moment `begun`, and how wrong that can be; both in microseconds.
async fn clock(host: &dyn Host, begun: Instant) -> Result<(i64, u64), String> {
    let mut best: Option<(i64, u64)> = None;
    for _ in 0..limits::CLOCK_TRIES {
        let asked = begun.elapsed();
        let time = match host.ask(Request::Clock).await? {
            Answer::Clock(time) => time,
            other => return Err(strange(&other)),
        };
        let took = begun.elapsed() - asked;
        let middle = i64::try_from((asked + took / 2).as_micros()).unwrap_or(i64::MAX);
        let within = u64::try_from((took / 2).as_micros()).unwrap_or(u64::MAX);
        let base = i64::try_from(time)
            .unwrap_or(i64::MAX)
            .saturating_sub(middle);
        if best.is_none_or(|(_, known)| within < known) {
            best = Some((base, within));
        }
    }
    best.ok_or_else(|| "not queried".to_owned())
}

fn report(plan: &Plan, evidence: &Evidence) -> Report {
    let seen: Vec<Facts> = evidence
        .hosts
        .iter()
        .map(|host| host.seen.clone())
        .collect();
    let findings: Vec<Finding> = plan
        .choice
        .tests()
        .flat_map(|test| judge(test, evidence, &seen))
        .collect();
    let silent = evidence.silent.iter().map(|(name, _)| name.as_str());
    let names = list(evidence.hosts.iter().map(HostFacts::name).chain(silent));
    let title = match &plan.cluster {
        Some(cluster) => format!("Validation of cluster {}", cluster.settings.name),
        None => format!("Validation of {names}"),
    };
    let summary = summary(
        &findings,
        plan.cluster.is_some(),
        is_fencing_untested(evidence),
    );
    let mut report =
        Report::of_findings(plan.taken.clone(), findings, seen, Wishes::of(Role::Node));
    report.title = title;
    report.summary = summary;
    report
}

/// Whether storage was to be tested, and nothing shows that it can fence.
fn is_fencing_untested(evidence: &Evidence) -> bool {
    let was_wanted = !evidence.storage.is_empty() && evidence.cluster.is_none();
    was_wanted && evidence.disks.iter().all(|disk| disk.trials.is_empty())
        || evidence
            .fencing
            .values()
            .any(|one| matches!(one, crate::Fencing::Untested(_)))
}

/// What it comes to, in a sentence or two.
fn summary(findings: &[Finding], exists: bool, untested: bool) -> String {
    let of = |verdict: Verdict| {
        let mut titles: Vec<&str> = Vec::new();
        for finding in findings.iter().filter(|finding| finding.verdict == verdict) {
            if !titles.contains(&finding.title.as_str()) {
                titles.push(&finding.title);
            }
        }
        titles
    };
    let (failed, warned, left) = (
        of(Verdict::Failure),
        of(Verdict::Warning),
        of(Verdict::NotRun),
    );
    let mut text = match (failed.is_empty(), exists) {
        (true, _) if untested => "Validation is incomplete: no test failed, but the fencing of the storage was not tested.",
        (true, false) => "These hosts are ready to form a cluster.",
        (true, true) => "The cluster passed validation.",
        (false, false) => "These hosts are not ready to form a cluster.",
        (false, true) => "The cluster failed validation.",
    }
    .to_owned();
    for (what, titles) in [
        ("Failed", failed),
        ("Warnings", warned),
        ("Not tested", left),
    ] {
        if !titles.is_empty() {
            text.push_str(&format!(" {what}: {}.", titles.join(", ")));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use crate::rules::testing::site;

    use super::*;

    fn reported(change: impl Fn(&mut Evidence)) -> Report {
        let mut evidence = site();
        change(&mut evidence);
        let plan = Plan {
            taken: "2026-12-18T12:00:00Z".to_owned(),
            ..Plan::default()
        };
        report(&plan, &evidence)
    }

    #[test]
    fn storage_that_refuses_every_login_fails() {
        let refused = reported(|site| {
            let targets = site
                .storage
                .iter_mut()
                .flat_map(|seen| seen.targets.iter_mut().flatten());
            for portal in targets.flat_map(|target| &mut target.portals) {
                portal.units = Err("the target requires CHAP".to_owned());
            }
            site.disks.clear();
        });
        assert!(
            refused.summary.starts_with("These hosts are not ready"),
            "{}",
            refused.summary
        );
    }

    #[test]
    fn untested_fencing_is_not_ready() {
        let untested = reported(|site| site.disks.iter_mut().for_each(|disk| disk.trials.clear()));
        assert!(
            untested.summary.starts_with("Validation is incomplete"),
            "{}",
            untested.summary
        );
    }

    #[test]
    fn a_report_says_what_it_comes_to() {
        let fine = reported(|_| {});
        assert_eq!(fine.title, "Validation of node1, node2 and node3");
        assert_eq!(fine.summary, "These hosts are ready to form a cluster.");
        let broken = reported(|site| {
            site.clocks[1].ahead_us = Ok(120_000_000);
            site.silent
                .push(("node4".to_owned(), "no answer".to_owned()));
        });
        let wanted = "These hosts are not ready to form a cluster. Failed: Host reachability. \
                      Warnings: Clock skew.";
        assert_eq!(broken.summary, wanted);
        let page = broken.html();
        assert!(page.contains("<a href=\"#time\">") && page.contains("id=\"time\""));
        assert!(page.contains("<svg") && !page.contains("<script"));
    }
}
