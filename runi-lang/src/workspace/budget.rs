//! `[budget]` of a herd: monthly cost limits for its runs.

use super::toml_reader::TomlReader;
use serde::{Deserialize, Serialize};
use toml::de::{DeTable, DeValue};

/// Monthly cost limits, in hundredths of the cluster's price currency.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct CostBudget {
    /// The amount at which the cluster warns.
    pub warn: Option<u64>,
    /// The amount at which no more runs start.
    pub stop: Option<u64>,
}

impl CostBudget {
    pub(super) fn read(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> Self {
        let Some(table) = reader.section(root, "budget", &["warn", "stop"]) else {
            return Self::default();
        };

        let mut amount = |key: &str| {
            let value = table.get(key)?;
            let number = match value.get_ref() {
                DeValue::Integer(number) if number.radix() == 10 => {
                    number.as_str().parse::<f64>().ok()
                }
                DeValue::Float(number) => number.as_str().parse().ok(),
                _ => None,
            };
            let hundredths = number
                .filter(|number| number.is_finite() && *number >= 0.01)
                .map(|number| (number * 100.0).round() as u64);
            reader.ok_or_report(
                hundredths,
                value,
                key,
                "an amount of money for a month that is at least 0.01, such as `500`",
            )
        };

        Self {
            warn: amount("warn"),
            stop: amount("stop"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::workspace::herd::read;

    #[test]
    fn an_amount_is_a_positive_number() {
        for (amount, hundredths) in [
            ("1_000", Some(100_000)),
            ("0.07", Some(7)),
            ("0", None),
            ("-1", None),
            ("inf", None),
            ("\"5 EUR\"", None),
        ] {
            let reading = read(
                "herds/a.herd",
                &format!("name = \"a\"\n[budget]\nstop = {amount}\n"),
            );
            assert_eq!(
                (
                    reading.herd.unwrap().budget.stop,
                    reading.diagnostics.is_empty()
                ),
                (hundredths, hundredths.is_some()),
                "{amount}"
            );
        }
    }
}
