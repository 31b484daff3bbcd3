//! The authenticated principal of a request.

use super::tokens::TokenScope;

/// The authenticated caller of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Caller {
    pub name: String,
    /// Its account's groups.
    pub groups: Vec<String>,
    /// Whether the caller has full administrative rights. Always false for scoped tokens.
    pub is_admin: bool,
    /// The key of the stored token that the bearer token stands for. Empty for nodes.
    pub token: String,
    /// The limits of a scoped token.
    pub scope: Option<TokenScope>,
    /// Whether the account is an administrator, and so needs no herd roles.
    pub has_all_roles: bool,
    /// The agent name, if the caller is an agent.
    pub agent: Option<String>,
    /// Whether this replica does not know the token yet. Such a request may only be forwarded to
    /// the leader.
    pub is_unchecked: bool,
}
