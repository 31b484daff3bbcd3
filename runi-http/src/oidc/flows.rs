//! Obtains ID tokens from an identity provider.
//!
//! CI jobs have a workload identity. Users log in through a browser, either on another device
//! ([RFC 8628]) or on this one ([RFC 8252], with PKCE).
//!
//! [RFC 8628]: https://www.rfc-editor.org/rfc/rfc8628
//! [RFC 8252]: https://www.rfc-editor.org/rfc/rfc8252

use super::{DiscoveryError, MAX_DOCUMENT, OidcEndpoints, http};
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
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::time::Duration;
use url::Url;

/// The scopes to request, if the provider supports them.
const SCOPES: [&str; 5] = ["openid", "email", "profile", "groups", "offline_access"];
/// The maximum length of the redirect's request line, in bytes.
const MAX_LINE: u64 = 16 << 10;
const GITHUB_TOKEN_URL: &str = "ACTIONS_ID_TOKEN_REQUEST_URL";

/// The tokens issued by an identity provider. Deliberately not `Debug`, because they are secrets.
pub struct ProviderTokens {
    pub id_token: String,
    /// Obtains a new ID token without user interaction.
    pub refresh_token: Option<String>,
}

/// How a user logs in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginFlow {
    /// The device flow if the provider supports it, and otherwise a local browser.
    PreferDevice,
    /// The authorization code flow, with a browser on this machine.
    Browser,
}

/// What the user must do to complete a login.
#[derive(Debug, Clone, Copy)]
pub enum LoginPrompt<'a> {
    /// Open `url` on any device, and enter `code`.
    Device { url: &'a str, code: &'a str },
    /// Open `url` in a browser on this machine.
    Browser { url: &'a str },
}

/// Why an identity provider issued no ID token.
#[derive(Debug, thiserror::Error)]
pub enum OidcFlowError {
    #[error(transparent)]
    Discovery(#[from] DiscoveryError),
    #[error("it has no {0} endpoint")]
    MissingEndpoint(&'static str),
    #[error("the response came from another issuer, `{0}`")]
    IssuerMismatch(String),
    /// The user or the provider denied the authorization.
    #[error("{0}")]
    Denied(String),
    /// A request for a token or a device code failed.
    #[error("{0}")]
    TokenRequest(String),
    #[error("its response has no ID token")]
    NoIdToken,
    #[error("the response ({0}) contains no token")]
    NoJobToken(ureq::http::StatusCode),
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error(transparent)]
    Http(#[from] ureq::Error),
    #[error(transparent)]
    Url(#[from] url::ParseError),
}

impl OidcFlowError {
    /// Extracts the cause of a failed token request, which the `oauth2` error message omits.
    fn token_request<E: std::error::Error, T: ErrorResponse + std::fmt::Display>(
        error: RequestTokenError<E, T>,
    ) -> Self {
        Self::TokenRequest(match error {
            RequestTokenError::ServerResponse(response) => response.to_string(),
            RequestTokenError::Request(error) => error.to_string(),
            error => error.to_string(),
        })
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct IdToken {
    id_token: Option<String>,
}

impl ExtraTokenFields for IdToken {}

type OidcTokenResponse = StandardTokenResponse<IdToken, BasicTokenType>;
type OAuthClient = Client<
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

/// An OAuth client of one identity provider. All methods block the thread.
pub struct OidcClient {
    endpoints: OidcEndpoints,
    oauth: OAuthClient,
}

impl OidcClient {
    /// Discovers the endpoints of `issuer`. A public client has no `client_secret`.
    ///
    /// # Errors
    /// If discovery fails, or the provider has no token endpoint.
    pub fn discover(
        issuer: &str,
        client_id: &str,
        client_secret: Option<&str>,
    ) -> Result<Self, OidcFlowError> {
        let endpoints = OidcEndpoints::discover(issuer)?;
        let token_url = endpoints
            .token_endpoint
            .clone()
            .ok_or(OidcFlowError::MissingEndpoint("token"))?;

        let mut oauth = Client::new(ClientId::new(client_id.to_owned()))
            .set_token_uri(TokenUrl::new(token_url)?)
            .set_auth_type(AuthType::RequestBody);
        if let Some(secret) = client_secret {
            oauth = oauth.set_client_secret(ClientSecret::new(secret.to_owned()));
        }
        Ok(Self { endpoints, oauth })
    }

    /// Logs a user in. Calls `prompt` once, and then waits for the user. The provider copies
    /// `nonce` into the ID token.
    ///
    /// # Errors
    /// If the provider is unreachable, or denies the login.
    pub fn log_in(
        &self,
        flow: LoginFlow,
        nonce: &str,
        prompt: &dyn Fn(LoginPrompt<'_>),
    ) -> Result<ProviderTokens, OidcFlowError> {
        let response = match (flow, &self.endpoints.device_authorization_endpoint) {
            (LoginFlow::PreferDevice, Some(endpoint)) => {
                self.device_flow(endpoint, nonce, prompt)?
            }
            _ => self.browser_flow(nonce, prompt)?,
        };
        provider_tokens(&response)
    }

    /// Exchanges a refresh token for new tokens.
    ///
    /// # Errors
    /// If the provider is unreachable, or rejects the token.
    pub fn refresh(&self, refresh_token: &str) -> Result<ProviderTokens, OidcFlowError> {
        let token = RefreshToken::new(refresh_token.to_owned());
        let response = self
            .oauth
            .exchange_refresh_token(&token)
            .request(&send)
            .map_err(OidcFlowError::token_request)?;

        let mut tokens = provider_tokens(&response)?;
        // Some providers do not rotate refresh tokens.
        tokens
            .refresh_token
            .get_or_insert_with(|| refresh_token.to_owned());
        Ok(tokens)
    }

    fn scopes(&self) -> impl Iterator<Item = Scope> {
        SCOPES
            .into_iter()
            .filter(|scope| self.endpoints.has_scope(scope))
            .map(|scope| Scope::new(scope.to_owned()))
    }

    fn device_flow(
        &self,
        endpoint: &str,
        nonce: &str,
        prompt: &dyn Fn(LoginPrompt<'_>),
    ) -> Result<OidcTokenResponse, OidcFlowError> {
        let client = self
            .oauth
            .clone()
            .set_device_authorization_url(DeviceAuthorizationUrl::new(endpoint.to_owned())?);
        let device: StandardDeviceAuthorizationResponse = client
            .exchange_device_code()
            .add_scopes(self.scopes())
            .add_extra_param("nonce", nonce)
            .request(&send)
            .map_err(OidcFlowError::token_request)?;

        prompt(LoginPrompt::Device {
            url: device.verification_uri().as_str(),
            code: device.user_code().secret(),
        });
        client
            .exchange_device_access_token(&device)
            .request(&send, std::thread::sleep, None)
            .map_err(OidcFlowError::token_request)
    }

    fn browser_flow(
        &self,
        nonce: &str,
        prompt: &dyn Fn(LoginPrompt<'_>),
    ) -> Result<OidcTokenResponse, OidcFlowError> {
        let endpoint = self
            .endpoints
            .authorization_endpoint
            .clone()
            .ok_or(OidcFlowError::MissingEndpoint("authorization"))?;
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let redirect = RedirectUrl::new(format!("http://{}/", listener.local_addr()?))?;
        let client = self
            .oauth
            .clone()
            .set_auth_uri(AuthUrl::new(endpoint)?)
            .set_redirect_uri(redirect);

        let (challenge, verifier) = PkceCodeChallenge::new_random_sha256();
        let (url, state) = client
            .authorize_url(CsrfToken::new_random)
            .add_scopes(self.scopes())
            .set_pkce_challenge(challenge)
            // Without `prompt=consent`, many providers issue no refresh token.
            .add_extra_param("prompt", "consent")
            .add_extra_param("nonce", nonce)
            .url();
        prompt(LoginPrompt::Browser { url: url.as_str() });

        let code = wait_for_browser(&listener, state.secret(), &self.endpoints.issuer)?;
        client
            .exchange_code(AuthorizationCode::new(code))
            .set_pkce_verifier(verifier)
            .request(&send)
            .map_err(OidcFlowError::token_request)
    }
}

fn send(request: HttpRequest) -> Result<HttpResponse, ureq::Error> {
    let mut response = http(&request.uri().to_string()).run(request)?;
    let body = response
        .body_mut()
        .with_config()
        .limit(MAX_DOCUMENT)
        .read_to_vec()?;
    Ok(response.map(|_| body))
}

fn provider_tokens(response: &OidcTokenResponse) -> Result<ProviderTokens, OidcFlowError> {
    let id_token = response.extra_fields().id_token.clone();
    Ok(ProviderTokens {
        id_token: id_token.ok_or(OidcFlowError::NoIdToken)?,
        refresh_token: response.refresh_token().map(|token| token.secret().clone()),
    })
}

/// Waits for the browser's redirect to the loopback listener, and returns the authorization code.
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

        // Ignore favicon requests, and requests from other local processes.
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
            // Prevent mix-up attacks (RFC 9207): reject a code from another issuer.
            if let Some(other) = find("iss").filter(|other| other != issuer) {
                return Err(OidcFlowError::IssuerMismatch(other));
            }
            let denial = || {
                find("error_description")
                    .or_else(|| find("error"))
                    .unwrap_or_else(|| "it has sent no code".to_owned())
            };
            return find("code").ok_or_else(|| OidcFlowError::Denied(denial()));
        }
    }
}

/// Whether this is a GitHub Actions job that can request an ID token.
#[must_use]
pub fn is_github_job() -> bool {
    std::env::var_os(GITHUB_TOKEN_URL).is_some()
}

/// Requests an ID token for `audience` for the current GitHub Actions job. `None` outside of one.
///
/// # Errors
/// If the request fails, or the response has no token.
pub fn github_job_token(audience: &str) -> Result<Option<ProviderTokens>, OidcFlowError> {
    #[derive(Deserialize)]
    struct Issued {
        value: String,
    }

    let (Ok(address), Ok(token)) = (
        std::env::var(GITHUB_TOKEN_URL),
        std::env::var("ACTIONS_ID_TOKEN_REQUEST_TOKEN"),
    ) else {
        return Ok(None);
    };

    let mut url = Url::parse(&address)?;
    url.query_pairs_mut().append_pair("audience", audience);
    let mut response = http(url.as_str())
        .get(url.as_str())
        .header("authorization", &format!("Bearer {token}"))
        .call()?;
    let text = response
        .body_mut()
        .with_config()
        .limit(MAX_DOCUMENT)
        .read_to_string()?;

    let issued: Issued =
        serde_json::from_str(&text).map_err(|_| OidcFlowError::NoJobToken(response.status()))?;
    Ok(Some(ProviderTokens {
        id_token: issued.value,
        refresh_token: None,
    }))
}
