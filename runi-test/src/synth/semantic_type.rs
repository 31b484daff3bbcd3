//! Infers a field's semantic type from its name and its `@pii` category.

use runi_model::contract::Field;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum SemanticType {
    FirstName,
    LastName,
    Person,
    Company,
    Street,
    City,
    Postcode,
    Phone,
    Sentence,
    Code,
    /// A value of this `@format`.
    Format(&'static str),
    Birth,
    /// A number that is usually in this range.
    Between(f64, f64),
}

/// Keywords for string fields. The first entry that matches a word of the name wins. Adjacent words
/// are also matched concatenated.
const STRINGS: &[(&str, SemanticType)] = &[
    ("email mail", SemanticType::Format("email")),
    ("uuid guid", SemanticType::Format("uuid")),
    ("url uri website link", SemanticType::Format("uri")),
    ("ip", SemanticType::Format("ipv4")),
    ("host hostname domain", SemanticType::Format("hostname")),
    ("iban", SemanticType::Format("iban")),
    ("bic swift", SemanticType::Format("bic")),
    ("isin", SemanticType::Format("isin")),
    ("cardnumber creditcard", SemanticType::Format("luhn")),
    ("currency ccy", SemanticType::Format("iso4217")),
    ("country nationality", SemanticType::Format("iso3166")),
    ("zip zipcode postcode postal", SemanticType::Postcode),
    ("phone telephone mobile fax", SemanticType::Phone),
    ("id key code sku ref number no symbol", SemanticType::Code),
    ("firstname givenname forename", SemanticType::FirstName),
    ("lastname familyname surname", SemanticType::LastName),
    ("city town", SemanticType::City),
    ("street address", SemanticType::Street),
    (
        "company employer supplier vendor merchant organization organisation",
        SemanticType::Company,
    ),
    (
        "description comment note notes text message title product item file",
        SemanticType::Sentence,
    ),
    (
        "name customer person author employee owner",
        SemanticType::Person,
    ),
];

const NUMBERS: &[(&str, SemanticType)] = &[
    ("birth birthday birthdate born dob", SemanticType::Birth),
    ("id key", SemanticType::Between(1.0, 1000.0)),
    ("age", SemanticType::Between(18.0, 90.0)),
    (
        "salary wage income pay",
        SemanticType::Between(20_000.0, 150_000.0),
    ),
    ("year", SemanticType::Between(2020.0, 2025.0)),
    ("month", SemanticType::Between(1.0, 12.0)),
    ("day", SemanticType::Between(1.0, 28.0)),
    ("hour", SemanticType::Between(0.0, 23.0)),
    ("minute second", SemanticType::Between(0.0, 59.0)),
    ("lat latitude", SemanticType::Between(-90.0, 90.0)),
    ("lon lng longitude", SemanticType::Between(-180.0, 180.0)),
    ("quantity qty count", SemanticType::Between(1.0, 20.0)),
    (
        "percent percentage pct score",
        SemanticType::Between(0.0, 100.0),
    ),
    ("ratio probability", SemanticType::Between(0.0, 1.0)),
];

pub(super) fn of(field: &Field) -> Option<SemanticType> {
    let table = if field.ty.is_ordered() {
        NUMBERS
    } else {
        STRINGS
    };
    let find = |name: &str| {
        let words = words(name);
        table
            .iter()
            .find(|(known, _)| {
                known
                    .split(' ')
                    .any(|known| words.iter().any(|word| word == known))
            })
            .map(|(_, meaning)| *meaning)
    };

    // `first_name @pii(name)` is a first name, but `contact @pii(email)` is an address.
    match (
        field.sensitivity.pii.as_deref().and_then(find),
        find(&field.name),
    ) {
        (
            Some(SemanticType::Person),
            Some(part @ (SemanticType::FirstName | SemanticType::LastName)),
        ) => Some(part),
        (
            Some(SemanticType::Street),
            Some(part @ (SemanticType::City | SemanticType::Postcode | SemanticType::Format(_))),
        ) => Some(part),
        (category, name) => category.or(name),
    }
}

/// The words of a snake-case or camel-case name, and each concatenated pair of adjacent words.
fn words(name: &str) -> Vec<String> {
    let (mut spaced, mut after_small) = (String::new(), false);
    for c in name.chars() {
        if c.is_uppercase() && after_small {
            spaced.push(' ');
        }
        after_small = c.is_lowercase();
        spaced.push(c.to_ascii_lowercase());
    }
    let words: Vec<&str> = spaced.split(|c: char| !c.is_alphabetic()).collect();
    words
        .iter()
        .map(|word| (*word).to_owned())
        .chain(words.windows(2).map(<[&str]>::concat))
        .collect()
}
