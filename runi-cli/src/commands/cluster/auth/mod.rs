//! `runi cluster auth`: manages accounts, tokens and identity providers.

pub(crate) mod token;

use crate::cli::values::key_value;
use crate::cli::{DataFormat, FormatArgs, GlobalArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::{Args, Subcommand};
use runi_api::v1::{
    CheckAccessRequest, CreateAccountRequest, ListAccountsRequest, Provider, RemoveAccountRequest,
    RemoveProviderRequest, RestoreAccessRequest, TrustProviderRequest,
};
use runi_sbom::SigningKey;
use std::path::{Path, PathBuf};
use token::{RevokeArgs, TokenArgs};

#[derive(Debug, Subcommand)]
pub(crate) enum AuthCommand {
    /// Check whether you may perform an action in a herd
    CanI(CanIArgs),
    /// Create a user or service account, or issue a new token for one
    Add(AccountAddArgs),
    /// List the accounts
    #[command(after_help = "Examples:\n  runi cluster auth list")]
    List(FormatArgs),
    /// Remove an account, including its tokens and signing key
    Remove(AccountRemoveArgs),
    /// Restore access that a herd declares again after a deployment has revoked it
    Restore(AccessRestoreArgs),
    /// Create a short-lived, scoped token
    Token(TokenArgs),
    /// List your active tokens (administrators see all)
    #[command(after_help = "Examples:\n  runi cluster auth tokens")]
    Tokens(FormatArgs),
    /// Revoke a token and all tokens derived from it
    Revoke(RevokeArgs),
    /// Trust an OIDC identity provider
    Trust(TrustArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Register a public OpenID Connect client with the redirect URI `http://127.0.0.1`. Herd roles can \
then refer to the provider's accounts and groups.

For GitHub Actions, `--require` restricts which jobs may log in.

Examples:
  runi cluster auth trust https://login.example.com --client-id runi
  runi cluster auth trust https://token.actions.githubusercontent.com --require repository=acme/etl
  runi cluster auth trust https://login.example.com --undo")]
pub(crate) struct TrustArgs {
    /// Issuer URL of the provider
    #[arg(value_name = "URL")]
    pub issuer: String,
    /// OAuth client ID (not needed for GitHub Actions)
    #[arg(long, value_name = "ID")]
    pub client_id: Option<String>,
    /// OAuth client secret, if required; visible to anyone who can reach the cluster
    #[arg(long, value_name = "SECRET")]
    pub client_secret: Option<String>,
    /// Claim to use as the account name (default: email, or repository for GitHub Actions)
    #[arg(long, value_name = "CLAIM")]
    pub name_claim: Option<String>,
    /// Claim that lists the groups
    #[arg(long, value_name = "CLAIM", default_value = "groups")]
    pub groups_claim: String,
    /// Group to assign to all of this provider's accounts (repeatable)
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Required claim value; a trailing `*` is a wildcard (repeatable)
    #[arg(long, value_name = "CLAIM=VALUE", value_parser = key_value)]
    pub require: Vec<(String, String)>,
    /// Stop trusting the provider and remove its accounts
    #[arg(
        long,
        conflicts_with_all = ["client_id", "client_secret", "name_claim", "groups_claim", "groups", "require"]
    )]
    pub undo: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
RBAC roles are defined under `[roles]` in the herd's file. Exits with 1 if the action is denied.

Examples:
  runi cluster auth can-i run finance
  runi cluster auth can-i read:audit finance --env prod")]
pub(crate) struct CanIArgs {
    /// read, run, approve or secrets, or a verb with a kind, such as read:logs
    #[arg(value_name = "ACTION")]
    pub action: String,
    #[arg(value_name = "HERD")]
    pub herd: String,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Give the file to the account's owner, who selects it with `RUNI_CLUSTER=FILE`. It also contains \
an artifact signing key.

Examples:
  runi cluster auth add ada --out ada.json
  runi cluster auth add ci --group deployers --days 30 --out ci.json")]
pub(crate) struct AccountAddArgs {
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Add the account to a group (repeatable)
    #[arg(long = "group", value_name = "GROUP")]
    pub groups: Vec<String>,
    /// Grant administrator rights
    #[arg(long)]
    pub admin: bool,
    /// Lifetime of the refresh token
    #[arg(
        long,
        value_name = "DAYS",
        default_value = "90",
        value_parser = clap::value_parser!(u32).range(1..=3650)
    )]
    pub days: u32,
    /// File for the credentials
    #[arg(long, value_name = "FILE")]
    pub out: PathBuf,
}

#[derive(Debug, Args)]
#[command(after_help = "\
An account from an identity provider stays blocked until you pass `--forget`.

Examples:
  runi cluster auth remove ada")]
pub(crate) struct AccountRemoveArgs {
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Allow the account's owner to log in again
    #[arg(long)]
    pub forget: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Once a deployment has removed access, no later deployment brings it back, because a rollback or a \
stale checkout would. Apply the herd's file first, then confirm it with this command.

Examples:
  runi cluster auth restore @ada finance --env prod")]
pub(crate) struct AccessRestoreArgs {
    /// A member of a role, such as @ada, or a herd under `[readers]`
    #[arg(value_name = "GRANTEE")]
    pub grantee: String,
    #[arg(value_name = "HERD")]
    pub herd: String,
}

impl AuthCommand {
    pub(crate) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        let cluster = ClusterSession::connect()?;

        match self {
            Self::CanI(args) => {
                let request = CheckAccessRequest {
                    action: args.action.clone(),
                    herd: args.herd.clone(),
                    environment: global.environment(),
                };
                let decision =
                    cluster.call(async |client| client.check_access(request.clone()).await)?;
                let answer = if decision.allowed { "yes" } else { "no" };
                decision
                    .reason
                    .lines()
                    .for_each(|reason| shell.print(&format!("{answer}: {reason}")));
                return Ok(if decision.allowed {
                    Exit::Ok
                } else {
                    Exit::Problems
                });
            }
            Self::Add(args) => add_account(args, &cluster, global, shell)?,
            Self::List(args) => list_accounts(args, &cluster, shell)?,
            Self::Restore(args) => restore_access(args, &cluster, global, shell)?,
            Self::Token(args) => token::create(args, &cluster, global, shell)?,
            Self::Tokens(args) => token::list(args.format, &cluster, shell)?,
            Self::Revoke(args) => token::revoke(args, &cluster, shell)?,
            Self::Trust(args) if args.undo => remove_provider(args, &cluster, shell)?,
            Self::Trust(args) => trust_provider(args, &cluster, shell)?,
            Self::Remove(args) => remove_account(args, &cluster, shell)?,
        }

        Ok(Exit::Ok)
    }
}

/// Checks that a credentials file can be created, before the cluster issues a token for it.
fn check_can_create(out: &Path) -> Result<(), CommandError> {
    if out.symlink_metadata().is_ok() {
        return Err(
            CommandError::usage(format!("`{}` already exists", out.display()))
                .hint("choose another name for `--out`"),
        );
    }

    std::fs::File::create_new(out)
        .map(drop)
        .and_then(|()| std::fs::remove_file(out))
        .map_err(CommandError::io("write", out))
}

fn add_account(
    args: &AccountAddArgs,
    cluster: &ClusterSession,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let out = global.directory().join(&args.out);
    check_can_create(&out)?;

    let key = SigningKey::generate();
    let request = CreateAccountRequest {
        name: args.name.clone(),
        groups: args.groups.clone(),
        admin: args.admin,
        days: args.days,
        signing_key: key.public().to_base64(),
    };
    let created = cluster.call(async |client| client.create_account(request.clone()).await)?;
    let name = &args.name;
    let leftover = if created.existed {
        format!(
            "the account `{name}` has received a new token; find it with \
             `runi cluster auth tokens`, and revoke it with `runi cluster auth revoke ID`"
        )
    } else {
        format!(
            "the account `{name}` was created; remove it and its token with \
             `runi cluster auth remove {name}`"
        )
    };
    cluster
        .login()
        .for_account(created.token, Some(created.refresh_token), &key)
        .and_then(|login| login.write_to(&out))
        .map_err(|error| error.hint(leftover))?;

    let out = out.display();
    if created.existed {
        let issued = format!("new credentials for the existing account `{name}` in `{out}`");
        shell.status(StatusTone::Good, "Created", &issued);
        shell.note("its earlier credentials stay valid; `runi cluster auth tokens` lists them");
    } else {
        let account = format!("the account `{name}`, with its credentials in `{out}`");
        shell.status(StatusTone::Good, "Created", &account);
    }
    Ok(())
}

fn restore_access(
    args: &AccessRestoreArgs,
    cluster: &ClusterSession,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = RestoreAccessRequest {
        herd: args.herd.clone(),
        environment: global.environment(),
        grantee: args.grantee.clone(),
    };
    let response = cluster.call(async |client| client.restore_access(request.clone()).await)?;

    let restored = format!("for `{}`: {}", args.grantee, response.restored.join(", "));
    shell.status(StatusTone::Good, "Restored", &restored);
    Ok(())
}

fn list_accounts(
    args: &FormatArgs,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let accounts = cluster
        .call(async |client| client.list_accounts(ListAccountsRequest {}).await)?
        .accounts;
    if args.format == DataFormat::Json {
        return shell.print_json(&runi_api::json::list(&accounts));
    }

    let rows = accounts.into_iter().map(|account| {
        let role = match (account.blocked, account.admin) {
            (true, _) => "blocked",
            (false, true) => "administrator",
            (false, false) => "",
        };
        vec![
            account.name,
            account.groups.join(" "),
            role.to_owned(),
            account.provider,
        ]
    });

    shell.print(&table(
        &["name", "groups", "role", "provider"],
        &[],
        &rows.collect::<Vec<_>>(),
    ));
    Ok(())
}

fn remove_provider(
    args: &TrustArgs,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = RemoveProviderRequest {
        issuer: args.issuer.clone(),
    };
    cluster.call(async |client| client.remove_provider(request.clone()).await)?;
    shell.status(
        StatusTone::Good,
        "Removed",
        &format!("`{}` and its accounts", args.issuer),
    );
    Ok(())
}

fn trust_provider(
    args: &TrustArgs,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let provider = Provider {
        issuer: args.issuer.clone(),
        audience: args.client_id.clone().unwrap_or_default(),
        client_secret: args.client_secret.clone().unwrap_or_default(),
        name_claim: args.name_claim.clone().unwrap_or_default(),
        groups_claim: args.groups_claim.clone(),
        groups: args.groups.clone(),
        require: args.require.iter().cloned().collect(),
    };

    let request = TrustProviderRequest {
        provider: Some(provider),
    };
    cluster.call(async |client| client.trust_provider(request.clone()).await)?;

    shell.status(
        StatusTone::Good,
        "Trusted",
        &format!("`{}`; others can now log in with:", args.issuer),
    );
    shell.print(&format!(
        "runi login {}",
        cluster.login().public_location().to_text()
    ));
    Ok(())
}

fn remove_account(
    args: &AccountRemoveArgs,
    cluster: &ClusterSession,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = RemoveAccountRequest {
        name: args.name.clone(),
        forget: args.forget,
    };
    let removed = cluster.call(async |client| client.remove_account(request.clone()).await)?;
    match removed.blocked {
        true => shell.status(
            StatusTone::Good,
            "Blocked",
            &format!("`{}`; `--forget` lets its owner log in again", args.name),
        ),
        false => shell.status(
            StatusTone::Good,
            "Removed",
            &format!("the account `{}`", args.name),
        ),
    }
    Ok(())
}
