//! Password rules and argon2id hashing.

use api::{Code, Problem, Secret};
use argon2::Argon2;
use argon2::password_hash::phc::PasswordHash;
use argon2::password_hash::{PasswordHasher, PasswordVerifier};

use crate::limits;

/// Whether somebody may have this password.
///
/// # Errors
/// It is too short or too long, and says so.
pub fn check(password: &Secret) -> Result<(), Problem> {
    let characters = password.expose().chars().count();
    if characters < limits::PASSWORD_CHARS_MIN {
        let what = format!(
            "the password is too short: it needs at least {} characters and has {characters}",
            limits::PASSWORD_CHARS_MIN
        );
        return Err(Problem::new(Code::InvalidRequest, what)
            .next("choose a longer password, such as a phrase of several words"));
    }
    if password.expose().len() > limits::PASSWORD_BYTES_MAX {
        let what = format!(
            "the password is longer than {} bytes",
            limits::PASSWORD_BYTES_MAX
        );
        return Err(Problem::new(Code::InvalidRequest, what).next("choose a shorter password"));
    }
    Ok(())
}

/// The hash of a password, with its parameters and a salt of chance. Takes some 30 ms, and 19 MiB.
pub fn hash(password: &Secret) -> Result<Secret, Problem> {
    let hash = Argon2::default().hash_password(password.expose().as_bytes());
    let hash: PasswordHash = hash.map_err(|error| tasks::internal(&error))?;
    Ok(Secret::new(hash.to_string()))
}

/// Whether a password has this hash. Where there is none it takes as long, and is not.
pub fn matches(password: &Secret, hash: Option<&Secret>) -> bool {
    let bytes = password.expose().as_bytes();
    let known = hash.and_then(|hash| PasswordHash::new(hash.expose()).ok());
    let Some(known) = known else {
        let _: Result<PasswordHash, _> = Argon2::default().hash_password(bytes);
        return false;
    };
    Argon2::default().verify_password(bytes, &known).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_password_has_its_hash() {
        let password = Secret::new("correct horse battery");
        let hash = hash(&password).unwrap();
        assert!(hash.expose().starts_with("$argon2id$"));
        assert!(matches(&password, Some(&hash)));
        assert!(!matches(&Secret::new("correct horse batterz"), Some(&hash)));
        assert!(!matches(&password, None));
        assert!(!matches(
            &password,
            Some(&Secret::new("correct horse battery"))
        ));
    }

    #[test]
    fn bounds() {
        assert!(check(&Secret::new("ä".repeat(limits::PASSWORD_CHARS_MIN - 1))).is_err());
        assert!(check(&Secret::new("ä".repeat(limits::PASSWORD_CHARS_MIN))).is_ok());
        assert!(check(&Secret::new("a".repeat(limits::PASSWORD_BYTES_MAX + 1))).is_err());
    }
}
