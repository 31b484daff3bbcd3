//! The authenticated principal of a request.

use super::tokens::TokenScope;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::HeaderValue;
use serde::{Deserialize, Serialize};

/// The authenticated caller of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Caller {
    pub name: String,
    /// Its account's groups.
    pub groups: Vec<String>,
    /// Whether the caller has full administrative rights. Always false for scoped tokens.
    pub is_admin: bool,
    /// The hash of the bearer token. Empty for nodes.
    pub token: String,
    /// The limits of a scoped token.
    pub scope: Option<TokenScope>,
    /// Whether the account is an administrator, and so needs no herd roles.
    pub has_all_roles: bool,
    /// The agent name, if the caller is an agent.
    pub agent: Option<String>,
}

impl Caller {
    /// Whether this replica does not know the token yet. Such a request may only be forwarded to
    /// the leader.
    pub(crate) fn is_unchecked(&self) -> bool {
        self.name.is_empty() && !self.token.is_empty()
    }

    pub(crate) fn to_header(&self) -> Option<HeaderValue> {
        HeaderValue::from_str(&STANDARD.encode(serde_json::to_vec(self).ok()?)).ok()
    }

    pub(crate) fn from_header(value: &HeaderValue) -> Option<Self> {
        serde_json::from_slice(&STANDARD.decode(value.as_bytes()).ok()?).ok()
    }
}
