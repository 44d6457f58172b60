//! Where a role may be, and when it starts: flags that all kinds of roles have.

use api::cluster::{Failback, Priority, RoleText};
use clap::{Args, ValueEnum};

use super::super::super::word;
use crate::commands::listed;

/// Where it may be, and when it starts.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Where it may be")]
pub(in super::super::super) struct Place {
    /// Node that should have it; repeat for several, best first
    #[arg(long, value_name = "NODE")]
    prefer: Vec<String>,
    /// Node that may have it; repeat for several (default: all)
    #[arg(long, value_name = "NODE")]
    possible: Vec<String>,
    /// When it goes back to the node that should have it: never, at-once, or between two hours of
    /// the day in UTC, such as 22-6
    #[arg(long, value_name = "WHEN", value_parser = failback)]
    failback: Option<Failback>,
    /// How soon it is placed
    #[arg(long, value_enum)]
    priority: Option<Rank>,
    /// Roles that share such a word are kept on different nodes where that is possible; repeat for
    /// several
    #[arg(long, value_name = "WORD")]
    apart: Vec<String>,
    /// Role that runs before it is started, where it can; repeat for several
    #[arg(long, value_name = "ROLE")]
    after: Vec<String>,
    /// For how many seconds those have to run
    #[arg(long, value_name = "SECONDS")]
    delay: Option<u32>,
}

/// How soon a role is placed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(in super::super::super) enum Rank {
    /// After the others
    Low,
    /// As most (default)
    Medium,
    /// Before the others
    High,
}

fn failback(text: &str) -> Result<Failback, String> {
    match text {
        "never" => return Ok(Failback::Never),
        "at-once" => return Ok(Failback::AtOnce),
        _ => {}
    }
    let hours = text.split_once('-').and_then(|(from, to)| {
        let hour = |text: &str| text.parse().ok().filter(|hour| *hour < 24);
        Some(Failback::Between {
            from: hour(from)?,
            to: hour(to)?,
        })
    });
    hours.ok_or_else(|| "never, at-once, or two hours of the day such as 22-6".to_owned())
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
        ("possible nodes", listed(&role.possible, "all")),
        ("preferred", listed(&role.preferred, "none")),
        ("priority", word(&role.priority)),
        ("goes back", told_failback(role.failback)),
    ];
    if !role.apart.is_empty() {
        fields.push(("kept apart by", role.apart.join(", ")));
    }
    if !role.after.is_empty() {
        let first = role.after.join(", ");
        let delay = role.delay.filter(|delay| *delay > 0);
        let delay = delay.map(|delay| format!(", {delay} s later"));
        fields.push(("starts after", first + &delay.unwrap_or_default()));
    }
    fields
}

/// When a role goes back, for people.
fn told_failback(failback: Failback) -> String {
    match failback {
        Failback::Never => "when somebody moves it".to_owned(),
        Failback::AtOnce => "as soon as its preferred node can have it".to_owned(),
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
        assert!(fields.contains(&("starts after", "db, 30 s later".to_owned())));
        let none = Place {
            after: vec![String::new()],
            ..Place::default()
        };
        none.put(&mut role);
        assert!(role.after.is_empty() && role.priority == Priority::High);
    }
}
