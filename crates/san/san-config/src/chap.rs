//! CHAP accounts and authentication requirements, and their checks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::validate::{ConfigError, Known, fail, no_more, refer};

/// A CHAP account.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ChapAccount {
    /// CHAP user name (CHAP_N), 1 to 255 bytes.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// CHAP authentication requirements for a login.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Authentication {
    /// User names of the CHAP accounts that an initiator can log in with, at most 256. Default: empty, which requires
    /// no authentication.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<String>,
    /// User name of the CHAP account that the target authenticates itself with (mutual CHAP). It must not be in
    /// `accounts`. Default: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
    /// Refuse initiators that do not request mutual CHAP. Default: false.
    pub mutual_required: bool,
    /// Allowed CHAP algorithms. The initiator's order of preference decides among them. Default: empty, which allows all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub algorithms: Vec<ChapAlgorithm>,
}

/// CHAP hash algorithm.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChapAlgorithm {
    /// MD5 (CHAP_A=5). The only algorithm that ESXi and Windows support.
    Md5,
    /// SHA-1 (CHAP_A=6).
    Sha1,
    /// SHA-256 (CHAP_A=7).
    Sha256,
    /// SHA3-256 (CHAP_A=8).
    #[serde(rename = "sha3-256")]
    Sha3_256,
}

pub(crate) fn check_authentication(
    at: &str,
    authentication: &Authentication,
    known: &Known<'_>,
) -> Result<(), ConfigError> {
    let most = limits::ACCOUNTS_PER_RULE_MAX;
    no_more(
        &format!("{at}.accounts"),
        authentication.accounts.len(),
        most,
    )?;
    let algorithms = &authentication.algorithms;
    for (n, algorithm) in algorithms.iter().enumerate() {
        // So there are never more than there are kinds.
        if algorithms.iter().take(n).any(|other| other == algorithm) {
            return fail(format!("{at}.algorithms[{n}]"), "is listed twice");
        }
    }
    for (n, account) in authentication.accounts.iter().enumerate() {
        refer(
            &format!("{at}.accounts[{n}]"),
            "CHAP account",
            account,
            &known.accounts,
        )?;
    }
    if let Some(mutual) = &authentication.mutual {
        refer(
            &format!("{at}.mutual"),
            "CHAP account",
            mutual,
            &known.accounts,
        )?;
        if authentication.accounts.contains(mutual) {
            return fail(
                format!("{at}.mutual"),
                "must not be an account that initiators use: the same secret in both directions allows a \
                 reflection attack. Use a separate account",
            );
        }
    }
    if authentication.accounts.is_empty()
        && (authentication.mutual.is_some() || authentication.mutual_required)
    {
        return fail(
            format!("{at}.accounts"),
            "mutual CHAP also requires an account for the initiator",
        );
    }
    if authentication.mutual_required && authentication.mutual.is_none() {
        return fail(
            format!("{at}.mutual"),
            "must name a CHAP account when mutual CHAP is required",
        );
    }
    Ok(())
}
