//! The formats of `@format`, as patterns and check digits.

use super::locale::Locale;
use runi_engine::rules::{COUNTRIES, CURRENCIES, luhn_sum, mod97};

const OCTET: &str = "([1-9][0-9]?|1[0-9]{2}|2[0-4][0-9])";
const DAY: &str = "-(0[1-9]|1[0-2])-(0[1-9]|1[0-9]|2[0-8])";

/// Patterns that generate a format, apart from its check digits. The first is realistic; the others
/// allow more lengths or values. Host names use reserved example domains where the length allows
/// it.
pub(super) fn patterns(format: &str, locale: &Locale) -> Vec<String> {
    let country = locale.country;
    let patterns: &[&str] = match format {
        "email" => &[
            r"[a-z]{1,64}@([a-z]{1,60}\.){0,3}example\.com",
            r"[a-z0-9]{1,64}@[a-z]\.[a-z]{2}",
        ],
        "uuid" => &["[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}"],
        "uri" => &[r"https://example\.com/[a-z0-9]+", "[a-z]:[a-z0-9]+"],
        "ipv4" => &[
            &format!(r"10(\.{OCTET}){{3}}"),
            &format!(r"{OCTET}(\.{OCTET}){{3}}"),
        ],
        "ipv6" => &[
            "2001:db8(:[1-9a-f][0-9a-f]{3}){6}",
            "[1-9a-f][0-9a-f]{0,3}::[1-9a-f][0-9a-f]{0,3}",
        ],
        "hostname" => &[
            r"[a-z]{3,10}\.example\.com",
            r"([a-z]{1,60}\.){1,4}example\.com",
            "[a-z]{1,63}",
        ],
        "date" => &[&format!("202[0-5]{DAY}"), &format!("[12][0-9]{{3}}{DAY}")],
        "isin" => &[&format!("{country}[0-9]{{10}}")],
        "lei" => &["[0-9]{4}00[0-9A-Z]{12}[0-9]{2}"],
        "bic" => &[&format!("[A-Z]{{4}}{country}[A-Z]{{2}}([A-Z]{{3}})?")],
        "iban" => &[locale.iban, "DE[0-9]{13,32}"],
        "luhn" => &["4[0-9]{15}", "[1-9][0-9]+"],
        "sin" => &["[1-7][0-9]{8}", "[1-7][0-9]{2}-[0-9]{3}-[0-9]{3}"],
        "json" => &[
            r#"\{"id": [1-9][0-9]{0,5}, "tag": "[a-z]+"\}"#,
            "[1-9][0-9]*",
        ],
        "semver" => &[
            r"[0-9]\.1?[0-9]\.[1-9]?[0-9]",
            r"[0-9]\.[0-9]\.[1-9][0-9]{0,8}(-[a-z]+)?",
        ],
        _ => &[],
    };

    patterns
        .iter()
        .map(|pattern| (*pattern).to_owned())
        .collect()
}

/// For a format that is a list of codes: the frequent ones, and all.
pub(super) fn codes(format: &str, locale: &Locale) -> Vec<Vec<&'static str>> {
    match format {
        "iso4217" => vec![
            vec![locale.currency, "USD", "EUR", "GBP", "JPY", "CHF", "CAD"],
            CURRENCIES.to_vec(),
        ],
        "iso3166" => vec![
            vec![
                locale.country,
                "US",
                "DE",
                "FR",
                "GB",
                "BR",
                "CA",
                "JP",
                "IN",
            ],
            COUNTRIES.to_vec(),
        ],
        _ => Vec::new(),
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum CheckDigits {
    /// Also for ISINs, in which a letter counts as two digits.
    Luhn,
    Lei,
    Iban,
}

impl CheckDigits {
    pub(super) fn of(format: &str) -> Option<Self> {
        match format {
            "luhn" | "sin" | "isin" => Some(Self::Luhn),
            "lei" => Some(Self::Lei),
            "iban" => Some(Self::Iban),
            _ => None,
        }
    }

    pub(super) fn positions(self, length: usize) -> std::ops::Range<usize> {
        match self {
            Self::Luhn => length.saturating_sub(1)..length,
            Self::Lei => length.saturating_sub(2)..length,
            Self::Iban => 2..4,
        }
    }

    /// Replaces the zeros at the positions of the check digits.
    pub(super) fn compute(self, text: &mut String) {
        let at = self.positions(text.len());
        if !text.is_ascii() || at.end > text.len() {
            return;
        }
        let bytes = || {
            text.bytes()
                .filter(|byte| byte.is_ascii_digit() || byte.is_ascii_uppercase())
        };
        let digits = match self {
            Self::Luhn => {
                let values = bytes()
                    .filter_map(|byte| char::from(byte).to_digit(36))
                    .map(|value| value as u8);
                let digits = values
                    .flat_map(|value| [(value >= 10).then_some(value / 10), Some(value % 10)])
                    .flatten();
                ((10 - luhn_sum(digits) % 10) % 10).to_string()
            }
            Self::Lei => format!("{:02}", 98 - mod97(bytes())),
            Self::Iban => format!("{:02}", 98 - mod97(bytes().skip(4).chain(bytes().take(4)))),
        };
        text.replace_range(at, &digits);
    }
}
