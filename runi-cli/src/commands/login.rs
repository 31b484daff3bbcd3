//! `runi login`: gets credentials for a cluster from an identity provider.

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::login::{SavedCredentials, providers};
use crate::provider::{authenticate_user, github_job_token};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::Location;
use runi_api::v1::Provider;
use runi_http::oidc::{LoginFlow, ProviderTokens, is_github_job};
use runi_lang::workspace::manifest::KeylessIdentity;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
The token lasts one hour and is refreshed automatically. A GitHub Actions job with the \
`id-token: write` permission logs in without interaction.

Examples:
  runi login runi-login-eyJhZGR…
  runi login
  runi login runi-login-eyJhZGR… --id-token token.txt")]
pub(crate) struct LoginArgs {
    /// Login string printed by `runi cluster auth trust` (default: the last cluster used)
    #[arg(value_name = "CLUSTER")]
    pub cluster: Option<Location>,
    /// Issuer URL of the identity provider, if the cluster trusts several
    #[arg(long, value_name = "URL")]
    pub provider: Option<String>,
    /// Log in through a local browser instead of the device flow
    #[arg(long)]
    pub browser: bool,
    /// File with an existing OIDC ID token, for example from a CI system
    #[arg(long, value_name = "FILE", conflicts_with = "browser")]
    pub id_token: Option<PathBuf>,
}

pub(super) fn exec(
    args: &LoginArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    if args.browser && is_github_job() {
        return Err(CommandError::ignored_flag(
            "--browser",
            "logins outside of GitHub Actions",
        ));
    }
    let flow = if args.browser {
        LoginFlow::Browser
    } else {
        LoginFlow::PreferDevice
    };

    let location = match &args.cluster {
        Some(location) => location.clone(),
        None => SavedCredentials::read()?
            .map(|login| login.location())
            .ok_or_else(|| {
                CommandError::usage("you have not used a cluster yet").hint(
                    "ask an administrator for the login string printed by \
                         `runi cluster auth trust`",
                )
            })?,
    };

    let (provider, tokens) = match &args.id_token {
        Some(path) => (
            None,
            ProviderTokens {
                id_token: files::read(&global.directory().join(path))?
                    .trim()
                    .to_owned(),
                refresh_token: None,
            },
        ),
        None => {
            let provider = choose(providers(&location)?, args.provider.as_deref())?;
            let tokens = match github_job_token(&provider, &location)? {
                Some(tokens) => tokens,
                None => authenticate_user(&provider, &location, flow, shell)?,
            };
            (Some(provider), tokens)
        }
    };

    let (login, account) = SavedCredentials::log_in(location, provider.as_ref(), tokens)?;
    login.replace(shell)?;

    let account = account.account.unwrap_or_default();
    let groups = if account.groups.is_empty() {
        String::new()
    } else {
        format!(", in the groups {}", account.groups.join(", "))
    };
    shell.status(
        StatusTone::Good,
        "Logged in",
        &format!("as `{}`{groups}", account.name),
    );
    Ok(Exit::Ok)
}

/// Selects the provider with the issuer `wanted`, or else the only one that is usable here.
fn choose(known: Vec<Provider>, wanted: Option<&str>) -> Result<Provider, CommandError> {
    let names: Vec<String> = known
        .iter()
        .map(|provider| format!("`{}`", provider.issuer))
        .collect();
    let is_suitable = |provider: &Provider| match wanted {
        Some(wanted) => provider.issuer == wanted,
        // Only GitHub Actions jobs can log in with this issuer.
        None => provider.issuer != KeylessIdentity::GITHUB || is_github_job(),
    };

    let mut suitable: Vec<Provider> = known.into_iter().filter(is_suitable).collect();
    if is_github_job()
        && suitable
            .iter()
            .any(|provider| provider.issuer == KeylessIdentity::GITHUB)
    {
        suitable.retain(|provider| provider.issuer == KeylessIdentity::GITHUB);
    }

    match (suitable.pop(), suitable.is_empty()) {
        (Some(provider), true) => Ok(provider),
        (Some(_), false) => Err(CommandError::usage(format!(
            "the cluster trusts several identity providers: {}",
            names.join(", ")
        ))
        .hint("choose one with `--provider`")),
        (None, _) if names.is_empty() => Err(CommandError::usage(
            "the cluster trusts no identity provider",
        )
        .hint(
            "an administrator can add one with `runi cluster auth trust`, or create an \
                 account for you with `runi cluster auth add`",
        )),
        (None, _) => Err(CommandError::usage(format!(
            "the cluster only trusts {}",
            names.join(", ")
        ))),
    }
}
