//! Recognizes the type and format of a single value.

use runi_model::scalar::Date;

/// Words that many tools write instead of null.
pub(super) const NULL_WORDS: &[&str] = &[
    "NA", "N/A", "n/a", "NULL", "null", "Null", "None", "NaN", "nan", "\\N", "-", "--", "?",
    "#N/A", "(null)", "<NA>",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ValueKind {
    /// A 64-bit integer without leading zeros.
    Integer(i128),
    /// Digits that would change as a number: with a leading zero, with a plus sign, or too many of
    /// them.
    DigitString,
    /// A number, with the count of digits before and after the point.
    Decimal(u8, u8),
    /// A number in scientific notation, or one with more digits than a decimal keeps.
    Float,
    /// `true` or `false`.
    Boolean,
    /// `YYYY-MM-DD`.
    Date,
    /// `HH:MM:SS`.
    Time,
    /// A timestamp: whether it has an offset, and the count of fractional digits.
    Timestamp(bool, u8),
    Text,
}

/// Classifies a string. The engine can parse the string as the returned type.
pub(super) fn classify(text: &str) -> ValueKind {
    let bytes = text.as_bytes();
    match bytes.first() {
        Some(b'0'..=b'9' | b'-' | b'+' | b'.') => {}
        Some(b't' | b'f' | b'T' | b'F')
            if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") =>
        {
            return ValueKind::Boolean;
        }
        _ => return ValueKind::Text,
    }
    if bytes.get(4) == Some(&b'-') || bytes.get(2) == Some(&b':') {
        return classify_temporal(text);
    }
    classify_number(text)
}

fn classify_number(text: &str) -> ValueKind {
    let digits = text.strip_prefix('-').unwrap_or(text);
    let all = |part: &str| part.bytes().all(|byte| byte.is_ascii_digit());
    if digits.is_empty() {
        return ValueKind::Text;
    }

    if all(digits) {
        let leading = digits.len() > 1 && digits.starts_with('0');
        let value = if leading {
            None
        } else {
            text.parse::<i128>().ok()
        };
        let value =
            value.filter(|value| (i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(value));
        return value.map_or(ValueKind::DigitString, ValueKind::Integer);
    }

    if let Some(rest) = text.strip_prefix('+') {
        return if !rest.is_empty()
            && rest
                .bytes()
                .all(|b| b.is_ascii_digit() || b == b'.' || b == b' ' || b == b'-')
        {
            ValueKind::DigitString
        } else {
            ValueKind::Text
        };
    }

    if let Some((whole, rest)) = digits.split_once('.')
        && !whole.is_empty()
        && !rest.is_empty()
        && all(whole)
        && all(rest)
    {
        if whole.len() > 1 && whole.starts_with('0') {
            return ValueKind::DigitString;
        }
        return match (u8::try_from(whole.len()), u8::try_from(rest.len())) {
            (Ok(whole), Ok(rest)) if whole < 19 && rest < 19 => ValueKind::Decimal(whole, rest),
            _ => ValueKind::Float,
        };
    }

    let scientific = digits
        .bytes()
        .all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'-' | b'+'));
    if scientific
        && digits.starts_with(|c: char| c.is_ascii_digit())
        && text.parse::<f64>().is_ok_and(f64::is_finite)
    {
        return ValueKind::Float;
    }

    ValueKind::Text
}

fn classify_temporal(text: &str) -> ValueKind {
    if let Some(digits) = fraction_digits(text) {
        return if digits <= 6 {
            ValueKind::Time
        } else {
            ValueKind::Text
        };
    }

    let Some(day) = text.get(..10) else {
        return ValueKind::Text;
    };
    if day.parse::<Date>().is_err() || day.starts_with("0000") {
        return ValueKind::Text;
    }
    let Some(rest) = text.get(10..).filter(|rest| !rest.is_empty()) else {
        return ValueKind::Date;
    };

    let Some(rest) = rest.strip_prefix(['T', ' ']) else {
        return ValueKind::Text;
    };
    let (time, zoned) = if let Some(time) = rest.strip_suffix('Z') {
        (time, true)
    } else if let Some(at) = rest.rfind(['+', '-']) {
        let offset = rest.get(at + 1..).unwrap_or_default();
        let fits = match offset.as_bytes() {
            [a, b, b':', c, d] | [a, b, c, d] => {
                [a, b, c, d].iter().all(|b| b.is_ascii_digit())
                    && offset.get(..2).is_some_and(|h| h < "15")
            }
            _ => false,
        };
        if !fits {
            return ValueKind::Text;
        }
        (rest.get(..at).unwrap_or_default(), true)
    } else {
        (rest, false)
    };

    match fraction_digits(time) {
        Some(digits) if digits <= 9 => ValueKind::Timestamp(zoned, digits),
        _ => ValueKind::Text,
    }
}

/// The count of fractional digits of `HH:MM:SS.fff`; `None` if the text is not a time.
fn fraction_digits(text: &str) -> Option<u8> {
    let (time, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let mut parts = time.split(':');
    for limit in [24_u32, 60, 60] {
        let part = parts.next()?;
        let fits = part.len() == 2
            && part.bytes().all(|b| b.is_ascii_digit())
            && part.parse::<u32>().is_ok_and(|n| n < limit);
        if !fits {
            return None;
        }
    }
    let plain = !fraction.is_empty() && fraction.bytes().all(|b| b.is_ascii_digit());
    if parts.next().is_some() || !plain {
        return None;
    }
    u8::try_from(if text.contains('.') {
        fraction.len()
    } else {
        0
    })
    .ok()
}

/// Detects the format of a string. This is stricter than the engine, so that the engine accepts
/// every value.
pub(super) fn format(text: &str) -> Option<&'static str> {
    let uuid = text.len() == 36
        && text.bytes().enumerate().all(|(at, byte)| {
            if matches!(at, 8 | 13 | 18 | 23) {
                byte == b'-'
            } else {
                byte.is_ascii_hexdigit()
            }
        });
    if uuid {
        return Some("uuid");
    }
    if is_email(text) {
        return Some("email");
    }
    text.parse::<std::net::Ipv4Addr>().is_ok().then_some("ipv4")
}

fn is_email(text: &str) -> bool {
    let Some((local, domain)) = text.rsplit_once('@') else {
        return false;
    };
    let atom = |part: &str| {
        !part.is_empty()
            && part
                .bytes()
                .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'_' | b'-'))
    };
    let label = |part: &str| {
        (1..=63).contains(&part.len())
            && part.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
            && !part.starts_with('-')
            && !part.ends_with('-')
    };
    text.len() <= 254
        && local.len() <= 64
        && local.split('.').all(atom)
        && domain.contains('.')
        && domain.split('.').all(label)
}

/// Replaces letters and digits, so that a message does not reveal the value.
pub(super) fn pattern(text: &str) -> String {
    let mut out: String = text
        .chars()
        .take(24)
        .map(|c| match c {
            c if c.is_ascii_digit() => '9',
            c if c.is_uppercase() => 'A',
            c if c.is_alphabetic() => 'a',
            c if c.is_control() => ' ',
            c => c,
        })
        .collect();
    if text.chars().nth(24).is_some() {
        out.push('…');
    }
    out
}

/// The kind of personal data that a column seems to contain, by its name and format.
pub(super) fn personal_data(name: &str, format: Option<&str>) -> Option<&'static str> {
    let words: Vec<String> = name
        .split(|c: char| !c.is_alphanumeric())
        .map(str::to_lowercase)
        .collect();
    let has = |wanted: &[&str]| {
        words.iter().any(|word| wanted.contains(&word.as_str()))
            || wanted.contains(&words.concat().as_str())
    };

    let kinds = [
        (
            "email",
            format == Some("email") || has(&["email", "mail", "emailaddress"]),
        ),
        (
            "phone",
            has(&[
                "phone",
                "telephone",
                "mobile",
                "fax",
                "msisdn",
                "phonenumber",
            ]),
        ),
        ("iban", has(&["iban"])),
        (
            "national_id",
            has(&["ssn", "sin", "nino", "passport", "taxid"]),
        ),
        (
            "name",
            has(&[
                "firstname",
                "lastname",
                "fullname",
                "surname",
                "givenname",
                "familyname",
            ]),
        ),
        (
            "birth_date",
            has(&["dob", "birthdate", "birthday", "dateofbirth"]),
        ),
        (
            "card_number",
            has(&["card", "cardnumber", "pan", "creditcard"]),
        ),
        (
            "ip_address",
            has(&["ip", "ipaddress"]) && format == Some("ipv4"),
        ),
    ];

    kinds
        .into_iter()
        .find(|(_, matches)| *matches)
        .map(|(kind, _)| kind)
}
