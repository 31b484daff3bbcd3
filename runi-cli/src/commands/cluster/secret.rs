//! `runi cluster secret`: manages the cluster's secrets. Their values are write-only.

use crate::cli::{DataFormat, FormatArgs};
use crate::cluster::ClusterSession;
use crate::error::{CommandError, Exit};
use crate::render::cluster::time;
use crate::render::text::table;
use crate::shell::{Shell, StatusTone};
use clap::{Args, Subcommand};
use runi_api::v1::{
    ListSecretsRequest, RemoveSecretRequest, RotateSecretRequest, SetSecretRequest,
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
    /// List secrets without their values
    #[command(after_help = "Examples:\n  runi cluster secret list")]
    List(FormatArgs),
    /// Remove a secret
    #[command(after_help = "Examples:\n  runi cluster secret remove finance/warehouse")]
    Remove(ReplaceArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Reads the value from stdin, or prompts for it.

Examples:
  runi cluster secret set finance/mask-key
  runi cluster secret set finance/warehouse < password.txt")]
pub(crate) struct SecretNameArgs {
    /// The herd and the name, as in `secret://HERD/NAME`
    #[arg(value_name = "HERD/NAME")]
    pub name: String,
}

#[derive(Debug, Args)]
pub(crate) struct ReplaceArgs {
    #[command(flatten)]
    pub name: SecretNameArgs,
    /// Discard a generated key; existing rows can no longer be decrypted, and masked values change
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
    pub(crate) fn exec(&self, shell: &Shell) -> Result<Exit, CommandError> {
        let cluster = ClusterSession::connect()?;

        match self {
            Self::Set(args) => {
                let (herd, name) = args.name.parts()?;
                let value = read_value(&args.name.name)?;
                let request = SetSecretRequest {
                    herd,
                    name,
                    value: value.as_bytes().to_vec().into(),
                    force: args.force,
                };

                let secret = cluster.call_and_warn(shell, async |client| {
                    client.set_secret(request.clone()).await
                })?;
                shell.status(
                    StatusTone::Good,
                    "Stored",
                    &format!(
                        "`{}/{}`, version {}",
                        secret.herd, secret.name, secret.version
                    ),
                );
            }
            Self::Rotate(args) => {
                let (herd, name) = args.name.parts()?;
                let request = RotateSecretRequest {
                    herd,
                    name,
                    force: args.force,
                };

                let secret =
                    cluster.call(async |client| client.rotate_secret(request.clone()).await)?;
                shell.status(
                    StatusTone::Good,
                    "Rotated",
                    &format!(
                        "`{}/{}`, version {}",
                        secret.herd, secret.name, secret.version
                    ),
                );
            }
            Self::List(args) => {
                let response = cluster.call(async |client| {
                    client.list_secrets(ListSecretsRequest::default()).await
                })?;
                if args.format == DataFormat::Json {
                    return shell
                        .print_json(&runi_api::json::list(&response.secrets))
                        .map(|()| Exit::Ok);
                }

                let rows = response.secrets.into_iter().map(|secret| {
                    let changed = time(secret.changed);
                    vec![
                        secret.herd,
                        secret.name,
                        secret.version.to_string(),
                        changed,
                        secret.changed_by,
                    ]
                });
                shell.print(&table(
                    &["herd", "name", "version", "changed", "by"],
                    &[],
                    &rows.collect::<Vec<_>>(),
                ));
            }
            Self::Remove(args) => {
                let (herd, name) = args.name.parts()?;
                let request = RemoveSecretRequest {
                    herd,
                    name,
                    force: args.force,
                };

                cluster.call(async |client| client.remove_secret(request.clone()).await)?;
                shell.status(
                    StatusTone::Good,
                    "Removed",
                    &format!("`{}`", args.name.name),
                );
            }
        }

        Ok(Exit::Ok)
    }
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
