//! One-time tokens as people carry them from one host to another.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use zeroize::Zeroizing;

use crate::error::TrustError;
use crate::fingerprint::Fingerprint;
use crate::limits;

/// What a token allows on the host that has made it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Purpose {
    /// To take it into a cluster; and, before that, to test it.
    Join,
    /// To test it together with others.
    Validate,
    /// To make it the witness of a cluster.
    Witness,
    /// To give a cluster one of its LUNs.
    Disk,
    /// To grant a cluster one of its storage pools.
    Pool,
    /// To add it to a site, which then manages it.
    Site,
}

impl Purpose {
    const ALL: [Self; 6] = [
        Self::Site,
        Self::Join,
        Self::Validate,
        Self::Witness,
        Self::Disk,
        Self::Pool,
    ];

    const fn word(self) -> &'static str {
        match self {
            Self::Join => "join",
            Self::Validate => "validate",
            Self::Witness => "witness",
            Self::Disk => "disk",
            Self::Pool => "pool",
            Self::Site => "site",
        }
    }
}

impl fmt::Display for Purpose {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())
    }
}

/// A text cannot be used as a token.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TokenError {
    /// It does not look like one.
    #[error(
        "invalid token: expected the output of `sanctum host token` on the other host, which starts with a prefix \
         such as `sanctum-join-`"
    )]
    Foreign,
    /// It was one.
    #[error("the token is mistyped or incomplete: copy the whole token")]
    Damaged,
}

/// A one-time token: which host it opens, where that is reached, and the secret that it knows.
///
/// `sanctum-PURPOSE-` and, in base64 for URLs: the host's fingerprint (32 bytes), the secret (16), for
/// each address 4 or 6, the address and the port, and a checksum (4) that also covers the purpose.
/// Displaying it gives the secret away; `Debug` does not.
#[derive(Clone)]
pub struct Token {
    purpose: Purpose,
    host: Fingerprint,
    addresses: Vec<SocketAddr>,
    secret: Zeroizing<[u8; 16]>,
}

impl Token {
    /// A new one; of many addresses it takes the first eight.
    pub(crate) fn new(
        purpose: Purpose,
        host: Fingerprint,
        addresses: &[SocketAddr],
    ) -> Result<Self, TrustError> {
        let mut secret = Zeroizing::new([0; 16]);
        rand::fill(&mut *secret)?;
        let addresses = addresses.iter().take(limits::TOKEN_ADDRESSES_MAX);
        Ok(Self {
            purpose,
            host,
            addresses: addresses.copied().collect(),
            secret,
        })
    }

    /// What it allows.
    #[must_use]
    pub fn purpose(&self) -> Purpose {
        self.purpose
    }

    /// The host that has made it: who has to answer, and nobody else may see the secret.
    #[must_use]
    pub fn host(&self) -> Fingerprint {
        self.host
    }

    /// Where that host is reached, one for each network.
    #[must_use]
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// What that host wants to hear, for [`Tokens`](crate::Tokens).
    #[must_use]
    pub fn secret(&self) -> Zeroizing<String> {
        Zeroizing::new(BASE64.encode(*self.secret))
    }

    fn read(purpose: Purpose, bytes: &[u8]) -> Option<Self> {
        let (bytes, sum) = bytes.split_last_chunk()?;
        if *sum != checksum(purpose, bytes) {
            return None;
        }
        let (host, rest) = bytes.split_first_chunk()?;
        let (secret, mut rest) = rest.split_first_chunk()?;
        let mut addresses = Vec::new();
        while !rest.is_empty() {
            addresses.push(take_address(&mut rest)?);
        }
        Some(Self {
            purpose,
            host: Fingerprint::from_bytes(*host),
            addresses,
            secret: Zeroizing::new(*secret),
        })
    }
}

fn take_address(bytes: &mut &[u8]) -> Option<SocketAddr> {
    let (kind, rest) = bytes.split_first()?;
    let (ip, rest) = match kind {
        4 => {
            let (ip, rest) = rest.split_first_chunk::<4>()?;
            (IpAddr::from(*ip), rest)
        }
        6 => {
            let (ip, rest) = rest.split_first_chunk::<16>()?;
            (IpAddr::from(*ip), rest)
        }
        _ => return None,
    };
    let (port, rest) = rest.split_first_chunk()?;
    *bytes = rest;
    Some(SocketAddr::new(ip, u16::from_be_bytes(*port)))
}

/// Finds what a person has mistyped; it proves nothing.
fn checksum(purpose: Purpose, bytes: &[u8]) -> [u8; 4] {
    let covered = Zeroizing::new([purpose.word().as_bytes(), bytes].concat());
    let mut sum = [0; 4];
    sum.copy_from_slice(&digest(&SHA256, &covered).as_ref()[..4]);
    sum
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Zeroizing::new(Vec::with_capacity(limits::TOKEN_TEXT_BYTES));
        bytes.extend_from_slice(self.host.as_bytes());
        bytes.extend_from_slice(&*self.secret);
        for address in &self.addresses {
            match address.ip() {
                IpAddr::V4(ip) => {
                    bytes.push(4);
                    bytes.extend_from_slice(&ip.octets());
                }
                IpAddr::V6(ip) => {
                    bytes.push(6);
                    bytes.extend_from_slice(&ip.octets());
                }
            }
            bytes.extend_from_slice(&address.port().to_be_bytes());
        }
        let sum = checksum(self.purpose, &bytes);
        bytes.extend_from_slice(&sum);
        let text = Zeroizing::new(BASE64.encode(&*bytes));
        write!(f, "sanctum-{}-{}", self.purpose, *text)
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Token")
            .field("purpose", &self.purpose)
            .field("host", &self.host)
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

impl FromStr for Token {
    type Err = TokenError;

    /// White space does not matter: a mail or a terminal may have broken the line.
    fn from_str(text: &str) -> Result<Self, TokenError> {
        if text.len() > limits::TOKEN_TEXT_BYTES {
            return Err(TokenError::Foreign);
        }
        let text = Zeroizing::new(text.split_whitespace().collect::<String>());
        let parts = text
            .strip_prefix("sanctum-")
            .and_then(|text| text.split_once('-'));
        let (word, data) = parts.ok_or(TokenError::Foreign)?;
        let purpose = Purpose::ALL.into_iter().find(|each| each.word() == word);
        let purpose = purpose.ok_or(TokenError::Foreign)?;
        let bytes = BASE64.decode(data).map_err(|_| TokenError::Damaged)?;
        Self::read(purpose, &Zeroizing::new(bytes)).ok_or(TokenError::Damaged)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn token(addresses: &[&str]) -> Token {
        let addresses: Vec<SocketAddr> = addresses.iter().map(|a| a.parse().unwrap()).collect();
        Token::new(Purpose::Join, Fingerprint::of(b"key"), &addresses).unwrap()
    }

    #[test]
    fn goes_through_text() {
        let made = token(&["10.0.0.1:7260", "[fd00::1]:7261"]);
        let text = made.to_string();
        let (start, end) = text.split_at(70);
        let read: Token = format!(" {start}\n  {end}\n").parse().unwrap();
        assert_eq!(read.to_string(), text);
        assert_eq!(read.purpose(), Purpose::Join);
        assert_eq!(read.host(), Fingerprint::of(b"key"));
        assert_eq!(read.addresses(), made.addresses());
        assert_eq!(read.secret(), made.secret());
        assert!(!format!("{made:?}").contains(made.secret().as_str()));
    }

    #[test]
    fn the_longest_fits() {
        let made = token(&["[fd00::1]:7261"; 12]);
        assert_eq!(made.addresses().len(), limits::TOKEN_ADDRESSES_MAX);
        assert!(made.to_string().parse::<Token>().is_ok());
    }

    #[test]
    fn says_what_is_wrong() {
        let text = token(&["10.0.0.1:7260"]).to_string();
        for damaged in [
            &text[..text.len() - 1],
            &text[..20],
            &text.replace("join", "disk"),
            &format!("{text}A"),
            "sanctum-join-",
            "sanctum-join-?",
        ] {
            assert_eq!(
                damaged.parse::<Token>().err(),
                Some(TokenError::Damaged),
                "{damaged}"
            );
        }
        for foreign in [
            "",
            "hello",
            &text[8..],
            &text.replace("join", "jion"),
            &text.repeat(9),
        ] {
            assert_eq!(
                foreign.parse::<Token>().err(),
                Some(TokenError::Foreign),
                "{foreign}"
            );
        }
    }

    proptest! {
        #[test]
        fn one_wrong_letter_is_found(at in 13..80_usize, letter in "[A-Za-z0-9_-]") {
            let text = token(&["10.0.0.1:7260"]).to_string();
            let mut wrong = text.clone();
            wrong.replace_range(at..=at, &letter);
            prop_assert_eq!(wrong.parse::<Token>().is_ok(), wrong == text);
        }

        #[test]
        fn any_bytes_are_read_without_harm(bytes: Vec<u8>) {
            let sum = checksum(Purpose::Disk, &bytes);
            let _ = Token::read(Purpose::Disk, &[&bytes[..], &sum].concat());
        }
    }
}
