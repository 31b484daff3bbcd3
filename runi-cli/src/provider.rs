//! Asks an identity provider to confirm who runs this command, with OAuth 2.0.
//!
//! A CI job has an identity of its own. People confirm theirs in a browser: on another device (RFC
//! 8628), or on this one (RFC 8252, with PKCE).

use crate::error::CommandError;
use crate::shell::Shell;
use oauth2::basic::{
    BasicErrorResponse, BasicRevocationErrorResponse, BasicTokenIntrospectionResponse,
    BasicTokenType,
};
use oauth2::{
    AuthType, AuthUrl, AuthorizationCode, Client, ClientId, ClientSecret, CsrfToken,
    DeviceAuthorizationUrl, EndpointNotSet, EndpointSet, ErrorResponse, ExtraTokenFields,
    HttpRequest, HttpResponse, PkceCodeChallenge, RedirectUrl, RefreshToken, RequestTokenError,
    Scope, StandardDeviceAuthorizationResponse, StandardRevocableToken, StandardTokenResponse,
    TokenResponse, TokenUrl,
};
use runi_api::Location;
use runi_api::v1::Provider;
use runi_http::oidc::{OidcEndpoints, http};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::Duration;
use url::Url;

/// The scopes that help to recognize people. Not every provider has all.
const SCOPES: [&str; 5] = ["openid", "email", "profile", "groups", "offline_access"];
/// The greatest size of an answer, in bytes.
const MAX_ANSWER: u64 = 1 << 20;
/// The greatest length of the address that a browser calls, in bytes.
const MAX_LINE: u64 = 16 << 10;

/// What a provider has confirmed.
pub(crate) struct ProviderTokens {
    pub id_token: String,
    /// With this, the provider confirms it again without asking anybody.
    pub refresh_token: Option<String>,
}

#[derive(Debug, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type OidcTokenResponse = StandardTokenResponse<IdToken, BasicTokenType>;
type OidcClient = Client<
    BasicErrorResponse,
    OidcTokenResponse,
    BasicTokenIntrospectionResponse,
    StandardRevocableToken,
    BasicRevocationErrorResponse,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointNotSet,
    EndpointSet,
>;

/// Why an identity provider issued no authorization code or ID token.
#[derive(Debug, thiserror::Error)]
enum OidcFlowError {
    #[error("`{0}` has answered")]
    IssuerMismatch(String),
    #[error("{0}")]
    Denied(String),
    #[error("the response ({0}) contains no token")]
    NoToken(::http::StatusCode),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] ureq::Error),
    #[error(transparent)]
    Url(#[from] url::ParseError),
}

fn failed(provider: &Provider, reason: impl ToString) -> CommandError {
    CommandError::environment(format!(
        "authentication with `{}` failed: {}",
        provider.issuer,
        reason.to_string()
    ))
}

fn send(request: HttpRequest) -> Result<HttpResponse, ureq::Error> {
    let mut answer = http().run(request)?;
    let body = answer
        .body_mut()
        .with_config()
        .limit(MAX_ANSWER)
        .read_to_vec()?;
    Ok(answer.map(|_| body))
}

/// Why a provider refuses a request. The library only says that it does.
fn reason<E: std::error::Error, T: ErrorResponse + std::fmt::Display>(
    error: RequestTokenError<E, T>,
) -> String {
    match error {
        RequestTokenError::ServerResponse(answer) => answer.to_string(),
        RequestTokenError::Request(error) => error.to_string(),
        error => error.to_string(),
    }
}

fn program(provider: &Provider, endpoints: &OidcEndpoints) -> Result<OidcClient, CommandError> {
    let tokens = endpoints
        .token_endpoint
        .clone()
        .ok_or_else(|| failed(provider, "it has no token endpoint"))?;
    let tokens = TokenUrl::new(tokens).map_err(|error| failed(provider, error))?;
    let program = Client::new(ClientId::new(provider.audience.clone()))
        .set_token_uri(tokens)
        .set_auth_type(AuthType::RequestBody);
    Ok(match provider.client_secret.as_str() {
        "" => program,
        secret => program.set_client_secret(ClientSecret::new(secret.to_owned())),
    })
}

fn confirmed(
    provider: &Provider,
    answer: &OidcTokenResponse,
) -> Result<ProviderTokens, CommandError> {
    let id_token = answer
        .extra_fields()
        .id_token
        .clone()
        .ok_or_else(|| failed(provider, "its response has no ID token"))?;
    Ok(ProviderTokens {
        id_token,
        refresh_token: answer.refresh_token().map(|token| token.secret().clone()),
    })
}

/// Lets the user confirm it in a browser. `is_here` says that this machine has one.
pub(crate) fn ask_user(
    provider: &Provider,
    location: &Location,
    is_here: bool,
    shell: &Shell,
) -> Result<ProviderTokens, CommandError> {
    let endpoints = OidcEndpoints::of(&provider.issuer).map_err(|error| failed(provider, error))?;
    let program = program(provider, &endpoints)?;
    let scopes = SCOPES
        .into_iter()
        .filter(|scope| endpoints.has_scope(scope))
        .map(|scope| Scope::new(scope.to_owned()));

    let answer = match endpoints
        .device_authorization_endpoint
        .clone()
        .filter(|_| !is_here)
    {
        Some(address) => {
            let program = program.set_device_authorization_url(
                DeviceAuthorizationUrl::new(address).map_err(|error| failed(provider, error))?,
            );
            let request = program
                .exchange_device_code()
                .add_scopes(scopes)
                .add_extra_param("nonce", location.audience());
            let device: StandardDeviceAuthorizationResponse = request
                .request(&send)
                .map_err(|error| failed(provider, reason(error)))?;

            shell.help(&format!(
                "open {} and enter {}",
                device.verification_uri().as_str(),
                device.user_code().secret()
            ));
            program
                .exchange_device_access_token(&device)
                .request(&send, std::thread::sleep, None)
                .map_err(|error| failed(provider, reason(error)))?
        }
        None => {
            let address = endpoints
                .authorization_endpoint
                .clone()
                .ok_or_else(|| failed(provider, "it has no address for people"))?;
            let program = program
                .set_auth_uri(AuthUrl::new(address).map_err(|error| failed(provider, error))?);

            let listener =
                TcpListener::bind("127.0.0.1:0").map_err(|error| failed(provider, error))?;
            let own = format!(
                "http://{}/",
                listener
                    .local_addr()
                    .map_err(|error| failed(provider, error))?
            );
            let own = RedirectUrl::new(own).map_err(|error| failed(provider, error))?;

            let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
            let request = program
                .authorize_url(CsrfToken::new_random)
                .add_scopes(scopes)
                .set_pkce_challenge(challenge);
            // Without this, many providers give no token that renews the login.
            let request = request
                .add_extra_param("prompt", "consent")
                .add_extra_param("nonce", location.audience());
            let (address, state) = request.set_redirect_uri(Cow::Borrowed(&own)).url();
            shell.help(&format!(
                "open {address} to log in with `{}`",
                provider.issuer
            ));

            let code = wait_for_browser(&listener, state.secret(), &provider.issuer)
                .map_err(|error| failed(provider, error))?;
            let request = program
                .exchange_code(AuthorizationCode::new(code))
                .set_pkce_verifier(verifier);
            request
                .set_redirect_uri(Cow::Borrowed(&own))
                .request(&send)
                .map_err(|error| failed(provider, reason(error)))?
        }
    };

    confirmed(provider, &answer)
}

/// Waits until the provider sends the browser back to this machine, and returns the code that it
/// brings.
fn wait_for_browser(
    listener: &TcpListener,
    state: &str,
    issuer: &str,
) -> Result<String, OidcFlowError> {
    loop {
        let (mut stream, _) = listener.accept()?;
        let mut line = String::new();
        let _ = stream.set_read_timeout(Some(Duration::from_secs(5)));
        let _ = BufReader::new((&stream).take(MAX_LINE)).read_line(&mut line);

        let address = line
            .split(' ')
            .nth(1)
            .and_then(|path| Url::parse("http://localhost").ok()?.join(path).ok());
        let find = |name: &str| {
            address
                .as_ref()?
                .query_pairs()
                .find(|(key, _)| key == name)
                .map(|(_, value)| value.into_owned())
        };

        // Browsers also ask for icons, and other programs could call.
        let is_expected = find("state").as_deref() == Some(state);
        let text = if is_expected {
            "You can close this page."
        } else {
            "This is not a login."
        };
        let _ = write!(
            stream,
            "HTTP/1.1 200 OK\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{text}",
            text.len()
        );

        if is_expected {
            // See RFC 9207: a code of another provider must not go to this one.
            if let Some(other) = find("iss").filter(|other| other != issuer) {
                return Err(OidcFlowError::IssuerMismatch(other));
            }
            let refusal = || {
                find("error_description")
                    .or_else(|| find("error"))
                    .unwrap_or_else(|| "it has sent no code".to_owned())
            };
            return find("code").ok_or_else(|| OidcFlowError::Denied(refusal()));
        }
    }
}

/// Lets the provider confirm it again, without the user.
pub(crate) fn ask_again(
    provider: &Provider,
    refresh_token: &str,
) -> Result<ProviderTokens, CommandError> {
    let endpoints = OidcEndpoints::of(&provider.issuer).map_err(|error| failed(provider, error))?;
    let token = RefreshToken::new(refresh_token.to_owned());
    let answer = program(provider, &endpoints)?
        .exchange_refresh_token(&token)
        .request(&send);
    let confirmation = confirmed(
        provider,
        &answer.map_err(|error| failed(provider, reason(error)))?,
    )?;
    // Some providers keep the old one.
    let refresh_token = confirmation
        .refresh_token
        .or_else(|| Some(refresh_token.to_owned()));
    Ok(ProviderTokens {
        refresh_token,
        ..confirmation
    })
}

const JOB_ADDRESS: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";

/// Whether this is a job of GitHub Actions that may have an identity.
pub(crate) fn is_job() -> bool {
    std::env::var_os(JOB_ADDRESS).is_some()
}

/// The identity of a job of GitHub Actions. `None` on other machines.
pub(crate) fn of_job(
    provider: &Provider,
    location: &Location,
) -> Result<Option<ProviderTokens>, CommandError> {
    #[derive(Deserialize)]
    struct Issued {
        value: String,
    }

    let variable = |name: &str| std::env::var(name).ok();
    let (Some(address), Some(token)) = (
        variable(JOB_ADDRESS),
        variable("ACTIONS_ID_TOKEN_REQUEST_TOKEN"),
    ) else {
        return Ok(None);
    };

    let ask = || -> Result<String, OidcFlowError> {
        let mut address = Url::parse(&address)?;
        address
            .query_pairs_mut()
            .append_pair("audience", &location.audience());
        let request = http()
            .get(address.as_str())
            .header("authorization", &format!("Bearer {token}"));
        let mut answer = request.call()?;
        let text = answer
            .body_mut()
            .with_config()
            .limit(MAX_ANSWER)
            .read_to_string()?;
        serde_json::from_str(&text)
            .map(|issued: Issued| issued.value)
            .map_err(|_| OidcFlowError::NoToken(answer.status()))
    };

    let id_token = ask().map_err(|error| failed(provider, error))?;
    Ok(Some(ProviderTokens {
        id_token,
        refresh_token: None,
    }))
}
