//! Builds the login request: user, credentials and session parameters.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use pkcs8::PrivateKeyInfoRef;
use runi_model::ir::{SnowflakeAuthenticator, SnowflakeUrl};
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::io::{self, ErrorKind};
use zeroize::Zeroizing;

/// The variable with the secret of a connection that names none.
const VARIABLE: &str = "SNOWFLAKE_PASSWORD";

/// How long a signed token is valid, in seconds. It has to outlast the tries of one login.
const LIFETIME: i64 = 600;

const TIME: &str = "YYYY-MM-DD HH24:MI:SS.FF9";
const INSTANT: &str = "YYYY-MM-DD HH24:MI:SS.FF9 TZHTZM";

/// The body of the request.
pub(super) fn body(url: &SnowflakeUrl, secret: Option<Zeroizing<Vec<u8>>>) -> io::Result<Value> {
    let secret = secret
        .map(|bytes| String::from_utf8_lossy(&bytes).into_owned())
        .or_else(|| std::env::var(VARIABLE).ok());
    let missing = || {
        invalid(&format!(
            "the connection has no secret; add `password = \"secret://…\"` to it, or set \
             `{VARIABLE}`"
        ))
    };
    let secret = Zeroizing::new(secret.ok_or_else(missing)?);

    // A private key never leaves this process, whatever the address says.
    let authenticator = if secret.contains("PRIVATE KEY") {
        SnowflakeAuthenticator::KeyPair
    } else {
        url.authenticator
    };
    let (authenticator, name, proof) = match authenticator {
        SnowflakeAuthenticator::Password => ("SNOWFLAKE", "PASSWORD", secret.to_string()),
        SnowflakeAuthenticator::KeyPair => ("SNOWFLAKE_JWT", "TOKEN", signed_token(url, &secret)?),
        SnowflakeAuthenticator::AccessToken => (
            "PROGRAMMATIC_ACCESS_TOKEN",
            "TOKEN",
            secret.trim().to_owned(),
        ),
        SnowflakeAuthenticator::OAuth => ("OAUTH", "TOKEN", secret.trim().to_owned()),
    };

    Ok(json!({"data": {
        // The server sends Arrow only to the drivers that it knows, and it shortens the floats in
        // JSON.
        "CLIENT_APP_ID": "Go",
        "CLIENT_APP_VERSION": "1.17.0",
        "CLIENT_ENVIRONMENT": {"APPLICATION": "Runi", "OS": std::env::consts::OS},
        "ACCOUNT_NAME": url.account(),
        "LOGIN_NAME": url.user,
        "AUTHENTICATOR": authenticator,
        name: proof,
        // An account or a user can have other defaults for all of these.
        "SESSION_PARAMETERS": {
            "GO_QUERY_RESULT_FORMAT": "ARROW",
            "QUERY_TAG": "runi",
            "AUTOCOMMIT": true,
            "TRANSACTION_ABORT_ON_ERROR": true,
            "ABORT_DETACHED_QUERY": false,
            "LOCK_TIMEOUT": 3600,
            "QUOTED_IDENTIFIERS_IGNORE_CASE": false,
            "ROWS_PER_RESULTSET": 0,
            "TIMEZONE": "UTC",
            "DATE_INPUT_FORMAT": "AUTO",
            "TIME_INPUT_FORMAT": "AUTO",
            "TIMESTAMP_INPUT_FORMAT": "AUTO",
            "BINARY_OUTPUT_FORMAT": "HEX",
            "DATE_OUTPUT_FORMAT": "YYYY-MM-DD",
            "TIME_OUTPUT_FORMAT": "HH24:MI:SS.FF9",
            "TIMESTAMP_NTZ_OUTPUT_FORMAT": TIME,
            "TIMESTAMP_LTZ_OUTPUT_FORMAT": INSTANT,
            "TIMESTAMP_TZ_OUTPUT_FORMAT": INSTANT,
        },
    }}))
}

/// The JWT for [key-pair
/// authentication](https://docs.snowflake.com/en/developer-guide/sql-api/authenticating).
fn signed_token(url: &SnowflakeUrl, pem: &str) -> io::Result<String> {
    if pem.contains("ENCRYPTED") {
        return Err(invalid(
            "the private key has a passphrase; store the output of `openssl pkey -in rsa_key.p8` \
             as the secret",
        ));
    }
    let unusable = || {
        invalid(
            "the secret is not a private RSA key of 2048 to 4096 bits in PEM; create one with \
             `openssl genrsa 2048`",
        )
    };
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| unusable())?;
    let fingerprint = fingerprint(&key).ok_or_else(unusable)?;
    let key = rsa_key(&key).ok_or_else(unusable)?;

    let subject = format!("{}.{}", url.account(), url.user).to_uppercase();
    let issuer = format!("{subject}.SHA256:{fingerprint}");
    let now = chrono::Utc::now().timestamp();
    let claims = json!({"iss": issuer, "sub": subject, "iat": now, "exp": now + LIFETIME});
    jsonwebtoken::encode(&Header::new(Algorithm::RS256), &claims, &key).map_err(|_| unusable())
}

/// The SHA-256 digest of the public key, in Base64.
fn fingerprint(key: &PrivateKeyDer<'_>) -> Option<String> {
    let key = rustls::crypto::ring::sign::any_supported_type(key).ok()?;
    Some(BASE64_STANDARD.encode(Sha256::digest(&*key.public_key()?)))
}

/// `jsonwebtoken` takes PKCS #1, which current versions of OpenSSL wrap in PKCS #8.
fn rsa_key(key: &PrivateKeyDer<'_>) -> Option<EncodingKey> {
    let pkcs1 = match key {
        PrivateKeyDer::Pkcs1(key) => key.secret_pkcs1_der(),
        PrivateKeyDer::Pkcs8(key) => PrivateKeyInfoRef::try_from(key.secret_pkcs8_der())
            .ok()?
            .private_key
            .as_bytes(),
        _ => return None,
    };
    Some(EncodingKey::from_rsa_der(pkcs1))
}

fn invalid(why: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidInput, why)
}
