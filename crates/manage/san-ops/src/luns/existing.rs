//! The access rules that expose a new LUN of an existing target.
//!
//! No initiator loses access, and an initiator that is new to the target sees only the new LUN.

use api::config::{AccessRule, Action, Authentication, LunMapping, Target};
use api::{Code, Problem, Result};
use wildmatch::WildMatch;

use super::plan::Plan;

/// Chooses the LUN number, and gives the initiators of the `wanted` rules access to it.
pub(super) fn plan(plan: &mut Plan, wanted: &[AccessRule]) -> Result<()> {
    let target = plan.target.clone();
    let is_taken = |number: u16| {
        let mut mapped = target.access.iter().flat_map(|rule| &rule.luns).flatten();
        target.luns.iter().any(|lun| lun.number == number) || mapped.any(|map| map.seen == number)
    };
    plan.lun = (0..u16::MAX)
        .find(|number| !is_taken(*number))
        .unwrap_or(u16::MAX);

    let (asked, mut extended) = (plan.user.clone(), Vec::new());
    for rule in wanted {
        let authentication = allow(plan, &target, rule, asked.as_ref(), &mut extended)?;
        if authentication.mutual_required {
            plan.warn(format!(
                "{} must also be configured for mutual CHAP",
                rule.initiator
            ));
        }
        match (&plan.user, authentication.accounts.first()) {
            (None, first) => plan.user = first.cloned(),
            (Some(user), Some(own)) if !authentication.accounts.contains(user) => {
                plan.warn(format!(
                    "{} must log in as CHAP user {own} instead",
                    rule.initiator
                ));
            }
            _ => {}
        }
    }
    for (position, rule) in (1..).zip(&target.access) {
        let is_wanted = wanted.iter().any(|other| covers(other, rule));
        if rule.action != Action::Deny && rule.luns.is_none() && !is_wanted {
            plan.warn(format!(
                "access rule {position} ({rule}) also exposes the new LUN"
            ));
        }
    }
    Ok(())
}

/// Plans access for one initiator, and returns the authentication that will apply to it. `extended` holds the
/// positions of the rules whose LUN map already gets the new LUN.
fn allow(
    plan: &mut Plan,
    target: &Target,
    wanted: &AccessRule,
    user: Option<&String>,
    extended: &mut Vec<usize>,
) -> Result<Authentication> {
    let map = LunMapping::same(plan.lun);

    for (position, rule) in (1..)
        .zip(&target.access)
        .filter(|(_, rule)| overlaps(rule, wanted))
    {
        // Extending the LUN map of a wider rule would expose the LUN to other initiators or networks.
        let is_wanted = covers(wanted, rule);
        let authentication = rule
            .authentication
            .as_ref()
            .unwrap_or(&target.authentication);
        let obstacle = match rule.action {
            Action::Deny | Action::ReadOnly => Some("does not allow writes"),
            Action::Allow if rule.luns.is_some() && !is_wanted => Some("hides the new LUN"),
            Action::Allow if user.is_some_and(|user| !authentication.accounts.contains(user)) => {
                Some("has other CHAP settings")
            }
            Action::Allow => None,
        };
        let (initiator, name) = (&wanted.initiator, &target.name);
        match (obstacle, covers(rule, wanted)) {
            (Some(obstacle), true) => {
                let what = format!(
                    "cannot give {initiator} access: rule {position} of {name} ({rule}) matches first and {obstacle}"
                );
                let next = format!(
                    "change the rule with `sanctum access set {name} {position}`, or omit --target to create a new target"
                );
                return Err(Problem::new(Code::Refused, what).next(next));
            }
            (Some(obstacle), false) => {
                let rule = format!("access rule {position} ({rule})");
                plan.warn(format!(
                    "{rule} matches some logins of {initiator} first and {obstacle}"
                ));
            }
            (None, is_covered) => {
                if rule.luns.is_some() && !extended.contains(&position) {
                    plan.target.access[position - 1]
                        .luns
                        .get_or_insert_default()
                        .push(map);
                    extended.push(position);
                }
                if is_covered {
                    return Ok(authentication.clone());
                }
            }
        }
    }
    let own = user.map(|user| Authentication {
        accounts: vec![user.clone()],
        ..target.authentication.clone()
    });
    let new = AccessRule {
        luns: Some(vec![map]),
        authentication: own.clone(),
        ..wanted.clone()
    };
    plan.target.access.push(new);
    Ok(own.unwrap_or_else(|| target.authentication.clone()))
}

fn matches(rule: &AccessRule, other: &AccessRule) -> bool {
    WildMatch::new(&rule.initiator.to_lowercase()).matches(&other.initiator.to_lowercase())
}

/// Whether some logins match both rules.
fn overlaps(a: &AccessRule, b: &AccessRule) -> bool {
    let networks = a.network.zip(b.network);
    (matches(a, b) || matches(b, a))
        && networks.is_none_or(|(a, b)| a.contains(&b) || b.contains(&a))
}

/// Whether every login that matches `wanted` also matches `rule`.
fn covers(rule: &AccessRule, wanted: &AccessRule) -> bool {
    let network = rule
        .network
        .is_none_or(|outer| wanted.network.is_some_and(|inner| outer.contains(&inner)));
    matches(rule, wanted) && network && rule.portal.is_none()
}
