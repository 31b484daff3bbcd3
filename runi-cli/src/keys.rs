//! Prompts for the passphrases of signing keys, and explains the errors of the key store.

use crate::comparison::today;
use crate::error::CommandError;
use crate::files;
use runi_lang::workspace::manifest::{FILE, KeyOwner, SignaturePurpose, WorkspaceManifest};
use runi_model::diagnostics::artifacts::UNUSABLE_KEY;
use runi_model::diagnostics::nearest;
use runi_model::text::quoted;
use runi_sbom::{
    ArtifactSigner, KeyStoreError, SignerRequest, create_private_key, private_key_path,
};
use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use zeroize::Zeroizing;

const PASSPHRASE_VARIABLE: &str = "RUNI_KEY_PASSPHRASE";
/// The minimum length of a new passphrase.
const MIN_PASSPHRASE: usize = 8;

/// Prompts for a passphrase, creates a key with it, and returns the path of the private key.
/// `add_key` adds the public key to the text of `Runi.toml`, as in [`files::change_manifest`].
pub(crate) fn create(
    root: &Path,
    add_key: impl FnOnce(&str, KeyOwner) -> Option<String>,
) -> Result<PathBuf, CommandError> {
    let passphrase = read_passphrase("Passphrase for the new key: ")?;
    if passphrase.chars().count() < MIN_PASSPHRASE {
        return Err(CommandError::usage(format!(
            "the passphrase must have at least {MIN_PASSPHRASE} characters"
        )));
    }
    if read_passphrase("Confirm passphrase: ")? != passphrase {
        return Err(CommandError::usage("the passphrases differ"));
    }

    let _deferred = runi_state::defer_exit();
    let key = create_private_key(&passphrase)?.public();
    let path = private_key_path(key)?;
    let public = key.to_base64();

    let owner = KeyOwner::Key {
        public: public.clone(),
    };
    let added = files::change_manifest(root, |text| add_key(text, owner), || Ok(()));

    // A write can also fail after it has replaced the file, and the private key is then needed.
    if added.is_err() && files::read(&root.join(FILE)).is_ok_and(|text| !text.contains(&public)) {
        let _ = std::fs::remove_file(&path);
    }
    added.map(|()| path)
}

/// Loads a signer as [`SignerRequest::load`] does. `flag` is what selects a key on the command
/// line, such as `--key `.
pub(crate) fn load(
    name: Option<&str>,
    flag: &str,
    purpose: SignaturePurpose,
    manifest: &WorkspaceManifest,
) -> Result<(String, ArtifactSigner), CommandError> {
    let request = SignerRequest {
        manifest,
        name,
        purpose,
        today: today(),
    };

    let loaded = request.load(|name| read_passphrase(&format!("Passphrase of the key `{name}`: ")));
    loaded.map_err(|error| {
        let hint = match &error {
            KeyStoreError::SeveralKeys { names } => {
                let choices = quoted(names.iter().map(|name| format!("{flag}{name}")));
                Some(format!("choose one: {choices}"))
            }
            KeyStoreError::UnknownKey { name } => nearest(name, manifest.keys.keys())
                .map(|near| format!("did you mean `{flag}{near}`?")),
            _ => None,
        };
        hint.into_iter()
            .fold(CommandError::from(error), CommandError::hint)
    })
}

fn read_passphrase(prompt: &str) -> Result<Zeroizing<String>, KeyStoreError> {
    if let Ok(passphrase) = std::env::var(PASSPHRASE_VARIABLE) {
        return Ok(Zeroizing::new(passphrase));
    }
    if !std::io::stdin().is_terminal() {
        return Err(KeyStoreError::PassphraseRequired);
    }

    let terminal = console::Term::stderr();
    terminal
        .write_str(prompt)
        .and_then(|()| terminal.read_secure_line())
        .map(Zeroizing::new)
        .map_err(KeyStoreError::UnreadablePassphrase)
}

impl From<KeyStoreError> for CommandError {
    fn from(error: KeyStoreError) -> Self {
        let unusable = Self::environment(error.to_string()).explained(UNUSABLE_KEY.id);
        match error {
            KeyStoreError::Artifact(error) => error.into(),
            KeyStoreError::SeveralKeys { .. } => Self::usage(unusable.message),
            KeyStoreError::NoDirectory(_) | KeyStoreError::UnreadablePassphrase(_) => unusable,
            KeyStoreError::UnknownKey { name } => {
                unusable.hint(format!("`runi artifact keys generate {name}` creates one"))
            }
            KeyStoreError::MissingPrivateKey { .. } => unusable.hint(
                "`runi artifact keys list` shows which ones you have, and \
                 `runi artifact keys generate NAME` creates one of your own",
            ),
            KeyStoreError::UntrustedKey { public } => {
                unusable.hint(format!("`runi artifact keys trust NAME {public}` adds it"))
            }
            KeyStoreError::InvalidKey { .. } => {
                unusable.hint("`runi artifact keys list` shows which keys are valid")
            }
            KeyStoreError::NoValidKey(_) => unusable.hint(
                "`runi artifact keys list` shows all keys, and `runi artifact keys generate NAME` \
                 creates one",
            ),
            KeyStoreError::PassphraseRequired => {
                unusable.hint(format!("set the variable `{PASSPHRASE_VARIABLE}`"))
            }
        }
    }
}
