//! Join tokens for nodes and login strings for users: a prefix followed by Base64url-encoded JSON.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

const JOIN: &str = "runi-join-";
const LOGIN: &str = "runi-login-";

/// The public connection details of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Location {
    /// The addresses of the servers.
    pub addresses: Vec<String>,
    /// The cluster's CA certificate, as PEM.
    pub ca_certificate: String,
}

/// The decoded contents of a join token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The addresses of the servers.
    pub addresses: Vec<String>,
    /// The cluster's CA certificate, as PEM.
    pub ca_certificate: String,
    pub secret: String,
}

/// Redacts the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

impl JoinToken {
    /// Encodes the token for `--join`.
    #[must_use]
    pub fn to_text(&self) -> String {
        write(JOIN, self)
    }
}

impl Location {
    /// The `aud` claim of tokens for this cluster. No other cluster accepts it.
    #[must_use]
    pub fn audience(&self) -> String {
        audience(&self.ca_certificate)
    }

    /// Encodes the login string for `runi login`.
    #[must_use]
    pub fn to_text(&self) -> String {
        write(LOGIN, self)
    }
}

/// Derives a cluster's token audience from its CA certificate. See [`Location::audience`].
#[must_use]
pub fn audience(ca_certificate: &str) -> String {
    format!(
        "runi-{}",
        &blake3::hash(ca_certificate.as_bytes()).to_hex()[..32]
    )
}

fn write(prefix: &str, value: &impl Serialize) -> String {
    // Writing strings to memory cannot fail.
    format!(
        "{prefix}{}",
        URL_SAFE_NO_PAD.encode(serde_json::to_vec(value).unwrap_or_default())
    )
}

fn read<T: DeserializeOwned>(prefix: &str, text: &str) -> Option<T> {
    let bytes = URL_SAFE_NO_PAD
        .decode(text.trim().strip_prefix(prefix)?)
        .ok()?;
    serde_json::from_slice(&bytes).ok()
}

impl FromStr for JoinToken {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        read(JOIN, text).ok_or(ParseTokenError::JoinToken)
    }
}

impl FromStr for Location {
    type Err = ParseTokenError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        read(LOGIN, text).ok_or(ParseTokenError::Login)
    }
}

/// The string is truncated, or is of another kind.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseTokenError {
    #[error(
        "expected the complete output of `runi cluster join-token`, or a file that contains it"
    )]
    JoinToken,
    #[error("expected the complete output of `runi cluster auth trust`")]
    Login,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_round_trips() {
        let join_token = JoinToken {
            addresses: vec!["10.0.0.1:7411".to_owned()],
            ca_certificate: "-----BEGIN…".to_owned(),
            secret: "s3cret".to_owned(),
        };
        assert_eq!(join_token.to_text().parse(), Ok(join_token.clone()));
        assert!(!format!("{join_token:?}").contains("s3cret"));
        assert!("runi-join-eyJh".parse::<JoinToken>().is_err());
    }
}
