//! Registry credentials, and the service that exchanges them for a bearer token.
//!
//! The protocol is in <https://distribution.github.io/distribution/spec/auth/token/>.

use crate::connection::RequestError;
use docker_credential::DockerCredential;
use reqwest::{RequestBuilder, Url};
use runi_http::is_loopback;

pub(crate) enum RegistryCredentials {
    Anonymous,
    Password { user: String, password: String },
    Token(String),
}

impl RegistryCredentials {
    /// The credentials from the environment, or else from `docker login`.
    pub(crate) fn for_host(host: &str) -> Self {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        // A workspace can name any registry, so send the password only to the configured one.
        if let (Some(registry), Some(user), Some(password)) = (
            variable("RUNI_REGISTRY"),
            variable("RUNI_REGISTRY_USER"),
            variable("RUNI_REGISTRY_PASSWORD"),
        ) && registry == host
        {
            return Self::Password { user, password };
        }

        // Docker stores the credentials for Docker Hub under a legacy URL.
        let names = if host == "docker.io" {
            vec!["https://index.docker.io/v1/", host]
        } else {
            vec![host]
        };
        match names
            .into_iter()
            .find_map(|name| docker_credential::get_credential(name).ok())
        {
            Some(DockerCredential::UsernamePassword(user, password)) => {
                Self::Password { user, password }
            }
            Some(DockerCredential::IdentityToken(token)) => Self::Token(token),
            None => Self::Anonymous,
        }
    }

    pub(crate) fn add_to(&self, request: RequestBuilder) -> RequestBuilder {
        match self {
            Self::Anonymous => request,
            Self::Password { user, password } => request.basic_auth(user, Some(password)),
            Self::Token(token) => request.bearer_auth(token),
        }
    }
}

pub(crate) struct TokenService {
    realm: String,
    service: Option<String>,
}

impl TokenService {
    /// Parses a `WWW-Authenticate` header. `None` if it has no bearer challenge.
    pub(crate) fn parse(header: &str) -> Option<Self> {
        let challenges = http_auth::parse_challenges(header).ok()?;
        let challenge = challenges
            .iter()
            .find(|challenge| challenge.scheme.eq_ignore_ascii_case("bearer"))?;
        let value = |name| {
            challenge
                .params
                .iter()
                .find(|(key, _)| key.eq_ignore_ascii_case(name))
                .map(|(_, value)| value.to_unescaped())
        };
        Some(Self {
            realm: value("realm")?,
            service: value("service"),
        })
    }

    /// The URL that issues a token for `repository`.
    pub(crate) fn url(
        &self,
        registry: &Url,
        repository: &str,
        may_write: bool,
    ) -> Result<Url, RequestError> {
        let is_safe =
            |url: &Url| url.scheme() == "https" || is_loopback(registry) && is_loopback(url);
        let mut url = Url::parse(&self.realm)
            .ok()
            .filter(is_safe)
            .ok_or_else(|| RequestError::InsecureTokenService(self.realm.clone()))?;
        let scope = format!(
            "repository:{repository}:{}",
            if may_write { "pull,push" } else { "pull" }
        );
        url.query_pairs_mut()
            .append_pair("scope", &scope)
            .extend_pairs(self.service.iter().map(|service| ("service", service)));
        Ok(url)
    }

    /// Extracts the token from the service's response.
    pub(crate) fn token(response: &[u8]) -> Option<String> {
        let response: serde_json::Value = serde_json::from_slice(response).ok()?;
        ["token", "access_token"]
            .into_iter()
            .find_map(|name| Some(response.get(name)?.as_str()?.to_owned()))
    }
}
