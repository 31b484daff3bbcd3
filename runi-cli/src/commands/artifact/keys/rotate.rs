//! `runi artifact keys rotate`: replaces a key.

use crate::cli::GlobalArgs;
use crate::comparison::now;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use crate::{keys, workspace};
use clap::Args;
use runi_diff::edit::with_key;
use runi_lang::workspace::manifest::TrustedKey;
use runi_model::scalar::Date;

#[derive(Debug, Args)]
#[command(after_help = "\
Artifacts signed with the old key keep running until it expires. Re-sign them with `runi \
artifact sign ARTIFACT` to use them for longer.

Examples:
  runi artifact keys rotate release
  runi artifact keys rotate release --days 30")]
pub(crate) struct KeysRotateArgs {
    /// Name of the key
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Grace period for the old key
    #[arg(long, value_name = "DAYS", default_value_t = 90)]
    pub days: u16,
}

pub(super) fn exec(
    args: &KeysRotateArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let trusted = super::trusted(global)?;
    let old = super::find(&args.name, &trusted)?;

    if let Some(revoked) = old.revoked {
        return Err(CommandError::usage(format!(
            "the key `{}` was revoked on {revoked}",
            args.name
        ))
        .hint("create another one with `runi artifact keys generate NAME`"));
    }
    if old.identity().is_some() {
        return Err(CommandError::usage(format!(
            "`{}` is an identity, which has no key to replace",
            args.name
        ))
        .hint(format!(
            "`runi artifact keys revoke {}` stops trusting it",
            args.name
        )));
    }

    let end = Date::from_unix(now() + i64::from(args.days) * 86_400);
    let until = old.until.map_or(end, |until| until.min(end));

    let base = format!("{}-until-{until}", args.name);
    let numbered = (2_u32..).map(|number| format!("{base}-{number}"));
    let kept = std::iter::once(base.clone())
        .chain(numbered)
        .find(|name| !trusted.contains_key(name))
        .unwrap_or(base);

    let old = TrustedKey {
        until: Some(until),
        replaced: true,
        ..old
    };

    // Write both entries atomically, so that an interruption cannot leave a key with two names.
    keys::create(&workspace::root(global)?, |text, owner| {
        let new = TrustedKey {
            signs: old.signs.clone(),
            ..TrustedKey::new(owner)
        };
        with_key(&with_key(text, &kept, &old)?, &args.name, &new)
    })?;

    shell.status(
        StatusTone::Good,
        "Rotated",
        &format!(
            "the key `{}`; the old one is now `{kept}` and expires on {until}",
            args.name
        ),
    );
    shell.help(
        "commit `Runi.toml`, and copy it to where artifacts run (on a cluster, with \
             `runi cluster policy set`)",
    );
    Ok(Exit::Ok)
}
