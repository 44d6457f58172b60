//! CHAP accounts and authentication requirements, and their checks.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::limits;
use crate::validate::{ConfigError, Known, fail, no_more, refer};

/// An account for CHAP.
#[derive(Clone, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ChapAccount {
    /// CHAP_N, 1 to 255 bytes.
    pub user: String,
    /// Name of the secret in the secrets store.
    pub secret: String,
}

/// Who must prove what at login.
#[derive(Clone, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Authentication {
    /// Accounts (by user) that an initiator may use. Empty: no authentication asked.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub accounts: Vec<String>,
    /// Account (by user) with which the target proves itself when asked to (mutual CHAP).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mutual: Option<String>,
    /// An initiator that does not ask for the target's proof is refused.
    pub mutual_required: bool,
    /// Hashes allowed; empty: all. The first of them that the initiator offers is used.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub algorithms: Vec<ChapAlgorithm>,
}

/// CHAP hashes under their IANA numbers.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum ChapAlgorithm {
    /// CHAP_A=5; the only one ESXi and Windows speak.
    Md5,
    /// CHAP_A=6.
    Sha1,
    /// CHAP_A=7.
    Sha256,
    /// CHAP_A=8.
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
            return fail(format!("{at}.algorithms[{n}]"), "stands here twice");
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
                "the target must not prove itself with an account that initiators use: \
                 the same secret both ways can be reflected",
            );
        }
    }
    if authentication.accounts.is_empty()
        && (authentication.mutual.is_some() || authentication.mutual_required)
    {
        return fail(
            format!("{at}.accounts"),
            "mutual CHAP needs an account for the initiator, too",
        );
    }
    if authentication.mutual_required && authentication.mutual.is_none() {
        return fail(
            format!("{at}.mutual"),
            "is required, but no account is named for it",
        );
    }
    Ok(())
}
