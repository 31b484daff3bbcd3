//! Locale-specific vocabulary for synthetic data.
//!
//! Names, street types and company suffixes come from `fake` where it covers the locale. Only its
//! word lists are used, because a value must be a function of its row and not of an RNG's state.

use fake::locales::{DE_DE, Data, EN, FR_FR, PT_BR};

/// The names, addresses and identifier formats of one country.
#[derive(Debug)]
pub struct Locale {
    /// The language tag, such as `en-US`.
    pub name: &'static str,
    pub(super) country: &'static str,
    pub(super) currency: &'static str,
    pub(super) first_names: &'static [&'static str],
    pub(super) last_names: &'static [&'static str],
    /// Real cities, separated by commas. `fake` only invents city names.
    pub(super) cities: &'static str,
    street_types: &'static [&'static str],
    /// A template with the placeholders `{StreetName}` and `{StreetSuffix}`.
    street_template: &'static str,
    /// Whether the house number precedes the street name.
    pub(super) number_first: bool,
    pub(super) companies: &'static [&'static str],
    /// A regular expression, as are `phone` and `iban`.
    pub(super) postcode: &'static str,
    pub(super) phone: &'static str,
    pub(super) iban: &'static str,
}

const AMERICAN: Locale = Locale {
    name: "en-US",
    country: "US",
    currency: "USD",
    first_names: EN::NAME_FIRST_NAME,
    last_names: EN::NAME_LAST_NAME,
    cities: "New York,Los Angeles,Chicago,Houston,Phoenix,Philadelphia,San Antonio,San \
         Diego,Dallas,Austin,Seattle,Denver,Boston,Miami",
    street_types: EN::ADDRESS_STREET_SUFFIX,
    street_template: EN::ADDRESS_STREET_TPL,
    number_first: true,
    companies: EN::COMPANY_SUFFIX,
    postcode: "[0-9]{4}[1-9]",
    phone: r"\+1[2-9][0-8][0-9]55501[0-9]{2}",
    // The United States have no IBANs.
    iban: "GB[0-9]{2}[A-Z]{4}[0-9]{14}",
};

/// All locales. The first is the default.
pub static LOCALES: [Locale; 5] = [
    AMERICAN,
    Locale {
        name: "en-GB",
        country: "GB",
        currency: "GBP",
        cities: "London,Birmingham,Manchester,Glasgow,Leeds,Liverpool,Bristol,Sheffield,Edinburgh,\
             Cardiff,Belfast,Stoke-on-Trent",
        companies: &["Ltd", "PLC", "LLP", "& Sons"],
        postcode: "[BEGLMNSW][1-9] [0-9][ABD-HJLNP-UW-Z]{2}",
        phone: r"\+447700900[0-9]{3}",
        ..AMERICAN
    },
    Locale {
        name: "de-DE",
        country: "DE",
        currency: "EUR",
        first_names: DE_DE::NAME_FIRST_NAME,
        last_names: DE_DE::NAME_LAST_NAME,
        cities: "Berlin,Hamburg,München,Köln,Frankfurt am \
             Main,Stuttgart,Düsseldorf,Leipzig,Dortmund,Essen,Bremen,Dresden,Nürnberg",
        street_types: DE_DE::ADDRESS_STREET_SUFFIX,
        street_template: "{StreetName}{StreetSuffix}",
        number_first: false,
        companies: DE_DE::COMPANY_SUFFIX,
        postcode: "[0-9][1-9][0-9]{3}",
        phone: r"\+493023125[0-9]{3}",
        iban: "DE[0-9]{2}[1-8][0-9]{17}",
    },
    Locale {
        name: "fr-FR",
        country: "FR",
        currency: "EUR",
        first_names: FR_FR::NAME_FIRST_NAME,
        last_names: FR_FR::NAME_LAST_NAME,
        cities: "Paris,Marseille,Lyon,Toulouse,Nice,Nantes,Montpellier,Strasbourg,Bordeaux,Lille,\
             Rennes,Saint-Étienne,Nîmes",
        street_types: FR_FR::ADDRESS_STREET_SUFFIX,
        street_template: FR_FR::ADDRESS_STREET_TPL,
        number_first: true,
        companies: &["SA", "SARL", "SAS", "et Fils"],
        postcode: "[0-8][1-9][0-9]{2}0",
        phone: r"\+3363998[0-9]{4}",
        iban: "FR[0-9]{25}",
    },
    Locale {
        name: "pt-BR",
        country: "BR",
        currency: "BRL",
        first_names: PT_BR::NAME_FIRST_NAME,
        last_names: PT_BR::NAME_LAST_NAME,
        cities: "São Paulo,Rio de Janeiro,Brasília,Salvador,Fortaleza,Belo \
             Horizonte,Manaus,Curitiba,Recife,Goiânia,Belém,Porto Alegre",
        street_types: PT_BR::ADDRESS_STREET_SUFFIX,
        street_template: PT_BR::ADDRESS_STREET_TPL,
        number_first: false,
        companies: PT_BR::COMPANY_SUFFIX,
        postcode: "[0-9][1-9][0-9]{3}-[0-9]{3}",
        phone: r"\+55[1-9]{2}9[0-9]{8}",
        iban: "BR[0-9]{25}C1",
    },
];

impl Locale {
    /// Up to `limit` street names, without house numbers.
    pub(super) fn streets(&self, limit: usize) -> Vec<String> {
        sample(self.last_names, limit)
            .zip(sample(self.street_types, limit).cycle())
            .map(|(name, kind)| {
                self.street_template
                    .replace("{StreetName}", name)
                    .replace("{StreetSuffix}", kind)
            })
            .collect()
    }
}

/// Up to `limit` words, spread evenly, because most lists are alphabetical.
pub(super) fn sample(
    words: &'static [&'static str],
    limit: usize,
) -> impl Iterator<Item = &'static str> + Clone {
    words
        .iter()
        .copied()
        .step_by(words.len().div_ceil(limit).max(1))
}

/// A name as it appears in an email address.
pub(super) fn ascii(name: &str) -> String {
    let mut name = deunicode::deunicode(name).to_ascii_lowercase();
    name.retain(|c| c.is_ascii_lowercase());
    name
}
