//! The masks `hash` and `tokenise`: HMAC-SHA-256 of many short values under one key.

use super::lanes::{Block, LANES, LaneHmac, MAX_VALUE};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

/// Makes the keys for different kinds of sensitive data different.
const CATEGORY_DOMAIN: &[u8] = b"runi/mask/category/v1\0";
/// Makes the key for tokens different from the key for hashes.
const TOKEN_DOMAIN: &[u8] = b"runi/mask/tokenise/v1\0";
const TOKEN_PREFIX: &[u8] = b"tok_";
/// 26 digits have 130 bits, so two equal tokens are unlikely below 2^65 values.
const TOKEN_DIGITS: usize = 26;

/// The length of a hash in bytes.
const HASH_LEN: usize = 64;
/// The length of a token in bytes.
const TOKEN_LEN: usize = TOKEN_PREFIX.len() + TOKEN_DIGITS;

/// The minimum length of a [`MaskKey`] in bytes.
pub(crate) const MIN_KEY_LENGTH: usize = 16;

/// Whether a text can be a result of `hash`, or else of `tokenise`.
pub(crate) fn looks_masked(text: &[u8], is_hash: bool) -> bool {
    if is_hash {
        text.len() == HASH_LEN && text.iter().all(u8::is_ascii_hexdigit)
    } else {
        text.len() == TOKEN_LEN && text.starts_with(TOKEN_PREFIX)
    }
}

/// The key of a herd for masks. It cannot be printed, compared or serialized, and its bytes are erased when it is dropped.
pub struct MaskKey {
    bytes: Zeroizing<Vec<u8>>,
}

impl MaskKey {
    /// Copies a key. Use at least 16 random bytes: anyone who knows the key can hash possible values, and compare the results with the
    /// output.
    #[must_use]
    pub fn new(bytes: &[u8]) -> Self {
        Self {
            bytes: Zeroizing::new(bytes.to_vec()),
        }
    }

    /// A positive number that tells this key from others, but says nothing about its hashes.
    pub(crate) fn fingerprint(&self) -> i64 {
        let derived = blake3::derive_key("runi 2026 fingerprint of a mask key", &self.bytes);
        (u64::from_be_bytes(derived.first_chunk().copied().unwrap_or_default()) >> 1) as i64 | 1
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// The key for one kind of sensitive data: the HMAC-SHA-256 of [`CATEGORY_DOMAIN`] and `category` under this key.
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

/// A function that replaces values by texts of a fixed length.
#[derive(Clone)]
pub(super) struct KeyedHash {
    short: LaneHmac,
    long: Hmac<Sha256>,
    is_token: bool,
}

impl KeyedHash {
    /// For the mask `hash`. The HMAC uses the key itself, so that other tools can compute the same hashes.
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
            short: LaneHmac::new(key),
            long: Hmac::new_from_slice(key).ok()?,
            is_token,
        })
    }

    /// The length of each text in bytes.
    pub(super) fn width(&self) -> usize {
        if self.is_token { TOKEN_LEN } else { HASH_LEN }
    }
}

/// The digests of many values, in their order. Short values wait until all lanes are full.
pub(super) struct Digests<'a> {
    function: &'a KeyedHash,
    digests: Vec<[u8; 32]>,
    waiting: [Block; LANES],
    /// The index in `digests` for each of the waiting values.
    places: Vec<usize>,
}

impl<'a> Digests<'a> {
    pub(super) fn new(function: &'a KeyedHash, values: usize) -> Self {
        let waiting = [LaneHmac::pad(&[]); LANES];
        Self {
            function,
            digests: Vec::with_capacity(values),
            waiting,
            places: Vec::with_capacity(LANES),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.digests.len()
    }

    pub(super) fn push(&mut self, value: &[u8]) {
        if value.len() > MAX_VALUE {
            self.digests.push(
                self.function
                    .long
                    .clone()
                    .chain_update(value)
                    .finalize()
                    .into_bytes()
                    .into(),
            );
            return;
        }
        self.waiting[self.places.len()] = LaneHmac::pad(value);
        self.places.push(self.digests.len());
        self.digests.push([0; 32]);
        if self.places.len() == LANES {
            self.hash_waiting();
        }
    }

    fn hash_waiting(&mut self) {
        for (place, digest) in self
            .places
            .drain(..)
            .zip(self.function.short.digests(&self.waiting))
        {
            self.digests[place] = digest;
        }
    }

    /// The texts, one after the other.
    pub(super) fn texts(mut self) -> Vec<u8> {
        self.hash_waiting();
        let mut out = Vec::with_capacity(self.digests.len() * self.function.width());
        for digest in &self.digests {
            if self.function.is_token {
                out.extend_from_slice(TOKEN_PREFIX);
                base32(digest, &mut out);
            } else {
                out.extend_from_slice(&hex(digest));
            }
        }
        out
    }
}

fn hex(bytes: &[u8; 32]) -> [u8; HASH_LEN] {
    let digit = |value: u8| value + if value < 10 { b'0' } else { b'a' - 10 };
    let mut digits = [0; HASH_LEN];
    for (pair, byte) in digits.chunks_exact_mut(2).zip(bytes) {
        pair.copy_from_slice(&[digit(byte >> 4), digit(byte & 15)]);
    }
    digits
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
