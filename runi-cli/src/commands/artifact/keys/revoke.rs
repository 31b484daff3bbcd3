//! `runi artifact keys revoke`: stops trusting a key.

use crate::cli::GlobalArgs;
use crate::comparison::today;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_lang::workspace::manifest::TrustedKey;

#[derive(Debug, Args)]
#[command(after_help = "\
Use this if the key may be compromised. Everything it signed must be re-signed with another key.

Examples:
  runi artifact keys revoke release")]
pub(crate) struct KeysRevokeArgs {
    /// Name of the key
    #[arg(value_name = "NAME")]
    pub name: String,
}

pub(super) fn exec(
    args: &KeysRevokeArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let trusted = super::trusted(global)?;
    let key = super::find(&args.name, &trusted)?;
    let revoked = key.revoked.unwrap_or_else(today);

    super::trust(
        &args.name,
        &TrustedKey {
            revoked: Some(revoked),
            ..key
        },
        global,
    )?;

    shell.status(
        StatusTone::Good,
        "Revoked",
        &format!(
            "the key `{}`; commit `Runi.toml`, and copy it to where artifacts run (on a cluster, with \
             `runi cluster policy set`)",
            args.name
        ),
    );

    // If the new key is compromised, its predecessors may be too.
    let earlier = format!("{}-until-", args.name);
    for (name, _) in trusted
        .iter()
        .filter(|(name, key)| name.starts_with(&earlier) && key.revoked.is_none())
    {
        shell.warn(&format!(
            "the replaced key `{name}` is still trusted; `runi artifact keys revoke {name}` ends \
             this, too"
        ));
    }
    Ok(Exit::Ok)
}
