//! Names, places and numbers of countries. Lists are separated by commas.

/// What the people and places of a country are called.
#[derive(Debug)]
pub struct Locale {
    /// Such as `en-US`.
    pub name: &'static str,
    pub(super) country: &'static str,
    pub(super) currency: &'static str,
    pub(super) first_names: &'static str,
    pub(super) last_names: &'static str,
    pub(super) cities: &'static str,
    pub(super) streets: &'static str,
    /// Whether the number of a house stands before its street.
    pub(super) number_first: bool,
    pub(super) companies: &'static str,
    /// The last three are patterns.
    pub(super) postcode: &'static str,
    pub(super) phone: &'static str,
    pub(super) iban: &'static str,
}

const AMERICAN: Locale = Locale {
    name: "en-US",
    country: "US",
    currency: "USD",
    first_names: "James,Mary,Robert,Patricia,John,Jennifer,Michael,Linda,David,Elizabeth,William,Susan,Carlos,Jessica,Wei,Sarah,Daniel,\
                  Aisha,Matthew,Emily,Anthony,Olivia,Priya,Noah",
    last_names: "Smith,Johnson,Williams,Brown,Jones,Garcia,Miller,Davis,Rodriguez,Martinez,Wilson,Anderson,Taylor,Thomas,Moore,Jackson,\
                 Lee,Nguyen,Patel,O'Brien,Clark,Lewis,Walker,Young",
    cities: "New York,Los Angeles,Chicago,Houston,Phoenix,Philadelphia,San Antonio,San Diego,Dallas,Austin,Seattle,Denver,Boston,Miami",
    streets: "Main Street,Oak Avenue,Maple Drive,Park Avenue,Cedar Lane,Elm Street,Lake Road,Hill Street,Sunset Boulevard,River Road",
    number_first: true,
    companies: "Inc.,LLC,Group,& Sons",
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
        cities: "London,Birmingham,Manchester,Glasgow,Leeds,Liverpool,Bristol,Sheffield,Edinburgh,Cardiff,Belfast,Stoke-on-Trent",
        streets: "High Street,Station Road,Church Lane,Victoria Road,Green Lane,Manor Road,King's Road,Mill Lane,The Crescent",
        companies: "Ltd,PLC,LLP,& Sons",
        postcode: "[BEGLMNSW][1-9] [0-9][ABD-HJLNP-UW-Z]{2}",
        phone: r"\+447700900[0-9]{3}",
        ..AMERICAN
    },
    Locale {
        name: "de-DE",
        country: "DE",
        currency: "EUR",
        first_names: "Anna,Lukas,Marie,Jürgen,Sophie,Felix,Ursula,Jonas,Lena,Thomas,Sabine,Mehmet,Katrin,Stefan,Mia,Jörg,Petra,Paul,Emma,Uwe",
        last_names: "Müller,Schmidt,Schneider,Fischer,Weber,Meyer,Wagner,Becker,Schulz,Hoffmann,Schäfer,Koch,Bauer,Richter,Klein,Wolf,\
                     Schröder,Neumann,Weiß,Kaya",
        cities: "Berlin,Hamburg,München,Köln,Frankfurt am Main,Stuttgart,Düsseldorf,Leipzig,Dortmund,Essen,Bremen,Dresden,Nürnberg",
        streets: "Hauptstraße,Schulstraße,Gartenweg,Bahnhofstraße,Dorfstraße,Bergstraße,Birkenweg,Lindenallee,Am Markt,Goethestraße",
        number_first: false,
        companies: "GmbH,AG,KG,& Söhne",
        postcode: "[0-9][1-9][0-9]{3}",
        phone: r"\+493023125[0-9]{3}",
        iban: "DE[0-9]{2}[1-8][0-9]{17}",
    },
    Locale {
        name: "fr-FR",
        country: "FR",
        currency: "EUR",
        first_names: "Marie,Jean,Camille,Pierre,Léa,Louis,Chloé,Gabriel,Inès,François,Manon,Hugo,Hélène,Karim,Zoé,Nicolas,Julie,Théo",
        last_names: "Martin,Bernard,Dubois,Thomas,Robert,Richard,Petit,Durand,Leroy,Moreau,Simon,Laurent,Lefèvre,Michel,Roux,Le Gall,Diallo",
        cities: "Paris,Marseille,Lyon,Toulouse,Nice,Nantes,Montpellier,Strasbourg,Bordeaux,Lille,Rennes,Saint-Étienne,Nîmes",
        streets: "rue de l'Église,place de la Mairie,Grande Rue,rue du Moulin,avenue Victor Hugo,rue de la Gare,boulevard Pasteur",
        number_first: true,
        companies: "SA,SARL,SAS,et Fils",
        postcode: "[0-8][1-9][0-9]{2}0",
        phone: r"\+3363998[0-9]{4}",
        iban: "FR[0-9]{25}",
    },
    Locale {
        name: "pt-BR",
        country: "BR",
        currency: "BRL",
        first_names: "Maria,José,Ana,João,Francisca,Antônio,Juliana,Carlos,Márcia,Paulo,Fernanda,Pedro,Patrícia,Lucas,Aline,Luiz,Beatriz",
        last_names: "Silva,Santos,Oliveira,Souza,Rodrigues,Ferreira,Alves,Pereira,Lima,Gomes,Costa,Ribeiro,Martins,Araújo,Conceição",
        cities: "São Paulo,Rio de Janeiro,Brasília,Salvador,Fortaleza,Belo Horizonte,Manaus,Curitiba,Recife,Goiânia,Belém,Porto Alegre",
        streets: "Rua das Flores,Avenida Brasil,Rua São José,Rua Sete de Setembro,Avenida Paulista,Rua da Paz,Rua Tiradentes",
        number_first: false,
        companies: "Ltda.,S.A.,& Filhos",
        postcode: "[0-9][1-9][0-9]{3}-[0-9]{3}",
        phone: r"\+55[1-9]{2}9[0-9]{8}",
        iban: "BR[0-9]{25}C1",
    },
];

/// A name as it stands in an email address.
pub(super) fn ascii(name: &str) -> String {
    let plain = |c: char| match c {
        'ä' => "ae".to_owned(),
        'ö' => "oe".to_owned(),
        'ü' => "ue".to_owned(),
        'ß' => "ss".to_owned(),
        _ => "áãçéèíôú"
            .chars()
            .zip("aaceeiou".chars())
            .find(|(accented, _)| *accented == c)
            .map_or(c, |(_, plain)| plain)
            .to_string(),
    };
    name.to_lowercase()
        .chars()
        .map(plain)
        .collect::<String>()
        .replace(|c: char| !c.is_ascii_lowercase(), "")
}
