//! The commands that connect an initiator to a target.

use std::net::SocketAddr;

use api::config::Target;
use api::lun::{Connection, ConnectionQuery};
use api::{Result, Secret};
use changes::Admin;
use user_text::shell::{posix, powershell};

/// Stands for an address that the service cannot know.
const SOME_ADDRESS: &str = "SAN_ADDRESS";

pub(super) fn commands(
    admin: &Admin,
    target: &Target,
    query: &ConnectionQuery,
    secret: Option<&Secret>,
) -> Result<Connection> {
    let (portals, warnings) =
        portals(admin, target, query.host.as_deref().unwrap_or(SOME_ADDRESS))?;
    let first = portals
        .first()
        .cloned()
        .unwrap_or_else(|| format!("{SOME_ADDRESS}:3260"));
    let chap = query
        .user
        .as_deref()
        .map(|user| (user, secret.map_or("THE SECRET", Secret::expose)));
    // Sanctum's initiator prompts for the secret.
    let mut sanctum = format!("sanctum initiator connect {}", posix(&target.name));
    let all = [&first].into_iter().chain(portals.iter().skip(1));
    sanctum.extend(all.map(|portal| format!(" --portal {}", posix(portal))));
    sanctum += &format!(" --lun {}", query.lun);
    sanctum.extend(chap.map(|(user, _)| format!(" --chap-user {}", posix(user))));
    let [linux, windows, esxi] =
        [linux, windows, esxi].map(|system| system(&target.name, &first, chap));
    Ok(Connection {
        portals,
        warnings,
        linux,
        windows,
        esxi,
        sanctum: vec![sanctum],
    })
}

/// The usable portals, and anything that would keep an initiator from connecting.
fn portals(admin: &Admin, target: &Target, host: &str) -> Result<(Vec<String>, Vec<String>)> {
    let document = &admin.current()?.document;
    let live = admin.san().portals();
    let mut warnings = Vec::new();
    let usable = document.iscsi.portals.iter().filter(|portal| {
        portal.drain.is_none()
            && target.answers_on(&portal.name)
            && live.iter().any(|it| it.name == portal.name && it.listening)
    });
    let addresses =
        usable.map(|portal| portal.advertise.unwrap_or_else(|| portal.socket_address()));
    let (local, mut addresses): (Vec<SocketAddr>, Vec<_>) =
        addresses.partition(|address| address.ip().is_loopback());
    if addresses.is_empty() {
        let fault = match local.is_empty() {
            true => "no portal is listening for this target, so initiators cannot connect",
            false => "the target's only portals are on loopback, so other hosts cannot connect",
        };
        warnings.push(format!(
            "{fault}. Add a portal with `sanctum portal create storage ADDRESS`"
        ));
        if document.service.role != settings::Role::San {
            warnings.push("this host is not set up as a SAN; to use a SAN, run the command there or add --on HOST".to_owned());
        }
        addresses = local;
    }
    let show = |address: &SocketAddr| match address.ip().is_unspecified() {
        true => format!("{host}:{}", address.port()),
        false => address.to_string(),
    };
    let portals = Vec::from_iter(addresses.iter().map(show));
    if portals
        .first()
        .is_none_or(|portal| portal.starts_with(SOME_ADDRESS))
    {
        warnings.push(format!(
            "replace {SOME_ADDRESS} in the commands with an IP address of the SAN"
        ));
    }
    let discovery = document.iscsi.discovery.as_ref();
    if discovery.is_some_and(|it| !it.accounts.is_empty()) {
        warnings.push("discovery requires CHAP, which these commands do not configure; see `sanctum discovery show`".to_owned());
    }
    Ok((portals, warnings))
}

/// A CHAP user and its secret.
type Chap<'a> = Option<(&'a str, &'a str)>;

fn linux(target: &str, portal: &str, chap: Chap<'_>) -> Vec<String> {
    // Without a portal, the commands apply to all portals that discovery found.
    let node = format!("iscsiadm -m node -T {}", posix(target));
    let set =
        |name: &str, value: &str| format!("{node} -o update -n node.{name} -v {}", posix(value));
    let mut lines = vec![format!(
        "iscsiadm -m discovery -t sendtargets -p {}",
        posix(portal)
    )];
    if let Some((user, secret)) = chap {
        lines.push(set("session.auth.authmethod", "CHAP"));
        lines.push(set("session.auth.username", user));
        lines.push(set("session.auth.password", secret));
    }
    lines.extend([set("startup", "automatic"), format!("{node} --login")]);
    lines
}

fn windows(target: &str, portal: &str, chap: Chap<'_>) -> Vec<String> {
    let (address, port) = portal.rsplit_once(':').unwrap_or_default();
    let address = powershell(address.trim_matches(['[', ']']));
    let target = powershell(target);
    let chap = chap.map(|(user, secret)| {
        format!(
            " -AuthenticationType ONEWAYCHAP -ChapUsername {} -ChapSecret {}",
            powershell(user),
            powershell(secret)
        )
    });
    vec![
        "Start-Service msiscsi; Set-Service msiscsi -StartupType Automatic".to_owned(),
        format!(
            "New-IscsiTargetPortal -TargetPortalAddress {address} -TargetPortalPortNumber {port}"
        ),
        format!(
            "Connect-IscsiTarget -NodeAddress {target} -IsPersistent $true{}",
            chap.unwrap_or_default()
        ),
    ]
}

fn esxi(target: &str, portal: &str, chap: Chap<'_>) -> Vec<String> {
    let mut lines = vec![
        "esxcli iscsi software set --enabled=true".to_owned(),
        "A=$(esxcli iscsi adapter list | awk '/iscsi_vmk/ {print $1}')".to_owned(),
    ];
    lines.extend(chap.map(|(user, secret)| {
        let account = format!("--authname={} --secret={}", posix(user), posix(secret));
        format!("esxcli iscsi adapter auth chap set --adapter=$A --direction=uni --level=preferred {account}")
    }));
    let (portal, target) = (posix(portal), posix(target));
    lines.push(format!("esxcli iscsi adapter discovery statictarget add --adapter=$A --address={portal} --name={target}"));
    lines.push("esxcli storage core adapter rescan --adapter=$A".to_owned());
    lines
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_user_name_and_an_ipv6_portal_stay_one_word() {
        let lines =
            super::linux("iqn.2026-01.a:b", "[fd77::1]:3260", Some(("a'; id", "s"))).join("\n");
        assert!(
            lines.contains("-p '[fd77::1]:3260'") && lines.contains(r"username -v 'a'\''; id'"),
            "{lines}"
        );
        let lines = super::windows(
            "iqn.2026-01.a:b",
            "[fd77::1]:3260",
            Some(("o’neil'; calc; ‘", "s")),
        )
        .join("\n");
        assert!(
            lines.contains("-ChapUsername 'o’’neil''; calc; ‘‘' ")
                && lines.contains("Address 'fd77::1'"),
            "{lines}"
        );
    }
}
