//! The option `--shard`. `tests/harness/shards.py` divides the Python cases; the first shard also has rustdoc, and
//! the last one the long Rust tests.

use std::fmt;
use std::str::FromStr;

use anyhow::{Context, Error, Result, ensure};

const COUNT_MAX: u32 = 1000;

/// One of `count` parts of the long tests, numbered from 1.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Shard {
    number: u32,
    count: u32,
}

impl Shard {
    pub(super) fn is_first(self) -> bool {
        self.number == 1
    }

    pub(super) fn is_last(self) -> bool {
        self.number == self.count
    }
}

impl FromStr for Shard {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let usage = || format!("expected K/N with 1 <= K <= N <= {COUNT_MAX}, such as 2/8");
        let (number, count) = text.split_once('/').with_context(usage)?;
        let count = count.parse().with_context(usage)?;
        ensure!((1..=COUNT_MAX).contains(&count), usage());
        let number = number.parse().with_context(usage)?;
        ensure!((1..=count).contains(&number), usage());
        Ok(Self { number, count })
    }
}

impl fmt::Display for Shard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_shards_that_exist_are_accepted() {
        for text in ["1/1", "1/8", "8/8"] {
            assert_eq!(text.parse::<Shard>().unwrap().to_string(), text);
        }
        for text in [
            "", "3", "0/8", "9/8", "1/0", "-1/8", "a/b", "1/2/3", "1/1001",
        ] {
            let error = text.parse::<Shard>().unwrap_err().to_string();
            assert!(error.contains("expected K/N"), "{text}: {error}");
        }
    }
}
