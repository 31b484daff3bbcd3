//! `runi cluster auth token`, `tokens` and `revoke`: the tokens of an account.

use super::check_can_create;
use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::CommandError;
use crate::render::cluster::time;
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::v1::{CreateTokenRequest, ListTokensRequest, RevokeTokenRequest, Token};
use runi_model::scalar::{Duration, InvalidDuration};
use runi_sbom::SigningKey;
use std::path::PathBuf;

#[derive(Debug, Args)]
#[command(after_help = "\
The token never exceeds your account's current permissions and has no administrator rights. It \
expires no later than your own token, which lasts one hour after `runi login`.

Examples:
  runi cluster auth token
  runi cluster auth token --herd finance --env prod --can run --for 30m --out script.json")]
pub(crate) struct TokenArgs {
    /// Restrict the token to a herd (repeatable; default: all)
    #[arg(long = "herd", value_name = "HERD")]
    pub herds: Vec<String>,
    /// Action to permit, such as run or read:logs (repeatable)
    #[arg(long, value_name = "ACTION", default_value = "read")]
    pub can: Vec<String>,
    /// Token lifetime, up to one day
    #[arg(long = "for", value_name = "DURATION", default_value = "15m", value_parser = seconds)]
    pub seconds: u32,
    /// Write credentials for `RUNI_CLUSTER` to this file, and do not print the token
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi cluster auth revoke 6f1c0e52-8a3d-4b7e-9c21-5d0a7e4b9f13")]
pub(crate) struct RevokeArgs {
    /// Token ID, as listed by `runi cluster auth tokens`
    #[arg(value_name = "ID")]
    pub id: String,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidSeconds {
    #[error(transparent)]
    Duration(#[from] InvalidDuration),
    #[error("write at least `1s`")]
    TooShort,
}

pub(crate) fn seconds(text: &str) -> Result<u32, InvalidSeconds> {
    let seconds = u32::try_from(text.parse::<Duration>()?.ms / 1000).unwrap_or(u32::MAX);
    if seconds == 0 {
        Err(InvalidSeconds::TooShort)
    } else {
        Ok(seconds)
    }
}

pub(crate) fn create(
    args: &TokenArgs,
    cluster: &ClusterSession,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let out = args
        .out
        .as_ref()
        .map(|out| (global.directory().join(out), SigningKey::generate()));
    if let Some((out, _)) = &out {
        check_can_create(out)?;
    }

    // The new token cannot outlive this login, which may have only seconds left.
    if let Err(error) = cluster.renew() {
        tracing::debug!(message = error.message, "the login cannot be renewed");
    }

    let signing_key = out
        .as_ref()
        .map(|(_, key)| key.public().to_base64())
        .unwrap_or_default();
    let request = CreateTokenRequest {
        herds: args.herds.clone(),
        environments: global.env.iter().cloned().collect(),
        can: args.can.clone(),
        seconds: args.seconds,
        signing_key,
        refresh_token: cluster
            .login()
            .refresh_token()
            .unwrap_or_default()
            .to_owned(),
    };
    let created = cluster.call_and_warn(shell, async |client| {
        client.create_token(request.clone()).await
    })?;

    let Token { id, expires, .. } = created.description.unwrap_or_default();
    match out {
        Some((out, key)) => cluster
            .login()
            .for_account(created.token, None, &key)
            .and_then(|login| login.write_to(&out))
            .map_err(|error| {
                error.hint(format!(
                    "the token was created; revoke it with `runi cluster auth revoke {id}`"
                ))
            })?,
        None => shell.print(&created.token),
    }

    shell.status(
        StatusTone::Good,
        "Created",
        &format!("the token {id}, which is valid until {}", time(expires)),
    );
    Ok(())
}

pub(crate) fn list(
    format: DataFormat,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let tokens = cluster
        .call(async |client| client.list_tokens(ListTokensRequest {}).await)?
        .tokens;
    if format == DataFormat::Json {
        return shell.print_json(&runi_api::json::list(&tokens));
    }

    let limit = |words: Vec<String>| {
        if words.is_empty() {
            "-".to_owned()
        } else {
            words.join(" ")
        }
    };
    let row = |token: Token| {
        vec![
            token.id,
            token.account,
            time(token.expires),
            limit(token.herds),
            limit(token.environments),
            limit(token.can),
        ]
    };

    let rows: Vec<Vec<String>> = tokens.into_iter().map(row).collect();
    shell.print(&table(
        &[
            "token",
            "account",
            "expires",
            "herds",
            "environments",
            "only can",
        ],
        &[],
        &rows,
    ));
    Ok(())
}

pub(crate) fn revoke(
    args: &RevokeArgs,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = RevokeTokenRequest {
        id: args.id.clone(),
    };
    let revoked = cluster.call(async |client| client.revoke_token(request.clone()).await)?;
    shell.status(
        StatusTone::Good,
        "Revoked",
        &format!("the token {} of `{}`", revoked.id, revoked.account),
    );
    Ok(())
}
