//! Mending: what is to be done as data, a preview of it, and doing it.
//!
//! A [`Fix`] is what a rule proposes. A [`Plan`] is the steps it comes to on this host: files with
//! their text before and after, and commands, each with what undoes it. The preview prints exactly
//! these steps, and [`Plan::apply`] does exactly these steps.

mod apply;
mod kept;
mod plan;

use serde::{Deserialize, Serialize};

use crate::wishes::Protocol;

pub use apply::{Applied, Failed};
pub use plan::{Plan, PlanError, Step};

/// Something that can be mended from here.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "kebab-case", tag = "kind")]
pub enum Fix {
    /// A kernel setting: set now, and at each boot.
    Sysctl {
        /// Name with dots, below `/proc/sys`.
        key: String,
        /// New value.
        value: String,
    },
    /// The MTU of an own interface, until the next boot.
    InterfaceMtu {
        /// Interface.
        interface: String,
        /// New value.
        mtu: u32,
        /// Value it has.
        was: u32,
    },
    /// A port, or several, are let in by the kernel's own rules.
    Nftables {
        /// Address family of the table.
        family: String,
        /// Table.
        table: String,
        /// Chain that blocks.
        chain: String,
        /// Port.
        port: u16,
        /// The last port, where there are several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<u16>,
        /// TCP unless it is said.
        #[serde(default, skip_serializing_if = "Protocol::is_tcp")]
        protocol: Protocol,
        /// Only from these networks; empty: from anywhere.
        from: Vec<String>,
    },
    /// A port, or several, are let in by firewalld.
    Firewalld {
        /// Zone.
        zone: String,
        /// Port.
        port: u16,
        /// The last port, where there are several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<u16>,
        /// TCP unless it is said.
        #[serde(default, skip_serializing_if = "Protocol::is_tcp")]
        protocol: Protocol,
    },
    /// A port, or several, are let in by ufw.
    Ufw {
        /// Port.
        port: u16,
        /// The last port, where there are several.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        to: Option<u16>,
        /// TCP unless it is said.
        #[serde(default, skip_serializing_if = "Protocol::is_tcp")]
        protocol: Protocol,
        /// Only from these networks; empty: from anywhere.
        from: Vec<String>,
    },
}

impl Fix {
    /// The same for all ports up to another one.
    #[must_use]
    pub(crate) fn up_to(mut self, last: u16) -> Self {
        if let Self::Nftables { to, .. } | Self::Firewalld { to, .. } | Self::Ufw { to, .. } =
            &mut self
        {
            *to = Some(last);
        }
        self
    }

    /// The command that does it by hand.
    pub fn command(&self) -> String {
        match self {
            Self::Sysctl { key, value } => format!("sysctl -w {key}={}", quoted(value)),
            Self::InterfaceMtu { interface, mtu, .. } => {
                format!("ip link set dev {} mtu {mtu}", quoted(interface))
            }
            Self::Nftables { .. } | Self::Firewalld { .. } | Self::Ufw { .. } => {
                let lines = self.commands().into_iter().map(|words| joined(&words));
                lines.collect::<Vec<_>>().join("; ")
            }
        }
    }

    /// The commands that do it now; empty for what is done by writing files.
    pub(crate) fn commands(&self) -> Vec<Vec<String>> {
        match self {
            Self::Sysctl { .. } => Vec::new(),
            Self::InterfaceMtu { interface, mtu, .. } => vec![words(&[
                "ip",
                "link",
                "set",
                "dev",
                interface,
                "mtu",
                &mtu.to_string(),
            ])],
            Self::Nftables {
                family,
                table,
                chain,
                ..
            } => self
                .nft_rules()
                .into_iter()
                .map(|rule| {
                    let mut line = words(&["nft", "insert", "rule", family, table, chain]);
                    line.extend(rule.split(' ').map(str::to_owned));
                    line
                })
                .collect(),
            Self::Firewalld {
                zone,
                port,
                to,
                protocol,
            } => {
                let zone = format!("--zone={zone}");
                let open = format!("--add-port={}/{}", ports(*port, *to, '-'), protocol.name());
                vec![
                    words(&["firewall-cmd", "--permanent", &zone, &open]),
                    words(&["firewall-cmd", &zone, &open]),
                ]
            }
            Self::Ufw {
                port,
                to,
                protocol,
                from,
            } => {
                let (port, protocol) = (ports(*port, *to, ':'), protocol.name());
                if from.is_empty() {
                    return vec![words(&["ufw", "allow", &format!("{port}/{protocol}")])];
                }
                let from = from.iter().map(|net| {
                    words(&[
                        "ufw", "allow", "proto", protocol, "from", net, "to", "any", "port", &port,
                    ])
                });
                from.collect()
            }
        }
    }

    /// The rules that are put at the head of the chain, one for each network.
    pub(crate) fn nft_rules(&self) -> Vec<String> {
        let Self::Nftables {
            port,
            to,
            protocol,
            from,
            ..
        } = self
        else {
            return Vec::new();
        };
        let port = ports(*port, *to, '-');
        let let_in = format!("{} dport {port} accept comment sanctum", protocol.name());
        if from.is_empty() {
            return vec![let_in];
        }
        let of = |net: &String| {
            let family = if net.contains(':') { "ip6" } else { "ip" };
            format!("{family} saddr {net} {let_in}")
        };
        from.iter().map(of).collect()
    }
}

/// A port, or the first and the last of several, with what a program wants between them.
pub(crate) fn ports(port: u16, to: Option<u16>, between: char) -> String {
    to.map_or_else(|| port.to_string(), |to| format!("{port}{between}{to}"))
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(|word| (*word).to_owned()).collect()
}

/// A command line as a shell takes it.
pub(crate) fn joined(words: &[String]) -> String {
    let words: Vec<String> = words.iter().map(|word| quoted(word)).collect();
    words.join(" ")
}

pub(crate) fn quoted(word: &str) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || "-_./:=@,+%".contains(c);
    if !word.is_empty() && word.chars().all(plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}
