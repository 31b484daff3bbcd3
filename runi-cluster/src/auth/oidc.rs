//! [ID token validation](https://openid.net/specs/openid-connect-core-1_0.html#IDTokenValidation).

use super::accounts::is_name;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::jwk::{Jwk, JwkSet};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode, decode_header, get_current_timestamp,
};
use runi_api::v1::Provider;
use runi_lang::workspace::manifest::KeylessIdentity;
use serde::Deserialize;
use serde_json::{Map, Value};
use std::fmt::Display;
use url::Url;

/// The maximum length of a token, in bytes.
const MAX_TOKEN: usize = 64 << 10;
/// The maximum age of a token, in seconds.
const MAX_AGE: u64 = 600;
/// The maximum number of groups taken from a token.
const MAX_GROUPS: usize = 500;
/// Only asymmetric algorithms are accepted.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// Why an ID token is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum IdTokenError {
    #[error("the token is not a JWT signed by a provider: {0}")]
    Malformed(String),
    #[error("the cluster does not trust `{0}`")]
    UntrustedIssuer(String),
    #[error("cannot fetch the provider's signing keys")]
    KeysUnavailable,
    #[error("none of the provider's signing keys matches the token")]
    UnknownKey,
    #[error("the signature algorithm `{0:?}` is not allowed")]
    Algorithm(Algorithm),
    #[error(transparent)]
    Validation(#[from] jsonwebtoken::errors::Error),
    #[error("the token was issued to another client")]
    OtherClient,
    #[error("the token was issued for another cluster")]
    OtherCluster,
    #[error("the token is too old")]
    TooOld,
    #[error("the claim `{claim}` is `{found}`, but must be `{expected}`")]
    ClaimMismatch {
        claim: String,
        found: String,
        expected: String,
    },
    #[error(
        "the provider has not verified the email address; use `--name-claim` to choose another \
         claim for the name"
    )]
    UnverifiedEmail,
    #[error(
        "the token has no claim `{0}`; use `--name-claim` to choose another claim for the name"
    )]
    MissingName(String),
    #[error(
        "the name contains characters that are not allowed in account names; use `--name-claim` \
         to choose another claim"
    )]
    InvalidName,
}

/// The unverified `iss` claim of a token.
pub(crate) fn issuer(token: &str) -> Result<String, IdTokenError> {
    #[derive(Deserialize)]
    struct Issued {
        iss: String,
    }
    let invalid = |error: &dyn Display| IdTokenError::Malformed(error.to_string());
    if token.len() > MAX_TOKEN {
        return Err(invalid(&"it is too long"));
    }
    decode_header(token).map_err(|error| invalid(&error))?;
    insecure_decode_claims::<Issued>(token)
        .map(|issued| issued.iss)
        .map_err(|error| invalid(&error))
}

/// The key that matches the token's `kid`, or the only key if it has none.
pub(crate) fn key<'k>(token: &str, keys: &'k JwkSet) -> Option<&'k Jwk> {
    match decode_header(token).ok()?.kid {
        Some(name) => keys.find(&name),
        None => keys.keys.first().filter(|_| keys.keys.len() == 1),
    }
}

/// The account name and groups from a verified ID token.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct VerifiedIdentity {
    pub name: String,
    pub groups: Vec<String>,
}

/// Verifies an ID token. `audiences` are those of this cluster, one for each generation of its CA.
pub(crate) fn verify(
    token: &str,
    key: &Jwk,
    provider: &Provider,
    audiences: &[&str],
) -> Result<VerifiedIdentity, IdTokenError> {
    let algorithm = decode_header(token)?.alg;
    if !ALGORITHMS.contains(&algorithm) {
        return Err(IdTokenError::Algorithm(algorithm));
    }

    let mut validation = Validation::new(algorithm);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_issuer(&[&provider.issuer]);
    // A CI job asks for the audience that follows from the CA in its login string.
    if audiences.contains(&provider.audience.as_str()) {
        validation.set_audience(audiences);
    } else {
        validation.set_audience(&[&provider.audience]);
    }
    validation.validate_nbf = true;
    let key = DecodingKey::from_jwk(key)?;
    let claims = decode::<Map<String, Value>>(token, &key, &validation)?.claims;

    let text = |name: &str| match claims.get(name) {
        Some(Value::String(text)) => text.clone(),
        Some(value @ (Value::Bool(_) | Value::Number(_))) => value.to_string(),
        _ => String::new(),
    };

    // Reject tokens that were issued to another client or cluster and replayed here.
    let is_for_several = claims["aud"]
        .as_array()
        .is_some_and(|audiences| audiences.len() > 1);
    if (is_for_several || claims.contains_key("azp")) && text("azp") != provider.audience {
        return Err(IdTokenError::OtherClient);
    }
    if claims.contains_key("nonce") && !audiences.contains(&text("nonce").as_str()) {
        return Err(IdTokenError::OtherCluster);
    }

    // A stale token could restore groups that the user has lost.
    let age = claims
        .get("iat")
        .and_then(Value::as_u64)
        .map(|issued| get_current_timestamp().saturating_sub(issued));
    if age.is_none_or(|age| age > MAX_AGE) {
        return Err(IdTokenError::TooOld);
    }

    for (claim, required) in &provider.require {
        let found = text(claim);
        let is_met = required
            .strip_suffix('*')
            .map_or(found == *required, |start| found.starts_with(start));
        if !is_met {
            return Err(IdTokenError::ClaimMismatch {
                claim: claim.clone(),
                found,
                expected: required.clone(),
            });
        }
    }

    let name = account_name(provider, text)?;

    let claimed = match claims.get(or_default(&provider.groups_claim, "groups")) {
        Some(Value::Array(groups)) => groups
            .iter()
            .filter_map(|group| Some(group.as_str()?.to_owned()))
            .collect::<Vec<_>>(),
        Some(Value::String(group)) => vec![group.clone()],
        _ => Vec::new(),
    };
    // Roles can only refer to groups with valid names.
    let claimed = claimed
        .into_iter()
        .filter(|group| is_name(group))
        .take(MAX_GROUPS);
    Ok(VerifiedIdentity {
        name,
        groups: provider.groups.iter().cloned().chain(claimed).collect(),
    })
}

/// Derives the account name. `text` returns a claim, or an empty string if it is missing.
fn account_name(
    provider: &Provider,
    text: impl Fn(&str) -> String,
) -> Result<String, IdTokenError> {
    let name_claim = or_default(
        &provider.name_claim,
        if provider.issuer == KeylessIdentity::GITHUB {
            "repository"
        } else {
            "email"
        },
    );
    if name_claim == "email" && text("email_verified") != "true" {
        return Err(IdTokenError::UnverifiedEmail);
    }
    let mut name = text(name_claim);
    if name.is_empty() {
        return Err(IdTokenError::MissingName(name_claim.to_owned()));
    }

    // Qualify bare names, which could collide with groups and administrator-created accounts.
    if !name.contains(['@', '/', ':']) {
        let host = Url::parse(&provider.issuer)
            .ok()
            .and_then(|issuer| issuer.host_str().map(str::to_owned));
        name = format!("{name}@{}", host.unwrap_or_default());
    }
    if !is_name(&name) {
        return Err(IdTokenError::InvalidName);
    }
    Ok(name)
}

fn or_default<'t>(text: &'t str, default: &'t str) -> &'t str {
    if text.is_empty() { default } else { text }
}
