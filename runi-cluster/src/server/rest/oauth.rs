//! An OAuth 2.0 token endpoint, so that standard clients such as Prometheus can refresh their access
//! tokens. It supports the [client credentials grant], with a refresh token as the client secret.
//!
//! [client credentials grant]: https://www.rfc-editor.org/rfc/rfc6749#section-4.4

use super::{MAX_LOGIN, document, reject};
use crate::auth::Auth;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{AUTHORIZATION, CACHE_CONTROL};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode};
use http_body_util::{BodyExt, Limited};
use serde_json::json;
use std::collections::HashMap;
use tonic::Code;
use tonic::body::Body;

pub(crate) const PATH: &str = "/oauth/token";

pub(super) async fn handle(auth: &Auth, request: Request<Body>) -> Response<Body> {
    let failure = |status, error: &str| document(status, &json!({ "error": error }));
    let (parts, body) = request.into_parts();
    let Ok(body) = Limited::new(body, MAX_LOGIN).collect().await else {
        return failure(StatusCode::BAD_REQUEST, "invalid_request");
    };

    let body = body.to_bytes();
    let mut form: HashMap<String, String> =
        url::form_urlencoded::parse(&body).into_owned().collect();
    if form.get("grant_type").map(String::as_str) != Some("client_credentials") {
        return failure(StatusCode::BAD_REQUEST, "unsupported_grant_type");
    }

    let secret = basic_password(&parts.headers).or_else(|| form.remove("client_secret"));
    let access = match auth.refresh(secret.unwrap_or_default().trim()) {
        Ok(access) => access,
        Err(status) if status.code() == Code::Unauthenticated => {
            return failure(StatusCode::UNAUTHORIZED, "invalid_client");
        }
        Err(status) => return reject(&status),
    };

    let token = json!({
        "access_token": access.token,
        "token_type": "Bearer",
        "expires_in": access.expires_in,
    });
    let mut response = document(StatusCode::OK, &token);
    let no_store = HeaderValue::from_static("no-store");
    response.headers_mut().insert(CACHE_CONTROL, no_store);
    response
}

fn basic_password(headers: &HeaderMap) -> Option<String> {
    let encoded = headers
        .get(AUTHORIZATION)?
        .to_str()
        .ok()?
        .strip_prefix("Basic ")?;
    let decoded = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    Some(decoded.split_once(':')?.1.to_owned())
}
