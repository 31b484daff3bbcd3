//! Serves the dashboard, its sign-in form and its actions.
//!
//! The browser keeps its token in a cookie. Each page and each action is an API call with this
//! token, authenticated and rate-limited like any other. No other endpoint accepts the cookie, and a
//! form must come from the dashboard's own origin, which rules out CSRF.

use super::transport::{self, GrpcServices, HANDSHAKE_TIMEOUT};
use crate::auth::tokens::TokenScope;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::header::{AUTHORIZATION, COOKIE, SET_COOKIE};
use http::{HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use runi_api::MAX_MESSAGE;
use runi_api::v1::cluster_client::ClusterClient;
use runi_api::v1::{GetPageRequest, Page, Run};
use runi_catalog::pages::{SIGN_IN, action_failed, notice, parameter, sign_in};
use runi_catalog::web::{self, LOCAL_HOSTS, asset, check_site, html};
use runi_catalog::{Action, ActionForm};
use runi_lang::workspace::Permission;
use std::net::IpAddr;
use std::sync::Arc;
use tonic::body::Body;
use tonic::{Code, Status};

const DIRECTORY: &str = "/dashboard/";
/// Browsers accept a cookie with this prefix only from the host itself, and only over TLS.
const TOKEN: &str = "__Host-runi=";
const ATTRIBUTES: &str = "Path=/; Secure; HttpOnly; SameSite=Lax";
/// What a token in a cookie may do besides reading.
const ACTIONS: [Permission; 4] = [
    Permission::StartRuns,
    Permission::CancelRuns,
    Permission::PauseSchedules,
    Permission::ApprovePlans,
];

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
        .find_map(|cookie| cookie.trim().strip_prefix(TOKEN))
        .map(str::to_owned);

    match (request.method(), name) {
        (&Method::POST, SIGN_IN) => {
            return change_account(services, address, request.into_body()).await;
        }
        (&Method::POST, ActionForm::PATH) => {
            return match token {
                Some(token) => submit(services, address, &token, request.into_body()).await,
                None => html(StatusCode::UNAUTHORIZED, sign_in(None, false)),
            };
        }
        (&Method::GET | &Method::HEAD, SIGN_IN) => {
            return html(StatusCode::OK, sign_in(None, token.is_some()));
        }
        (&Method::GET | &Method::HEAD, _) => {}
        _ => {
            return html(
                StatusCode::METHOD_NOT_ALLOWED,
                notice("Method not allowed", "This page accepts no forms."),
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
    match page(services, address, &token, wanted).await {
        Ok(page) => web::page(page),
        Err(error) => failed(&error),
    }
}

/// The body of a form. `None` if it is too large or too slow.
async fn read_form(form: Body) -> Option<String> {
    let read = Limited::new(form, ActionForm::MAX_SIZE).collect();
    let form = tokio::time::timeout(HANDSHAKE_TIMEOUT, read)
        .await
        .ok()?
        .ok()?;
    Some(String::from_utf8_lossy(&form.to_bytes()).into_owned())
}

/// Performs the action of a form, and redirects to the page that shows its effect.
async fn submit(
    services: GrpcServices,
    address: IpAddr,
    token: &str,
    form: Body,
) -> Response<String> {
    let Some(form) = read_form(form)
        .await
        .and_then(|form| ActionForm::parse(&form))
    else {
        return html(
            StatusCode::BAD_REQUEST,
            notice("Bad request", "The form is not valid."),
        );
    };

    let error = match perform(services, address, token, form.action.clone()).await {
        Ok(started) => return web::redirect(&form.next_page(&started)),
        Err(error) => error,
    };
    let status = match error.code() {
        Code::Unauthenticated => return failed(&error),
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound => StatusCode::NOT_FOUND,
        Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    };
    html(status, action_failed(error.message(), &form))
}

/// Returns the runs that the action has started.
async fn perform(
    services: GrpcServices,
    address: IpAddr,
    token: &str,
    action: Action,
) -> Result<Vec<Run>, Status> {
    let service = tower::service_fn(move |request| {
        transport::handle(services.clone(), None, address, request)
    });
    let mut client = ClusterClient::new(service).max_decoding_message_size(MAX_MESSAGE);

    match action {
        Action::Start(request) => {
            let started = client.start_runs(with_token(request, token)?).await?;
            return Ok(started.into_inner().runs);
        }
        Action::Cancel(request) => _ = client.cancel_run(with_token(request, token)?).await?,
        Action::Pause(request) => _ = client.pause_schedules(with_token(request, token)?).await?,
        Action::Approve(request) => _ = client.approve(with_token(request, token)?).await?,
    }
    Ok(Vec::new())
}

fn with_token<T>(message: T, token: &str) -> Result<tonic::Request<T>, Status> {
    let bearer = format!("Bearer {token}").parse();
    let bearer = bearer.map_err(|_| Status::unauthenticated("this is not a token"))?;

    let mut request = tonic::Request::new(message);
    request
        .metadata_mut()
        .insert(AUTHORIZATION.as_str(), bearer);
    Ok(request)
}

/// Signs in with the token in a form, or signs out if it has none.
async fn change_account(services: GrpcServices, address: IpAddr, form: Body) -> Response<String> {
    let Some(form) = read_form(form).await else {
        return html(
            StatusCode::BAD_REQUEST,
            sign_in(Some("This is not a token."), false),
        );
    };

    let token = parameter(&form, "token");
    if token.is_empty() {
        return redirect(SIGN_IN, Some(format!("{TOKEN}; Max-Age=0; {ATTRIBUTES}")));
    }

    // The cluster looks up the whole token, so an accepted one cannot inject cookie attributes.
    match page(services, address, token.trim(), GetPageRequest::default()).await {
        Ok(_) if !is_dashboard_token(token.trim()) => html(
            StatusCode::FORBIDDEN,
            sign_in(
                Some(
                    "This token allows more than the dashboard needs, so a browser should not store it.",
                ),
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

/// Whether an already authenticated token is limited to what the dashboard can do. Browsers send a
/// cookie to every port of its host, so it must not be able to deploy code or to change secrets.
fn is_dashboard_token(token: &str) -> bool {
    let claims = token
        .split('.')
        .nth(1)
        .and_then(|claims| URL_SAFE_NO_PAD.decode(claims).ok());
    let scope = claims.and_then(|claims| serde_json::from_slice::<TokenScope>(&claims).ok());
    scope.is_some_and(|scope| {
        scope.can.iter().all(|permission| {
            permission.as_str().starts_with("read:") || ACTIONS.contains(permission)
        })
    })
}

async fn page(
    services: GrpcServices,
    address: IpAddr,
    token: &str,
    wanted: GetPageRequest,
) -> Result<Page, Status> {
    let request = with_token(wanted, token)?;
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

fn redirect(to: &str, cookie: Option<String>) -> Response<String> {
    let mut response = web::redirect(to);
    response
        .headers_mut()
        .extend(cookie.and_then(|cookie| Some((SET_COOKIE, HeaderValue::try_from(cookie).ok()?))));
    response
}
