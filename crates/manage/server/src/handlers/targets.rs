//! `/targets`

use api::Result;
use api::config::{PortalGroup, Target};
use api::request::{Page, TargetChange};
use api::view::{Applied, TargetView};
use changes::{Admin, By};
use settings::Document;

use super::{fresh, named};
use crate::paging::{Part, part};
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::targets(), list)
        .on(op::add_target(), add)
        .on(op::target(), show)
        .on(op::change_target(), change)
        .on(op::remove_target(), remove)
}

async fn list(admin: Admin, page: Page) -> Result<Part<TargetView>> {
    let sessions = admin.san().sessions();
    let document = &admin.current()?.document;
    let views = document.iscsi.targets.iter().map(|target| TargetView {
        target: target.clone(),
        sessions: sessions
            .iter()
            .filter(|session| session.target == target.name)
            .count(),
    });
    let name = |view: &TargetView| view.target.name.clone();
    Ok(part(views.collect(), &page, name))
}

async fn show(admin: Admin, name: String) -> Result<TargetView> {
    let mut document = admin.current()?.document.clone();
    let target = find(&mut document, &name)?.clone();
    let sessions = admin.san().sessions();
    let sessions = sessions
        .iter()
        .filter(|session| session.target == target.name)
        .count();
    Ok(TargetView { target, sessions })
}

async fn add(admin: Admin, by: By, mut target: Target) -> Result<Applied> {
    let rules: Result<Vec<_>, _> = target.access.iter().map(super::access::as_meant).collect();
    target.access = rules?.concat();
    let what = format!("create target {}", target.name);
    let changed = admin.edit(by, what, |document| {
        let targets = &document.iscsi.targets;
        fresh(
            targets.iter().any(|other| other.name == target.name),
            &format!("target {}", target.name),
            "choose another name, or change the target with `sanctum target set`",
        )?;
        document.iscsi.targets.push(target);
        Ok(())
    });
    Ok(changed.await?.applied())
}

async fn change(admin: Admin, name: String, by: By, to: TargetChange) -> Result<Applied> {
    let what = format!("change target {name}: {}", super::fields(&to));
    let changed = admin.edit(by, what, move |document| {
        if let Some(PortalGroup { tag, .. }) = to.group {
            let mut portals = document.iscsi.portals.iter();
            let found = portals.find(|portal| portal.group == tag);
            named(found, "portal", &format!("portal group {tag}"))?;
        }
        to.apply_to(find(document, &name)?);
        Ok(())
    });
    Ok(changed.await?.applied())
}

async fn remove(admin: Admin, name: String, by: By) -> Result<Applied> {
    let what = format!("delete target {name}");
    let changed = admin.edit(by, what, move |document| {
        let name = find(document, &name)?.name.clone();
        document.iscsi.targets.retain(|target| target.name != name);
        Ok(())
    });
    Ok(changed.await?.applied())
}

/// A target by its name; iSCSI names compare in lower case.
pub(super) fn find<'a>(document: &'a mut Document, name: &str) -> Result<&'a mut Target> {
    let lower = user_text::trim(name).to_lowercase();
    let mut targets = document.iscsi.targets.iter_mut();
    let found = targets.find(|target| target.name == lower);
    named(found, "target", &format!("target {name}"))
}

#[cfg(test)]
mod tests {
    use api::Code;
    use api::config::AccessState;

    use super::*;

    fn target() -> Target {
        serde_json::from_str(
            r#"{"name":"iqn.2026-11.a:b","alias":"old","authentication":{"mutual":"m"}}"#,
        )
        .unwrap()
    }

    #[test]
    fn what_is_not_given_stays_and_empty_removes() {
        let mut changed = target();
        TargetChange::default().apply_to(&mut changed);
        assert_eq!(changed, target());
        let to = TargetChange {
            alias: Some(String::new()),
            mutual: Some(String::new()),
            allow_multiple: Some(false),
            max_connections: Some(4),
            error_recovery_level: Some(2),
            ..TargetChange::default()
        };
        to.apply_to(&mut changed);
        assert_eq!(
            (changed.max_connections, changed.error_recovery_level),
            (4, 2)
        );
        assert_eq!((changed.alias, changed.authentication.mutual), (None, None));
        assert!(!changed.allow_multiple);
    }

    #[test]
    fn a_portal_group_is_said_anew_or_forgotten() {
        let mut changed = target();
        let group = |tag, state| PortalGroup {
            tag,
            state,
            preferred: false,
        };
        let mut say = |group| {
            let to = TargetChange {
                group: Some(group),
                ..TargetChange::default()
            };
            to.apply_to(&mut changed);
            let told = changed.groups.iter().map(|group| (group.tag, group.state));
            told.collect::<Vec<_>>()
        };
        say(group(2, AccessState::Standby));
        say(group(1, AccessState::Offline));
        let told = say(group(2, AccessState::Unavailable));
        assert_eq!(
            told,
            [(1, AccessState::Offline), (2, AccessState::Unavailable)]
        );
        assert_eq!(say(group(1, AccessState::ActiveOptimized)).len(), 1);
    }

    #[test]
    fn found_in_any_case() {
        let mut document = Document::default();
        document.iscsi.targets.push(target());
        assert!(find(&mut document, "IQN.2026-11.A:B").is_ok());
        assert_eq!(
            find(&mut document, "iqn.2026-11.a:c").unwrap_err().code,
            Code::NotFound
        );
    }
}
