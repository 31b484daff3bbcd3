//! The masks `hash` and `tokenise`: HMAC-SHA-256 ([RFC
//! 2104](https://www.rfc-editor.org/rfc/rfc2104)).

use hmac::{Hmac, KeyInit, Mac};
use runi_io::dataset::Fingerprint;
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// Domain separator for per-category keys.
const CATEGORY_DOMAIN: &[u8] = b"runi/mask/category/v1\0";
/// Domain separator for the token key.
const TOKEN_DOMAIN: &[u8] = b"runi/mask/tokenise/v1\0";
const TOKEN_PREFIX: &[u8] = b"tok_";
/// 26 digits have 130 bits, so two equal tokens are unlikely below 2^65 values.
const TOKEN_DIGITS: usize = 26;

/// The length of a hash in bytes.
const HASH_LEN: usize = 64;
/// The length of a token in bytes.
const TOKEN_LEN: usize = TOKEN_PREFIX.len() + TOKEN_DIGITS;

/// Whether `text` has the shape of a hash (if `is_hash`) or of a token.
pub(crate) fn looks_masked(text: &[u8], is_hash: bool) -> bool {
    if is_hash {
        text.len() == HASH_LEN && text.iter().all(u8::is_ascii_hexdigit)
    } else {
        let is_digit = |byte: &u8| matches!(byte, b'a'..=b'z' | b'2'..=b'7');
        text.strip_prefix(TOKEN_PREFIX)
            .is_some_and(|digits| digits.len() == TOKEN_DIGITS && digits.iter().all(is_digit))
    }
}

/// A herd's masking key. It cannot be printed, compared or serialized, and is zeroized on drop.
pub struct MaskKey {
    bytes: Zeroizing<Vec<u8>>,
}

impl MaskKey {
    /// Copies a key. Use at least 16 random bytes: anyone who knows the key can hash possible
    /// values, and compare the results with the output.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self {
            bytes: Zeroizing::new(bytes.to_vec()),
        }
    }

    /// Identifies the key of a category without revealing anything about its hashes.
    pub(crate) fn fingerprint(&self, category: Option<&str>) -> Fingerprint {
        let derived = blake3::derive_key("runi 2026 fingerprint of a mask key", &self.bytes);
        Fingerprint::of(std::iter::once(derived.as_slice()).chain(category.map(str::as_bytes)))
    }

    /// The key for the hashes of rows in a checkpoint.
    pub(crate) fn row_hash_key(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(blake3::derive_key("runi 2026 row hashes", &self.bytes))
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key for one kind of sensitive data: the HMAC-SHA-256 of [`CATEGORY_DOMAIN`] and
    /// `category` under this key.
    pub(super) fn for_category(&self, category: &str) -> Option<Self> {
        let mac = Hmac::<Sha256>::new_from_slice(&self.bytes).ok()?;
        Some(Self::new(
            &mac.chain_update(CATEGORY_DOMAIN)
                .chain_update(category)
                .finalize()
                .into_bytes(),
        ))
    }
}

/// A keyed function that maps values to fixed-length strings.
#[derive(Clone)]
pub(super) struct KeyedHash {
    /// Already keyed, and cloned for each value.
    mac: Hmac<Sha256>,
    is_token: bool,
}

impl KeyedHash {
    /// For the mask `hash`. The HMAC uses the key itself, so that other tools can compute the same
    /// hashes.
    pub(super) fn hash(key: &MaskKey) -> Option<Self> {
        Self::new(key.bytes(), false)
    }

    /// For the mask `tokenise`. The HMAC uses the SHA-256 hash of [`TOKEN_DOMAIN`] and the key.
    pub(super) fn token(key: &MaskKey) -> Option<Self> {
        let derived = Sha256::new()
            .chain_update(TOKEN_DOMAIN)
            .chain_update(key.bytes())
            .finalize();
        Self::new(&derived, true)
    }

    fn new(key: &[u8], is_token: bool) -> Option<Self> {
        Some(Self {
            mac: Hmac::new_from_slice(key).ok()?,
            is_token,
        })
    }

    /// The output length in bytes.
    pub(super) fn width(&self) -> usize {
        if self.is_token { TOKEN_LEN } else { HASH_LEN }
    }

    /// Appends the hash or token of `value`, which is [`Self::width`] bytes long.
    pub(super) fn append(&self, value: &[u8], out: &mut Vec<u8>) {
        let mut mac = self.mac.clone();
        mac.update(value);
        let digest = mac.finalize().into_bytes();

        if self.is_token {
            out.extend_from_slice(TOKEN_PREFIX);
            base32(&digest, out);
        } else {
            let mut digits = [0; HASH_LEN];
            // Cannot fail: the buffer is twice as long as the digest.
            let _ = hex::encode_to_slice(digest, &mut digits);
            out.extend_from_slice(&digits);
        }
    }
}

/// The first 26 digits of RFC 4648 base 32, in lower case.
fn base32(bytes: &[u8], out: &mut Vec<u8>) {
    const DIGITS: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    let (mut bits, mut pending, mut written) = (0_u32, 0, 0);
    for byte in bytes {
        bits = bits << 8 | u32::from(*byte);
        pending += 8;
        while pending >= 5 && written < TOKEN_DIGITS {
            pending -= 5;
            out.push(DIGITS[(bits >> pending & 31) as usize]);
            written += 1;
        }
        bits &= (1 << pending) - 1;
        if written == TOKEN_DIGITS {
            return;
        }
    }
}
