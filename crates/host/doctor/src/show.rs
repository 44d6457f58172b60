//! Tables and plots of a finding: data, which a report draws.

use serde::{Deserialize, Serialize};

use crate::check::Verdict;

/// What shows more than a sentence does.
#[derive(Clone, Debug, Deserialize, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case", tag = "show")]
pub enum Show {
    /// A table.
    Table(Table),
    /// A plot of figures, one after the other.
    Plot(Plot),
}

/// A table.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Table {
    /// What it is about.
    pub title: String,
    /// Headings of its columns.
    pub head: Vec<String>,
    /// Its rows.
    pub rows: Vec<Vec<Cell>>,
}

/// A cell of a table.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Cell {
    /// Its text.
    pub text: String,
    /// How what it says came out, where that is to be seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verdict: Option<Verdict>,
}

impl<T: Into<String>> From<T> for Cell {
    fn from(text: T) -> Self {
        Self {
            text: text.into(),
            verdict: None,
        }
    }
}

impl Cell {
    /// A cell that shows how it came out.
    pub fn judged(text: impl Into<String>, verdict: Verdict) -> Self {
        Self {
            text: text.into(),
            verdict: Some(verdict),
        }
    }
}

/// A plot: figures in the order in which they were taken.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Plot {
    /// What it is about.
    pub title: String,
    /// Unit of the figures.
    pub unit: String,
    /// What is drawn.
    pub series: Vec<Series>,
}

/// Figures of one thing.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Serialize)]
pub struct Series {
    /// Of what.
    pub name: String,
    /// The figures; those that are missing (a packet that was lost) are `None`.
    pub figures: Vec<Option<f64>>,
}
