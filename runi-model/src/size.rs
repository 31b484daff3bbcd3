//! Byte sizes, as written in flags, tags and configuration files.

const UNITS: [(&str, u64); 10] = [
    ("", 1),
    ("B", 1),
    ("kB", 1_000),
    ("MB", 1_000_000),
    ("GB", 1_000_000_000),
    ("TB", 1_000_000_000_000),
    ("KiB", 1 << 10),
    ("MiB", 1 << 20),
    ("GiB", 1 << 30),
    ("TiB", 1 << 40),
];

/// Parses a whole number with an optional, case-insensitive unit into bytes.
///
/// `kB`, `MB`, `GB` and `TB` are powers of 1000. `KiB`, `MiB`, `GiB` and `TiB` are
/// [powers of 1024](https://physics.nist.gov/cuu/Units/binary.html). Returns `None` for any other
/// unit, and on overflow.
///
/// ```
/// use runi_model::size::parse_bytes;
///
/// assert_eq!(parse_bytes("16MB"), Some(16_000_000));
/// assert_eq!(parse_bytes("16 MiB"), Some(16_777_216));
/// assert_eq!(parse_bytes("16M"), None);
/// assert_eq!(parse_bytes("99999999TiB"), None);
/// ```
#[must_use]
pub fn parse_bytes(text: &str) -> Option<u64> {
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let (_, factor) = UNITS
        .iter()
        .find(|(name, _)| name.eq_ignore_ascii_case(unit.trim()))?;
    number.parse::<u64>().ok()?.checked_mul(*factor)
}
