//! The security stage: which method, and CHAP.

use super::{Login, Refusal};
use crate::chap::{self, Algorithm, ChapError, Secret};
use crate::negotiation::Negotiation;
use crate::pdu::LoginStatus;
use crate::target::{Authentication, ChapPolicy, Proof};
use crate::text;

/// How far CHAP is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Chap {
    /// AuthMethod has not been negotiated.
    Method,
    /// CHAP was chosen; CHAP_A comes next.
    Algorithm,
    /// Challenged; the response comes next.
    Response(Algorithm),
    /// Proven, or nothing to prove.
    Done,
}

impl Login {
    /// Nothing goes on without the proof that the policy asks for.
    pub(super) fn authenticated(&mut self) -> Result<(), Refusal> {
        if self.chap == Chap::Done {
            return Ok(());
        }
        if self.policy().is_some() {
            let reason = "the target requires CHAP, but the initiator skipped authentication";
            return Err(Refusal::new(LoginStatus::AuthenticationFailure, reason));
        }
        self.chap = Chap::Done;
        Ok(())
    }

    fn policy(&self) -> Option<&ChapPolicy> {
        match self
            .acceptance
            .as_ref()
            .map(|acceptance| &acceptance.authentication)
        {
            Some(Authentication::Chap(policy)) => Some(policy),
            _ => None,
        }
    }

    /// Keys of the security stage.
    pub(super) fn security(
        &mut self,
        pairs: &[(&str, &str)],
        leaving: bool,
    ) -> Result<(), Refusal> {
        let mut keys = SecurityKeys::default();
        for (key, value) in pairs {
            match keys.place(key) {
                Some(place) => {
                    if place.replace(value).is_some() {
                        return Err(Refusal::initiator(format!("{key} was sent twice")));
                    }
                }
                None if Negotiation::knows(key) => {
                    return Err(Refusal::initiator(format!(
                        "{key} is not allowed in the security stage"
                    )));
                }
                None => {
                    if !self.targets_own(key) {
                        text::push(&mut self.answer, key, text::NOT_UNDERSTOOD);
                    }
                }
            }
        }
        if let Some(offered) = keys.method.take() {
            self.method(offered)?;
        } else if self.chap == Chap::Method && leaving {
            self.authenticated()?;
        }
        if let Chap::Algorithm = self.chap {
            if let Some(offered) = keys.algorithm.take() {
                self.challenge(offered)
                    .map_err(|error| Refusal::chap(&error))?;
            }
        } else if let Chap::Response(algorithm) = self.chap {
            self.prove(algorithm, &mut keys)
                .map_err(|error| Refusal::chap(&error))?;
        }
        match keys.left_over() {
            None => Ok(()),
            Some(key) => Err(Refusal::chap(&ChapError::Unexpected { key })),
        }
    }

    fn method(&mut self, offered: &str) -> Result<(), Refusal> {
        if self.chap != Chap::Method {
            return Err(Refusal::initiator("AuthMethod was sent twice"));
        }
        let chap = self.policy().is_some();
        let method = if chap { "CHAP" } else { "None" };
        if !offered.split(',').any(|word| word == method) {
            let reason = format!(
                "the target requires AuthMethod={method}, but the initiator offered {offered}"
            );
            return Err(Refusal::new(LoginStatus::AuthenticationFailure, reason));
        }
        self.chap = if chap { Chap::Algorithm } else { Chap::Done };
        text::push(&mut self.answer, "AuthMethod", method);
        Ok(())
    }

    /// CHAP_A came: choose, and challenge.
    fn challenge(&mut self, offered: &str) -> Result<(), ChapError> {
        let Some(policy) = self.policy() else {
            return Ok(());
        };
        let allowed = policy.algorithms.as_slice();
        let allowed = if allowed.is_empty() {
            &Algorithm::ALL
        } else {
            allowed
        };
        let algorithm = chap::choose(offered, allowed)?;
        let identifier = policy.identifier.to_string();
        let challenge = chap::encode_value(&policy.challenge);
        text::push(&mut self.answer, "CHAP_A", &algorithm.number().to_string());
        text::push(&mut self.answer, "CHAP_I", &identifier);
        text::push(&mut self.answer, "CHAP_C", &challenge);
        self.chap = Chap::Response(algorithm);
        Ok(())
    }

    /// CHAP_N and CHAP_R came, perhaps with a challenge for us.
    fn prove(
        &mut self,
        algorithm: Algorithm,
        keys: &mut SecurityKeys<'_>,
    ) -> Result<(), ChapError> {
        let Some(Authentication::Chap(policy)) = self
            .acceptance
            .as_ref()
            .map(|acceptance| &acceptance.authentication)
        else {
            return Ok(());
        };
        let user = keys
            .user
            .take()
            .ok_or(ChapError::Missing { key: "CHAP_N" })?;
        let response = keys
            .response
            .take()
            .ok_or(ChapError::Missing { key: "CHAP_R" })?;
        let initiator = self.identity.initiator_name.as_str();
        let secret = verify(policy, algorithm, (user, initiator), response)?;
        let ours = mutual(policy, algorithm, secret, keys)?;
        self.identity.proof = Some(Proof {
            user: user.to_owned(),
            algorithm,
            mutual: ours.is_some(),
        });
        if let Some((name, response)) = ours {
            text::push(&mut self.answer, "CHAP_N", &name);
            text::push(&mut self.answer, "CHAP_R", &chap::encode_value(&response));
        }
        self.chap = Chap::Done;
        Ok(())
    }
}

/// The keys of the security stage that came in one text.
#[derive(Default)]
struct SecurityKeys<'a> {
    method: Option<&'a str>,
    algorithm: Option<&'a str>,
    identifier: Option<&'a str>,
    challenge: Option<&'a str>,
    user: Option<&'a str>,
    response: Option<&'a str>,
}

impl<'a> SecurityKeys<'a> {
    fn place(&mut self, key: &str) -> Option<&mut Option<&'a str>> {
        Some(match key {
            "AuthMethod" => &mut self.method,
            "CHAP_A" => &mut self.algorithm,
            "CHAP_I" => &mut self.identifier,
            "CHAP_C" => &mut self.challenge,
            "CHAP_N" => &mut self.user,
            "CHAP_R" => &mut self.response,
            _ => return None,
        })
    }

    fn left_over(&self) -> Option<&'static str> {
        [
            ("AuthMethod", self.method),
            ("CHAP_A", self.algorithm),
            ("CHAP_I", self.identifier),
            ("CHAP_C", self.challenge),
            ("CHAP_N", self.user),
            ("CHAP_R", self.response),
        ]
        .into_iter()
        .find_map(|(key, value)| value.map(|_| key))
    }
}

/// Checks the initiator's proof, by the account's secret or by the one that is this initiator's alone; an unknown user costs
/// the same work as a wrong secret.
fn verify<'p>(
    policy: &'p ChapPolicy,
    algorithm: Algorithm,
    (user, initiator): (&str, &str),
    response: &str,
) -> Result<&'p Secret, ChapError> {
    let response =
        chap::decode_response(response, algorithm).map_err(|error| ChapError::Value {
            key: "CHAP_R",
            error,
        })?;
    let account = policy.accounts.iter().find(|account| account.user == user);
    let nobody = Secret::new(vec![0; 16]);
    let secret = account.map_or(&nobody, |account| &account.secret);
    let own = secret.for_initiator(initiator);
    let proven = [secret, &own]
        .map(|secret| algorithm.verify(policy.identifier, secret, &policy.challenge, &response));
    match account {
        Some(account) if proven.contains(&true) => Ok(&account.secret),
        _ => Err(ChapError::Refused),
    }
}

/// Our own proof, if it was asked for: CHAP_N and CHAP_R.
fn mutual(
    policy: &ChapPolicy,
    algorithm: Algorithm,
    initiators: &Secret,
    keys: &mut SecurityKeys<'_>,
) -> Result<Option<(String, Vec<u8>)>, ChapError> {
    let (identifier, challenge) = match (keys.identifier.take(), keys.challenge.take()) {
        (None, None) if policy.mutual_required => return Err(ChapError::MutualRequired),
        (None, None) => return Ok(None),
        (None, Some(_)) => return Err(ChapError::Missing { key: "CHAP_I" }),
        (Some(_), None) => return Err(ChapError::Missing { key: "CHAP_C" }),
        (Some(identifier), Some(challenge)) => (identifier, challenge),
    };
    let account = policy
        .mutual
        .as_ref()
        .ok_or(ChapError::MutualNotConfigured)?;
    let identifier = chap::decode_identifier(identifier).map_err(|error| ChapError::Value {
        key: "CHAP_I",
        error,
    })?;
    let challenge = chap::decode_value(challenge).map_err(|error| ChapError::Value {
        key: "CHAP_C",
        error,
    })?;
    if challenge == policy.challenge || chap::is_marked(&challenge) {
        return Err(ChapError::Reflected);
    }
    if chap::same_secret(initiators, &account.secret) {
        return Err(ChapError::SameSecret);
    }
    let response = algorithm.response(identifier, &account.secret, &challenge);
    Ok(Some((account.user.clone(), response)))
}
