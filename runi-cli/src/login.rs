//! Stores cluster credentials, and obtains them from an identity provider.

use crate::cluster::status_error;
use crate::error::CommandError;
use crate::files;
use crate::provider::{github_job_token, refresh_tokens};
use crate::shell::Shell;
use runi_api::v1::{ListProvidersRequest, LogInRequest, NewAccount, Provider, RefreshRequest};
use runi_api::{Location, LoginsClient, is_url, secure_channel};
use runi_http::oidc::ProviderTokens;
use runi_sbom::SigningKey;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;
use tonic::{Code, Response, Status};

/// The environment variable with the path of a credentials file.
pub(crate) const VARIABLE: &str = "RUNI_CLUSTER";

/// The user's credentials file, written by `runi up` or `runi login`.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct SavedCredentials {
    /// The server addresses. Any of them can handle a request.
    addresses: Vec<String>,
    ca_certificate: String,
    /// The URL that the cluster wants other users to connect to, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    public_url: Option<String>,
    /// A short-lived bearer token.
    token: String,
    /// Obtains a new `token` for an account that an administrator created.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    refresh_token: Option<String>,
    /// A private key whose signatures the cluster accepts.
    signing_key: String,
    /// Obtains a new `token` from an identity provider.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    renewal: Option<TokenRenewal>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct TokenRenewal {
    issuer: String,
    refresh_token: Option<String>,
}

impl SavedCredentials {
    #[cfg(feature = "cluster")]
    pub(crate) fn new(
        credentials: runi_api::Credentials,
        refresh_token: String,
        key: &SigningKey,
    ) -> Result<Self, CommandError> {
        let runi_api::Credentials {
            address,
            ca_certificate,
            token,
        } = credentials;
        Ok(Self {
            addresses: vec![address],
            ca_certificate,
            public_url: None,
            token,
            refresh_token: Some(refresh_token),
            signing_key: key.to_plain_pem()?.to_string(),
            renewal: None,
        })
    }

    /// Logs in to a cluster with tokens from an identity provider. Without `provider`, the cluster
    /// token cannot be refreshed.
    pub(crate) fn log_in(
        location: Location,
        provider: Option<&Provider>,
        tokens: ProviderTokens,
    ) -> Result<(Self, NewAccount), CommandError> {
        let key = SigningKey::generate();
        let Location {
            addresses,
            ca_certificate,
        } = location;
        let renewal = provider.map(|provider| TokenRenewal {
            issuer: provider.issuer.clone(),
            refresh_token: None,
        });
        let mut login = Self {
            addresses,
            ca_certificate,
            public_url: None,
            token: String::new(),
            refresh_token: None,
            signing_key: key.to_plain_pem()?.to_string(),
            renewal,
        };
        let account = login.exchange(tokens)?;
        Ok((login, account))
    }

    /// Exchanges an ID token for a new cluster token.
    fn exchange(&mut self, tokens: ProviderTokens) -> Result<NewAccount, CommandError> {
        let ProviderTokens {
            id_token,
            refresh_token,
        } = tokens;
        let request = LogInRequest {
            id_token,
            signing_key: self.signing_key()?.public().to_base64(),
        };
        let account = call_unauthenticated(&self.location(), async |mut client| {
            client.log_in(request.clone()).await
        })?;
        self.token.clone_from(&account.token);
        if let Some(renewal) = &mut self.renewal {
            renewal.refresh_token = refresh_token;
        }
        Ok(account)
    }

    /// Refreshes and saves the token without user interaction. Returns `false` if that is not
    /// possible.
    pub(crate) fn renew(&mut self) -> Result<bool, CommandError> {
        if let Some(refresh_token) = self.refresh_token.clone() {
            let request = RefreshRequest { refresh_token };
            let access = call_unauthenticated(&self.location(), async |mut client| {
                client.refresh(request.clone()).await
            })?;
            self.token = access.token;
            self.write_if_possible();
            return Ok(true);
        }
        if self.renewal.is_none() {
            return Ok(false);
        }

        // Refresh tokens are single-use, and other processes may be refreshing the same login.
        let path = Self::path()?.with_extension("lock");
        let lock = std::fs::File::create(&path).map_err(CommandError::io("write", &path))?;
        lock.lock().map_err(CommandError::io("lock", &path))?;
        if let Some(renewed) = Self::read()?.filter(|known| {
            known.token != self.token && known.ca_certificate == self.ca_certificate
        }) {
            *self = renewed;
            return Ok(true);
        }

        let Some(TokenRenewal {
            issuer,
            refresh_token,
        }) = self.renewal.clone()
        else {
            return Ok(false);
        };
        let provider = providers(&self.location())?
            .into_iter()
            .find(|provider| provider.issuer == issuer);
        let Some(provider) = provider else {
            return Ok(false);
        };

        let tokens = match refresh_token {
            Some(token) => {
                let tokens = refresh_tokens(&provider, &token)
                    .map_err(|error| error.hint("`runi login` logs you in again"))?;
                // Save it now: the old refresh token may be spent even if the cluster call fails.
                if let Some(renewal) = &mut self.renewal {
                    renewal.refresh_token.clone_from(&tokens.refresh_token);
                }
                self.write()?;
                Some(tokens)
            }
            None => github_job_token(&provider, &self.location())?,
        };
        let Some(tokens) = tokens else {
            return Ok(false);
        };

        self.exchange(tokens)?;
        self.write()?;
        Ok(true)
    }

    /// The refresh token, unless the account is from an identity provider.
    pub(crate) fn refresh_token(&self) -> Option<&str> {
        self.refresh_token.as_deref()
    }

    pub(crate) fn location(&self) -> Location {
        Location {
            addresses: self.addresses.clone(),
            ca_certificate: self.ca_certificate.clone(),
        }
    }

    /// The location for other nodes, which cannot use the loopback addresses of this one.
    pub(crate) fn public_location(&self) -> Location {
        let is_public = |address: &&String| {
            address
                .parse::<SocketAddr>()
                .map_or(true, |address| !address.ip().is_loopback())
        };
        let public: Vec<String> = match &self.public_url {
            Some(url) => vec![url.clone()],
            None => self.addresses.iter().filter(is_public).cloned().collect(),
        };
        let addresses = if public.is_empty() {
            self.addresses.clone()
        } else {
            public
        };
        Location {
            addresses,
            ca_certificate: self.ca_certificate.clone(),
        }
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// The same credentials after a key rotation.
    pub(crate) fn with_ca_certificate(self, ca_certificate: String) -> Self {
        Self {
            ca_certificate,
            ..self
        }
    }

    /// The same credentials with the current CA and servers, which the cluster has reported at the
    /// address `own`.
    pub(crate) fn updated(&self, status: runi_api::v1::Status, own: &str) -> Self {
        let mut login = self.clone();
        login.public_url = Some(status.public_url).filter(|url| !url.is_empty());
        if let Some(keys) = status.keys {
            login = login.with_ca_certificate(keys.ca_certificate);
        }

        let servers: Vec<String> = status.servers.into_iter().map(|it| it.address).collect();
        let is_known = servers
            .iter()
            .all(|address| self.addresses.contains(address))
            && servers.len() == self.addresses.len();
        // Behind a proxy, the servers' own addresses are unreachable.
        if !is_known && !servers.is_empty() && !is_url(own) {
            // Keep the working address, since the advertised ones may be unreachable from here.
            let others = servers.into_iter().filter(|address| address != own);
            login.addresses = std::iter::once(own.to_owned()).chain(others).collect();
        }
        login
    }

    /// Saves these as the user's credentials. Existing credentials for another cluster are backed
    /// up first.
    pub(crate) fn replace(&self, shell: &Shell) -> Result<(), CommandError> {
        if let Some(other) =
            Self::read()?.filter(|known| known.ca_certificate != self.ca_certificate)
        {
            let kept = other.back_up()?;
            shell.warn(&format!(
                "the credentials for another cluster are now in `{}`; `{VARIABLE}` selects them",
                kept.display()
            ));
        }
        self.write()
    }

    /// Copies the credentials to a backup file, and returns its path.
    fn back_up(&self) -> Result<PathBuf, CommandError> {
        let address = self.addresses.first().map_or("other", String::as_str);
        let since = std::time::SystemTime::now()
            .duration_since(std::time::UNIX_EPOCH)
            .unwrap_or_default()
            .as_secs();
        let address: String = address
            .chars()
            .map(|c| {
                if c.is_ascii_alphanumeric() || c == '.' {
                    c
                } else {
                    '-'
                }
            })
            .collect();
        let path = Self::path()?.with_file_name(format!("{address}-{since}.json"));
        self.write_to(&path)?;
        Ok(path)
    }

    /// The credentials of another account for the same cluster.
    pub(crate) fn for_account(
        self,
        token: String,
        refresh_token: Option<String>,
        key: &SigningKey,
    ) -> Result<Self, CommandError> {
        let addresses = self.public_location().addresses;
        Ok(Self {
            token,
            refresh_token,
            signing_key: key.to_plain_pem()?.to_string(),
            renewal: None,
            addresses,
            ..self
        })
    }

    /// The path of the active credentials file.
    pub(crate) fn path() -> Result<PathBuf, CommandError> {
        match std::env::var_os(VARIABLE) {
            Some(path) => Ok(path.into()),
            None => {
                let directory = runi_state::user_directory("clusters")
                    .map_err(CommandError::io("create", "~/.local/state/runi/clusters"))?;
                Ok(directory.join("local.json"))
            }
        }
    }

    /// Reads the credentials. Returns `None` if the file does not exist.
    pub(crate) fn read() -> Result<Option<Self>, CommandError> {
        let path = Self::path()?;
        if !path.exists() {
            return Ok(None);
        }
        let damaged = |_| {
            CommandError::environment(format!("`{}` has no credentials", path.display()))
                .hint("`runi up` writes it again")
        };
        serde_json::from_str(&files::read(&path)?)
            .map(Some)
            .map_err(damaged)
    }

    /// Saves the credentials to a file that only the user can read.
    pub(crate) fn write(&self) -> Result<(), CommandError> {
        let path = Self::path()?;
        // Replace the file atomically, so that a crash cannot lose the token.
        let temporary = path.with_extension(format!("new-{}", uuid::Uuid::new_v4()));
        self.write_to(&temporary)?;
        std::fs::rename(&temporary, &path).map_err(CommandError::io("write", &path))
    }

    /// Saves what the next command could also find out again. The file may be read-only.
    pub(crate) fn write_if_possible(&self) {
        if let Err(error) = self.write() {
            tracing::debug!(message = error.message, "the credentials cannot be updated");
        }
    }

    pub(crate) fn write_to(&self, path: &Path) -> Result<(), CommandError> {
        let directory = path
            .parent()
            .filter(|directory| !directory.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        runi_state::create_private_file(directory, path, &serde_json::to_vec_pretty(self)?)
            .map_err(CommandError::io("write", path))
    }

    /// Makes `address` the first server to try.
    #[cfg(feature = "cluster")]
    pub(crate) fn with_first_address(mut self, address: String) -> Self {
        self.addresses.retain(|known| *known != address);
        self.addresses.insert(0, address);
        self
    }

    pub(crate) fn signing_key(&self) -> Result<SigningKey, CommandError> {
        Ok(SigningKey::from_pem(&self.signing_key, None)?)
    }
}

/// Lists the identity providers that the cluster trusts.
pub(crate) fn providers(location: &Location) -> Result<Vec<Provider>, CommandError> {
    Ok(call_unauthenticated(location, async |mut client| {
        client.list_providers(ListProvidersRequest {}).await
    })?
    .providers)
}

/// Makes an unauthenticated call to the first server that responds.
fn call_unauthenticated<T>(
    location: &Location,
    call: impl AsyncFn(LoginsClient) -> Result<Response<T>, Status>,
) -> Result<T, CommandError> {
    let runtime = Runtime::new()
        .map_err(|error| CommandError::environment(format!("cannot start a thread: {error}")))?;

    let mut last = CommandError::environment("the cluster has no address");
    for address in &location.addresses {
        let response = runtime.block_on(async {
            let channel = secure_channel(address, &location.ca_certificate)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            call(LoginsClient::new(channel)).await
        });
        match response {
            Ok(response) => return Ok(response.into_inner()),
            Err(status) => {
                last = status_error(&status, address);
                if !matches!(status.code(), Code::Unavailable | Code::Unknown) {
                    break;
                }
            }
        }
    }

    Err(last)
}
