//! The result of `sanctum setup`: what was created, and the next steps.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::Path;

use api::view::SetupReport;
use serde::{Deserialize, Serialize};

use super::Role;
use crate::output;
use crate::unit::Unit;

/// The report of `sanctumd init`, which is also the JSON output of `sanctum setup`.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct Report {
    #[serde(flatten)]
    pub(super) setup: SetupReport,
    /// Addresses of the web console and API.
    #[serde(default)]
    console: Vec<SocketAddr>,
}

/// Renders the report and the next steps. `default_socket` is the socket that commands use without `--socket`, if it
/// exists.
pub(super) fn show(
    report: &Report,
    role: Role,
    unit: Option<&Unit>,
    default_socket: Option<&Path>,
) -> String {
    let mut text = created(&report.setup, role);
    let socket = api::quoted(&report.setup.socket);
    let export = format!("export SANCTUM_SOCKET={socket}");
    let mut sanctum = "sanctum".to_owned();
    let mut start = Vec::new();
    match unit {
        None => {
            let data_dir = api::quoted(&report.setup.data_dir);
            start.extend([format!("sanctumd run --data-dir {data_dir} &"), export]);
        }
        Some(unit) => {
            start.push(format!("systemctl enable --now {}", unit.name));
            // Another service on this host would receive the commands.
            if default_socket.is_some_and(|other| other != unit.socket) {
                match role {
                    // `sanctum branch` finds its own socket, so the other service can stay the default.
                    Role::Branch => sanctum = format!("sanctum --socket {socket}"),
                    _ => start.push(export),
                }
            }
        }
    }
    let administrator = match role {
        // The same name on two nodes would clash when they join.
        Role::Node => {
            "On one node of the cluster, create the first administrator (there is no default password):"
        }
        _ => "Create the first administrator (there is no default password):",
    };
    let mut steps = [
        step("Start the service:", &start),
        step(
            administrator,
            &[format!("{sanctum} user create admin --role administrator")],
        ),
        sign_in(&report.console, &sanctum),
        first_task(role),
    ];
    if role == Role::Node {
        steps[1..].rotate_right(1);
    }
    text.push_str("\nNext steps:\n");
    for (number, step) in (1..).zip(steps) {
        let _ = writeln!(text, "{number}. {step}");
    }
    text
}

fn created(report: &SetupReport, role: Role) -> String {
    let mut fields = Vec::new();
    if role == Role::San {
        let name = |text: &Option<String>| text.clone().unwrap_or_else(|| "none".to_owned());
        let portal = report
            .portal
            .map(|address| match address.ip().is_loopback() {
                true => format!("{address} (reachable only from this host)"),
                false => address.to_string(),
            });
        fields.extend([
            ("portal", name(&portal)),
            ("target", name(&report.target)),
            ("CHAP user", name(&report.user)),
        ]);
    }
    let secrets = report.secrets_file.display();
    fields.extend([
        ("secrets", format!("{secrets} (readable only by its owner)")),
        ("data", report.data_dir.display().to_string()),
    ]);
    let mut text = output::block(fields);
    for note in &report.notes {
        let _ = writeln!(text, "note: {note}");
    }
    text
}

/// An instruction, followed by its commands on separate lines.
fn step(instruction: &str, commands: &[String]) -> String {
    format!("{instruction}\n     {}", commands.join("\n     "))
}

/// The step that opens the web console.
fn sign_in(addresses: &[SocketAddr], sanctum: &str) -> String {
    let set = [format!("{sanctum} host set --console ADDRESS")];
    let reachable = addresses.iter().find(|address| !address.ip().is_loopback());
    let Some(address) = reachable.or_else(|| addresses.first()) else {
        return step("The web console is disabled. To enable it:", &set);
    };
    let authority = match address.ip().is_unspecified() {
        true => {
            let system = rustix::system::uname();
            format!("{}:{}", system.nodename().to_string_lossy(), address.port())
        }
        false => address.to_string(),
    };
    let open = format!(
        "Sign in to the web console at https://{authority}\n   \
         If the browser warns about the certificate, check its fingerprint with `{sanctum} host show`."
    );
    if reachable.is_some() {
        return open;
    }
    let loopback = "The web console listens only on loopback. To reach it from other hosts:";
    format!("{open}\n   {}", step(loopback, &set))
}

/// The step that starts the work of the role.
fn first_task(role: Role) -> String {
    let (instruction, command) = match role {
        Role::San => ("Check the service:", "sanctum status"),
        Role::Node => (
            "Create a token to add this host to a cluster:",
            "sanctum host token --for join",
        ),
        Role::Witness => (
            "Create a token to use this host as a cluster's witness:",
            "sanctum host token --for witness",
        ),
        Role::Branch => ("Check the branch cache:", "sanctum branch status"),
    };
    step(instruction, &[command.to_owned()])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(created: bool) -> Report {
        let setup = SetupReport {
            created,
            data_dir: "/var/lib/sanctum".into(),
            portal: Some(([127, 0, 0, 1], 3261).into()),
            target: Some("iqn.2026-11.local.sanctum:host-1f2e".to_owned()),
            user: Some("initiator".to_owned()),
            secrets_file: "/var/lib/sanctum/secrets/secrets.toml".into(),
            socket: "/var/lib/sanctum/api.sock".into(),
            notes: vec!["port 3260 is in use, so the portal uses port 3261".to_owned()],
        };
        let console = vec![([127, 0, 0, 1], 7260).into()];
        Report { setup, console }
    }

    #[test]
    fn ends_with_what_to_type() {
        insta::assert_snapshot!(show(&report(true), Role::San, None, None), @r"
        portal     127.0.0.1:3261 (reachable only from this host)
        target     iqn.2026-11.local.sanctum:host-1f2e
        CHAP user  initiator
        secrets    /var/lib/sanctum/secrets/secrets.toml (readable only by its owner)
        data       /var/lib/sanctum
        note: port 3260 is in use, so the portal uses port 3261

        Next steps:
        1. Start the service:
             sanctumd run --data-dir /var/lib/sanctum &
             export SANCTUM_SOCKET=/var/lib/sanctum/api.sock
        2. Create the first administrator (there is no default password):
             sanctum user create admin --role administrator
        3. Sign in to the web console at https://127.0.0.1:7260
           If the browser warns about the certificate, check its fingerprint with `sanctum host show`.
           The web console listens only on loopback. To reach it from other hosts:
             sanctum host set --console ADDRESS
        4. Check the service:
             sanctum status
        ");
    }

    #[test]
    fn the_console_step_prefers_an_address_that_other_hosts_can_reach() {
        let text = |addresses: &[&str]| {
            let addresses: Vec<_> = addresses.iter().map(|one| one.parse().unwrap()).collect();
            sign_in(&addresses, "sanctum")
        };
        let both = text(&["127.0.0.1:7260", "[fd00::1]:443"]);
        assert!(both.contains("https://[fd00::1]:443\n"), "{both}");
        assert!(!both.contains("loopback"), "{both}");
        let any = text(&["0.0.0.0:7260"]);
        assert!(any.contains(":7260\n") && !any.contains("0.0.0.0"), "{any}");
        assert!(text(&[]).contains("disabled"));
    }

    #[test]
    fn what_to_type_can_be_pasted() {
        let mut odd = report(true);
        odd.setup.data_dir = "/srv/my disks".into();
        odd.setup.socket = "/srv/my disks/api.sock".into();
        let text = show(&odd, Role::San, None, None);
        assert!(
            text.contains("sanctumd run --data-dir '/srv/my disks' &"),
            "{text}"
        );
        assert!(
            text.contains("SANCTUM_SOCKET='/srv/my disks/api.sock'\n"),
            "{text}"
        );
    }

    #[test]
    fn a_node_has_no_portal_and_next_makes_a_token() {
        let text = show(&report(true), Role::Node, None, None);
        assert!(text.starts_with("secrets "), "{text}");
        assert!(
            text.contains("  sanctum host token --for join\n3. On one node"),
            "{text}"
        );
    }

    #[test]
    fn a_second_run_prints_the_same() {
        assert_eq!(
            show(&report(true), Role::San, None, None),
            show(&report(false), Role::San, None, None)
        );
    }
}
