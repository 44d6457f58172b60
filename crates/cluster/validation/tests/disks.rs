//! Three hosts and a SAN in one process: all steps on disks, with sessions as they are in earnest.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex};

use disk::Provisioning;
use doctor::check::Verdict;
use initiator::{Isid, Login, registrants};
use iscsi_target::config::{AccessRule, Action, Backing, Config, Device, Lun, Portal, Target};
use iscsi_target::{Notice, Options, Secrets, Service};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use validation::{
    About, Answer, Asked, Choice, Host, Outcome, Performer, Plan, Request, Source, Step, validate,
};

const TARGET: &str = "iqn.2026-11.test:disks";
const SIZE: u64 = 16 << 20;

struct San {
    service: Service,
    portal: SocketAddr,
    directory: TempDir,
    _notices: mpsc::Receiver<Notice>,
}

impl San {
    async fn start() -> Self {
        let free = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let portal = free.local_addr().unwrap();
        drop(free);
        let directory = tempfile::tempdir().unwrap();
        let options = Options {
            shards: 1,
            ..Options::new(directory.path())
        };
        let (sender, notices) = mpsc::channel(1024);
        let config = config(portal, directory.path());
        let service = Service::start(options, config, Secrets::new(), sender).await;
        Self {
            service: service.unwrap(),
            portal,
            directory,
            _notices: notices,
        }
    }
}

fn config(portal: SocketAddr, directory: &Path) -> Config {
    let device = |number: u16| {
        let path = directory.join(format!("{number}.img"));
        std::fs::File::create(&path).unwrap().set_len(SIZE).unwrap();
        let backing = Backing::Image {
            path,
            size: SIZE,
            block_size: 512,
            provisioning: Provisioning::Thin,
            read_only: false,
        };
        Device::new(format!("disk{number}"), backing)
    };
    let lun = |number: u16| Lun {
        number,
        device: format!("disk{number}"),
        read_only: false,
    };
    Config {
        portals: vec![Portal::new("lo", portal)],
        devices: vec![device(0), device(1)],
        targets: vec![Target {
            luns: vec![lun(0), lun(1)],
            access: vec![AccessRule {
                initiator: "*".to_owned(),
                network: None,
                portal: None,
                action: Action::Allow,
                luns: None,
                authentication: None,
            }],
            ..Target::new(TARGET)
        }],
        ..Config::default()
    }
}

fn initiator(number: u8) -> String {
    format!("iqn.2026-11.test:node{number}")
}

/// A host whose answers can be changed on their way.
struct Node {
    name: String,
    performer: Performer,
    change: fn(&Request, Answer) -> Answer,
}

impl Host for Node {
    fn name(&self) -> &str {
        &self.name
    }

    fn ask(&self, request: Request) -> Asked<'_> {
        Box::pin(async move {
            // As it would travel.
            let request = serde_json::to_string(&request).unwrap();
            let request: Request = serde_json::from_str(&request).unwrap();
            let answer = self.performer.perform(request.clone()).await;
            let answer = answer.map_err(|trouble| trouble.to_string())?;
            let answer = serde_json::to_string(&answer).unwrap();
            Ok((self.change)(
                &request,
                serde_json::from_str(&answer).unwrap(),
            ))
        })
    }
}

fn nodes(data: &Path, change: fn(&Request, Answer) -> Answer) -> Vec<Arc<dyn Host>> {
    let node = |number: u8| {
        let name = format!("node{number}");
        let about = About {
            name: name.clone(),
            host: name.clone(),
            initiator: initiator(number),
            data_dir: data.to_owned(),
            ..About::default()
        };
        let performer = Performer::new(about);
        Arc::new(Node {
            name,
            performer,
            change,
        }) as Arc<dyn Host>
    };
    (1..=3).map(node).collect()
}

async fn tested(san: &San, only: &str, change: fn(&Request, Answer) -> Answer) -> doctor::Report {
    let source = Source {
        portal: san.portal,
        target: None,
        lun: None,
        account: None,
    };
    let plan = Plan {
        choice: Choice::new(&[only.to_owned()], &[]).unwrap(),
        disks: vec![source],
        consent: true,
        taken: "2026-12-18T12:00:00Z".to_owned(),
        ..Plan::default()
    };
    let lines = Mutex::new(Vec::new());
    let hosts = nodes(san.directory.path(), change);
    let report = validate(&hosts, &plan, |progress| {
        lines.lock().unwrap().push(progress.to_string());
    });
    let report = report.await;
    let lines = lines.into_inner().unwrap();
    assert!(
        lines.last().unwrap().contains("testing reservations"),
        "{lines:?}"
    );
    report
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_san_that_keeps_hosts_apart() {
    let san = San::start().await;
    let report = tested(&san, "storage", |_, answer| answer).await;
    let text = report.text(doctor::Style::default());
    assert_ne!(report.verdict, Verdict::Failure, "{text}");
    for test in [
        "persistent-reservations",
        "disk-arbitration",
        "multiple-arbitration",
        "disk-failover",
        "simultaneous-failover",
        "disk-latency",
    ] {
        let findings = report
            .findings
            .iter()
            .filter(|finding| finding.check == test);
        let verdicts: Vec<Verdict> = findings.map(|finding| finding.verdict).collect();
        assert!(!verdicts.is_empty(), "{test}: {text}");
        assert!(
            verdicts.iter().all(|verdict| *verdict == Verdict::Ok),
            "{test}: {text}"
        );
    }
    for lun in 0..2 {
        let isid = Isid::from_seed(b"afterwards");
        let login = Login::new(&initiator(9), TARGET, vec![san.portal.into()], isid);
        assert_eq!(registrants(&login, lun).await.unwrap(), []);
        let image = std::fs::read(san.directory.path().join(format!("{lun}.img"))).unwrap();
        assert!(
            image.iter().all(|byte| *byte == 0),
            "what was written is gone"
        );
    }
    san.service.shutdown().await.unwrap();
}

/// Whoever asks whether it may write hears that it may.
fn lets_all_write(request: &Request, answer: Answer) -> Answer {
    match request {
        Request::Disk {
            step: Step::MayWrite,
            ..
        } => Answer::Step(Outcome::Done),
        _ => answer,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_san_that_lets_everybody_write() {
    let san = San::start().await;
    let report = tested(&san, "persistent-reservations", lets_all_write).await;
    assert_eq!(report.verdict, Verdict::Failure);
    let failed = report
        .findings
        .iter()
        .find(|finding| finding.verdict == Verdict::Failure);
    let failed = failed.unwrap();
    assert_eq!(failed.check, "persistent-reservations");
    assert!(
        failed.saw.contains("node2 tries to write: done"),
        "{}",
        failed.saw
    );
    san.service.shutdown().await.unwrap();
}
