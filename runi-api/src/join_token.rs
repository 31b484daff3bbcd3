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
    pub authority: String,
}

/// The decoded contents of a join token.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinToken {
    /// The addresses of the servers.
    pub addresses: Vec<String>,
    /// The cluster's CA certificate, as PEM.
    pub authority: String,
    pub secret: String,
}

/// The secret is not shown.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("addresses", &self.addresses)
            .finish_non_exhaustive()
    }
}

impl JoinToken {
    /// The text for `--join`.
    #[must_use]
    pub fn to_text(&self) -> String {
        write(JOIN, self)
    }
}

impl Location {
    /// What tokens for this cluster name as their audience. No other cluster accepts them.
    #[must_use]
    pub fn audience(&self) -> String {
        audience(&self.authority)
    }

    /// The text for `runi login`.
    #[must_use]
    pub fn to_text(&self) -> String {
        write(LOGIN, self)
    }
}

/// See [`Location::audience`].
#[must_use]
pub fn audience(authority: &str) -> String {
    format!(
        "runi-{}",
        &blake3::hash(authority.as_bytes()).to_hex()[..32]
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
        "use the whole text that `runi cluster join-token` prints, or an existing file with it"
    )]
    JoinToken,
    #[error("use the whole text that `runi cluster auth trust` prints")]
    Login,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_token_is_read_as_it_was_written() {
        let join_token = JoinToken {
            addresses: vec!["10.0.0.1:7411".to_owned()],
            authority: "-----BEGIN…".to_owned(),
            secret: "s3cret".to_owned(),
        };
        assert_eq!(join_token.to_text().parse(), Ok(join_token.clone()));
        assert!(!format!("{join_token:?}").contains("s3cret"));
        assert!("runi-join-eyJh".parse::<JoinToken>().is_err());
    }
}
