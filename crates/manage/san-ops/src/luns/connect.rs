//! The result of `sanctum lun create`: the new LUN, and the commands that connect an initiator to it.

use std::net::SocketAddr;

use api::{Place, Secret};
use serde_json::json;

use super::create::Plan;
use crate::cli::Context;
use crate::commands::listed;
use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::shell::{posix, powershell};
use crate::size;

/// Stands for an address that this command cannot know.
const SOME_ADDRESS: &str = "SAN_ADDRESS";

/// The portals through which initiators reach a target, as `HOST:PORT`.
#[derive(Debug)]
pub(super) struct Route(Vec<String>);

impl Route {
    /// Finds the usable portals, and warns of anything that would keep an initiator from connecting.
    pub(super) async fn find(context: &Context, plan: &mut Plan) -> Result<Self, Failure> {
        let views = context.client.portals().await?;
        let usable = views
            .iter()
            .filter(|view| view.listening)
            .map(|view| &view.portal);
        let usable =
            usable.filter(|portal| portal.drain.is_none() && plan.target.answers_on(&portal.name));
        let addresses =
            usable.map(|portal| portal.advertise.unwrap_or_else(|| portal.socket_address()));
        let (local, mut addresses): (Vec<SocketAddr>, Vec<SocketAddr>) =
            addresses.partition(|address| address.ip().is_loopback());
        if addresses.is_empty() {
            let fault = match local.is_empty() {
                true => "no portal is listening for this target, so initiators cannot connect",
                false => "the target's only portals are on loopback, so other hosts cannot connect",
            };
            plan.warn(format!(
                "{fault}. Add a portal with `sanctum portal create storage ADDRESS`"
            ));
            if context.client.status().await?.role != api::view::ServiceRole::San {
                plan.warn("this host is not set up as a SAN; to use a SAN, run the command there or add --on HOST".to_owned());
            }
            addresses = local;
        }
        let host = match context.client.place() {
            Place::Host(address) => address
                .rsplit_once(':')
                .map_or(address.as_str(), |(host, _)| host),
            Place::Socket(_) => SOME_ADDRESS,
        };
        let portals = addresses
            .iter()
            .map(|address| match address.ip().is_unspecified() {
                true => format!("{host}:{}", address.port()),
                false => address.to_string(),
            });
        let route = Self(portals.collect());
        if route.first().starts_with(SOME_ADDRESS) {
            plan.warn(format!(
                "replace {SOME_ADDRESS} in the commands with an IP address of the SAN"
            ));
        }
        if !context.client.discovery().await?.accounts.is_empty() {
            let fault = "discovery requires CHAP, which these commands do not configure";
            plan.warn(format!("{fault}; see `sanctum discovery show`"));
        }
        Ok(route)
    }

    fn first(&self) -> String {
        self.0
            .first()
            .cloned()
            .unwrap_or_else(|| format!("{SOME_ADDRESS}:3260"))
    }
}

/// The generated secret, or a placeholder.
fn secret(plan: &Plan) -> &str {
    plan.secret.as_ref().map_or("THE SECRET", Secret::expose)
}

fn linux(plan: &Plan, route: &Route) -> Vec<String> {
    let portal = posix(&route.first());
    // Without a portal, the commands apply to all portals that discovery found.
    let node = format!("iscsiadm -m node -T {}", posix(&plan.target.name));
    let set =
        |name: &str, value: &str| format!("{node} -o update -n node.{name} -v {}", posix(value));
    let mut lines = vec![format!("iscsiadm -m discovery -t sendtargets -p {portal}")];
    if let Some(user) = &plan.user {
        lines.push(set("session.auth.authmethod", "CHAP"));
        lines.push(set("session.auth.username", user));
        lines.push(set("session.auth.password", secret(plan)));
    }
    lines.extend([set("startup", "automatic"), format!("{node} --login")]);
    lines
}

fn windows(plan: &Plan, route: &Route) -> Vec<String> {
    let portal = route.first();
    let (address, port) = portal.rsplit_once(':').unwrap_or_default();
    let address = powershell(address.trim_matches(['[', ']']));
    let chap = plan.user.as_deref().map(|user| {
        let (user, secret) = (powershell(user), powershell(secret(plan)));
        format!(" -AuthenticationType ONEWAYCHAP -ChapUsername {user} -ChapSecret {secret}")
    });
    let (target, chap) = (powershell(&plan.target.name), chap.unwrap_or_default());
    vec![
        "Start-Service msiscsi; Set-Service msiscsi -StartupType Automatic".to_owned(),
        format!(
            "New-IscsiTargetPortal -TargetPortalAddress {address} -TargetPortalPortNumber {port}"
        ),
        format!("Connect-IscsiTarget -NodeAddress {target} -IsPersistent $true{chap}"),
    ]
}

/// Sanctum's initiator prompts for the secret.
fn sanctum(plan: &Plan, route: &Route) -> Vec<String> {
    let mut line = format!(
        "sanctum initiator connect {} --portal {}",
        posix(&plan.target.name),
        posix(&route.first())
    );
    line.extend(
        route
            .0
            .iter()
            .skip(1)
            .map(|portal| format!(" --portal {}", posix(portal))),
    );
    line.push_str(&format!(" --lun {}", plan.lun));
    line.extend(
        plan.user
            .as_deref()
            .map(|user| format!(" --chap-user {}", posix(user))),
    );
    vec![line]
}

pub(super) fn show(output: Output, plan: &Plan, route: &Route) -> Result<(), Failure> {
    let (linux, windows, sanctum) = (
        linux(plan, route),
        windows(plan, route),
        sanctum(plan, route),
    );
    let networks: Vec<String> = plan.networks.iter().map(ToString::to_string).collect();
    if output.format == Format::Json {
        let result = json!({
            "target": plan.target.name, "lun": plan.lun, "device": plan.device, "size": plan.size,
            "portals": route.0, "initiators": plan.initiators, "networks": networks,
            "chap_user": plan.user, "chap_secret": plan.secret, "warnings": plan.warnings,
            "commands": { "linux": linux, "windows": windows, "sanctum": sanctum },
        });
        return output.one(&result, Vec::new());
    }
    let mut fields = vec![
        ("target", plan.target.name.clone()),
        ("LUN", plan.lun.to_string()),
        (
            "device",
            format!("{} ({})", plan.device, size::show(plan.size)),
        ),
        ("portals", listed(&route.0, "none")),
        ("initiators", plan.initiators.join("\n")),
        ("networks", listed(&networks, "any")),
        (
            "CHAP user",
            plan.user.clone().unwrap_or_else(|| "none".to_owned()),
        ),
    ];
    if let Some(secret) = &plan.secret {
        fields.push((
            "CHAP secret",
            format!("{} (save it now; it is not shown again)", secret.expose()),
        ));
    }
    if plan.user.is_some() && plan.secret.is_none() {
        let note = "not shown; put it in place of THE SECRET below";
        fields.push(("CHAP secret", note.to_owned()));
    }
    let mut text = format!("LUN created\n\n{}", output::block(fields));
    for (title, lines) in [
        ("Linux (open-iscsi)", linux),
        ("Windows (PowerShell)", windows),
        ("a Sanctum host", sanctum),
    ] {
        text.push_str(&format!(
            "\nConnect from {title}:\n  {}\n",
            lines.join("\n  ")
        ));
    }
    output::text(&output::plain(&text))?;
    for warning in &plan.warnings {
        eprintln!("\nwarning: {}", output::plain(warning));
    }
    Ok(())
}
