//! Workload identity: JWTs with which a run authenticates to external systems such as cloud
//! providers. The cluster acts as an OIDC issuer and publishes its key through discovery.

use super::Auth;
use super::keyring::{KeyGeneration, TOKEN_KEY_GRACE};
use super::vault::Vault;
use crate::store::BarnError;
use crate::store::table::{Key, Plain};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use runi_api::v1::Run;
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

pub(crate) const ISSUER: Key<String, Plain> = Key::new("issuer");

/// The path of the [`discovery`] document.
pub(crate) const DISCOVERY: &str = "/.well-known/openid-configuration";
/// The path of the JWKS from [`TokenSigner::keys`].
pub(crate) const KEYS: &str = "/.well-known/jwks.json";
/// The `aud` claim that relying parties must expect.
const AUDIENCE: &str = "runi";

#[derive(Serialize)]
struct RunClaims<'r> {
    iss: &'r str,
    sub: String,
    aud: &'r str,
    iat: u64,
    exp: u64,
    /// The run's id.
    jti: &'r str,
    herd: &'r str,
    workspace: &'r str,
    environment: &'r str,
    scenario: &'r str,
}

/// Signs run tokens and account tokens.
pub(crate) struct TokenSigner {
    /// The issuer URL, if one is configured.
    address: Option<String>,
    vault: Arc<Vault>,
    /// The derived keys, by generation.
    keys: Mutex<BTreeMap<u32, Arc<TokenKey>>>,
}

struct TokenKey {
    private: EncodingKey,
    public: Jwk,
}

impl TokenSigner {
    pub(crate) fn new(vault: Arc<Vault>, address: Option<String>) -> Self {
        Self {
            address,
            vault,
            keys: Mutex::default(),
        }
    }

    fn key(&self, generation: &KeyGeneration) -> io::Result<Arc<TokenKey>> {
        let mut keys = runi_model::lock(&self.keys);
        if let Some(known) = keys.get(&generation.number) {
            return Ok(Arc::clone(known));
        }

        let key = generation.token_key()?;
        let private = EncodingKey::from_ec_der(&key.to_der().map_err(io::Error::other)?);
        let mut public =
            Jwk::from_encoding_key(&private, Algorithm::ES256).map_err(io::Error::other)?;
        public.common.key_id = Some(key.public().fingerprint());

        let key = Arc::new(TokenKey { private, public });
        keys.insert(generation.number, Arc::clone(&key));
        Ok(key)
    }

    /// Issues the token for a run, which is never refreshed. `issuer` comes from [`Auth::issuer`].
    pub(crate) fn token(&self, run: &Run, issuer: &str) -> Result<String, BarnError> {
        let Run {
            herd,
            workspace,
            environment,
            scenario,
            ..
        } = run;
        let now = get_current_timestamp();

        let claims = RunClaims {
            iss: issuer,
            sub: format!(
                "herd:{herd}:workspace:{workspace}:environment:{environment}:scenario:{scenario}"
            ),
            aud: AUDIENCE,
            iat: now,
            exp: now + TOKEN_KEY_GRACE.as_secs(),
            jti: &run.id,
            herd,
            workspace,
            environment,
            scenario,
        };

        self.sign(&claims)
    }

    /// Signs claims as a JSON Web Token.
    pub(crate) fn sign(&self, claims: &impl Serialize) -> Result<String, BarnError> {
        let key = self.key(&self.vault.keyring()?.current)?;
        let header = Header {
            kid: key.public.common.key_id.clone(),
            ..Header::new(Algorithm::ES256)
        };
        Ok(encode(&header, claims, &key.private).map_err(io::Error::other)?)
    }

    /// The public keys (RFC 7517), including replaced ones that are still in their grace period.
    pub(crate) fn keys(&self) -> Result<Value, BarnError> {
        let mut keys = Vec::new();
        for generation in self.vault.keyring()?.token_generations() {
            keys.push(self.key(generation)?.public.clone());
        }
        Ok(json!({ "keys": keys }))
    }
}

impl Auth {
    /// The issuer URL, which is the same on all servers.
    pub(crate) fn issuer(&self) -> Result<String, BarnError> {
        if let Some(chosen) = &self.signer.address {
            return Ok(chosen.clone());
        }
        Ok(ISSUER.value(&self.barn)?.unwrap_or_default())
    }
}

/// The OIDC discovery document.
pub(crate) fn discovery(issuer: &str) -> Value {
    json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}{KEYS}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    })
}
