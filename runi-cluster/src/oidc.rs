//! What identity providers say: about themselves, as in OpenID Connect Discovery 1.0, and about people and programs, as in section 3.1.3.7 of
//! OpenID Connect Core 1.0.

use crate::api::is_name;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::jwk::{Jwk, JwkSet};
use jsonwebtoken::{
    Algorithm, DecodingKey, Validation, decode, decode_header, get_current_timestamp,
};
use runi_api::v1::Provider;
use runi_lang::workspace::manifest::Identity;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::fmt::Display;
use std::time::Duration;
use url::{Host, Url};

/// How long a provider may take to answer.
const TIMEOUT: Duration = Duration::from_secs(4);
/// The greatest size of its documents, in bytes.
const MAX_DOCUMENT: u64 = 1 << 20;
/// The greatest length of a token, in bytes.
const MAX_TOKEN: usize = 64 << 10;
/// The greatest age of a token, in seconds.
const MAX_AGE: u64 = 600;
/// How many groups of a token count.
const MAX_GROUPS: usize = 500;
/// Signatures that only the owner of a private key can make.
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

/// Where programs reach a provider.
#[derive(Debug, Clone, Deserialize)]
pub struct Endpoints {
    issuer: String,
    jwks_uri: String,
    /// Where people confirm a login in their browser.
    pub authorization_endpoint: Option<String>,
    /// Where programs get tokens.
    pub token_endpoint: Option<String>,
    /// Where programs without a browser begin. Some providers have none.
    pub device_authorization_endpoint: Option<String>,
    scopes_supported: Option<Vec<String>>,
}

impl Endpoints {
    /// Asks a provider.
    ///
    /// # Errors
    /// When it does not answer, or is another one.
    pub fn of(issuer: &str) -> Result<Self, String> {
        let endpoints: Self = document(&format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        ))?;
        if endpoints.issuer != issuer {
            return Err(format!(
                "`{issuer}` calls itself `{}`; use this address",
                endpoints.issuer
            ));
        }
        let own = [
            &endpoints.authorization_endpoint,
            &endpoints.token_endpoint,
            &endpoints.device_authorization_endpoint,
        ];
        if let Some(address) = own
            .into_iter()
            .flatten()
            .find(|address| !is_secure(address))
        {
            return Err(format!(
                "`{issuer}` names `{address}`, which does not begin with `https://`"
            ));
        }
        Ok(endpoints)
    }

    /// Whether it knows a scope. If it lists none, it may know all.
    #[must_use]
    pub fn has_scope(&self, name: &str) -> bool {
        self.scopes_supported
            .as_ref()
            .is_none_or(|scopes| scopes.iter().any(|scope| scope == name))
    }

    pub(crate) fn keys(&self) -> Result<JwkSet, String> {
        document(&self.jwks_uri)
    }
}

/// The HTTP client for identity providers.
#[must_use]
pub fn http() -> ureq::Agent {
    runi_http::ClientBuilder::default()
        .timeout(TIMEOUT)
        .blocking()
}

fn document<T: DeserializeOwned>(address: &str) -> Result<T, String> {
    let failed = |reason: String| format!("`{address}` cannot be read: {reason}");
    if !is_secure(address) {
        return Err(failed("the address must begin with `https://`".to_owned()));
    }
    let mut answer = http()
        .get(address)
        .call()
        .map_err(|error| failed(error.to_string()))?;
    if !answer.status().is_success() {
        return Err(failed(format!("the answer is {}", answer.status())));
    }
    let text = answer
        .body_mut()
        .with_config()
        .limit(MAX_DOCUMENT)
        .read_to_string()
        .map_err(|error| failed(error.to_string()))?;
    serde_json::from_str(&text).map_err(|error| failed(error.to_string()))
}

/// Whether nobody else can read or change what is sent to an address.
pub(crate) fn is_secure(address: &str) -> bool {
    let Ok(url) = Url::parse(address) else {
        return false;
    };
    let is_local = match url.host() {
        Some(Host::Ipv4(ip)) => ip.is_loopback(),
        Some(Host::Ipv6(ip)) => ip.is_loopback(),
        Some(Host::Domain(name)) => name == "localhost",
        None => false,
    };
    url.scheme() == "https" || url.scheme() == "http" && is_local
}

/// Who has issued a token, as it says itself.
pub(crate) fn issuer(token: &str) -> Result<String, String> {
    #[derive(Deserialize)]
    struct Issued {
        iss: String,
    }
    let invalid =
        |error: &dyn Display| format!("it is not a JSON Web Token that a provider signs: {error}");
    if token.len() > MAX_TOKEN {
        return Err(invalid(&"it is too long"));
    }
    decode_header(token).map_err(|error| invalid(&error))?;
    insecure_decode_claims::<Issued>(token)
        .map(|issued| issued.iss)
        .map_err(|error| invalid(&error))
}

/// The key that a token names. Providers with a single key need no names.
pub(crate) fn key<'k>(token: &str, keys: &'k JwkSet) -> Option<&'k Jwk> {
    match decode_header(token).ok()?.kid {
        Some(name) => keys.find(&name),
        None => keys.keys.first().filter(|_| keys.keys.len() == 1),
    }
}

/// Whom a provider has confirmed.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Confirmed {
    pub name: String,
    pub groups: Vec<String>,
}

/// Verifies a token, or says why it is refused.
/// `audience` is that of this cluster.
pub(crate) fn confirm(
    token: &str,
    key: &Jwk,
    provider: &Provider,
    audience: &str,
) -> Result<Confirmed, String> {
    let algorithm = decode_header(token).map_err(|error| error.to_string())?.alg;
    if !ALGORITHMS.contains(&algorithm) {
        return Err(format!("its algorithm `{algorithm:?}` is not accepted"));
    }
    let mut validation = Validation::new(algorithm);
    validation.set_required_spec_claims(&["exp", "iss", "aud", "sub"]);
    validation.set_issuer(&[&provider.issuer]);
    validation.set_audience(&[&provider.audience]);
    validation.validate_nbf = true;
    let key = DecodingKey::from_jwk(key).map_err(|error| error.to_string())?;
    let claims = decode::<Map<String, Value>>(token, &key, &validation)
        .map_err(|error| error.to_string())?
        .claims;
    let text = |name: &str| match claims.get(name) {
        Some(Value::String(text)) => text.clone(),
        Some(value @ (Value::Bool(_) | Value::Number(_))) => value.to_string(),
        _ => String::new(),
    };
    // Others must not pass on what they have got, not even another cluster.
    let is_for_several = claims["aud"]
        .as_array()
        .is_some_and(|audiences| audiences.len() > 1);
    if (is_for_several || claims.contains_key("azp")) && text("azp") != provider.audience {
        return Err("another program has asked for it".to_owned());
    }
    if claims.contains_key("nonce") && text("nonce") != audience {
        return Err("it is for another cluster".to_owned());
    }
    // An old one could bring back groups that its owner has lost.
    let age = claims
        .get("iat")
        .and_then(Value::as_u64)
        .map(|issued| get_current_timestamp().saturating_sub(issued));
    if age.is_none_or(|age| age > MAX_AGE) {
        return Err("it is too old".to_owned());
    }
    for (claim, wanted) in &provider.require {
        let found = text(claim);
        let is_met = wanted
            .strip_suffix('*')
            .map_or(found == *wanted, |start| found.starts_with(start));
        if !is_met {
            return Err(format!(
                "its claim `{claim}` is `{found}`, but must be `{wanted}`"
            ));
        }
    }
    let name_claim = or(
        &provider.name_claim,
        if provider.issuer == Identity::GITHUB {
            "repository"
        } else {
            "email"
        },
    );
    if name_claim == "email" && text("email_verified") != "true" {
        return Err("the provider has not verified the email address; `--name-claim` chooses another claim for the name".to_owned());
    }
    let mut name = text(name_claim);
    if name.is_empty() {
        return Err(format!(
            "it has no claim `{name_claim}`; `--name-claim` chooses another one for the name"
        ));
    }
    // Groups and the accounts of administrators have such names, too.
    if !name.contains(['@', '/', ':']) {
        let host = Url::parse(&provider.issuer)
            .ok()
            .and_then(|issuer| issuer.host_str().map(str::to_owned));
        name = format!("{name}@{}", host.unwrap_or_default());
    }
    if !is_name(&name) {
        return Err("the name has characters that accounts cannot have; `--name-claim` chooses another claim for the name".to_owned());
    }
    let claimed = match claims.get(or(&provider.groups_claim, "groups")) {
        Some(Value::Array(groups)) => groups
            .iter()
            .filter_map(|group| Some(group.as_str()?.to_owned()))
            .collect::<Vec<_>>(),
        Some(Value::String(group)) => vec![group.clone()],
        _ => Vec::new(),
    };
    // Roles cannot name other groups.
    let claimed = claimed
        .into_iter()
        .filter(|group| is_name(group))
        .take(MAX_GROUPS);
    Ok(Confirmed {
        name,
        groups: provider.groups.iter().cloned().chain(claimed).collect(),
    })
}

fn or<'t>(text: &'t str, default: &'t str) -> &'t str {
    if text.is_empty() { default } else { text }
}
