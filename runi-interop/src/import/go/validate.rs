//! Reads `validate:"required,gt=0"`, as defined by `go-playground/validator`, and Gin's `binding`.
//!
//! See the [validator documentation](https://pkg.go.dev/github.com/go-playground/validator/v10).

use crate::import::bound::BoundKind;
use crate::import::code::{
    self, AnnotationBound, AnnotationKind, CodeAnnotation, SourceType, StructMember,
};
use runi_lang::syntax::write;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange};
use runi_model::diagnostics::interop::foreign_value;
use runi_model::diagnostics::nearest;
use runi_model::types::DataType;

/// Validators that become a `@format`.
const FORMATS: &[(&str, &str)] = &[
    ("email", "email"),
    ("uuid", "uuid"),
    ("uuid3", "uuid"),
    ("uuid4", "uuid"),
    ("uuid5", "uuid"),
    ("uuid_rfc4122", "uuid"),
    ("uuid4_rfc4122", "uuid"),
    ("url", "uri"),
    ("uri", "uri"),
    ("http_url", "uri"),
    ("ipv4", "ipv4"),
    ("ip4_addr", "ipv4"),
    ("ipv6", "ipv6"),
    ("ip6_addr", "ipv6"),
    ("hostname", "hostname"),
    ("hostname_rfc1123", "hostname"),
    ("fqdn", "hostname"),
    ("iso4217", "iso4217"),
    ("iso3166_1_alpha2", "iso3166"),
    ("bic", "bic"),
    ("bic_iso_9362_2014", "bic"),
    ("json", "json"),
    ("semver", "semver"),
    ("luhn_checksum", "luhn"),
    ("credit_card", "luhn"),
];

/// Validators that become a `@matches`.
const PATTERNS: &[(&str, &str)] = &[
    ("alpha", "[A-Za-z]+"),
    ("alphanum", "[A-Za-z0-9]+"),
    ("alphaunicode", "\\p{L}+"),
    ("alphanumunicode", "[\\p{L}\\p{N}]+"),
    ("numeric", "[-+]?[0-9]+(?:\\.[0-9]+)?"),
    ("number", "[0-9]+"),
    ("hexadecimal", "(?:0[xX])?[0-9a-fA-F]+"),
    ("lowercase", "[^\\p{Lu}]+"),
    ("uppercase", "[^\\p{Ll}]+"),
    ("ascii", "[\\x00-\\x7F]*"),
    ("e164", "\\+[1-9]?[0-9]{7,14}"),
    ("mongodb", "[a-f0-9]{24}"),
    ("md5", "[0-9a-f]{32}"),
    ("sha256", "[0-9a-f]{64}"),
];

/// All other known validators. Some become tags, the rest are reported as losses.
#[rustfmt::skip]
const OTHER_VALIDATORS: &[&str] = &[
    "required", "omitempty", "omitzero", "omitnil", "gt", "gte", "lt", "lte", "min", "max", "len",
    "eq", "ne", "oneof", "datetime", "dive", "keys", "endkeys", "unique", "startswith", "endswith",
    "contains", "isdefault", "structonly", "nostructlevel", "required_if", "required_unless",
    "required_with", "required_without", "excluded_if", "excluded_with", "eqfield", "nefield",
    "gtfield", "gtefield", "ltfield", "ltefield", "ip", "cidr", "mac", "isbn", "boolean", "base64",
    "latitude", "longitude", "timezone", "iso3166_1_alpha3", "printascii", "file",
];

/// Reads the validators of a field.
pub(super) fn read(
    path: &str,
    text: &str,
    whole: TextRange,
    start: Option<usize>,
    member: &mut StructMember,
    problems: &mut Vec<Diagnostic>,
) {
    let mut at = 0;
    for item in text.split(',') {
        let range = start.map_or(whole, |start| {
            code::range(start + at, start + at + item.len())
        });
        at += item.len() + 1;

        let (word, value) = item.split_once('=').unwrap_or((item, ""));
        if matches!(word, "dive" | "keys") {
            member.annotations.push(CodeAnnotation {
                meaning: AnnotationKind::Loss(
                    "the validators of its items are dropped: \
                     contracts keep only the type of items"
                        .to_owned(),
                ),
                range,
            });
            return;
        }

        for meaning in convert(path, item, word, value, range, member, problems) {
            member.annotations.push(CodeAnnotation { meaning, range });
        }
    }
}

/// Converts one validator, such as `gte=3`. Most have one meaning; `len` has two.
fn convert(
    path: &str,
    item: &str,
    word: &str,
    value: &str,
    range: TextRange,
    member: &StructMember,
    problems: &mut Vec<Diagnostic>,
) -> Vec<AnnotationKind> {
    let loss = |why: &str| vec![AnnotationKind::Loss(format!("`{item}` is dropped: {why}"))];
    let pattern = |pattern: &str| {
        write::text(pattern)
            .map(|pattern| AnnotationKind::Implied(format!("@matches({pattern})")))
            .into_iter()
            .collect()
    };
    let mut invalid_argument = |reason: &str| {
        problems.push(foreign_value(
            DiagnosticSpan::range(path, range),
            &format!("argument for `{word}`"),
            value,
            reason,
            &[],
        ));
        Vec::new()
    };

    if item.contains('|') {
        return loss("contracts cannot express alternatives");
    }
    if let Some((_, format)) = FORMATS.iter().find(|(known, _)| *known == word) {
        return vec![AnnotationKind::Implied(format!("@format({format})"))];
    }
    if let Some((_, known)) = PATTERNS.iter().find(|(known, _)| *known == word) {
        return pattern(known);
    }

    let is_timestamp = matches!(
        without_optional(&member.source_type),
        SourceType::Known(DataType::Timestamp { .. })
    );
    match word {
        "" | "structonly" | "nostructlevel" | "omitnil" => Vec::new(),
        "required" => vec![AnnotationKind::Required(true)],
        "omitempty" | "omitzero"
            if member.optional || matches!(member.source_type, SourceType::Optional(_)) =>
        {
            Vec::new()
        }
        "omitempty" | "omitzero" => loss("contracts also check empty values"),
        "gt" | "gte" | "lt" | "lte" if value.is_empty() && is_timestamp => {
            loss("contracts cannot compare with the current time")
        }
        "gt" | "gte" | "lt" | "lte" | "min" | "max" | "len" if number(value).is_none() => {
            invalid_argument("expected a number")
        }
        "gt" => vec![bound(BoundKind::Above, value, word)],
        "gte" | "min" => vec![bound(BoundKind::AtLeast, value, word)],
        "lt" => vec![bound(BoundKind::Below, value, word)],
        "lte" | "max" => vec![bound(BoundKind::AtMost, value, word)],
        "len" => vec![
            bound(BoundKind::AtLeast, value, word),
            bound(BoundKind::AtMost, value, word),
        ],
        "eq" | "ne" if value.is_empty() => invalid_argument("expected a value"),
        "eq" => vec![AnnotationKind::Enum(vec![value.to_owned()])],
        "ne" => vec![AnnotationKind::Not(value.to_owned())],
        "oneof" => match parse_values(value) {
            Some(values) => vec![AnnotationKind::Enum(values)],
            None => invalid_argument(
                "expected values separated by spaces; quote values that contain spaces with `'`",
            ),
        },
        "datetime" if value == "2006-01-02" => {
            vec![AnnotationKind::Implied("@format(date)".to_owned())]
        }
        "startswith" if !value.is_empty() => pattern(&format!("(?s){}.*", regex::escape(value))),
        "endswith" if !value.is_empty() => pattern(&format!("(?s).*{}", regex::escape(value))),
        "contains" if !value.is_empty() => pattern(&format!("(?s).*{}.*", regex::escape(value))),
        "startswith" | "endswith" | "contains" => invalid_argument("expected a string"),
        _ if OTHER_VALIDATORS.contains(&word) => loss("contracts have no such rule"),
        _ => {
            let known: Vec<&str> = FORMATS
                .iter()
                .chain(PATTERNS)
                .map(|(known, _)| *known)
                .chain(OTHER_VALIDATORS.iter().copied())
                .collect();
            if nearest(word, known.iter().copied()).is_some() {
                problems.push(foreign_value(
                    DiagnosticSpan::range(path, range),
                    "validator",
                    word,
                    "",
                    &known,
                ));
                return Vec::new();
            }
            loss("it is a custom validator")
        }
    }
}

fn without_optional(source_type: &SourceType) -> &SourceType {
    match source_type {
        SourceType::Optional(inner) => inner,
        other => other,
    }
}

fn number(text: &str) -> Option<f64> {
    text.parse::<f64>()
        .ok()
        .filter(|number| number.is_finite() && !text.starts_with('+'))
}

fn bound(kind: BoundKind, value: &str, word: &str) -> AnnotationKind {
    AnnotationKind::Bound(AnnotationBound {
        kind,
        value: value.to_owned(),
        word: word.to_owned(),
    })
}

/// Splits `a b 'c d'` into its values.
fn parse_values(text: &str) -> Option<Vec<String>> {
    let mut found = Vec::new();
    let mut rest = text.trim();
    while !rest.is_empty() {
        let (value, after) = match rest.strip_prefix('\'') {
            Some(quoted) => quoted.split_once('\'')?,
            None => rest.split_once(' ').unwrap_or((rest, "")),
        };
        found.push(value.to_owned());
        rest = after.trim_start();
    }
    (!found.is_empty()).then_some(found)
}
