//! HMAC-SHA-256 of eight short values at once: each value uses one lane of the CPU's vectors. Where a CPU has no instructions for SHA-256,
//! this is about six times as fast as one value after the other.
//!
//! The algorithms are in RFC 2104 and FIPS 180-4, section 6.2. The names of the variables are the ones of the standard.

use fearless_simd::{Level, Simd, dispatch, prelude::*, u32x8};
use sha2::block_api::compress256;
use sha2::{Digest, Sha256};
use std::array::from_fn;

/// The number of values that are hashed at once.
pub(super) const LANES: usize = 8;

/// The maximum length of a value in bytes. A longer one needs more than one block.
pub(super) const MAX_VALUE: usize = BLOCK - 9;

const BLOCK: usize = 64;

/// The state of SHA-256 before the first block.
const START: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

/// In rows of eight, as in the standard.
#[rustfmt::skip]
const K: [u32; 64] = [
    0x428a_2f98, 0x7137_4491, 0xb5c0_fbcf, 0xe9b5_dba5, 0x3956_c25b, 0x59f1_11f1, 0x923f_82a4, 0xab1c_5ed5,
    0xd807_aa98, 0x1283_5b01, 0x2431_85be, 0x550c_7dc3, 0x72be_5d74, 0x80de_b1fe, 0x9bdc_06a7, 0xc19b_f174,
    0xe49b_69c1, 0xefbe_4786, 0x0fc1_9dc6, 0x240c_a1cc, 0x2de9_2c6f, 0x4a74_84aa, 0x5cb0_a9dc, 0x76f9_88da,
    0x983e_5152, 0xa831_c66d, 0xb003_27c8, 0xbf59_7fc7, 0xc6e0_0bf3, 0xd5a7_9147, 0x06ca_6351, 0x1429_2967,
    0x27b7_0a85, 0x2e1b_2138, 0x4d2c_6dfc, 0x5338_0d13, 0x650a_7354, 0x766a_0abb, 0x81c2_c92e, 0x9272_2c85,
    0xa2bf_e8a1, 0xa81a_664b, 0xc24b_8b70, 0xc76c_51a3, 0xd192_e819, 0xd699_0624, 0xf40e_3585, 0x106a_a070,
    0x19a4_c116, 0x1e37_6c08, 0x2748_774c, 0x34b0_bcb5, 0x391c_0cb3, 0x4ed8_aa4a, 0x5b9c_ca4f, 0x682e_6ff3,
    0x748f_82ee, 0x78a5_636f, 0x84c8_7814, 0x8cc7_0208, 0x90be_fffa, 0xa450_6ceb, 0xbef9_a3f7, 0xc671_78f2,
];

/// A word of the state or of a block, for each lane.
type Word = [u32; LANES];

/// A padded value, which is the only block of the inner hash after the key.
pub(super) type Block = [u8; BLOCK];

/// An HMAC that has already processed its key.
#[derive(Clone)]
pub(super) struct LaneHmac {
    inner: [u32; 8],
    outer: [u32; 8],
    level: Level,
}

impl LaneHmac {
    pub(super) fn new(key: &[u8]) -> Self {
        let hashed;
        let key = if key.len() > BLOCK {
            hashed = Sha256::digest(key);
            hashed.as_slice()
        } else {
            key
        };
        let after = |pad: u8| {
            let block = from_fn(|index| key.get(index).unwrap_or(&0) ^ pad);
            let mut state = START;
            compress256(&mut state, &[block]);
            state
        };
        Self {
            inner: after(0x36),
            outer: after(0x5c),
            level: Level::new(),
        }
    }

    /// Pads a value of at most [`MAX_VALUE`] bytes.
    pub(super) fn pad(value: &[u8]) -> Block {
        let mut block = [0; BLOCK];
        block[..value.len()].copy_from_slice(value);
        block[value.len()] = 0x80;
        // The length in bits contains the block of the key.
        block[BLOCK - 8..].copy_from_slice(&((BLOCK + value.len()) as u64 * 8).to_be_bytes());
        block
    }

    pub(super) fn digests(&self, values: &[Block; LANES]) -> [[u8; 32]; LANES] {
        dispatch!(self.level, simd => digests(simd, self, values))
    }
}

#[inline(always)]
fn digests<S: Simd>(simd: S, hmac: &LaneHmac, values: &[Block; LANES]) -> [[u8; 32]; LANES] {
    let word = |lane: usize, word: usize| from_fn(|byte| values[lane][word * 4 + byte]);
    let block = from_fn(|index| from_fn(|lane| u32::from_be_bytes(word(lane, index))));
    let inner = compress(simd, hmac.inner, &block);

    let mut block = [[0; LANES]; 16];
    block[..8].copy_from_slice(&inner);
    block[8] = [1 << 31; LANES];
    block[15] = [(BLOCK as u32 + 32) * 8; LANES];
    let outer = compress(simd, hmac.outer, &block);

    from_fn(|lane| {
        let mut digest = [0; 32];
        digest
            .chunks_exact_mut(4)
            .zip(outer)
            .for_each(|(bytes, word)| bytes.copy_from_slice(&word[lane].to_be_bytes()));
        digest
    })
}

#[inline(always)]
fn compress<S: Simd>(simd: S, state: [u32; 8], block: &[Word; 16]) -> [Word; 8] {
    simd.vectorize(
        #[inline(always)]
        || {
            let mut schedule: [u32x8<S>; 16] = from_fn(|index| block[index].simd_into(simd));
            let start: [u32x8<S>; 8] = from_fn(|index| u32x8::splat(simd, state[index]));
            let [mut a, mut b, mut c, mut d, mut e, mut f, mut g, mut h] = start;
            for (t, k) in K.into_iter().enumerate() {
                if t >= 16 {
                    let (w15, w2) = (schedule[(t - 15) % 16], schedule[(t - 2) % 16]);
                    let s0 = rotate(w15, 7) ^ rotate(w15, 18) ^ (w15 >> 3);
                    let s1 = rotate(w2, 17) ^ rotate(w2, 19) ^ (w2 >> 10);
                    schedule[t % 16] = schedule[t % 16] + s0 + schedule[(t - 7) % 16] + s1;
                }
                let s1 = rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25);
                let choice = g ^ (e & (f ^ g));
                let t1 = h + s1 + choice + (schedule[t % 16] + k);
                let s0 = rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22);
                let majority = (a & b) | (c & (a | b));
                (h, g, f, e, d, c, b, a) = (g, f, e, d + t1, c, b, a, t1 + s0 + majority);
            }
            let end = [a, b, c, d, e, f, g, h];
            from_fn(|index| (start[index] + end[index]).into())
        },
    )
}

#[inline(always)]
fn rotate<S: Simd>(word: u32x8<S>, right: u32) -> u32x8<S> {
    (word >> right) | (word << (32 - right))
}
