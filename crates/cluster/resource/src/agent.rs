//! OCF resource agents, as Debian's resource-agents package ships them.
//!
//! An agent is a program that is run for each action, with everything it has to know in its environment
//! (Resource Agent API 1.1). Some call Pacemaker's tools; `tools.sh` answers in their place. It
//! lies first in their `PATH`, and under `HA_SBIN_DIR`.
//!
//! Roles run on one node at a time, so agents are started, watched and stopped, and never promoted.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::Duration;

use atomic_file::AtomicFile;
use tokio::time::timeout;

use crate::host::Shared;
use crate::{Orders, Trouble, limits, log, trusted};

const ROOT: &str = "/usr/lib/ocf";
const PACKAGE: &str = "resource-agents";

/// What the shim is called as.
const TOOLS: [&str; 5] = [
    "crm_attribute",
    "crm_master",
    "crm_node",
    "crm_resource",
    "attrd_updater",
];

/// What some agents look for beside them.
const NEIGHBOURS: [&str; 1] = ["sm-notify"];

/// Exit codes of an agent.
const SUCCESS: i32 = 0;
const NOT_RUNNING: i32 = 7;
const PROMOTED: i32 = 8;
const DEGRADED: i32 = 190;
const DEGRADED_PROMOTED: i32 = 191;

/// Before the words that an agent has for people.
const REASON: &str = "ocf-exit-reason:";

/// Puts the tools where agents find them.
pub(crate) fn install(directory: &Path) -> io::Result<()> {
    let shim = tools(directory);
    fs::create_dir_all(&shim)?;
    fs::create_dir_all(state(directory))?;
    for name in TOOLS {
        // An earlier one may be running.
        let file = AtomicFile::new(shim.join(name)).mode(0o755).no_sync();
        file.write(include_bytes!("agent/tools.sh"))?;
    }
    for name in NEIGHBOURS {
        let made = symlink(Path::new("/usr/sbin").join(name), shim.join(name));
        if let Err(error) = made
            && error.kind() != io::ErrorKind::AlreadyExists
        {
            return Err(error);
        }
    }
    Ok(())
}

fn tools(directory: &Path) -> PathBuf {
    directory.join("tools")
}

/// Where agents note that they have started something.
fn state(directory: &Path) -> PathBuf {
    directory.join("agents")
}

/// An agent with its parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Agent<'a> {
    pub(crate) orders: &'a Orders,
    pub(crate) provider: &'a str,
    pub(crate) agent: &'a str,
    pub(crate) parameters: &'a BTreeMap<String, String>,
}

impl Agent<'_> {
    /// Starts it, and asks whether it runs.
    pub(crate) async fn start(self, host: &Shared) -> Result<(), Trouble> {
        let patience = self.orders.patience;
        self.must(host, "start", patience).await?;
        self.look(host).await
    }

    /// Stops it. What it has left is ended by force.
    pub(crate) async fn stop(self, host: &Shared) -> Result<(), Trouble> {
        self.end(host, self.orders.patience).await
    }

    /// Ends its processes, and then has it clear away what is no process.
    pub(crate) async fn kill(self, host: &Shared) -> Result<(), Trouble> {
        host.family(&self.orders.place).kill().await?;
        self.end(host, limits::AGENT_KILL_TIME).await
    }

    async fn end(self, host: &Shared, bound: Duration) -> Result<(), Trouble> {
        let place = &self.orders.place;
        let ran = host.records.get(place).is_some_and(|record| record.runs);
        match self.must(host, "stop", bound).await {
            // Whoever lacks what it needs to stop could not start either.
            Err(trouble) if trouble.lasting() && !ran => {}
            stopped => stopped?,
        }
        host.family(place).kill().await
    }

    /// Asks it whether it runs.
    pub(crate) async fn look(self, host: &Shared) -> Result<(), Trouble> {
        self.must(host, "monitor", self.orders.patience).await
    }

    /// Runs an action that has to succeed.
    async fn must(
        self,
        host: &Shared,
        action: &'static str,
        bound: Duration,
    ) -> Result<(), Trouble> {
        let program = Path::new(ROOT)
            .join("resource.d")
            .join(self.provider)
            .join(self.agent);
        if !Path::new(ROOT).is_dir() {
            return Err(Trouble::Missing {
                tool: "the OCF resource agent collection",
                package: PACKAGE,
            });
        }
        trusted::program(&program)?;
        let place = &self.orders.place;
        let log = host.log(place);
        log::trim(&log);
        let before = log::size(&log);
        let mut command = host.family(place).command(&program);
        command
            .arg(action)
            .envs(self.environment(&host.directory, action, bound));
        let failed = |source| Trouble::Run {
            program: program.display().to_string(),
            source,
        };
        // A pipe would be closed under the programs that it has started.
        let file = log::open(&log).map_err(failed)?;
        command
            .stdout(file.try_clone().map_err(failed)?)
            .stderr(file);
        let child = tokio::process::Command::from(command)
            .spawn()
            .map_err(failed)?;
        let Ok(status) = timeout(bound, process::wait(child)).await else {
            return Err(Trouble::Late {
                what: format!("{}:{} {action}", self.provider, self.agent),
                bound,
            });
        };
        let code = status.map_err(failed)?.code().unwrap_or(1);
        let is_good = code == SUCCESS
            || action == "monitor" && [PROMOTED, DEGRADED, DEGRADED_PROMOTED].contains(&code);
        if is_good {
            return Ok(());
        }
        Err(Trouble::Agent {
            agent: format!("{}:{}", self.provider, self.agent),
            action,
            code,
            meaning: meaning(code),
            said: reason(&log::tail(&log, before)),
        })
    }

    fn environment(self, directory: &Path, action: &str, bound: Duration) -> Vec<(String, String)> {
        let Orders {
            place, node, nodes, ..
        } = self.orders;
        let shim = tools(directory).display().to_string();
        // Regular looks have an interval; without one, agents take a look for the question whether they were
        // started by somebody else.
        let interval = if action == "monitor" { "10000" } else { "0" };
        let fixed = [
            ("PATH", format!("{shim}:{}", process::SYSTEM_PATH)),
            ("HA_SBIN_DIR", shim),
            ("HA_RSCTMP", state(directory).display().to_string()),
            ("OCF_ROOT", ROOT.to_owned()),
            ("OCF_RA_VERSION_MAJOR", "1".to_owned()),
            ("OCF_RA_VERSION_MINOR", "1".to_owned()),
            (
                "OCF_RESOURCE_INSTANCE",
                format!("{}.{}", place.role, place.resource),
            ),
            ("OCF_RESOURCE_TYPE", self.agent.to_owned()),
            ("OCF_RESOURCE_PROVIDER", self.provider.to_owned()),
            ("OCF_EXIT_REASON_PREFIX", REASON.to_owned()),
            ("OCF_RESKEY_crm_feature_set", FEATURES.to_owned()),
            ("OCF_RESKEY_CRM_meta_name", action.to_owned()),
            ("OCF_RESKEY_CRM_meta_on_node", node.clone()),
            ("OCF_RESKEY_CRM_meta_interval", interval.to_owned()),
            ("OCF_RESKEY_CRM_meta_timeout", bound.as_millis().to_string()),
            ("SANCTUM_NODE", node.clone()),
            ("SANCTUM_NODES", nodes.join(" ")),
        ];
        let own = self.parameters.iter();
        let own = own.map(|(name, value)| (format!("OCF_RESKEY_{name}"), value.clone()));
        fixed
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .chain(own)
            .collect()
    }
}

/// The version of Pacemaker's interface that agents are to expect: that of its release 2.1.5.
const FEATURES: &str = "3.16.2";

fn meaning(code: i32) -> &'static str {
    match code {
        2 => "invalid parameters",
        3 => "action not implemented",
        4 => "permission denied",
        5 => "required software is not installed on this node",
        6 => "invalid configuration",
        NOT_RUNNING => "not running",
        _ => "failed",
    }
}

/// What an agent has said for people, or else its last words.
fn reason(said: &str) -> String {
    let mut reasons = said.lines().filter_map(|line| line.split_once(REASON));
    let last = reasons
        .next_back()
        .map(|(_, reason)| reason.trim().to_owned());
    last.unwrap_or_else(|| log::words(said))
}
