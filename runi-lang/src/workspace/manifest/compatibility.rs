//! Reads `[compatibility]` in `Runi.toml`: the defaults for contracts, and the levels of the rules.

use crate::workspace::toml_reader::TomlReader;
use runi_model::compatibility::{CompatibilitySettings, RuleLevel, rules};
use runi_model::contract::{AcceptedChange, CompatibilityMode};
use runi_model::diagnostics::workspace as problems;
use toml::de::{DeTable, DeValue};

pub(super) fn read(reader: &mut TomlReader<'_>, root: &DeTable<'_>) -> CompatibilitySettings {
    let mut settings = CompatibilitySettings::default();
    let Some(table) = reader.section(
        root,
        "compatibility",
        &["default", "history", "rules", "accept"],
    ) else {
        return settings;
    };

    let mode = |text: &str| {
        CompatibilityMode::ALL
            .into_iter()
            .find(|known| known.as_str() == text)
    };
    settings.mode = reader.parsed(
        table,
        "default",
        "`\"consumer\"`, `\"producer\"`, `\"full\"` or `\"none\"`",
        mode,
    );
    settings.history = reader.parsed(
        table,
        "history",
        "`\"last\"`, `\"transitive\"` or `\"since:TAG\"`",
        |text| text.parse().ok(),
    );

    if let Some(levels) = reader.table(table, "rules") {
        for (key, value) in levels.iter() {
            let name = key.get_ref().as_ref();
            let Some(rule) = rules::find(name) else {
                let known: Vec<&str> = rules::all().flat_map(|rule| [rule.id, rule.name]).collect();
                reader.problems.push(problems::unknown_key(
                    reader.span(key),
                    name,
                    "`[compatibility.rules]`",
                    &known,
                ));
                continue;
            };
            let Some(level) = reader.level(
                value,
                name,
                [RuleLevel::Deny, RuleLevel::Warn, RuleLevel::Allow],
            ) else {
                continue;
            };
            settings.levels.insert(rule.id.to_owned(), level);
        }
    }

    settings.accepted = accepted(reader, table);
    settings
}

/// Reads `[[compatibility.accept]]`: accepted changes of the settings, each with a reason, a
/// responsible person and a last day.
fn accepted(reader: &mut TomlReader<'_>, table: &DeTable<'_>) -> Vec<AcceptedChange> {
    let Some(value) = table.get("accept") else {
        return Vec::new();
    };
    let DeValue::Array(entries) = value.get_ref() else {
        reader.report_invalid(
            value,
            "accept",
            "a list of tables, each `[[compatibility.accept]]`",
        );
        return Vec::new();
    };

    let mut accepted = Vec::new();
    for entry in entries.iter() {
        let Some(table) = reader.as_table(entry, "accept") else {
            continue;
        };
        reader.deny_unknown_keys(
            table,
            "`[[compatibility.accept]]`",
            &["rule", "on", "until", "because", "by"],
        );

        let on = reader.string(table, "on").map(toml::Spanned::into_inner);
        let texts = ["rule", "until", "because", "by"].map(|key| reader.string(table, key));
        let [Some(rule), Some(until), Some(because), Some(by)] = texts else {
            reader.report_invalid(
                entry,
                "accept",
                "a table with the keys `rule`, `until`, `because` and `by`",
            );
            continue;
        };

        match until.get_ref().parse() {
            Ok(day) => {
                let rule = rule.into_inner();
                let because = because.into_inner();
                let by = by.into_inner();
                accepted.push(AcceptedChange {
                    rule,
                    on,
                    until: day,
                    because,
                    by,
                });
            }
            Err(_) => reader.report_invalid(&until, "until", "a date, such as `\"2027-01-31\"`"),
        }
    }

    accepted
}
