//! Runs the login flows of [`runi_http::oidc`] with an identity provider that a cluster trusts.

use crate::error::CommandError;
use crate::shell::Shell;
use runi_api::Location;
use runi_api::v1::Provider;
use runi_http::oidc::{self, LoginFlow, LoginPrompt, OidcClient, OidcFlowError, ProviderTokens};

/// Tells the user where to log in, and waits until they have.
pub(crate) fn authenticate_user(
    provider: &Provider,
    location: &Location,
    flow: LoginFlow,
    shell: &Shell,
) -> Result<ProviderTokens, CommandError> {
    let prompt = |prompt: LoginPrompt<'_>| match prompt {
        LoginPrompt::Device { url, code } => shell.help(&format!("open {url} and enter {code}")),
        LoginPrompt::Browser { url } => {
            shell.help(&format!("open {url} to log in with `{}`", provider.issuer));
        }
    };

    client(provider)
        .and_then(|client| client.log_in(flow, &location.audience(), &prompt))
        .map_err(|error| failed(provider, &error))
}

/// Exchanges a refresh token for new tokens.
pub(crate) fn refresh_tokens(
    provider: &Provider,
    refresh_token: &str,
) -> Result<ProviderTokens, CommandError> {
    client(provider)
        .and_then(|client| client.refresh(refresh_token))
        .map_err(|error| failed(provider, &error))
}

/// Requests the ID token of the current GitHub Actions job. `None` outside of one.
pub(crate) fn github_job_token(
    provider: &Provider,
    location: &Location,
) -> Result<Option<ProviderTokens>, CommandError> {
    oidc::github_job_token(&location.audience()).map_err(|error| failed(provider, &error))
}

fn client(provider: &Provider) -> Result<OidcClient, OidcFlowError> {
    let secret = Some(provider.client_secret.as_str()).filter(|secret| !secret.is_empty());
    OidcClient::discover(&provider.issuer, &provider.audience, secret)
}

fn failed(provider: &Provider, error: &OidcFlowError) -> CommandError {
    CommandError::environment(format!(
        "authentication with `{}` failed: {error}",
        provider.issuer
    ))
}
