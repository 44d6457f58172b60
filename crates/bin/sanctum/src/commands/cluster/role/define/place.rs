//! Where a role may be, and when it starts: flags that all kinds of roles have.

use api::cluster::{Failback, Priority, RoleText};
use clap::{Args, ValueEnum};

use super::super::super::file::failback;
use super::super::super::word;
use crate::commands::listed;

/// Where it may be, and when it starts.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Placement")]
pub(crate) struct Place {
    /// Node to run on when possible; repeat in order of preference
    #[arg(long = "preferred-owner", alias = "prefer", value_name = "NODE")]
    prefer: Vec<String>,
    /// Node that is allowed to run the role; repeatable (default: all nodes)
    #[arg(long = "possible-owner", alias = "possible", value_name = "NODE")]
    possible: Vec<String>,
    /// When to move back to a preferred owner: never (default), immediate, or a range of hours in UTC such as 22-6
    #[arg(long, value_name = "WHEN", value_parser = failback)]
    failback: Option<Failback>,
    /// Priority when roles compete for a node
    #[arg(long, value_enum)]
    priority: Option<Rank>,
    /// Keep roles of this group on different nodes when possible; repeatable
    #[arg(long = "anti-affinity", alias = "apart", value_name = "GROUP")]
    apart: Vec<String>,
    /// Start after this role, unless it is stopped, has failed or cannot run; repeatable
    #[arg(long = "start-after", alias = "after", value_name = "ROLE")]
    after: Vec<String>,
    /// Seconds to wait after the --start-after roles have started
    #[arg(long = "start-delay", alias = "delay", value_name = "SECONDS")]
    delay: Option<u32>,
}

/// How soon a role is placed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(in super::super::super) enum Rank {
    /// Placed last
    Low,
    /// The default
    Medium,
    /// Placed first
    High,
}

impl Place {
    /// Changes what is named of a role; one empty value empties a list.
    pub(in super::super::super) fn put(&self, role: &mut RoleText) {
        for (wanted, list) in [
            (&self.prefer, &mut role.preferred),
            (&self.possible, &mut role.possible),
            (&self.apart, &mut role.apart),
            (&self.after, &mut role.after),
        ] {
            if !wanted.is_empty() {
                let named = wanted.iter().filter(|name| !name.is_empty());
                *list = named.cloned().collect();
            }
        }
        role.failback = self.failback.unwrap_or(role.failback);
        role.priority = match self.priority {
            Some(Rank::Low) => Priority::Low,
            Some(Rank::Medium) => Priority::Medium,
            Some(Rank::High) => Priority::High,
            None => role.priority,
        };
        role.delay = self.delay.or(role.delay);
    }
}

/// The same of a role, for people.
pub(in super::super::super) fn told(role: &RoleText) -> Vec<(&'static str, String)> {
    let mut fields = vec![
        ("possible owners", listed(&role.possible, "all")),
        ("preferred owners", listed(&role.preferred, "none")),
        ("priority", word(role.priority)),
        ("failback", told_failback(role.failback)),
    ];
    if !role.apart.is_empty() {
        fields.push(("anti-affinity", role.apart.join(", ")));
    }
    if !role.after.is_empty() {
        let first = role.after.join(", ");
        let delay = role.delay.filter(|delay| *delay > 0);
        let delay = delay.map(|delay| format!(" (delay {delay} s)"));
        fields.push(("start after", first + &delay.unwrap_or_default()));
    }
    fields
}

/// When a role goes back, for people.
fn told_failback(failback: Failback) -> String {
    match failback {
        Failback::Never => "never".to_owned(),
        Failback::AtOnce => "immediate".to_owned(),
        Failback::Between { from, to } => format!("between {from}:00 and {to}:00 (UTC)"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn when_a_role_goes_back() {
        assert_eq!(failback("22-6"), Ok(Failback::Between { from: 22, to: 6 }));
        for text in ["24-6", "6", "soon", "-"] {
            assert!(failback(text).is_err(), "{text}");
        }
    }

    #[test]
    fn only_what_is_named_changes() {
        let first = Place {
            after: vec!["db".to_owned()],
            delay: Some(30),
            priority: Some(Rank::High),
            ..Place::default()
        };
        let mut role = RoleText::default();
        first.put(&mut role);
        let before = role.clone();
        Place::default().put(&mut role);
        assert_eq!(role, before);
        let fields = told(&role);
        assert!(fields.contains(&("start after", "db (delay 30 s)".to_owned())));
        let none = Place {
            after: vec![String::new()],
            ..Place::default()
        };
        none.put(&mut role);
        assert!(role.after.is_empty() && role.priority == Priority::High);
    }
}
