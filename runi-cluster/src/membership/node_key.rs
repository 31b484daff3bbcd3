//! The private keys of the local node, which never leave it.
//!
//! They are the only secret in a state directory that is not encrypted to another key, so wrapping
//! them protects the root key and all secrets, too.

use crate::auth::encryption::{Recipients, decrypt_bytes, passphrase_identity};
use crate::store::tls::{NodePublicKey, generate_key};
use age::pq;
use age::secrecy::ExposeSecret;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use zeroize::Zeroizing;

pub(crate) const FILE: &str = "node.key";

/// How long a key command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

/// How a node protects its private keys on disk.
#[derive(Clone, Default)]
pub enum KeyProtection {
    /// Only file permissions protect them.
    #[default]
    None,
    Passphrase(Zeroizing<String>),
    /// Shell commands that read standard input and write standard output, such as calls to a KMS.
    Commands {
        wrap: String,
        unwrap: String,
    },
}

impl fmt::Debug for KeyProtection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyProtection(…)")
    }
}

/// Why the keys of a node cannot be stored or unlocked. The file is unchanged.
#[derive(Debug, thiserror::Error)]
pub enum NodeKeyError {
    #[error("`{}` is wrapped; unlock it with {options}", path.display())]
    Locked {
        path: PathBuf,
        options: &'static str,
    },
    #[error("the passphrase does not unlock `{}`", .0.display())]
    WrongPassphrase(PathBuf),
    #[error("`--key-{operation}-command` failed: {reason}")]
    Command {
        operation: &'static str,
        reason: String,
    },
    #[error("`--key-unwrap-command` does not return what `--key-wrap-command` was given")]
    NotReversible,
    #[error("`{}` is damaged, or was unwrapped with another key", .0.display())]
    Damaged(PathBuf),
    #[error("`{}`: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Wrapping {
    None,
    Passphrase,
    Command,
}

#[derive(Serialize, Deserialize)]
struct KeyFile {
    wrapping: Wrapping,
    /// The wrapped keys, in Base64.
    keys: String,
}

/// The private keys of a node.
pub(crate) struct NodeKey {
    /// The TLS key, as PEM.
    pub tls: Zeroizing<String>,
    pub public: NodePublicKey,
    /// Decrypts the keyring on a server.
    pub identity: pq::Identity,
}

impl NodeKey {
    /// Loads the keys of a node that is about to join or bootstrap a cluster, creating them first if
    /// necessary.
    pub(crate) async fn open_or_create(
        directory: &Path,
        protection: &KeyProtection,
    ) -> Result<Self, NodeKeyError> {
        let path = directory.join(FILE);
        if path.try_exists().map_err(io_error(&path))? {
            return Self::open(directory, protection).await;
        }

        let key = Self::generate().map_err(io_error(&path))?;
        key.write(directory, protection).await?;
        Ok(key)
    }

    /// Loads the keys, and wraps them if they were not wrapped before.
    pub(crate) async fn open(
        directory: &Path,
        protection: &KeyProtection,
    ) -> Result<Self, NodeKeyError> {
        let (key, was_wrapped) = Self::read(directory, protection).await?;
        if !was_wrapped && !matches!(protection, KeyProtection::None) {
            key.write(directory, protection).await?;
        }
        Ok(key)
    }

    /// Loads the keys without changing the directory. Also returns whether they are wrapped.
    pub(crate) async fn read(
        directory: &Path,
        protection: &KeyProtection,
    ) -> Result<(Self, bool), NodeKeyError> {
        let path = directory.join(FILE);
        let damaged = || NodeKeyError::Damaged(path.clone());
        let bytes = Zeroizing::new(std::fs::read(&path).map_err(io_error(&path))?);
        let file: KeyFile = serde_json::from_slice(&bytes).map_err(|_| damaged())?;
        let wrapped = Zeroizing::new(STANDARD.decode(&file.keys).map_err(|_| damaged())?);

        let locked = |options| NodeKeyError::Locked {
            path: path.clone(),
            options,
        };
        let plain = match (file.wrapping, protection) {
            (Wrapping::None, _) => wrapped,
            (Wrapping::Passphrase, KeyProtection::Passphrase(passphrase)) => {
                decrypt_bytes(&wrapped, &passphrase_identity(passphrase))
                    .map_err(|_| NodeKeyError::WrongPassphrase(path.clone()))?
            }
            (Wrapping::Command, KeyProtection::Commands { unwrap, .. }) => {
                run_command("unwrap", unwrap, &wrapped).await?
            }
            (Wrapping::Passphrase, _) => return Err(locked("`--key-passphrase-file`")),
            (Wrapping::Command, _) => {
                return Err(locked("`--key-wrap-command` and `--key-unwrap-command`"));
            }
        };

        let key = Self::decode(&plain).ok_or_else(damaged)?;
        Ok((key, file.wrapping != Wrapping::None))
    }

    /// The age recipient for the keyring.
    pub(crate) fn recipient(&self) -> String {
        self.identity.to_public().to_string()
    }

    fn generate() -> io::Result<Self> {
        let tls = Zeroizing::new(generate_key()?.serialize_pem());
        Ok(Self {
            public: NodePublicKey::of_private_key(&tls)?,
            tls,
            identity: pq::Identity::generate(),
        })
    }

    /// The age identity on one line, followed by the TLS key.
    fn encode(&self) -> Zeroizing<Vec<u8>> {
        let identity = self.identity.to_string();
        let parts = [identity.expose_secret(), "\n", &self.tls];
        Zeroizing::new(parts.concat().into_bytes())
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (identity, tls) = std::str::from_utf8(bytes).ok()?.split_once('\n')?;
        Some(Self {
            tls: Zeroizing::new(tls.to_owned()),
            public: NodePublicKey::of_private_key(tls).ok()?,
            identity: identity.parse().ok()?,
        })
    }

    async fn write(
        &self,
        directory: &Path,
        protection: &KeyProtection,
    ) -> Result<(), NodeKeyError> {
        let path = directory.join(FILE);
        let plain = self.encode();

        let (wrapping, wrapped) = match protection {
            KeyProtection::None => (Wrapping::None, plain),
            KeyProtection::Passphrase(passphrase) => {
                let wrapped = Recipients::with_passphrase(passphrase).encrypt_bytes(&plain);
                let wrapped = wrapped.map_err(io_error(&path))?;
                (Wrapping::Passphrase, Zeroizing::new(wrapped))
            }
            KeyProtection::Commands { wrap, unwrap } => {
                let wrapped = run_command("wrap", wrap, &plain).await?;
                // Otherwise the node would lose its only copy.
                let unwrapped = run_command("unwrap", unwrap, &wrapped).await?;
                if unwrapped.trim_ascii_end() != plain.trim_ascii_end() {
                    return Err(NodeKeyError::NotReversible);
                }
                (Wrapping::Command, wrapped)
            }
        };

        let keys = STANDARD.encode(&*wrapped);
        let replace = || {
            let bytes = Zeroizing::new(serde_json::to_vec(&KeyFile { wrapping, keys })?);
            let temporary = path.with_extension("new");
            let _ = std::fs::remove_file(&temporary);
            runi_state::create_private_file(directory, &temporary, &bytes)?;
            std::fs::rename(&temporary, &path)
        };
        replace().map_err(io_error(&path))
    }
}

fn io_error(path: &Path) -> impl FnOnce(io::Error) -> NodeKeyError {
    |source| NodeKeyError::Io {
        path: path.to_owned(),
        source,
    }
}

/// Pipes `input` through a shell command, whose standard error goes to ours.
async fn run_command(
    operation: &'static str,
    command: &str,
    input: &[u8],
) -> Result<Zeroizing<Vec<u8>>, NodeKeyError> {
    let run = async {
        let mut child = crate::util::shell_command(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            // A command that exits early is reported by its status.
            let _ = stdin.write_all(input).await;
        }
        child.wait_with_output().await
    };

    let reason = match tokio::time::timeout(COMMAND_TIMEOUT, run).await {
        Ok(Ok(output)) if output.status.success() => return Ok(Zeroizing::new(output.stdout)),
        Ok(Ok(output)) => output.status.to_string(),
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no result after {} seconds", COMMAND_TIMEOUT.as_secs()),
    };
    Err(NodeKeyError::Command { operation, reason })
}
