//! Resource agents as Debian ships them: started, found running, broken, found broken, and stopped. The ladder
//! runs the first three; `SANCTUM_AGENTS=all` runs all.

use std::fs;
use std::path::Path;
use std::time::Duration;

use cluster::model::Kind;
use tokio::time::{sleep, timeout};

use crate::Trouble;
use crate::testing::{World, orders, own_network, place, run};

/// An agent, its parameters, and how what it has started is broken. `{dir}` is the test's directory.
struct Case {
    agent: &'static str,
    parameters: &'static [(&'static str, &'static str)],
    fail: &'static str,
}

const IN_THE_LADDER: usize = 3;

const CASES: [Case; 10] = [
    Case {
        agent: "Dummy",
        parameters: &[],
        fail: "rm {dir}/resources/agents/Dummy-files.agent.state",
    },
    Case {
        agent: "anything",
        parameters: &[
            ("binfile", "/bin/sleep"),
            ("cmdline_options", "1000"),
            ("pidfile", "{dir}/anything.pid"),
        ],
        fail: "kill -9 $(cat {dir}/anything.pid)",
    },
    Case {
        agent: "nginx",
        parameters: &[
            ("httpd", "/usr/sbin/nginx"),
            ("configfile", "{dir}/nginx.conf"),
        ],
        fail: "kill -9 $(cat {dir}/nginx.pid)",
    },
    Case {
        agent: "Stateful",
        parameters: &[("state", "{dir}/stateful")],
        fail: "rm {dir}/stateful",
    },
    Case {
        agent: "dummypy",
        parameters: &[("state", "{dir}/dummypy")],
        fail: "rm {dir}/dummypy",
    },
    Case {
        agent: "Delay",
        parameters: &[("startdelay", "0"), ("stopdelay", "0"), ("mondelay", "0")],
        fail: "rm {dir}/resources/agents/Delay*",
    },
    Case {
        agent: "symlink",
        parameters: &[("link", "{dir}/link"), ("target", "/etc/hostname")],
        fail: "rm {dir}/link",
    },
    Case {
        agent: "IPaddr2",
        parameters: &[("ip", "10.9.0.50"), ("cidr_netmask", "24"), ("nic", "eth0")],
        fail: "ip address delete 10.9.0.50/24 dev eth0",
    },
    Case {
        agent: "Route",
        parameters: &[("destination", "10.99.0.0/16"), ("device", "eth0")],
        fail: "ip route delete 10.99.0.0/16",
    },
    Case {
        agent: "Filesystem",
        parameters: &[
            ("device", "{dir}/disk"),
            ("directory", "{dir}/at"),
            ("fstype", "ext4"),
            ("options", "loop"),
        ],
        fail: "umount {dir}/at",
    },
];

impl Case {
    async fn run(&self, world: &World) {
        let dir = world.dir.path().to_str().unwrap();
        let filled = |text: &str| text.replace("{dir}", dir);
        let parameters = self.parameters.iter();
        let kind = Kind::Agent {
            provider: "heartbeat".to_owned(),
            agent: self.agent.to_owned(),
            parameters: parameters
                .map(|(name, value)| ((*name).to_owned(), filled(value)))
                .collect(),
        };
        let (host, place) = (&world.host, place("agent"));
        let orders = orders("agent", kind);
        host.start(orders.clone())
            .await
            .unwrap_or_else(|error| panic!("{}: {error}", self.agent));
        host.start(orders.clone()).await.unwrap();
        host.look(&place, true).await.unwrap();
        fs::write(world.dir.path().join("fail"), filled(self.fail)).unwrap();
        run(&format!("sh {dir}/fail"));
        // Not every first process of a host buries the dead at once.
        let told = timeout(Duration::from_secs(20), async {
            loop {
                match host.look(&place, false).await {
                    Err(told) => break told,
                    Ok(()) => sleep(Duration::from_millis(50)).await,
                }
            }
        });
        let told = told
            .await
            .unwrap_or_else(|_| panic!("{} has not seen its failure", self.agent));
        assert!(
            matches!(told, Trouble::Agent { .. }) && !told.lasting(),
            "{}: {told}",
            self.agent
        );
        eprintln!("{told}");
        host.kill(&place).await.unwrap();
        host.start(orders).await.unwrap();
        host.stop(&place).await.unwrap();
        assert!(host.found().is_empty());
    }
}

/// Whether there are agents, and a network for them.
fn have_agents() -> bool {
    let there = Path::new("/usr/lib/ocf/resource.d/heartbeat").is_dir();
    if !there {
        eprintln!("skipped: Debian's resource-agents are not installed");
    }
    there && own_network()
}

#[tokio::test]
async fn agents_start_are_watched_and_stop() {
    if !have_agents() {
        return;
    }
    let world = World::new();
    let dir = world.dir.path();
    let config = format!(
        "pid {0}/nginx.pid; error_log {0}/nginx.log; events {{}} http {{ access_log off; server {{ listen 8080; }} }}",
        dir.display()
    );
    fs::write(dir.join("nginx.conf"), config).unwrap();
    fs::create_dir(dir.join("at")).unwrap();
    run(&format!("truncate -s 64M {}/disk", dir.display()));
    run(&format!("mkfs.ext4 -q {}/disk", dir.display()));
    let all = std::env::var_os("SANCTUM_AGENTS").is_some_and(|which| which == "all");
    let cases = &CASES[..if all { CASES.len() } else { IN_THE_LADDER }];
    for case in cases {
        case.run(&world).await;
    }
    let names: Vec<_> = cases.iter().map(|case| case.agent).collect();
    println!("agents: {}", names.join(", "));
}

#[tokio::test]
async fn what_an_agent_lacks_is_told() {
    if !have_agents() {
        return;
    }
    let world = World::new();
    let start = async |agent: &str| {
        let kind = Kind::Agent {
            provider: "heartbeat".to_owned(),
            agent: agent.to_owned(),
            parameters: [("binfile".to_owned(), "/no/such".to_owned())].into(),
        };
        let told = world.host.start(orders("agent", kind)).await.unwrap_err();
        assert!(told.lasting(), "{told}");
        world.host.kill(&place("agent")).await.unwrap();
        told.to_string()
    };
    assert!(start("no-such-agent").await.contains("No such file"));
    assert!(
        start("IPaddr2")
            .await
            .starts_with("heartbeat:IPaddr2 start: invalid configuration: ")
    );
}
