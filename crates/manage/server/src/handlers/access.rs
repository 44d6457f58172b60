//! `/targets/{name}/access`

use api::config::{AccessRule, Target};
use api::request::{MoveRule, NewRule, Visitor};
use api::view::{Applied, Decision, RuleView};
use api::{Result, problem};
use changes::{Admin, By};

use super::targets::find;
use crate::{Routes, op};

pub(super) fn routes() -> Routes {
    Routes::default()
        .on(op::rules(), list)
        .on(op::add_rule(), add)
        .on(op::decisions(), decide)
        .on(op::set_rule(), replace)
        .on(op::remove_rule(), remove)
        .on(op::move_rule(), shift)
}

async fn list(admin: Admin, target: String) -> Result<Vec<RuleView>> {
    let mut document = admin.current()?.document.clone();
    let rules = find(&mut document, &target)?.access.clone();
    let views = rules.into_iter().enumerate().map(|(n, rule)| RuleView {
        position: n + 1,
        rule,
    });
    Ok(views.collect())
}

/// What the rules would say to an initiator.
async fn decide(admin: Admin, target: String, request: Visitor) -> Result<Vec<Decision>> {
    let Visitor { initiator, address } = request;
    let mut document = admin.current()?.document.clone();
    let portals = std::mem::take(&mut document.iscsi.portals);
    let target = find(&mut document, &target)?;
    // The same cleaning as for a rule, so that a pasted name is judged as the login would be.
    let names = san_config::pattern::parse(&initiator).unwrap_or_default();
    let initiator = <[String; 1]>::try_from(names).map_or(initiator, |[name]| name);
    Ok(san_config::decide(target, &portals, &initiator, address))
}

async fn add(admin: Admin, target: String, by: By, new: NewRule) -> Result<Applied> {
    let rules = as_meant(&new.rule)?;
    let what = format!("add an access rule to target {target}: {}", listed(&rules));
    let changed = admin.edit(by, what, move |document| {
        insert_all(find(document, &target)?, new.position, rules)
    });
    Ok(changed.await?.applied())
}

async fn replace(
    admin: Admin,
    (target, position): (String, usize),
    by: By,
    rule: AccessRule,
) -> Result<Applied> {
    let rules = as_meant(&rule)?;
    let what = format!(
        "change access rule {position} of target {target} to: {}",
        listed(&rules)
    );
    let changed = admin.edit(by, what, move |document| {
        let target = find(document, &target)?;
        take(target, position)?;
        insert_all(target, Some(position), rules)
    });
    Ok(changed.await?.applied())
}

/// One rule for each initiator that `rule` names.
pub(super) fn as_meant(rule: &AccessRule) -> Result<Vec<AccessRule>> {
    san_config::pattern::expand(rule).map_err(|reason| {
        problem!(InvalidSettings, "invalid access rule: {reason}")
            .next("`sanctum session list` and refused logins in `sanctum event list` show initiator names")
    })
}

fn listed(rules: &[AccessRule]) -> String {
    Vec::from_iter(rules.iter().map(ToString::to_string)).join("; ")
}

fn insert_all(target: &mut Target, position: Option<usize>, rules: Vec<AccessRule>) -> Result<()> {
    let mut rules = rules.into_iter().enumerate();
    rules.try_for_each(|(n, rule)| {
        insert(target, position.map(|first| first.saturating_add(n)), rule)
    })
}

async fn remove(admin: Admin, (target, position): (String, usize), by: By) -> Result<Applied> {
    let what = format!("remove access rule {position} of target {target}");
    let changed = admin.edit(by, what, move |document| {
        take(find(document, &target)?, position).map(|_| ())
    });
    Ok(changed.await?.applied())
}

async fn shift(
    admin: Admin,
    (target, position): (String, usize),
    by: By,
    MoveRule { to }: MoveRule,
) -> Result<Applied> {
    let what = format!("move access rule {position} of target {target} to {to}");
    let changed = admin.edit(by, what, move |document| {
        let target = find(document, &target)?;
        let rule = take(target, position)?;
        insert(target, Some(to), rule)
    });
    Ok(changed.await?.applied())
}

fn insert(target: &mut Target, position: Option<usize>, rule: AccessRule) -> Result<()> {
    let last = target.access.len() + 1;
    let position = position.unwrap_or(last);
    if !(1..=last).contains(&position) {
        return Err(problem!(
            InvalidRequest,
            "invalid rule position {position} for target {}",
            target.name
        )
        .next(format!("choose a position from 1 to {last}")));
    }
    target.access.insert(position - 1, rule);
    Ok(())
}

fn take(target: &mut Target, position: usize) -> Result<AccessRule> {
    if !(1..=target.access.len()).contains(&position) {
        return Err(problem!(
            NotFound,
            "access rule {position} of target {} does not exist",
            target.name
        )
        .next(format!(
            "list the rules with `sanctum access list {}`",
            target.name
        )));
    }
    Ok(target.access.remove(position - 1))
}

#[cfg(test)]
mod tests {
    use api::Code;
    use api::config::Action;

    use super::*;

    fn rule(initiator: &str) -> AccessRule {
        AccessRule {
            initiator: initiator.to_owned(),
            network: None,
            portal: None,
            action: Action::Allow,
            luns: None,
            authentication: None,
        }
    }

    #[test]
    fn order_counts() {
        let mut target: Target = serde_json::from_str(r#"{"name":"iqn.2026-11.a:b"}"#).unwrap();
        insert(&mut target, None, rule("a")).unwrap();
        insert(&mut target, None, rule("c")).unwrap();
        insert(&mut target, Some(2), rule("b")).unwrap();
        let names = |target: &Target| -> String {
            target
                .access
                .iter()
                .map(|rule| rule.initiator.as_str())
                .collect()
        };
        assert_eq!(names(&target), "abc");
        let moved = take(&mut target, 1).unwrap();
        insert(&mut target, Some(3), moved).unwrap();
        assert_eq!(names(&target), "bca");
        assert_eq!(take(&mut target, 0).unwrap_err().code, Code::NotFound);
        assert_eq!(take(&mut target, 4).unwrap_err().code, Code::NotFound);
        assert_eq!(
            insert(&mut target, Some(5), rule("d")).unwrap_err().code,
            Code::InvalidRequest
        );
    }
}
