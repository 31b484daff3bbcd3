//! Stateless random numbers: each is a hash of its purpose, so rows can be generated in any order.

/// The finalizer of `SplitMix64`.
fn mix(mut bits: u64) -> u64 {
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}

/// Derives an independent random number from `hash` and `part`.
pub(crate) fn derive(hash: u64, part: u64) -> u64 {
    mix(hash.wrapping_add(part.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15)))
}

pub(crate) fn of_text(hash: u64, text: &str) -> u64 {
    text.bytes()
        .fold(mix(hash), |hash, byte| derive(hash, byte.into()))
}

/// A number below `count`, or 0 if `count` is 0.
pub(super) fn below(hash: u64, count: u64) -> u64 {
    ((u128::from(hash) * u128::from(count)) >> 64) as u64
}

/// An index of a list with `len` items.
pub(crate) fn index(hash: u64, len: usize) -> usize {
    below(hash, len as u64) as usize
}

/// A number in `[0, 1)`.
pub(super) fn fraction(hash: u64) -> f64 {
    (hash >> 11) as f64 / (1_u64 << 53) as f64
}

/// A keyed permutation of the numbers below `count`.
pub(super) fn shuffle(number: u64, count: u64, key: u64) -> u64 {
    if count < 2 {
        return 0;
    }
    let bits = 64 - (count - 1).leading_zeros();
    let mask = u64::MAX >> (64 - bits);
    let mut number = number % count;
    // Each step is invertible, so the rounds permute all numbers of this bit width. Cycle walking
    // skips results that are out of range.
    loop {
        for round in 0..3 {
            number = number
                .wrapping_add(key.rotate_left(round * 21))
                .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                & mask;
            number ^= number >> bits.div_ceil(2);
        }
        if number < count {
            return number;
        }
    }
}

/// The value with this number in a sequence without repetitions that starts with `first`, and
/// otherwise follows `nth`.
pub(super) fn starting_with<T: PartialEq + Clone>(
    first: &[T],
    number: u64,
    nth: impl Fn(u64) -> T,
) -> T {
    if let Some(value) = usize::try_from(number).ok().and_then(|at| first.get(at)) {
        return value.clone();
    }
    let mut value = nth(number);
    // A value that moved to the front is replaced by the value that it displaced.
    for _ in first {
        let Some(at) = first.iter().position(|moved| *moved == value) else {
            break;
        };
        value = nth(at as u64);
    }
    value
}
