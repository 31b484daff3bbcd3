//! Refresh tokens, and the short-lived access tokens that derive from them.
//!
//! An access token is not stored, so a read-only cluster can still issue one. It carries the hash of
//! its refresh token, an expiry time and a MAC. The store has only a hash of that hash: revoking the
//! refresh token ends its access tokens at once, and a copy of the state cannot forge one.

use super::Auth;
use super::caller::Caller;
use super::keyring::random;
use super::tokens::{invalid_token, token_hash};
use crate::util::seconds_now;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use runi_api::v1::AccessToken;
use std::io;
use std::time::Duration;
use tonic::Status;

const ACCESS_PREFIX: &str = "runi-access-";
const REFRESH_PREFIX: &str = "runi-refresh-";

/// The lifetime of an access token, in seconds.
const ACCESS_TOKEN_TTL: u32 = 3600;

/// A new refresh token, and the key under which to store it.
pub(super) fn new_refresh_token() -> io::Result<(String, String)> {
    let token = format!(
        "{REFRESH_PREFIX}{}",
        URL_SAFE_NO_PAD.encode(*random::<32>()?)
    );
    let key = session_key(&token_hash(&token));
    Ok((token, key))
}

/// It differs from [`token_hash`], so that no part of a session works as a bearer token.
fn session_key(refresh_hash: &str) -> String {
    let key = blake3::derive_key("runi 2026-12-31 key of a session", refresh_hash.as_bytes());
    blake3::Hash::from(key).to_hex().to_string()
}

impl Auth {
    /// Issues an access token, if the refresh token and its account are valid.
    pub(crate) fn refresh(&self, refresh_token: &str) -> Result<AccessToken, Status> {
        let refresh_hash = token_hash(refresh_token);
        self.authenticate(&session_key(&refresh_hash))?;

        let expires = seconds_now() + i64::from(ACCESS_TOKEN_TTL);
        let contents = format!("{refresh_hash}.{expires}");
        let mac = self.vault.keyring()?.current.access_token_mac(&contents);
        Ok(AccessToken {
            token: format!("{ACCESS_PREFIX}{contents}.{mac}"),
            expires_in: ACCESS_TOKEN_TTL,
        })
    }

    /// The longest lifetime of a token that the caller creates. Whoever has only stolen an access token
    /// must not get a much longer one.
    pub(crate) fn max_derived_ttl(caller: &Caller, refresh_token: &str) -> Duration {
        if caller.token == session_key(&token_hash(refresh_token)) {
            Duration::MAX
        } else {
            Duration::from_secs(ACCESS_TOKEN_TTL.into())
        }
    }

    /// The key of the stored token that a bearer token stands for. See [`Self::authenticate`].
    pub(crate) fn token_key(&self, bearer: &str) -> Result<String, Status> {
        if bearer.starts_with(REFRESH_PREFIX) {
            return Err(Status::unauthenticated(
                "this is a refresh token; exchange it for an access token at `/v1/login/refresh`",
            ));
        }
        let Some(access) = bearer.strip_prefix(ACCESS_PREFIX) else {
            return Ok(token_hash(bearer));
        };

        let keyring = self.vault.keyring()?;
        let verify = || {
            let (contents, mac) = access.rsplit_once('.')?;
            let (refresh_hash, expires) = contents.split_once('.')?;
            let mac = blake3::Hash::from_hex(mac).ok()?;

            let mut generations = keyring.token_generations();
            let is_valid = generations.any(|it| it.access_token_mac(contents) == mac)
                && seconds_now() < expires.parse().ok()?;
            is_valid.then(|| session_key(refresh_hash))
        };
        verify().ok_or_else(invalid_token)
    }
}
