//! `runi cluster secret`: manages the cluster's secrets. Their values are write-only.

use crate::cli::{DataFormat, GlobalArgs};
use crate::cluster::{ClusterSession, idempotent};
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::{Args, Subcommand};
use runi_api::Client;
use runi_api::v1::{
    ListSecretsRequest, RemoveSecretRequest, RestoreSecretRequest, RotateSecretRequest, Secret,
    SetSecretRequest,
};
use std::io::{IsTerminal, Read};
use zeroize::Zeroizing;

#[derive(Debug, Subcommand)]
pub(crate) enum SecretCommand {
    /// Store a secret, or replace its value
    Set(ReplaceArgs),
    /// Replace a secret that the cluster has generated with a new one
    #[command(after_help = "\
Use `set` for passwords, which must also be changed in the external system.

Examples:
  runi cluster secret rotate finance/mask-key --force")]
    Rotate(ReplaceArgs),
    /// Make an earlier version of a secret current again
    #[command(after_help = "\
Examples:
  runi cluster secret restore finance/warehouse 2 --env prod")]
    Restore(SecretRestoreArgs),
    /// List secrets without their values
    List(SecretListArgs),
    /// Destroy all versions of a secret
    #[command(after_help = "Examples:\n  runi cluster secret remove finance/warehouse")]
    Remove(ReplaceArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SecretRestoreArgs {
    #[command(flatten)]
    pub secret: ReplaceArgs,
    /// Version to restore, as `runi cluster secret list --all-versions` shows it
    #[arg(id = "number", value_name = "VERSION")]
    pub version: u32,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi cluster secret list
  runi cluster secret list --env prod --all-versions")]
pub(crate) struct SecretListArgs {
    /// Also list earlier versions
    #[arg(long)]
    pub all_versions: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Reads the value from stdin, or prompts for it. Each environment has its own secrets.

Examples:
  runi cluster secret set finance/mask-key
  runi cluster secret set finance/warehouse --env prod < password.txt")]
pub(crate) struct SecretNameArgs {
    /// The herd and the name, as in `secret://HERD/NAME`
    #[arg(value_name = "HERD/NAME")]
    pub name: String,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    pub name: SecretNameArgs,
    /// Replace or destroy a generated key; existing rows can no longer be decrypted, and masked values change
    #[arg(long)]
    pub force: bool,
}

impl SecretNameArgs {
    fn parts(&self) -> Result<(String, String), CommandError> {
        let name = self.name.strip_prefix("secret://").unwrap_or(&self.name);
        let (herd, name) = name.split_once('/').ok_or_else(|| {
            CommandError::usage(format!("`{name}` has no herd"))
                .hint(format!("write HERD/{name}, such as `finance/{name}`"))
        })?;
        Ok((herd.to_owned(), name.to_owned()))
    }
}

impl SecretCommand {
    pub(crate) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        let cluster = ClusterSession::connect()?;
        let environment = global.environment();

        let (verb, secret) = match self {
            Self::List(args) => return list(args, &cluster, global, shell).map(|()| Exit::Ok),
            Self::Set(args) => {
                let (herd, name) = args.name.parts()?;
                let value = read_value(&args.name.name)?;
                let request = SetSecretRequest {
                    herd,
                    name,
                    environment,
                    value: value.as_bytes().to_vec().into(),
                    force: args.force,
                    generated: false,
                };
                let request = idempotent(request);
                let call = async |client: &mut Client| client.set_secret(request()).await;
                ("Stored", cluster.call_and_warn(shell, call)?)
            }
            Self::Rotate(args) => {
                let (herd, name) = args.name.parts()?;
                let request = RotateSecretRequest {
                    herd,
                    name,
                    environment,
                    force: args.force,
                };
                let request = idempotent(request);
                let call = async |client: &mut Client| client.rotate_secret(request()).await;
                ("Rotated", cluster.call(call)?)
            }
            Self::Restore(args) => {
                let (herd, name) = args.secret.name.parts()?;
                let request = RestoreSecretRequest {
                    herd,
                    name,
                    environment,
                    version: args.version,
                    force: args.secret.force,
                };
                let request = idempotent(request);
                let call = async |client: &mut Client| client.restore_secret(request()).await;
                ("Restored", cluster.call(call)?)
            }
            Self::Remove(args) => {
                let (herd, name) = args.name.parts()?;
                let request = RemoveSecretRequest {
                    herd,
                    name,
                    environment,
                    force: args.force,
                };
                let request = idempotent(request);
                let call = async |client: &mut Client| client.remove_secret(request()).await;
                ("Removed", cluster.call(call)?)
            }
        };

        let Secret {
            herd,
            name,
            environment,
            version,
            ..
        } = secret;
        let secret = format!("`{herd}/{name}` in `{environment}`, version {version}");
        shell.status(StatusTone::Good, verb, &secret);
        Ok(Exit::Ok)
    }
}

fn list(
    args: &SecretListArgs,
    cluster: &ClusterSession,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<(), CommandError> {
    let request = ListSecretsRequest {
        herd: String::new(),
        environment: global.env.clone().unwrap_or_default(),
        all_versions: args.all_versions,
    };
    let response = cluster.call(async |client| client.list_secrets(request.clone()).await)?;
    if args.format == DataFormat::Json {
        return shell.print_json(&runi_api::json::list(&response.secrets));
    }

    let rows = response.secrets.into_iter().map(|secret| {
        vec![
            secret.herd,
            secret.name,
            secret.environment,
            secret.version.to_string(),
            time(secret.changed),
            secret.changed_by,
        ]
    });
    shell.print(&table(
        &["herd", "name", "environment", "version", "changed", "by"],
        &[],
        &rows.collect::<Vec<_>>(),
    ));
    Ok(())
}

/// Reads a secret from stdin or a prompt, without trailing line breaks. An argument would be
/// visible in the process list.
fn read_value(name: &str) -> Result<Zeroizing<String>, CommandError> {
    let mut value = Zeroizing::new(String::new());
    if std::io::stdin().is_terminal() {
        let terminal = console::Term::stderr();
        let entered = terminal
            .write_str(&format!("Value of `{name}`: "))
            .and_then(|()| terminal.read_secure_line());
        value = Zeroizing::new(entered.map_err(CommandError::io("read", "the terminal"))?);
    } else {
        std::io::stdin()
            .lock()
            .read_to_string(&mut value)
            .map_err(CommandError::io("read", "the standard input"))?;
    }
    let length = value.trim_end_matches(['\n', '\r']).len();
    value.truncate(length);
    Ok(value)
}
