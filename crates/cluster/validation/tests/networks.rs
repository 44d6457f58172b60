//! Two hosts in networks of their own, sound and broken: each is a network namespace, joined by bridges
//! in a third one.

use std::fs::File;
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::process::{Command, id};
use std::sync::Arc;

use doctor::Report;
use doctor::check::Verdict;
use nix::sched::{CloneFlags, setns, unshare};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use validation::{About, Asked, Choice, Host, Performer, Plan, Request, validate};

/// A network namespace.
struct Space(File);

impl Space {
    fn new() -> Self {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let space = Self(File::open("/proc/thread-self/ns/net").unwrap());
        space.run("ip link set lo up");
        space
    }

    fn enter(&self) {
        setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
    }

    fn run(&self, command: &str) {
        self.enter();
        let mut words = command.split(' ');
        let output = Command::new(words.next().unwrap()).args(words).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
    }
}

/// A host: everything that its performer does happens in its namespace.
struct Node {
    name: String,
    space: Arc<Space>,
    performer: Performer,
    runtime: Option<Runtime>,
}

impl Node {
    fn new(number: u8, space: Space, data: &std::path::Path) -> Self {
        let space = Arc::new(space);
        let inside = Arc::clone(&space);
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .on_thread_start(move || inside.enter())
            .enable_all()
            .build()
            .unwrap();
        let listen = [1, 2].map(|net| SocketAddr::from(([10, 8, net, number], 7260)));
        for at in listen {
            runtime.spawn(async move {
                let listener = TcpListener::bind(at).await.unwrap();
                loop {
                    drop(listener.accept().await);
                }
            });
        }
        let name = format!("node{number}");
        let about = About {
            name: name.clone(),
            host: name.clone(),
            initiator: format!("iqn.2026-11.test:{name}"),
            listen: listen.to_vec(),
            data_dir: data.to_owned(),
            ..About::default()
        };
        Self {
            name,
            space,
            performer: Performer::new(about),
            runtime: Some(runtime),
        }
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // It may be dropped where nothing may wait.
        self.runtime.take().unwrap().shutdown_background();
    }
}

impl Host for Node {
    fn name(&self) -> &str {
        &self.name
    }

    fn ask(&self, request: Request) -> Asked<'_> {
        let performer = self.performer.clone();
        let done = async move { performer.perform(request).await };
        let done = self.runtime.as_ref().unwrap().spawn(done);
        Box::pin(async move { done.await.unwrap().map_err(|trouble| trouble.to_string()) })
    }
}

struct Site {
    switch: Space,
    nodes: Vec<Arc<Node>>,
    _data: tempfile::TempDir,
}

/// `None`, and the reason, where that cannot be made.
fn site() -> Option<Site> {
    if !nix::unistd::geteuid().is_root() {
        eprintln!("skipped: network namespaces need root");
        return None;
    }
    if Command::new("nft").arg("--version").output().is_err() {
        eprintln!("skipped: nft is not installed");
        return None;
    }
    let data = tempfile::tempdir().unwrap();
    let switch = Space::new();
    for net in [1, 2] {
        switch.run(&format!("ip link add br{net} type bridge"));
        switch.run(&format!("ip link set br{net} up"));
    }
    let nodes = [1, 2].map(|number| {
        let space = Space::new();
        for net in [1, 2] {
            let (port, fd) = (format!("p{net}{number}"), space.0.as_raw_fd());
            let place = format!("/proc/{}/fd/{fd}", id());
            switch.run(&format!(
                "ip link add {port} type veth peer name eth{net} netns {place}"
            ));
            switch.run(&format!("ip link set {port} master br{net} up"));
            space.run(&format!("ip link set eth{net} up"));
            space.run(&format!(
                "ip address add 10.8.{net}.{number}/24 dev eth{net}"
            ));
        }
        Arc::new(Node::new(number, space, data.path()))
    });
    Some(Site {
        switch,
        nodes: nodes.into(),
        _data: data,
    })
}

impl Site {
    async fn tested(&self, only: &str) -> Report {
        let nodes = self
            .nodes
            .iter()
            .map(|node| Arc::clone(node) as Arc<dyn Host>);
        let nodes: Vec<Arc<dyn Host>> = nodes.collect();
        let plan = Plan {
            choice: Choice::new(&[only.to_owned()], &[]).unwrap(),
            ..Plan::default()
        };
        validate(&nodes, &plan, |_| {}).await
    }

    async fn finds(&self, test: &str, verdict: Verdict) {
        let report = self.tested(test).await;
        let text = report.text(doctor::Style::default());
        assert_eq!(report.verdict, verdict, "{test}: {text}");
    }
}

#[tokio::test]
async fn broken_networks_are_told_from_sound_ones() {
    let Some(site) = site() else { return };
    let report = site.tested("network").await;
    let text = report.text(doctor::Style::default());
    assert!(report.verdict <= Verdict::Note, "{text}");

    site.switch.run("ip link set p11 mtu 1400");
    site.finds("packet-size", Verdict::Failure).await;
    site.switch.run("ip link set p11 mtu 1500");

    site.switch.run("ip address add 10.8.1.1/24 dev br1");
    site.finds("duplicate-address", Verdict::Failure).await;
    site.switch.run("ip address del 10.8.1.1/24 dev br1");

    let node = &site.nodes[1].space;
    node.run("nft add table inet broken");
    node.run("nft add chain inet broken in { type filter hook input priority 0 ; }");
    node.run("nft add rule inet broken in iifname eth1 udp dport 7260 drop");
    site.finds("communication", Verdict::Failure).await;
    node.run("nft flush chain inet broken in");
    node.run("nft add rule inet broken in iifname eth1 tcp dport 7260 drop");
    site.finds("machine-port", Verdict::Warning).await;
    if Command::new("qemu-system-x86_64")
        .arg("--version")
        .output()
        .is_err()
    {
        eprintln!("skipped: no virtual machine moves without QEMU");
        return;
    }
    node.run("nft flush chain inet broken in");
    site.finds("move-ports", Verdict::Ok).await;
    node.run("nft add rule inet broken in iifname eth1 tcp dport 7300-7331 drop");
    site.finds("move-ports", Verdict::Warning).await;
}
