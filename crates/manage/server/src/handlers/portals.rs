//! `/portals`

use api::config::{Drain, Portal};
use api::request::PortalChange;
use api::view::{Applied, PortalView};
use api::{Result, problem};
use changes::{Admin, By, unused};
use settings::Document;

use super::{fields, named};
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::portals(), list)
        .on(op::add_portal(), add)
        .on(op::change_portal(), change)
        .on(op::remove_portal(), remove)
        .on(op::drain_portal(), drain)
        .on(op::resume_portal(), resume)
}

async fn list(admin: Admin) -> Result<Vec<PortalView>> {
    let live = admin.san().portals();
    let document = &admin.current()?.document;
    let views = document.iscsi.portals.iter().map(|portal| {
        let live = live.iter().find(|live| live.name == portal.name);
        PortalView {
            portal: portal.clone(),
            listening: live.is_some_and(|live| live.listening),
            connections: live.map_or(0, |live| live.connections),
        }
    });
    Ok(views.collect())
}

async fn add(admin: Admin, by: By, portal: Portal) -> Result<Applied> {
    let what = format!(
        "create portal {} on {}",
        portal.name,
        portal.socket_address()
    );
    let changed = admin.edit(by, what, |document| {
        let portals = &document.iscsi.portals;
        let taken = portals.iter().any(|other| other.name == portal.name);
        unused(taken, "portal", &portal.name)?;
        document.iscsi.portals.push(portal);
        Ok(())
    });
    Ok(changed.await?.applied())
}

async fn change(admin: Admin, name: String, by: By, to: PortalChange) -> Result<Applied> {
    let advertise = to.advertise.as_deref();
    let advertise = advertise.map(|text| match user_text::trim(text) {
        "" => Ok(None),
        text => user_text::address::socket(text, 3260).map(Some),
    });
    let advertise = advertise.transpose().map_err(|reason| {
        problem!(InvalidRequest, "invalid advertised address: {reason}")
            .next("give an address such as 192.0.2.1:3260")
    })?;
    let what = match (to.enabled, to.address, advertise) {
        (Some(true), None, None) => format!("enable portal {name}"),
        (Some(false), None, None) => format!("disable portal {name}"),
        _ => format!("change portal {name}: {}", fields(&to)),
    };
    let changed = admin.edit(by, what, move |document| {
        let portal = find(document, &name)?;
        portal.enabled = to.enabled.unwrap_or(portal.enabled);
        portal.advertise = advertise.unwrap_or(portal.advertise);
        if let Some(address) = to.address {
            (portal.address, portal.port) = (address.ip(), address.port());
        }
        Ok(())
    });
    Ok(changed.await?.applied())
}

async fn drain(admin: Admin, name: String, by: By, drain: Drain) -> Result<Applied> {
    let to = drain.to.map_or_else(String::new, |to| format!(" to {to}"));
    let what = format!("drain portal {name}{to}");
    set_drain(&admin, by, what, name, Some(drain)).await
}

async fn resume(admin: Admin, name: String, by: By) -> Result<Applied> {
    let what = format!("resume portal {name}");
    set_drain(&admin, by, what, name, None).await
}

async fn set_drain(
    admin: &Admin,
    by: By,
    what: String,
    name: String,
    drain: Option<Drain>,
) -> Result<Applied> {
    let changed = admin.edit(by, what, move |document| {
        find(document, &name)?.drain = drain;
        Ok(())
    });
    Ok(changed.await?.applied())
}

async fn remove(admin: Admin, name: String, by: By) -> Result<Applied> {
    let what = format!("delete portal {name}");
    let changed = admin.edit(by, what, move |document| {
        let group = find(document, &name)?.group;
        if let Some(user) = named_by(document, &name).or_else(|| rests_on(document, &name, group)) {
            return Err(problem!(InUse, "cannot delete portal {name}: {user}")
                .next("remove that reference first; see `sanctum target show TARGET`"));
        }
        document.iscsi.portals.retain(|portal| portal.name != name);
        Ok(())
    });
    Ok(changed.await?.applied())
}

fn find<'a>(document: &'a mut Document, name: &str) -> Result<&'a mut Portal> {
    let mut portals = document.iscsi.portals.iter_mut();
    let found = portals.find(|portal| portal.name == name);
    named(found, "portal", &format!("portal {name}"))
}

/// What says how a portal's group is to be used, where no other portal has that group.
fn rests_on(document: &Document, name: &str, group: u16) -> Option<String> {
    let mut others = document.iscsi.portals.iter();
    if others.any(|other| other.group == group && other.name != name) {
        return None;
    }
    let mut targets = document.iscsi.targets.iter();
    let target = targets.find(|target| target.groups.iter().any(|said| said.tag == group))?;
    let name = &target.name;
    Some(format!(
        "target {name} has an ALUA state for its portal group (reset it with `sanctum target alua {name} {group} \
         active-optimized`)"
    ))
}

/// What names a portal.
fn named_by(document: &Document, name: &str) -> Option<String> {
    document.iscsi.targets.iter().find_map(|target| {
        let redirects = target.redirects.iter();
        let redirected = redirects.filter_map(|redirect| redirect.portal.as_ref());
        let mut used = target.portals.iter().chain(redirected);
        if used.any(|portal| portal == name) {
            return Some(format!("target {} uses it", target.name));
        }
        let rule = target
            .access
            .iter()
            .position(|rule| rule.portal.as_deref() == Some(name))?;
        Some(format!(
            "access rule {} of target {} uses it",
            rule + 1,
            target.name
        ))
    })
}
