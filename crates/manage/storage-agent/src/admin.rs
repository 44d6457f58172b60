//! The agent's connection to Ceph, as its administrator.

use std::io::ErrorKind;

use api::{Code, Problem, Result};
use ceph::{Client, Daemon};
use cluster::storage::Host;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cannot;
use crate::home::Home;

/// The monitors pass these on to the manager. librados's own call to a manager corrupts memory after a timeout.
const FOR_MANAGER: [&str; 3] = ["pg dump", "osd ok-to-stop", "osd safe-to-destroy"];

/// Connects on first use.
#[derive(Debug)]
pub(crate) struct Admin {
    home: Home,
    client: Mutex<Option<Client>>,
}

/// The elements of a JSON array.
pub(crate) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// The entry of an OSD in the output of `osd dump`.
pub(crate) fn osd(map: &Value, number: u32) -> Option<&Value> {
    list(&map["osds"]).iter().find(|osd| osd["osd"] == number)
}

pub(crate) fn is_up(map: &Value, number: u32) -> bool {
    osd(map, number).is_some_and(|osd| osd["up"] == 1)
}

/// Whether Ceph keeps the OSDs of a host down.
pub(crate) fn is_flagged(map: &Value, host: &Host) -> bool {
    list(&map["crush_node_flags"][host.label()]).contains(&json!("noup"))
}

impl Admin {
    pub(crate) const fn new(home: Home) -> Self {
        Self {
            home,
            client: Mutex::new(None),
        }
    }

    fn connect(&self) -> Result<Client> {
        let connect = |key| Client::connect(self.home.at("ceph.conf").as_ref(), "admin", key);
        let previous = self.home.load()?.map(|setup| setup.keys.previous_admin);
        let connected = match connect(None) {
            Err(ceph::Error::Authentication { .. }) => {
                connect(previous.as_ref().map(|key| key.expose().as_bytes()))
            }
            connected => connected,
        };
        connected.map_err(|error| Problem::new(Code::TimedOut, error.to_string()))
    }

    pub(crate) fn disconnect(&self) {
        self.client.lock().take();
    }

    /// Ceph's "not yet" has the code [`Code::Busy`].
    pub(crate) fn send(
        &self,
        to: Daemon,
        prefix: &str,
        mut arguments: Value,
        input: Vec<u8>,
    ) -> Result<Vec<u8>> {
        let known = self.client.lock().clone();
        let client = match known {
            Some(client) => client,
            None => {
                let client = self.connect()?;
                self.client.lock().get_or_insert(client).clone()
            }
        };
        arguments["prefix"] = prefix.into();
        let is_monitor = !FOR_MANAGER.contains(&prefix);
        client
            .administer(to, arguments.to_string(), input)
            .map_err(|error| {
                let code = match error.kind() {
                    ErrorKind::ResourceBusy | ErrorKind::WouldBlock => Code::Busy,
                    // The client's ticket or its list of monitors may be outdated.
                    ErrorKind::TimedOut | ErrorKind::PermissionDenied if is_monitor => {
                        self.disconnect();
                        Code::TimedOut
                    }
                    _ => Code::Refused,
                };
                Problem::new(code, format!("`ceph {prefix}` failed: {error}"))
            })
    }

    /// Runs a monitor command.
    pub(crate) fn run(&self, prefix: &str, arguments: Value) -> Result<String> {
        tracing::info!(%arguments, "ceph {prefix}");
        Ok(
            String::from_utf8_lossy(&self.send(Daemon::Monitor, prefix, arguments, Vec::new())?)
                .into_owned(),
        )
    }

    /// Reads from a monitor.
    pub(crate) fn read(&self, prefix: &str) -> Result<Value> {
        let mut text = String::from_utf8_lossy(&self.send(
            Daemon::Monitor,
            prefix,
            json!({"format": "json"}),
            Vec::new(),
        )?)
        .into_owned();
        for number in ["\":inf", "\":-inf", "\":nan", "\":-nan"] {
            text = text.replace(number, "\":null");
        }
        serde_json::from_str(&text).map_err(cannot(format!("parse the output of `ceph {prefix}`")))
    }

    /// The OSDs of a placement group according to the current map.
    pub(crate) fn placement(&self, group: &str) -> Result<Value> {
        let reply = self.send(
            Daemon::Monitor,
            "pg map",
            json!({"pgid": group, "format": "json"}),
            Vec::new(),
        )?;
        serde_json::from_slice(&reply).map_err(cannot("parse the output of `ceph pg map`"))
    }
}

pub(crate) fn in_quorum(status: &Value, host: &Host) -> bool {
    list(&status["quorum_names"]).contains(&json!(host.label()))
}
