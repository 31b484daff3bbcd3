//! `runi artifact keys generate`: creates a key.

use crate::cli::GlobalArgs;
use crate::comparison::today;
use crate::error::{CommandError, Exit};
use crate::shell::{Shell, StatusTone};
use crate::{keys, workspace};
use clap::Args;
use runi_diff::edit::with_key;
use runi_lang::workspace::manifest::{SignaturePurpose, TrustedKey};
use runi_model::scalar::Date;

#[derive(Debug, Args)]
#[command(after_help = "\
Prompts for a passphrase unless RUNI_KEY_PASSPHRASE is set. The public key is added to \
`Runi.toml`, which you should commit.

Examples:
  runi artifact keys generate release
  runi artifact keys generate release --until 2030-12-31")]
pub(crate) struct KeysGenerateArgs {
    /// Name of the key
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Expiry date of the key (default: never)
    #[arg(long, value_name = "DATE")]
    pub until: Option<Date>,
    /// Comma-separated key usages: artifacts, packages, outputs (default: all)
    #[arg(long, value_name = "WHAT", value_delimiter = ',')]
    pub signs: Vec<SignaturePurpose>,
}

pub(super) fn exec(
    args: &KeysGenerateArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    super::check_new(&args.name, global)?;
    if let Some(until) = args.until.filter(|until| *until < today()) {
        return Err(CommandError::usage(format!("{until} is in the past"))
            .hint("choose a later date for `--until`"));
    }

    let path = keys::create(&workspace::root(global)?, |text, owner| {
        let key = TrustedKey {
            until: args.until,
            ..super::new_key(owner, &args.signs)
        };
        with_key(text, &args.name, &key)
    })?;

    shell.status(
        StatusTone::Good,
        "Created",
        &format!("the key `{}` in `{}`", args.name, path.display()),
    );

    let command = match args.signs.as_slice() {
        [SignaturePurpose::Outputs] => "runi run --sign",
        _ => "runi artifact sign",
    };
    shell.help(&format!(
        "`Runi.toml` has the public key; commit it, and then sign with `{command}`"
    ));
    Ok(Exit::Ok)
}
