//! Encrypts keys and backups as [age](https://age-encryption.org/v1) files.

use age::secrecy::SecretString;
use age::{Decryptor, Encryptor, Identity, Recipient, scrypt, x25519};
use std::io::{self, BufRead, Read, Write};
use zeroize::Zeroizing;

/// log2 of scrypt's cost. It takes 128 MiB of memory.
const WORK_FACTOR: u8 = 17;

/// A string that is not an age recipient. It is not quoted, because it may be a private key.
#[derive(Debug, thiserror::Error)]
#[error("a recipient must be a public key such as `age1…`, as `age-keygen` prints it")]
pub struct InvalidRecipient;

/// Who can decrypt a file.
pub(crate) struct Recipients(Vec<Box<dyn Recipient + Send + Sync>>);

impl Recipients {
    #[expect(
        deprecated,
        reason = "`age-keygen` still generates classic keys by default"
    )]
    pub(crate) fn parse(
        keys: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, InvalidRecipient> {
        let mut recipients = Self(Vec::new());
        for key in keys {
            let key = key.as_ref();
            recipients.0.push(match key.parse::<x25519::Recipient>() {
                Ok(classic) => Box::new(classic),
                Err(_) => Box::new(
                    key.parse::<age::pq::Recipient>()
                        .map_err(|_| InvalidRecipient)?,
                ),
            });
        }
        Ok(recipients)
    }

    pub(crate) fn with_passphrase(passphrase: &str) -> Self {
        let mut recipient = scrypt::Recipient::new(SecretString::from(passphrase));
        recipient.set_work_factor(WORK_FACTOR);
        Self(vec![Box::new(recipient)])
    }

    pub(crate) fn encrypt(&self, mut input: impl Read, output: impl Write) -> io::Result<()> {
        let recipients = self.0.iter().map(|it| it.as_ref() as &dyn Recipient);
        let encryptor = Encryptor::with_recipients(recipients).map_err(io::Error::other)?;

        let mut writer = encryptor.wrap_output(output)?;
        io::copy(&mut input, &mut writer)?;
        writer.finish()?.flush()
    }

    pub(crate) fn encrypt_bytes(&self, plaintext: &[u8]) -> io::Result<Vec<u8>> {
        let mut ciphertext = Vec::new();
        self.encrypt(plaintext, &mut ciphertext)?;
        Ok(ciphertext)
    }
}

pub(crate) fn passphrase_identity(passphrase: &str) -> scrypt::Identity {
    let mut identity = scrypt::Identity::new(SecretString::from(passphrase));
    // The default depends on the speed of the machine at this moment.
    identity.set_max_work_factor(WORK_FACTOR + 5);
    identity
}

/// Returns a reader that fails if the file was truncated or changed.
pub(crate) fn decrypt<'i, R: BufRead>(
    input: R,
    identities: impl IntoIterator<Item = &'i dyn Identity>,
) -> io::Result<age::stream::StreamReader<R>> {
    Decryptor::new_buffered(input)
        .and_then(|decryptor| decryptor.decrypt(identities.into_iter()))
        .map_err(io::Error::other)
}

pub(crate) fn decrypt_bytes(
    ciphertext: &[u8],
    identity: &dyn Identity,
) -> io::Result<Zeroizing<Vec<u8>>> {
    let mut plaintext = Zeroizing::new(Vec::with_capacity(ciphertext.len()));
    decrypt(ciphertext, [identity])?.read_to_end(&mut plaintext)?;
    Ok(plaintext)
}
