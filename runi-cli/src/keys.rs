//! The private keys of the user: files below `~/.local/state/runi/keys`, or a variable in CI.
//!
//! A file is named by its public key. So the same key can have different names in different
//! workspaces, and no new key replaces another one.

use crate::comparison::today;
use crate::error::CommandError;
use crate::files;
use runi_lang::workspace::manifest::{
    KeylessIdentity, SignaturePurpose, SigstoreSettings, TrustedKey, WorkspaceManifest,
};
use runi_model::diagnostics::artifacts::UNUSABLE_KEY;
use runi_sbom::{ArtifactSigner, IdentitySigner, PublicKey, SigningKey};
use std::collections::BTreeMap;
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

/// A private key as PEM text. It has precedence over the files.
const KEY_VARIABLE: &str = "RUNI_SIGNING_KEY";
const PASSPHRASE_VARIABLE: &str = "RUNI_KEY_PASSPHRASE";
/// The minimum length of a new passphrase.
const MIN_PASSPHRASE: usize = 8;

fn unusable(message: impl Into<String>) -> CommandError {
    CommandError::environment(message).explained(UNUSABLE_KEY.id)
}

/// The file of a private key.
pub(crate) fn path(public: PublicKey) -> Result<PathBuf, CommandError> {
    let directory = runi_state::user_directory("keys")
        .map_err(|error| unusable(format!("there is no directory for keys: {error}")))?;
    Ok(directory.join(format!("{}.pem", public.fingerprint())))
}

/// The file of a trusted key, if it is on this machine.
pub(crate) fn own(key: &TrustedKey) -> Option<PathBuf> {
    path(PublicKey::from_base64(key.public()?).ok()?)
        .ok()
        .filter(|path| path.is_file())
}

/// Creates a key with a passphrase.
pub(crate) fn create() -> Result<SigningKey, CommandError> {
    let passphrase = new_passphrase()?;
    let key = SigningKey::generate();
    let path = path(key.public())?;
    let directory = path.parent().unwrap_or(&path);
    runi_state::create_private_file(directory, &path, key.to_pem(&passphrase)?.as_bytes())
        .map_err(CommandError::io("write", &path))?;
    Ok(key)
}

/// The key or identity to sign with, and its name in the workspace: the one with this name, or the
/// key of the variable, or else the only one that is neither replaced nor revoked. `option` is what
/// people write before a name, such as `--key `.
pub(crate) fn load(
    name: Option<&str>,
    option: &str,
    purpose: SignaturePurpose,
    settings: &WorkspaceManifest,
) -> Result<(String, ArtifactSigner), CommandError> {
    let found = find(name, option, purpose, settings)?;
    let owner = settings.keys.get(&found.0).map(|key| &key.owner);
    // A key can have several names, and the strictest entry counts.
    let mut entries = settings
        .keys
        .iter()
        .filter(|(_, key)| Some(&key.owner) == owner);
    match entries.find_map(|(name, key)| Some((name, key.objection(purpose, today())?))) {
        Some((name, why)) => Err(unusable(format!(
            "the key `{name}` {why}, so its signatures are invalid"
        ))
        .hint("`runi artifact keys list` shows which keys are valid")),
        None => Ok(found),
    }
}

fn find(
    name: Option<&str>,
    option: &str,
    purpose: SignaturePurpose,
    settings: &WorkspaceManifest,
) -> Result<(String, ArtifactSigner), CommandError> {
    let trusted = &settings.keys;
    if let Some((name, identity)) =
        name.and_then(|name| Some((name, trusted.get(name)?.identity()?)))
    {
        return Ok((name.to_owned(), login(identity, settings)?));
    }

    if let Ok(pem) = std::env::var(KEY_VARIABLE) {
        let key = read(&Zeroizing::new(pem), KEY_VARIABLE)?;
        let public = key.public().to_base64();
        let known = trusted.iter().find(|(known, trusted)| {
            trusted.public() == Some(&public) && name.is_none_or(|name| *known == name)
        });
        return match known {
            Some((name, _)) => Ok((name.clone(), ArtifactSigner::Key(key))),
            None => Err(unusable(format!(
                "`{KEY_VARIABLE}` holds a key that `Runi.toml` does not trust"
            ))
            .hint(format!("`runi artifact keys trust NAME {public}` adds it"))),
        };
    }

    let name = match name {
        Some(name) => name.to_owned(),
        None => choose(trusted, option, purpose)?,
    };
    let Some(key) = trusted.get(&name) else {
        return Err(unusable(format!("`Runi.toml` has no key `{name}`"))
            .hint(format!("`runi artifact keys generate {name}` creates one")));
    };
    if let Some(identity) = key.identity() {
        return Ok((name, login(identity, settings)?));
    }

    let Some(path) = own(key) else {
        return Err(unusable(format!(
            "the private key of `{name}` is not on this machine"
        ))
        .hint(
            "`runi artifact keys list` shows which ones you have, and \
                 `runi artifact keys generate NAME` creates one of your own",
        ));
    };
    let pem = std::fs::read_to_string(&path).map_err(CommandError::io("read", &path))?;
    Ok((
        name.clone(),
        ArtifactSigner::Key(read(&Zeroizing::new(pem), &name)?),
    ))
}

/// Signs with the identity that this machine has.
fn login(
    identity: &KeylessIdentity,
    settings: &WorkspaceManifest,
) -> Result<ArtifactSigner, CommandError> {
    let read = |path: &Option<String>| {
        path.as_ref()
            .map(|path| files::read(Path::new(path)))
            .transpose()
    };
    let SigstoreSettings {
        trusted_root,
        signing_config,
    } = &settings.sigstore;
    Ok(ArtifactSigner::Identity(IdentitySigner::new(
        identity.clone(),
        read(signing_config)?.as_deref(),
        read(trusted_root)?,
    )?))
}

fn choose(
    trusted: &BTreeMap<String, TrustedKey>,
    option: &str,
    purpose: SignaturePurpose,
) -> Result<String, CommandError> {
    let is_valid = |key: &TrustedKey| key.objection(purpose, today()).is_none();
    // Only CI systems have identities that need no login.
    let is_mine = |key: &TrustedKey| {
        own(key).is_some() || key.identity().is_some() && std::env::var_os("CI").is_some()
    };

    let mine: Vec<(&String, &TrustedKey)> = trusted
        .iter()
        .filter(|(_, key)| is_valid(key) && is_mine(key))
        .collect();
    let current: Vec<&String> = mine
        .iter()
        .filter(|(_, key)| !key.replaced)
        .map(|(name, _)| *name)
        .collect();

    match current.as_slice() {
        [one] => Ok((*one).clone()),
        [] => Err(unusable(format!(
            "you have no valid key that this workspace trusts for {}",
            purpose.as_str()
        ))
        .hint(
            "`runi artifact keys list` shows all keys, and `runi artifact keys generate NAME` \
             creates one",
        )),
        several => {
            let names: Vec<String> = several
                .iter()
                .map(|name| format!("`{option}{name}`"))
                .collect();
            Err(
                CommandError::usage("this workspace trusts several of your keys")
                    .hint(format!("choose one: {}", names.join(", "))),
            )
        }
    }
}

fn read(pem: &str, name: &str) -> Result<SigningKey, CommandError> {
    if !SigningKey::is_encrypted(pem) {
        return Ok(SigningKey::from_pem(pem, None)?);
    }
    let passphrase = passphrase(&format!("Passphrase of the key `{name}`: "))?;
    Ok(SigningKey::from_pem(pem, Some(&passphrase))?)
}

fn passphrase(prompt: &str) -> Result<Zeroizing<String>, CommandError> {
    if let Ok(passphrase) = std::env::var(PASSPHRASE_VARIABLE) {
        return Ok(Zeroizing::new(passphrase));
    }
    if !std::io::stdin().is_terminal() {
        return Err(unusable(
            "a passphrase is required, but there is no terminal to prompt for it",
        )
        .hint(format!("set the variable `{PASSPHRASE_VARIABLE}`")));
    }
    let terminal = console::Term::stderr();
    let entered = terminal
        .write_str(prompt)
        .and_then(|()| terminal.read_secure_line());
    entered
        .map(Zeroizing::new)
        .map_err(|error| unusable(format!("the passphrase cannot be read: {error}")))
}

fn new_passphrase() -> Result<Zeroizing<String>, CommandError> {
    let first = passphrase("Passphrase for the new key: ")?;
    if first.chars().count() < MIN_PASSPHRASE {
        return Err(CommandError::usage(format!(
            "the passphrase must have at least {MIN_PASSPHRASE} characters"
        )));
    }
    if passphrase("Confirm passphrase: ")? != first {
        return Err(CommandError::usage("the passphrases differ"));
    }
    Ok(first)
}
