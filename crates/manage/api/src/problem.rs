//! The one error of the API: what failed, on what, and what to do.
//!
//! [`Code`] is the part a program reads; its HTTP status is in one table ([`Code::status`], shown
//! in `docs/reference/api-errors.md`, where a test holds the two together).

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Machine-readable error code. New codes may be added; treat an unknown code as `internal`.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Code {
    /// The request is invalid: malformed JSON, a missing field, or a value out of range.
    InvalidRequest,
    /// The resulting settings would be invalid; `details` gives the location.
    InvalidSettings,
    /// The password, session or token is missing or invalid.
    Unauthorized,
    /// The caller lacks permission.
    Forbidden,
    /// The object does not exist.
    NotFound,
    /// The path does not support this method.
    MethodNotAllowed,
    /// An object with this name already exists.
    AlreadyExists,
    /// The object is in use.
    InUse,
    /// The settings changed since the caller read them.
    GenerationConflict,
    /// The current state does not allow the operation, for example because of a reservation, a port in use or a missing
    /// file.
    Refused,
    /// The request body is larger than the limit.
    TooLarge,
    /// The operation timed out.
    TimedOut,
    /// Too many failed attempts; wait before trying again.
    SlowDown,
    /// The service is busy; try again later.
    Busy,
    /// The file system is full.
    NoSpace,
    /// The operation was canceled.
    Cancelled,
    /// An internal error of the service or its host.
    #[serde(other)]
    Internal,
}

impl Code {
    /// Every code, in the order of the table in the documents.
    pub const ALL: [Self; 17] = [
        Self::InvalidRequest,
        Self::Unauthorized,
        Self::Forbidden,
        Self::NotFound,
        Self::MethodNotAllowed,
        Self::TimedOut,
        Self::AlreadyExists,
        Self::InUse,
        Self::Refused,
        Self::Cancelled,
        Self::GenerationConflict,
        Self::TooLarge,
        Self::InvalidSettings,
        Self::SlowDown,
        Self::Internal,
        Self::Busy,
        Self::NoSpace,
    ];

    /// The HTTP status that carries this code.
    pub const fn status(self) -> u16 {
        match self {
            Self::InvalidRequest => 400,
            Self::Unauthorized => 401,
            Self::Forbidden => 403,
            Self::NotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::TimedOut => 408,
            Self::AlreadyExists | Self::InUse | Self::Refused | Self::Cancelled => 409,
            Self::GenerationConflict => 412,
            Self::TooLarge => 413,
            Self::InvalidSettings => 422,
            Self::SlowDown => 429,
            Self::Internal => 500,
            Self::Busy => 503,
            Self::NoSpace => 507,
        }
    }

    /// The code as it stands in JSON.
    pub const fn name(self) -> &'static str {
        match self {
            Self::InvalidRequest => "invalid-request",
            Self::InvalidSettings => "invalid-settings",
            Self::Unauthorized => "unauthorized",
            Self::Forbidden => "forbidden",
            Self::NotFound => "not-found",
            Self::MethodNotAllowed => "method-not-allowed",
            Self::AlreadyExists => "already-exists",
            Self::InUse => "in-use",
            Self::GenerationConflict => "generation-conflict",
            Self::Refused => "refused",
            Self::TooLarge => "too-large",
            Self::TimedOut => "timed-out",
            Self::SlowDown => "slow-down",
            Self::Busy => "busy",
            Self::NoSpace => "no-space",
            Self::Cancelled => "cancelled",
            Self::Internal => "internal",
        }
    }
}

impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An error response.
#[derive(Clone, Debug, Deserialize, Eq, thiserror::Error, JsonSchema, PartialEq, Serialize)]
#[error("{what}")]
pub struct Problem {
    /// Machine-readable error code.
    pub code: Code,
    /// What failed and on which object, without a final period.
    pub what: String,
    /// Recommended action. Omitted if there is none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub next_step: String,
    /// Further lines, such as a location in the settings or an operating system error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
}

/// The result of an operation.
pub type Result<T, E = Problem> = std::result::Result<T, E>;

/// A [`Problem`] from the name of a [`Code`] and the arguments of `format!`.
#[macro_export]
macro_rules! problem {
    ($code:ident, $($what:tt)+) => {
        $crate::Problem::new($crate::Code::$code, format!($($what)+))
    };
}

impl Problem {
    /// A problem with the two things every problem has.
    pub fn new(code: Code, what: impl Into<String>) -> Self {
        Self {
            code,
            what: what.into(),
            next_step: String::new(),
            details: Vec::new(),
        }
    }

    /// Says what to do.
    #[must_use]
    pub fn next(mut self, next_step: impl Into<String>) -> Self {
        self.next_step = next_step.into();
        self
    }

    /// Puts `context` and a colon before the message.
    #[must_use]
    pub fn context(mut self, context: &str) -> Self {
        self.what = format!("{context}: {}", self.what);
        self
    }

    /// Adds a line of detail.
    #[must_use]
    pub fn detail(mut self, line: impl Into<String>) -> Self {
        self.details.push(line.into());
        self
    }

    /// Adds the whole chain of causes of `error` below its own text, a line each.
    #[must_use]
    pub fn causes(mut self, error: &dyn std::error::Error) -> Self {
        let mut source = error.source();
        while let Some(cause) = source {
            self.details.push(cause.to_string());
            source = cause.source();
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_name_is_the_display_name() {
        for code in Code::ALL {
            let json = serde_json::to_string(&code).unwrap();
            assert_eq!(json, format!("\"{code}\""));
            assert_eq!(serde_json::from_str::<Code>(&json).unwrap(), code);
        }
    }

    #[test]
    fn a_code_of_a_later_version_reads_as_internal() {
        let read: Code = serde_json::from_str("\"not-invented-yet\"").unwrap();
        assert_eq!(read, Code::Internal);
    }

    #[test]
    fn the_table_in_the_documents_is_this_table() {
        let page = std::fs::read_to_string("../../../docs/reference/api-errors.md").unwrap();
        let rows: Vec<(String, u16)> = page
            .lines()
            .filter_map(|line| {
                let mut cells = line.strip_prefix("| `")?.split('|').map(str::trim);
                let code = cells.next()?.trim_end_matches('`').to_owned();
                Some((code, cells.next()?.parse().ok()?))
            })
            .collect();
        let expected: Vec<(String, u16)> = Code::ALL
            .iter()
            .map(|code| (code.name().to_owned(), code.status()))
            .collect();
        assert_eq!(rows, expected);
    }
}
