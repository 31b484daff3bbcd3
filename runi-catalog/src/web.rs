//! Origin checks and security headers for every server that hosts the dashboard.

use crate::pages::ASSETS;
use http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, LOCATION, ORIGIN, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS, X_FRAME_OPTIONS,
};
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Response, StatusCode};
use runi_api::v1::Page;

/// The Content Security Policy. Pages load only their own style and script, which backs up HTML
/// escaping.
pub(crate) const POLICY: &str = "default-src 'none'; style-src 'self'; script-src 'self'; \
     connect-src 'self'; img-src data:; form-action 'self'; base-uri 'none'";

/// The loopback host names.
pub const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "[::1]"];

/// Why a request may have been caused by another site. The messages are shown on error pages.
#[derive(Debug, thiserror::Error)]
pub enum OriginError {
    #[error("The request names no host.")]
    MissingHost,
    #[error("The dashboard is not served under the name `{0}`.")]
    UnknownHost(String),
    #[error("The request does not come from the dashboard itself.")]
    CrossOrigin,
}

/// Protects against DNS rebinding and CSRF by checking `Host` and `Origin`. `scheme` is `http` or
/// `https`; `is_own` receives the lowercase host without its port.
///
/// # Errors
/// When the host is missing or unknown, or the request is cross-origin.
pub fn check_site<B>(
    request: &Request<B>,
    scheme: &str,
    is_own: impl Fn(&str) -> bool,
) -> Result<(), OriginError> {
    let header = || {
        request
            .headers()
            .get(HOST)?
            .to_str()
            .ok()?
            .parse::<Authority>()
            .ok()
    };
    let authority = request
        .uri()
        .authority()
        .cloned()
        .or_else(header)
        .ok_or(OriginError::MissingHost)?;

    if !is_own(&authority.host().to_ascii_lowercase()) {
        return Err(OriginError::UnknownHost(authority.host().to_owned()));
    }

    match request.headers().get(ORIGIN) {
        Some(origin)
            if origin
                .as_bytes()
                .eq_ignore_ascii_case(format!("{scheme}://{authority}").as_bytes()) =>
        {
            Ok(())
        }
        // Browsers send `Origin` with every form submission.
        None if matches!(*request.method(), Method::GET | Method::HEAD) => Ok(()),
        _ => Err(OriginError::CrossOrigin),
    }
}

/// Builds an HTML response with the security headers.
#[must_use]
pub fn html(status: StatusCode, page: String) -> Response<String> {
    respond(status, "text/html; charset=utf-8", page)
}

/// Redirects the browser to a page after a form was submitted.
#[must_use]
pub fn redirect(location: &str) -> Response<String> {
    let mut response = html(StatusCode::SEE_OTHER, String::new());
    let location = HeaderValue::try_from(location).ok();
    response
        .headers_mut()
        .extend(location.map(|to| (LOCATION, to)));
    response
}

/// Builds the response for a page that a cluster rendered.
#[must_use]
pub fn page(page: Page) -> Response<String> {
    let status = u16::try_from(page.status)
        .ok()
        .and_then(|status| StatusCode::from_u16(status).ok());
    html(status.unwrap_or(StatusCode::BAD_GATEWAY), page.html)
}

/// Builds the response for the stylesheet or a script. `None` for other names.
#[must_use]
pub fn asset(name: &str) -> Option<Response<String>> {
    ASSETS
        .iter()
        .find(|asset| asset.name == name)
        .map(|asset| respond(StatusCode::OK, asset.kind, asset.text.to_owned()))
}

fn respond(status: StatusCode, kind: &'static str, text: String) -> Response<String> {
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let headers = [
        (CONTENT_TYPE, kind),
        (CONTENT_SECURITY_POLICY, POLICY),
        (X_FRAME_OPTIONS, "DENY"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
        // With `no-referrer`, browsers would not send the origin of a form.
        (REFERRER_POLICY, "same-origin"),
        (CACHE_CONTROL, "no-store"),
    ];
    response
        .headers_mut()
        .extend(headers.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_hosts_and_origins_are_rejected() {
        for (method, host, origin, is_allowed) in [
            ("GET", "LocalHost:8", None, true),
            ("GET", "[::1]:8", Some("http://[::1]:8"), true),
            ("POST", "localhost:8", Some("http://localhost:8"), true),
            ("POST", "localhost:8", None, false),
            ("POST", "localhost:8", Some("null"), false),
            ("GET", "localhost:8", Some("http://localhost:9"), false),
            ("GET", "localhost:8", Some("https://localhost:8"), false),
            ("GET", "localhost.example.com", None, false),
            ("GET", "localhost@example.com", None, false),
            ("GET", "", None, false),
        ] {
            let request = origin.iter().fold(
                Request::builder().method(method).header(HOST, host),
                |to, from| to.header(ORIGIN, *from),
            );
            let checked = check_site(&request.body(()).unwrap(), "http", |host| {
                LOCAL_HOSTS.contains(&host)
            });
            assert_eq!(checked.is_ok(), is_allowed, "{method} {host} {origin:?}");
        }
    }
}
