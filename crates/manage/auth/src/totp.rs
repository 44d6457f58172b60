//! Time-based one-time passwords (RFC 6238: SHA-1, six digits, 30 s) and recovery codes.

use api::sign_in::TotpKey;
use api::{Code, Problem, Secret};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use totp_rs::Builder;

use crate::limits;
use crate::sessions::{chance, same, sum};

/// A user's second factor.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct Totp {
    /// The key in Base32.
    pub(crate) key: Secret,
    /// Distinguishes enrollments of the same key.
    enrolled: Timestamp,
    /// Codes up to this time step are used up.
    last_step: u64,
    /// Hashes of the unused recovery codes.
    recovery: Vec<String>,
}

/// Generates a key. An authenticator app lists it under `site` and `user`.
pub fn generate(site: &str, user: &str) -> Result<TotpKey, Problem> {
    let mut bytes = [0; 20];
    aws_lc_rs::rand::fill(&mut bytes).map_err(|error| tasks::internal(&error))?;
    let totp = Builder::new()
        .with_secret(totp_rs::Secret::new_stack(bytes))
        .with_issuer(Some(format!("Sanctum {site}").replace(':', "-")))
        .with_account_name(user.replace(':', "-"))
        .build()
        .map_err(|error| tasks::internal(&error))?;
    Ok(TotpKey {
        key: Secret::new(totp.secret().to_base32()),
        uri: Secret::new(totp.to_url().map_err(|error| tasks::internal(&error))?),
    })
}

impl Totp {
    /// The second factor and its recovery codes, if `code` shows that the user has stored `key`.
    pub fn enroll(
        key: Secret,
        code: &Secret,
        now: Timestamp,
    ) -> Result<(Self, Vec<Secret>), Problem> {
        if generator(&key).is_none() {
            return Err(Problem::new(Code::InvalidRequest, "invalid TOTP key")
                .next("use 16 to 64 bytes in Base32"));
        }
        let mut totp = Self {
            key,
            enrolled: now,
            last_step: 0,
            recovery: Vec::new(),
        };
        totp.spend(code, now).map_err(|problem| Problem {
            code: Code::InvalidRequest,
            ..problem
        })?;
        let mut codes = Vec::new();
        for _ in 0..limits::RECOVERY_CODES {
            let random = chance().map_err(|error| tasks::internal(&error))?;
            let parts = [0, 5, 10, 15].map(|at| &random[at..at + 5]);
            totp.recovery.push(totp.recovery_hash(&parts.concat()));
            codes.push(Secret::new(parts.join("-")));
        }
        Ok((totp, codes))
    }

    fn recovery_hash(&self, code: &str) -> String {
        format!("{:.20}", sum([self.key.expose(), code].concat()))
    }

    /// Accepts a one-time code or a recovery code, and marks it as used.
    pub(crate) fn spend(&mut self, code: &Secret, now: Timestamp) -> Result<(), Problem> {
        let code = code
            .expose()
            .replace(|c: char| c.is_whitespace() || c == '-', "")
            .to_lowercase();
        let hash = self.recovery_hash(&code);
        if let Some(index) = self.recovery.iter().position(|known| same(known, &hash)) {
            self.recovery.remove(index);
            return Ok(());
        }
        let time = u64::try_from(now.as_second()).unwrap_or_default();
        let (what, next) = match generator(&self.key).and_then(|totp| totp.check(&code, time)) {
            Some(step) if step > self.last_step => {
                self.last_step = step;
                return Ok(());
            }
            Some(_) => (
                "the one-time code was already used",
                "wait for the next code",
            ),
            None => (
                "incorrect one-time code",
                "try again, and check the clocks of the host and of the authenticator app",
            ),
        };
        Err(Problem::new(Code::Unauthorized, what).next(next))
    }

    /// Marks the codes as used that another copy of this second factor has accepted. Returns whether any was new.
    pub(crate) fn keep_spent(&mut self, other: &Self) -> bool {
        let before = (self.last_step, self.recovery.len());
        if self.enrolled == other.enrolled && same(self.key.expose(), other.key.expose()) {
            self.last_step = self.last_step.max(other.last_step);
            self.recovery.retain(|hash| other.recovery.contains(hash));
        }
        before != (self.last_step, self.recovery.len())
    }
}

fn generator(key: &Secret) -> Option<totp_rs::Totp> {
    let secret = totp_rs::Secret::try_from_base32(key.expose()).ok()?;
    (16..=64).contains(&secret.as_bytes().len()).then(|| {
        Builder::new()
            .with_secret(secret)
            .with_skew(1)
            .build_noncompliant()
    })
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// The key of RFC 6238, appendix B.
    pub(crate) const KEY: &str = "GEZDGNBVGY3TQOJQGEZDGNBVGY3TQOJQ";

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    pub(crate) fn enrolled() -> (Totp, Vec<Secret>) {
        Totp::enroll(Secret::new(KEY), &Secret::new("287082"), at(59)).unwrap()
    }

    #[test]
    fn the_codes_of_rfc_6238_are_accepted_once_and_within_one_step() {
        let (mut totp, _) = enrolled();
        for (time, code) in [
            (1_111_111_109, "081804"),
            (1_234_567_890, "005 924"),
            (20_000_000_000, "353130"),
        ] {
            let code = Secret::new(code);
            for (offset, valid) in [(-60, false), (-30, true), (30, true), (60, false)] {
                assert_eq!(totp.clone().spend(&code, at(time + offset)).is_ok(), valid);
            }
            totp.spend(&code, at(time)).unwrap();
            assert!(totp.spend(&code, at(time)).is_err());
        }
        assert!(totp.spend(&Secret::new(""), at(0)).is_err());
    }

    #[test]
    fn a_recovery_code_stays_used_in_every_copy() {
        let (mut totp, codes) = enrolled();
        let mut copy = totp.clone();
        totp.spend(&Secret::new(codes[0].expose().to_uppercase()), at(0))
            .unwrap();
        copy.keep_spent(&totp);
        assert!(copy.spend(&codes[0], at(0)).is_err());
        copy.spend(&codes[1], at(0)).unwrap();
    }
}
