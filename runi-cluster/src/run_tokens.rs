//! Tokens with which a run proves to other systems, such as a cloud, which scenario it is. The cluster is their issuer, as an identity provider is
//! for people: other systems find its public key as OpenID Connect Discovery 1.0 says.

use crate::barn::BarnError;
use crate::cluster::Cluster;
use crate::records::ISSUER;
use crate::vault::{RUN_TOKENS, Vault};
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode, get_current_timestamp};
use runi_api::v1::Run;
use serde::Serialize;
use serde_json::{Value, json};
use std::io;

/// Where other systems find [`discovery`].
pub(crate) const DISCOVERY: &str = "/.well-known/openid-configuration";
/// Where they find [`Issuer::keys`].
pub(crate) const KEYS: &str = "/.well-known/jwks.json";
/// Other systems have to expect it.
const AUDIENCE: &str = "runi";
/// In seconds. A run gets its token once, when it starts.
const VALIDITY: u64 = 12 * 3600;

#[derive(Serialize)]
struct Claims<'r> {
    iss: &'r str,
    sub: String,
    aud: &'r str,
    iat: u64,
    exp: u64,
    /// The id of the run.
    jti: &'r str,
    herd: &'r str,
    workspace: &'r str,
    environment: &'r str,
    scenario: &'r str,
}

/// Signs the tokens of runs, and those of accounts.
pub(crate) struct Issuer {
    /// The address under which other systems find the key. `None` if nobody has chosen one.
    address: Option<String>,
    private: EncodingKey,
    public: Jwk,
}

impl Issuer {
    pub(crate) fn new(vault: &Vault, address: Option<String>) -> io::Result<Self> {
        let key = vault.signing_key(RUN_TOKENS)?;
        let private = EncodingKey::from_ec_der(&key.to_der().map_err(io::Error::other)?);
        let mut public =
            Jwk::from_encoding_key(&private, Algorithm::ES256).map_err(io::Error::other)?;
        public.common.key_id = Some(key.public().fingerprint());
        Ok(Self {
            address,
            private,
            public,
        })
    }

    /// The token of a run that starts. `issuer` is the result of [`Cluster::issuer`].
    pub(crate) fn token(&self, run: &Run, issuer: &str) -> io::Result<String> {
        let Run {
            herd,
            workspace,
            environment,
            scenario,
            ..
        } = run;
        let now = get_current_timestamp();
        let claims = Claims {
            iss: issuer,
            sub: format!(
                "herd:{herd}:workspace:{workspace}:environment:{environment}:scenario:{scenario}"
            ),
            aud: AUDIENCE,
            iat: now,
            exp: now + VALIDITY,
            jti: &run.id,
            herd,
            workspace,
            environment,
            scenario,
        };
        self.sign(&claims)
    }

    /// A JSON Web Token with these claims.
    pub(crate) fn sign(&self, claims: &impl Serialize) -> io::Result<String> {
        let header = Header {
            kid: self.public.common.key_id.clone(),
            ..Header::new(Algorithm::ES256)
        };
        encode(&header, claims, &self.private).map_err(io::Error::other)
    }

    /// The public keys (RFC 7517).
    pub(crate) fn keys(&self) -> Value {
        json!({ "keys": [self.public] })
    }
}

impl Cluster {
    /// The address of the issuer, which is the same for all members.
    pub(crate) fn issuer(&self) -> Result<String, BarnError> {
        if let Some(chosen) = &self.run_tokens.address {
            return Ok(chosen.clone());
        }
        let founder = self
            .barn
            .get(ISSUER)?
            .map(|entry| String::from_utf8_lossy(&entry.value).into_owned());
        Ok(founder.unwrap_or_default())
    }
}

/// The document that says where the keys are.
pub(crate) fn discovery(issuer: &str) -> Value {
    json!({
        "issuer": issuer,
        "jwks_uri": format!("{issuer}{KEYS}"),
        "response_types_supported": ["id_token"],
        "subject_types_supported": ["public"],
        "id_token_signing_alg_values_supported": ["ES256"],
    })
}
