//! Serves the dashboard and its sign-in form.
//!
//! The browser keeps its token in a cookie. Each page is a `GetPage` call, authenticated and
//! rate-limited like any other. No other endpoint accepts the cookie, which rules out CSRF.

use super::transport::{self, GrpcServices, HANDSHAKE_TIMEOUT};
use crate::auth::tokens::TokenScope;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, COOKIE, LOCATION, SET_COOKIE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use runi_api::MAX_MESSAGE;
use runi_api::v1::cluster_client::ClusterClient;
use runi_api::v1::{GetPageRequest, Page};
use runi_catalog::pages::{SIGN_IN, notice, parameter, sign_in};
use runi_catalog::web::{LOCAL_HOSTS, asset, check_site, html};
use std::net::IpAddr;
use std::sync::Arc;
use tonic::body::Body;
use tonic::{Code, Status};

const DIRECTORY: &str = "/dashboard/";
/// Browsers accept a cookie with this prefix only from the host itself, and only over TLS.
const TOKEN: &str = "__Host-runi=";
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Lax";
/// The maximum size of the sign-in form, in bytes.
const MAX_FORM: usize = 16 << 10;

/// The host names under which browsers may reach a server with this address.
pub(crate) fn hosts(address: &str, further: &[String]) -> Arc<[String]> {
    let own = address.rsplit_once(':').map_or(address, |(host, _)| host);
    LOCAL_HOSTS
        .into_iter()
        .chain([own])
        .chain(further.iter().map(String::as_str))
        .map(str::to_ascii_lowercase)
        .collect()
}

pub(crate) fn handles(request: &Request<Body>) -> bool {
    let path = request.uri().path();
    path.starts_with(DIRECTORY) || matches!(path, "/" | "/dashboard")
}

pub(crate) async fn handle(
    services: GrpcServices,
    address: IpAddr,
    request: Request<Body>,
) -> Response<Body> {
    respond(services, address, request)
        .await
        .map(|text| Body::new(Full::from(text)))
}

async fn respond(
    services: GrpcServices,
    address: IpAddr,
    request: Request<Body>,
) -> Response<String> {
    if let Err(reason) = check_site(&request, "https", |host| {
        services.cluster.hosts.iter().any(|own| own == host)
    }) {
        return html(
            StatusCode::FORBIDDEN,
            notice(
                "Forbidden",
                &format!(
                    "{reason} Use `runi up --dashboard-host HOST` to allow a proxy's host name."
                ),
            ),
        );
    }

    let Some(name) = request.uri().path().strip_prefix(DIRECTORY) else {
        return redirect(DIRECTORY, None);
    };

    let cookies = request
        .headers()
        .get_all(COOKIE)
        .iter()
        .filter_map(|cookies| cookies.to_str().ok());
    let token = cookies
        .flat_map(|cookies| cookies.split(';'))
        .find_map(|cookie| cookie.trim().strip_prefix(TOKEN));

    match (request.method(), name) {
        (&Method::POST, SIGN_IN) => {
            return change_account(services, address, request.into_body()).await;
        }
        (&Method::GET | &Method::HEAD, SIGN_IN) => {
            return html(StatusCode::OK, sign_in(None, token.is_some()));
        }
        (&Method::GET | &Method::HEAD, _) => {}
        _ => {
            return html(
                StatusCode::METHOD_NOT_ALLOWED,
                notice("Method not allowed", "The dashboard is read-only."),
            );
        }
    }

    if let Some(asset) = asset(name) {
        return asset;
    }
    let Some(token) = token else {
        return html(StatusCode::UNAUTHORIZED, sign_in(None, false));
    };

    let wanted = GetPageRequest {
        name: name.to_owned(),
        query: request.uri().query().unwrap_or_default().to_owned(),
    };
    match page(services, address, token, wanted).await {
        Ok(page) => runi_catalog::web::page(page),
        Err(error) => failed(&error),
    }
}

/// Signs in with the token in a form, or signs out if it has none.
async fn change_account(services: GrpcServices, address: IpAddr, form: Body) -> Response<String> {
    let Ok(Ok(form)) =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, Limited::new(form, MAX_FORM).collect()).await
    else {
        return html(
            StatusCode::BAD_REQUEST,
            sign_in(Some("This is not a token."), false),
        );
    };

    let token = parameter(&String::from_utf8_lossy(&form.to_bytes()), "token");
    if token.is_empty() {
        return redirect(SIGN_IN, Some(format!("{TOKEN}; Max-Age=0; {ATTRIBUTES}")));
    }

    // The cluster looks up the whole token, so an accepted one cannot inject cookie attributes.
    match page(services, address, token.trim(), GetPageRequest::default()).await {
        Ok(_) if !is_read_only(token.trim()) => html(
            StatusCode::FORBIDDEN,
            sign_in(
                Some("This token is not read-only, so a browser should not store it."),
                false,
            ),
        ),
        Ok(_) => redirect(
            DIRECTORY,
            Some(format!("{TOKEN}{}; {ATTRIBUTES}", token.trim())),
        ),
        Err(error) => failed(&error),
    }
}

/// Whether an already authenticated token is read-only. This is required because browsers send a
/// cookie to every port of its host.
fn is_read_only(token: &str) -> bool {
    let claims = token
        .split('.')
        .nth(1)
        .and_then(|claims| URL_SAFE_NO_PAD.decode(claims).ok());
    let scope = claims.and_then(|claims| serde_json::from_slice::<TokenScope>(&claims).ok());
    scope.is_some_and(|scope| {
        scope
            .can
            .iter()
            .all(|permission| permission.as_str().starts_with("read:"))
    })
}

async fn page(
    services: GrpcServices,
    address: IpAddr,
    token: &str,
    wanted: GetPageRequest,
) -> Result<Page, Status> {
    let mut request = tonic::Request::new(wanted);
    let bearer = format!("Bearer {token}")
        .parse()
        .map_err(|_| Status::unauthenticated("this is not a token"))?;
    request
        .metadata_mut()
        .insert(AUTHORIZATION.as_str(), bearer);
    let service = tower::service_fn(move |request| {
        transport::handle(services.clone(), None, address, request)
    });
    Ok(ClusterClient::new(service)
        .max_decoding_message_size(MAX_MESSAGE)
        .get_page(request)
        .await?
        .into_inner())
}

fn failed(error: &Status) -> Response<String> {
    match error.code() {
        Code::Unauthenticated => html(
            StatusCode::UNAUTHORIZED,
            sign_in(Some(error.message()), false),
        ),
        _ => html(
            StatusCode::SERVICE_UNAVAILABLE,
            notice("The cluster is unavailable", error.message()),
        ),
    }
}

fn redirect(to: &'static str, cookie: Option<String>) -> Response<String> {
    let mut response = html(StatusCode::SEE_OTHER, String::new());
    response
        .headers_mut()
        .insert(LOCATION, HeaderValue::from_static(to));
    response
        .headers_mut()
        .extend(cookie.and_then(|cookie| Some((SET_COOKIE, HeaderValue::try_from(cookie).ok()?))));
    response
}
