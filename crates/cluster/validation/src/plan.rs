//! What is to be tested.

use std::collections::BTreeSet;

use cluster::State;
use doctor::check::Category;

use crate::catalogue::{TESTS, Test};
use crate::request::Source;

/// What is to be tested, and how far tests may go.
#[derive(Debug, Default)]
pub struct Plan {
    /// Which tests.
    pub choice: Choice,
    /// Where disks are looked for.
    pub disks: Vec<Source>,
    /// Disks may be reserved and written to. Two blocks that hold nothing are written, and made empty
    /// again. Disks that somebody uses are left alone, as far as it can be seen.
    pub consent: bool,
    /// The cluster that the hosts are in.
    pub cluster: Option<Box<State>>,
    /// Witness and SAN may live on a node.
    pub accept_single_failure: bool,
    /// When the tests begin, RFC 3339.
    pub taken: String,
}

/// A selection of tests.
#[derive(Clone, Debug, Default)]
pub struct Choice {
    left_out: BTreeSet<&'static str>,
}

/// A name that no test and no category has.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("unknown test or category `{name}`: use one of {}", names().join(", "))]
pub struct UnknownTest {
    /// The name.
    pub name: String,
}

impl Choice {
    /// Only tests and categories of these names (all where there are none), and none of those.
    ///
    /// # Errors
    /// A name is unknown.
    pub fn new(only: &[String], skip: &[String]) -> Result<Self, UnknownTest> {
        for name in only.iter().chain(skip) {
            if !TESTS.iter().any(|test| is_meant(test, name)) {
                return Err(UnknownTest { name: name.clone() });
            }
        }
        let is_in = |test: &Test, names: &[String]| names.iter().any(|name| is_meant(test, name));
        let left_out = TESTS
            .iter()
            .filter(|test| is_in(test, skip) || !only.is_empty() && !is_in(test, only));
        Ok(Self {
            left_out: left_out.map(|test| test.name).collect(),
        })
    }

    pub(crate) fn tests(&self) -> impl Iterator<Item = &'static Test> {
        TESTS
            .iter()
            .filter(|test| !self.left_out.contains(test.name))
    }
}

fn is_meant(test: &Test, name: &str) -> bool {
    test.name == name || category(test.category) == name
}

/// A category's name on the command line.
const fn category(category: Category) -> &'static str {
    match category {
        Category::Inventory => "inventory",
        Category::System => "system",
        Category::Network => "network",
        Category::Storage => "storage",
        Category::VirtualMachines => "virtual-machines",
        Category::Cluster => "cluster",
    }
}

fn names() -> Vec<&'static str> {
    let categories: BTreeSet<&str> = TESTS.iter().map(|test| category(test.category)).collect();
    let tests = TESTS.iter().map(|test| test.name);
    categories.into_iter().chain(tests).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(only: &[&str], skip: &[&str]) -> Vec<&'static str> {
        let owned = |names: &[&str]| {
            names
                .iter()
                .map(|name| (*name).to_owned())
                .collect::<Vec<_>>()
        };
        let choice = Choice::new(&owned(only), &owned(skip)).unwrap();
        choice.tests().map(|test| test.name).collect()
    }

    #[test]
    fn tests_are_chosen_by_name_and_category() {
        assert_eq!(chosen(&[], &[]).len(), TESTS.len());
        assert_eq!(chosen(&["time"], &[]), ["time"]);
        assert!(!chosen(&["storage"], &["disk-failover"]).contains(&"disk-failover"));
        assert!(chosen(&["storage"], &[]).contains(&"disk-failover"));
        let unknown = Choice::new(&["tme".to_owned()], &[]).unwrap_err();
        assert!(unknown.to_string().contains("time"), "{unknown}");
    }

    #[test]
    fn names_are_unique() {
        let all: BTreeSet<&str> = names().into_iter().collect();
        assert_eq!(all.len(), names().len());
    }
}
