//! The names of the units of dates and times.

const SECOND: i64 = 1_000_000;
pub(super) const DAY: i64 = 86_400 * SECOND;

/// The length of a unit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DateUnit {
    Months(i64),
    Days(i64),
    Microseconds(i64),
}

/// Each unit with its other names. A plural can also end in `s`.
#[rustfmt::skip]
const UNITS: [(&str, &[&str], DateUnit); 13] = [
    ("millennium", &["millennia", "mil"], DateUnit::Months(12_000)),
    ("century", &["centuries", "cent"], DateUnit::Months(1_200)),
    ("decade", &["dec"], DateUnit::Months(120)),
    ("year", &["y", "yr"], DateUnit::Months(12)),
    ("quarter", &["qtr"], DateUnit::Months(3)),
    ("month", &["mon"], DateUnit::Months(1)),
    ("week", &["w", "weekofyear"], DateUnit::Days(7)),
    ("day", &["d", "dayofmonth"], DateUnit::Days(1)),
    ("hour", &["h", "hr"], DateUnit::Microseconds(3_600 * SECOND)),
    ("minute", &["m", "min"], DateUnit::Microseconds(60 * SECOND)),
    ("second", &["s", "sec"], DateUnit::Microseconds(SECOND)),
    ("millisecond", &["ms", "msec"], DateUnit::Microseconds(1_000)),
    ("microsecond", &["us", "usec"], DateUnit::Microseconds(1)),
];

fn find(written: &str) -> Option<(&'static str, DateUnit)> {
    let lookup = |word: &str| {
        let mut units = UNITS.iter();
        let (name, _, unit) = units.find(|(name, aliases, _)| {
            let mut names = std::iter::once(name).chain(*aliases);
            names.any(|name| name.eq_ignore_ascii_case(word))
        })?;
        Some((*name, *unit))
    };
    lookup(written).or_else(|| lookup(written.strip_suffix(['s', 'S'])?))
}

/// The standard name of a unit, such as `day` for `DAYS`.
pub(crate) fn unit_name(written: &str) -> Option<&'static str> {
    find(written).map(|(name, _)| name)
}

impl DateUnit {
    pub(crate) fn parse(written: &str) -> Option<Self> {
        find(written).map(|(_, unit)| unit)
    }
}
