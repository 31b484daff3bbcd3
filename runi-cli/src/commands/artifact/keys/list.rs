//! `runi artifact keys list`: the keys that the workspace trusts.

use crate::cli::{DataFormat, GlobalArgs};
use crate::comparison::today;
use crate::error::{CommandError, Exit};
use crate::render::text::table;
use crate::shell::Shell;
use clap::Args;
use runi_lang::workspace::manifest::{KeyOwner, TrustedKey};

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  runi artifact keys list
  runi artifact keys list --format json")]
pub(crate) struct KeysListArgs {
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

pub(super) fn exec(
    args: &KeysListArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let trusted = super::trusted(global)?;
    if args.format == DataFormat::Json {
        shell.print_json(&trusted)?;
        return Ok(Exit::Ok);
    }
    if trusted.is_empty() {
        shell.note("this workspace trusts no key; `runi artifact keys generate NAME` creates one");
        return Ok(Exit::Ok);
    }

    let state = |key: &TrustedKey| match (key.revoked, key.until) {
        (Some(revoked), _) => format!("revoked on {revoked}"),
        (None, Some(until)) if until < today() => format!("expired on {until}"),
        (None, Some(until)) => format!("valid until {until}"),
        (None, None) => "valid".to_owned(),
    };
    let state = |key: &TrustedKey| {
        state(key)
            + &key.limits().map_or_else(String::new, |signs| {
                format!(", only for {}", signs.join(" and "))
            })
    };

    let row = |(name, key): (&String, &TrustedKey)| {
        let owner = match &key.owner {
            KeyOwner::Key { public } => public,
            KeyOwner::Identity(identity) => &identity.identity,
        };
        vec![
            name.clone(),
            state(key),
            if runi_sbom::find_private_key(key).is_some() {
                "yes"
            } else {
                "no"
            }
            .to_owned(),
            owner.clone(),
        ]
    };

    let rows: Vec<Vec<String>> = trusted.iter().map(row).collect();
    shell.print(&table(
        &["name", "state", "you have it", "public key or identity"],
        &[],
        &rows,
    ));
    Ok(Exit::Ok)
}
