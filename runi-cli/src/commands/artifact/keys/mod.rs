//! `runi artifact keys`: manages signing keys. Private keys stay with the user, and public keys are
//! in `Runi.toml`.

mod generate;
mod list;
mod revoke;
mod rotate;
mod trust;

use crate::cli::GlobalArgs;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use crate::{files, workspace};
use clap::Subcommand;
use runi_diff::edit::with_key;
use runi_lang::workspace::manifest::{self, FILE, KeyOwner, SignaturePurpose, TrustedKey};
use runi_model::diagnostics::nearest;
use std::collections::BTreeMap;

#[derive(Debug, Subcommand)]
pub(crate) enum KeysCommand {
    /// Generate a signing key and trust it in this workspace
    Generate(generate::KeysGenerateArgs),
    /// Trust an existing public key or workflow identity
    Trust(trust::KeysTrustArgs),
    /// List the keys that this workspace trusts
    List(list::KeysListArgs),
    /// Rotate a key, keeping the old one valid for a grace period
    Rotate(rotate::KeysRotateArgs),
    /// Revoke a key and invalidate all of its signatures
    Revoke(revoke::KeysRevokeArgs),
}

impl KeysCommand {
    pub(super) fn exec(&self, global: &GlobalArgs, shell: &Shell) -> Result<Exit, CommandError> {
        match self {
            Self::Generate(args) => generate::exec(args, global, shell),
            Self::Trust(args) => trust::exec(args, global, shell),
            Self::List(args) => list::exec(args, global, shell),
            Self::Rotate(args) => rotate::exec(args, global, shell),
            Self::Revoke(args) => revoke::exec(args, global, shell),
        }
    }
}

/// The keys in `Runi.toml`.
fn trusted(global: &GlobalArgs) -> Result<BTreeMap<String, TrustedKey>, CommandError> {
    Ok(
        manifest::read(FILE, &files::read(&workspace::root(global)?.join(FILE))?)
            .manifest
            .keys,
    )
}

/// Writes a key to `Runi.toml`.
fn trust(name: &str, key: &TrustedKey, global: &GlobalArgs) -> Result<(), CommandError> {
    files::change_manifest(
        &workspace::root(global)?,
        |text| with_key(text, name, key),
        || Ok(()),
    )
}

/// Checks that `name` is a valid and unused key name.
fn check_new(name: &str, global: &GlobalArgs) -> Result<(), CommandError> {
    let is_part_of_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
    if name.is_empty() || !name.chars().all(is_part_of_name) {
        return Err(
            CommandError::usage(format!("`{name}` is not a valid key name"))
                .hint("use letters, digits, `-` and `_`"),
        );
    }
    if trusted(global)?.contains_key(name) {
        return Err(
            CommandError::usage(format!("`Runi.toml` already has a key `{name}`")).hint(format!(
                "choose another name; `runi artifact keys rotate {name}` replaces a key that is \
                 still valid"
            )),
        );
    }
    Ok(())
}

fn find(name: &str, keys: &BTreeMap<String, TrustedKey>) -> Result<TrustedKey, CommandError> {
    keys.get(name).cloned().ok_or_else(|| {
        let error = CommandError::usage(format!("`Runi.toml` has no key `{name}`"));
        error.suggest(
            nearest(name, keys.keys()),
            "`runi artifact keys list` lists all keys",
        )
    })
}

/// Creates a trusted key entry. An empty `signs` allows all purposes.
fn new_key(owner: KeyOwner, signs: &[SignaturePurpose]) -> TrustedKey {
    let key = TrustedKey::new(owner);
    if signs.is_empty() {
        key
    } else {
        TrustedKey {
            signs: signs.iter().copied().collect(),
            ..key
        }
    }
}
