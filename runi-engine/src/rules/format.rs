//! The formats of `@format`, including their check digits.

use super::iso_codes::{COUNTRIES, CURRENCIES};
use runi_model::scalar::Date;
use serde::de::IgnoredAny;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Tests whether a string has a format.
pub(crate) type FormatPredicate = fn(&str) -> bool;

/// All formats: the name, a phrase that completes the sentence "the value is …", and the check.
pub const FORMATS: &[(&str, &str, FormatPredicate)] = &[
    ("email", "an email address", email),
    ("uuid", "a UUID", uuid),
    ("uri", "an absolute URI", uri),
    ("ipv4", "an IPv4 address", |text| {
        text.parse::<Ipv4Addr>().is_ok()
    }),
    ("ipv6", "an IPv6 address", |text| {
        text.parse::<Ipv6Addr>().is_ok()
    }),
    ("hostname", "a host name", hostname),
    ("date", "a date such as `2027-03-31`", |text| {
        text.parse::<Date>().is_ok()
    }),
    ("iso4217", "an ISO 4217 currency code", |text| {
        CURRENCIES.binary_search(&text).is_ok()
    }),
    ("iso3166", "an ISO 3166 two-letter country code", country),
    ("isin", "an ISIN with a valid check digit", isin),
    ("lei", "an LEI with valid check digits", lei),
    ("bic", "a BIC", bic),
    ("iban", "an IBAN with valid check digits", iban),
    (
        "luhn",
        "a number with a valid Luhn check digit",
        luhn_number,
    ),
    ("json", "valid JSON", |text| {
        serde_json::from_str::<IgnoredAny>(text).is_ok()
    }),
    ("semver", "a semantic version", semver),
    ("sin", "a Canadian social insurance number", sin),
];

pub(super) fn find_format(
    name: &str,
) -> Option<&'static (&'static str, &'static str, FormatPredicate)> {
    FORMATS.iter().find(|(known, ..)| *known == name)
}

fn country(text: &str) -> bool {
    COUNTRIES.binary_search(&text).is_ok()
}

fn is_upper_or_digit(byte: u8) -> bool {
    byte.is_ascii_uppercase() || byte.is_ascii_digit()
}

/// For each byte, whether it is a letter, a digit or one of `others`.
const fn alphanumeric_or(mut others: &[u8]) -> [bool; 256] {
    let (mut table, mut byte) = ([false; 256], 0_u8);
    while byte < 128 {
        table[byte as usize] = byte.is_ascii_alphanumeric();
        byte += 1;
    }
    while let [first, rest @ ..] = others {
        table[*first as usize] = true;
        others = rest;
    }
    table
}

static IN_LOCAL_PART: [bool; 256] = alphanumeric_or(b".!#$%&'*+-/=?^_`{|}~");
static IN_LABEL: [bool; 256] = alphanumeric_or(b"-");

/// An unquoted email address of at most 254 bytes, with at least two labels in the domain.
///
/// This is a single pass: splitting such short strings is several times slower.
fn email(text: &str) -> bool {
    let (bytes, mut before) = (text.as_bytes(), b'.');
    for (at, byte) in bytes.iter().copied().enumerate() {
        if !IN_LOCAL_PART[usize::from(byte)] {
            return byte == b'@'
                && before != b'.'
                && at <= 64
                && bytes.len() <= 254
                && labels(&bytes[at + 1..]) > Some(1);
        }
        if [before, byte] == *b".." {
            return false;
        }
        before = byte;
    }
    false
}

fn hostname(text: &str) -> bool {
    text.len() <= 253 && labels(text.as_bytes()).is_some()
}

/// The number of labels in a valid host name. RFC 1123: they have letters, digits and inner
/// hyphens, and at most 63 bytes each.
fn labels(mut name: &[u8]) -> Option<usize> {
    let mut count = 0;
    loop {
        let (label, rest) = name.split_at(
            name.iter()
                .position(|byte| !IN_LABEL[usize::from(*byte)])
                .unwrap_or(name.len()),
        );
        if label.len() > 63 || *label.first()? == b'-' || *label.last()? == b'-' {
            return None;
        }
        count += 1;
        match rest {
            [] => return Some(count),
            [b'.', rest @ ..] => name = rest,
            _ => return None,
        }
    }
}

fn uuid(text: &str) -> bool {
    let Ok(bytes) = <&[u8; 36]>::try_from(text.as_bytes()) else {
        return false;
    };
    let dashes = [8, 13, 18, 23].iter().all(|at| bytes[*at] == b'-');
    // Counting the digits needs no branch per byte, which is faster.
    let digits = bytes.iter().filter(|byte| byte.is_ascii_hexdigit()).count();
    dashes && digits == 32
}

/// RFC 3986: a scheme, followed by characters that are allowed in a URI. After `%`, there must be
/// two hex digits.
fn uri(text: &str) -> bool {
    let Some((scheme, rest)) = text.split_once(':') else {
        return false;
    };
    let scheme_fits = scheme.starts_with(|c: char| c.is_ascii_alphabetic())
        && scheme
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte));
    let mut bytes = rest.bytes();
    while let Some(byte) = bytes.next() {
        let fits = match byte {
            b'%' => {
                bytes.next().is_some_and(|b| b.is_ascii_hexdigit())
                    && bytes.next().is_some_and(|b| b.is_ascii_hexdigit())
            }
            _ => byte.is_ascii_alphanumeric() || b"-._~:/?#[]@!$&'()*+,;=".contains(&byte),
        };
        if !fits {
            return false;
        }
    }
    scheme_fits && !rest.is_empty()
}

fn luhn_number(text: &str) -> bool {
    text.len() >= 2
        && text.bytes().all(|byte| byte.is_ascii_digit())
        && luhn(text.bytes().map(|byte| byte - b'0'))
}

/// The Luhn algorithm. The last digit is the check digit.
fn luhn(digits: impl DoubleEndedIterator<Item = u8>) -> bool {
    luhn_sum(digits).is_multiple_of(10)
}

/// The sum of the Luhn algorithm over the numbers 0 to 9.
pub fn luhn_sum(digits: impl DoubleEndedIterator<Item = u8>) -> u32 {
    digits
        .rev()
        .enumerate()
        .map(|(at, digit)| match (at % 2, u32::from(digit)) {
            (0, digit) => digit,
            (_, digit) => digit * 2 / 10 + digit * 2 % 10,
        })
        .sum()
}

/// The value of a letter or digit in ISO 7064 and in ISINs: digits are themselves, `A` is 10.
fn value(byte: u8) -> u8 {
    if byte.is_ascii_digit() {
        byte - b'0'
    } else {
        byte - b'A' + 10
    }
}

/// ISO 7064 mod 97-10 over capital letters and digits.
pub fn mod97(bytes: impl Iterator<Item = u8>) -> u32 {
    bytes.fold(0, |rest, byte| {
        let value = u32::from(value(byte));
        (rest * if value < 10 { 10 } else { 100 } + value) % 97
    })
}

fn isin(text: &str) -> bool {
    let bytes = text.as_bytes();
    let shape = bytes.len() == 12
        && bytes.iter().take(2).all(u8::is_ascii_uppercase)
        && bytes.iter().copied().all(is_upper_or_digit)
        && bytes.last().is_some_and(u8::is_ascii_digit);
    let digits = || {
        bytes.iter().flat_map(|byte| {
            [value(*byte) / 10, value(*byte) % 10]
                .into_iter()
                .skip(usize::from(value(*byte) < 10))
        })
    };
    shape && luhn(digits().collect::<Vec<_>>().into_iter())
}

fn lei(text: &str) -> bool {
    let bytes = text.as_bytes();
    bytes.len() == 20
        && bytes.iter().copied().all(is_upper_or_digit)
        && bytes.iter().skip(18).all(u8::is_ascii_digit)
        && mod97(bytes.iter().copied()) == 1
}

/// ISO 9362: four characters for the institution, a country, a location, and optionally a branch.
fn bic(text: &str) -> bool {
    matches!(text.len(), 8 | 11)
        && text.bytes().all(is_upper_or_digit)
        && text.get(4..6).is_some_and(|at| country(at) || at == "XK")
}

/// ISO 13616 without spaces. Checks the check digits, but not the length for the country.
fn iban(text: &str) -> bool {
    let bytes = text.as_bytes();
    (15..=34).contains(&bytes.len())
        && bytes.iter().copied().all(is_upper_or_digit)
        && text.get(..2).is_some_and(|at| country(at) || at == "XK")
        && bytes.iter().skip(2).take(2).all(u8::is_ascii_digit)
        && mod97(bytes.iter().skip(4).chain(bytes.iter().take(4)).copied()) == 1
}

/// Nine digits with a Luhn check digit, optionally in groups of three.
fn sin(text: &str) -> bool {
    let grouped = text.len() == 11
        && matches!(text.as_bytes(), [_, _, _, a @ (b' ' | b'-'), _, _, _, b, ..] if a == b);
    if text.len() != 9 && !grouped {
        return false;
    }
    let digits = || {
        text.bytes()
            .enumerate()
            .filter(|(at, _)| !grouped || !matches!(at, 3 | 7))
            .map(|(_, byte)| byte)
    };
    digits().all(|byte| byte.is_ascii_digit())
        && digits().any(|byte| byte != b'0')
        && luhn(
            digits()
                .map(|byte| byte - b'0')
                .collect::<Vec<_>>()
                .into_iter(),
        )
}

/// Semantic Versioning 2.0.0.
fn semver(text: &str) -> bool {
    let (rest, build) = text
        .split_once('+')
        .map_or((text, None), |(rest, build)| (rest, Some(build)));
    let (core, pre) = rest
        .split_once('-')
        .map_or((rest, None), |(core, pre)| (core, Some(pre)));
    let number = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|b| b.is_ascii_digit())
            && (part.len() == 1 || !part.starts_with('0'))
    };
    let word = |part: &str| {
        !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
    };
    let label =
        |part: &str| word(part) && (!part.bytes().all(|b| b.is_ascii_digit()) || number(part));
    core.split('.').count() == 3
        && core.split('.').all(number)
        && pre.is_none_or(|pre| pre.split('.').all(label))
        && build.is_none_or(|build| build.split('.').all(word))
}
