//! The credentials for a cluster, and how to get them from an identity provider.

use crate::cluster::refused;
use crate::error::CommandError;
use crate::files;
use crate::provider::{ProviderTokens, ask_again, of_job};
use crate::shell::Shell;
use runi_api::v1::{ListProvidersRequest, LogInRequest, NewAccount, Provider};
use runi_api::{Location, LoginsClient, secure_channel};
use runi_sbom::SigningKey;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use tokio::runtime::Runtime;
use tonic::{Code, Response, Status};

/// The variable with the path of a file with credentials.
pub(crate) const VARIABLE: &str = "RUNI_CLUSTER";

/// What `runi up` writes for the user, so that other commands find the cluster.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedCredentials {
    /// Of the servers. Any of them answers.
    addresses: Vec<String>,
    authority: String,
    token: String,
    /// A private key whose signatures the cluster accepts.
    signing_key: String,
    /// Who confirms the owner of the account again when the token has expired. `None` if an
    /// administrator has created it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    renewal: Option<TokenRenewal>,
}

#[derive(Clone, Serialize, Deserialize)]
struct TokenRenewal {
    issuer: String,
    refresh_token: Option<String>,
}

impl SavedCredentials {
    #[cfg(feature = "cluster")]
    pub(crate) fn new(
        credentials: runi_api::Credentials,
        key: &SigningKey,
    ) -> Result<Self, CommandError> {
        let runi_api::Credentials {
            address,
            authority,
            token,
        } = credentials;
        Ok(Self {
            addresses: vec![address],
            authority,
            token,
            signing_key: key.to_plain_pem()?.to_string(),
            renewal: None,
        })
    }

    /// Logs in at a cluster with what a provider has confirmed. Without `provider`, the token
    /// cannot be renewed.
    pub(crate) fn with(
        location: Location,
        provider: Option<&Provider>,
        confirmation: ProviderTokens,
    ) -> Result<(Self, NewAccount), CommandError> {
        let key = SigningKey::generate();
        let Location {
            addresses,
            authority,
        } = location;
        let renewal = provider.map(|provider| TokenRenewal {
            issuer: provider.issuer.clone(),
            refresh_token: None,
        });
        let mut login = Self {
            addresses,
            authority,
            token: String::new(),
            signing_key: key.to_plain_pem()?.to_string(),
            renewal,
        };
        let account = login.accept(confirmation)?;
        Ok((login, account))
    }

    /// Gets a new token for what a provider has confirmed.
    fn accept(&mut self, confirmation: ProviderTokens) -> Result<NewAccount, CommandError> {
        let ProviderTokens {
            id_token,
            refresh_token,
        } = confirmation;
        let request = LogInRequest {
            id_token,
            signing_key: self.signing_key()?.public().to_base64(),
        };
        let account = public(&self.location(), async |mut client| {
            client.log_in(request.clone()).await
        })?;
        self.token.clone_from(&account.token);
        if let Some(renewal) = &mut self.renewal {
            renewal.refresh_token = refresh_token;
        }
        Ok(account)
    }

    /// Gets a new token without asking the user, and stores it. Returns whether this is possible.
    pub(crate) fn renew(&mut self) -> Result<bool, CommandError> {
        if self.renewal.is_none() {
            return Ok(false);
        }

        // A provider accepts each refresh token only once, and other commands may renew the same
        // login.
        let path = Self::path()?.with_extension("lock");
        let lock = std::fs::File::create(&path).map_err(CommandError::io("write", &path))?;
        lock.lock().map_err(CommandError::io("lock", &path))?;
        if let Some(renewed) = Self::read()?
            .filter(|known| known.token != self.token && known.authority == self.authority)
        {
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

        let confirmation = match refresh_token {
            Some(token) => {
                let confirmation = ask_again(&provider, &token)
                    .map_err(|error| error.hint("`runi login` logs you in again"))?;
                // The old one may not be valid any more, even if the cluster does not answer now.
                if let Some(renewal) = &mut self.renewal {
                    renewal
                        .refresh_token
                        .clone_from(&confirmation.refresh_token);
                }
                self.write()?;
                Some(confirmation)
            }
            None => of_job(&provider, &self.location())?,
        };
        let Some(confirmation) = confirmation else {
            return Ok(false);
        };

        self.accept(confirmation)?;
        self.write()?;
        Ok(true)
    }

    /// The token, unless an identity provider renews it.
    #[cfg(feature = "cluster")]
    pub(crate) fn lasting_token(&self) -> Option<&str> {
        self.renewal.is_none().then_some(&self.token)
    }

    pub(crate) fn location(&self) -> Location {
        Location {
            addresses: self.addresses.clone(),
            authority: self.authority.clone(),
        }
    }

    /// The location for other nodes, which cannot use the loopback addresses of this one.
    pub(crate) fn public_location(&self) -> Location {
        let is_public = |address: &&String| {
            address
                .parse::<SocketAddr>()
                .map_or(true, |address| !address.ip().is_loopback())
        };
        let public: Vec<String> = self.addresses.iter().filter(is_public).cloned().collect();
        let addresses = if public.is_empty() {
            self.addresses.clone()
        } else {
            public
        };
        Location {
            addresses,
            authority: self.authority.clone(),
        }
    }

    pub(crate) fn token(&self) -> &str {
        &self.token
    }

    /// The same credentials, with other addresses.
    pub(crate) fn with_addresses(self, addresses: Vec<String>) -> Self {
        Self { addresses, ..self }
    }

    /// Stores it as the credentials of the user. Those for another cluster are kept in a file of
    /// their own.
    pub(crate) fn replace(&self, shell: &Shell) -> Result<(), CommandError> {
        if let Some(other) = Self::read()?.filter(|known| known.authority != self.authority) {
            let kept = other.keep()?;
            shell.warn(&format!(
                "the credentials for another cluster are now in `{}`; `{VARIABLE}` selects them",
                kept.display()
            ));
        }
        self.write()
    }

    /// Moves the credentials to a file of their own, because those of another cluster take their
    /// place.
    fn keep(&self) -> Result<PathBuf, CommandError> {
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
    pub(crate) fn of_account(self, token: String, key: &SigningKey) -> Result<Self, CommandError> {
        let addresses = self.public_location().addresses;
        Ok(Self {
            token,
            signing_key: key.to_plain_pem()?.to_string(),
            renewal: None,
            addresses,
            ..self
        })
    }

    /// The file with the credentials for the cluster of this node.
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

    /// Stores it in a file that only the user can read.
    pub(crate) fn write(&self) -> Result<(), CommandError> {
        let path = Self::path()?;
        // A kill must not lose the token.
        let temporary = path.with_extension("new");
        let _ = std::fs::remove_file(&temporary);
        self.write_to(&temporary)?;
        std::fs::rename(&temporary, &path).map_err(CommandError::io("write", &path))
    }

    pub(crate) fn write_to(&self, path: &Path) -> Result<(), CommandError> {
        let directory = path
            .parent()
            .filter(|directory| !directory.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        runi_state::create_private_file(directory, path, &serde_json::to_vec_pretty(self)?)
            .map_err(CommandError::io("write", path))
    }

    #[cfg(feature = "cluster")]
    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    /// The same credentials, with the address of a server that has started.
    #[cfg(feature = "cluster")]
    pub(crate) fn at(mut self, address: String) -> Self {
        self.addresses.retain(|known| *known != address);
        self.addresses.insert(0, address);
        self
    }

    pub(crate) fn signing_key(&self) -> Result<SigningKey, CommandError> {
        Ok(SigningKey::from_pem(&self.signing_key, None)?)
    }
}

/// The providers with which people and programs can log in.
pub(crate) fn providers(location: &Location) -> Result<Vec<Provider>, CommandError> {
    Ok(public(location, async |mut client| {
        client.list_providers(ListProvidersRequest {}).await
    })?
    .providers)
}

/// Makes a call that needs no credentials, to the first server that answers.
fn public<T>(
    location: &Location,
    call: impl AsyncFn(LoginsClient) -> Result<Response<T>, Status>,
) -> Result<T, CommandError> {
    let runtime = Runtime::new()
        .map_err(|error| CommandError::environment(format!("cannot start a thread: {error}")))?;

    let mut last = CommandError::environment("the cluster has no address");
    for address in &location.addresses {
        let answer = runtime.block_on(async {
            let channel = secure_channel(address, &location.authority)
                .map_err(|error| Status::invalid_argument(error.to_string()))?;
            call(LoginsClient::new(channel)).await
        });
        match answer {
            Ok(answer) => return Ok(answer.into_inner()),
            Err(status) => {
                last = refused(&status, address);
                if !matches!(status.code(), Code::Unavailable | Code::Unknown) {
                    break;
                }
            }
        }
    }

    Err(last)
}
