//! Guesses what a field means, from its name and its `@pii` category.

use runi_model::contract::Field;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Meaning {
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
    /// What this `@format` checks.
    Format(&'static str),
    Birth,
    /// A number that is usually in this range.
    Between(f64, f64),
}

/// The first entry that has a word of the name wins. Two words in a row count as one, too.
const TEXTS: &[(&str, Meaning)] = &[
    ("email mail", Meaning::Format("email")),
    ("uuid guid", Meaning::Format("uuid")),
    ("url uri website link", Meaning::Format("uri")),
    ("ip", Meaning::Format("ipv4")),
    ("host hostname domain", Meaning::Format("hostname")),
    ("iban", Meaning::Format("iban")),
    ("bic swift", Meaning::Format("bic")),
    ("isin", Meaning::Format("isin")),
    ("cardnumber creditcard", Meaning::Format("luhn")),
    ("currency ccy", Meaning::Format("iso4217")),
    ("country nationality", Meaning::Format("iso3166")),
    ("zip zipcode postcode postal", Meaning::Postcode),
    ("phone telephone mobile fax", Meaning::Phone),
    ("id key code sku ref number no symbol", Meaning::Code),
    ("firstname givenname forename", Meaning::FirstName),
    ("lastname familyname surname", Meaning::LastName),
    ("city town", Meaning::City),
    ("street address", Meaning::Street),
    (
        "company employer supplier vendor merchant organization organisation",
        Meaning::Company,
    ),
    (
        "description comment note notes text message title product item file",
        Meaning::Sentence,
    ),
    (
        "name customer person author employee owner",
        Meaning::Person,
    ),
];

const NUMBERS: &[(&str, Meaning)] = &[
    ("birth birthday birthdate born dob", Meaning::Birth),
    ("id key", Meaning::Between(1.0, 1000.0)),
    ("age", Meaning::Between(18.0, 90.0)),
    (
        "salary wage income pay",
        Meaning::Between(20_000.0, 150_000.0),
    ),
    ("year", Meaning::Between(2020.0, 2025.0)),
    ("month", Meaning::Between(1.0, 12.0)),
    ("day", Meaning::Between(1.0, 28.0)),
    ("hour", Meaning::Between(0.0, 23.0)),
    ("minute second", Meaning::Between(0.0, 59.0)),
    ("lat latitude", Meaning::Between(-90.0, 90.0)),
    ("lon lng longitude", Meaning::Between(-180.0, 180.0)),
    ("quantity qty count", Meaning::Between(1.0, 20.0)),
    ("percent percentage pct score", Meaning::Between(0.0, 100.0)),
    ("ratio probability", Meaning::Between(0.0, 1.0)),
];

pub(super) fn of(field: &Field) -> Option<Meaning> {
    let table = if field.ty.is_ordered() {
        NUMBERS
    } else {
        TEXTS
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
        (Some(Meaning::Person), Some(part @ (Meaning::FirstName | Meaning::LastName))) => {
            Some(part)
        }
        (
            Some(Meaning::Street),
            Some(part @ (Meaning::City | Meaning::Postcode | Meaning::Format(_))),
        ) => Some(part),
        (category, name) => category.or(name),
    }
}

/// The words of a name in snake case or camel case, and each pair of neighbours.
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
