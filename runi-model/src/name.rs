//! Derived names: slugs, and the names of sources and sinks that have no explicit one.

use std::collections::BTreeMap;

/// The manifest in the root of each workspace.
pub const MANIFEST: &str = "Runi.toml";

/// The lockfile, which pins a workspace's packages.
pub const LOCK: &str = "Runi.lock";

/// Converts a name to lower case, with words joined by `-`.
#[must_use]
pub fn slug(name: &str) -> String {
    let mut out = String::with_capacity(name.len());
    for c in name.chars() {
        if c.is_alphanumeric() {
            push_lowercase(&mut out, c);
        } else if !out.is_empty() && !out.ends_with('-') {
            out.push('-');
        }
    }
    while out.ends_with('-') {
        out.pop();
    }
    out
}

/// Converts `TradeRaw` to `trade_raw`.
#[must_use]
pub fn snake_case(name: &str) -> String {
    let mut out = String::with_capacity(name.len() + 4);
    let mut after_lower = false;
    for c in name.chars() {
        if c.is_uppercase() && after_lower {
            out.push('_');
        }
        after_lower = c.is_lowercase() || c.is_ascii_digit();
        if c.is_alphanumeric() {
            push_lowercase(&mut out, c);
        } else if !out.ends_with('_') {
            out.push('_');
        }
    }
    out
}

/// The name of the dataset that a scenario writes if its sink has no name: the title if it is a
/// single identifier, else the title in snake case.
#[must_use]
pub fn dataset_name(scenario: &str) -> String {
    if scenario.chars().all(|c| c.is_alphanumeric() || c == '_') {
        scenario.to_owned()
    } else {
        snake_case(scenario).trim_matches('_').to_owned()
    }
}

/// The name of a source, which is also that of its view: `as NAME`, else the contract in snake
/// case, else `source`.
#[must_use]
pub fn source_name(alias: Option<&str>, contract: Option<&str>) -> String {
    alias
        .map(str::to_owned)
        .or_else(|| contract.map(snake_case))
        .unwrap_or_else(|| "source".to_owned())
}

/// The arguments that determine the name of a sink.
#[derive(Debug, Clone, Copy, Default)]
pub struct SinkArgs<'a> {
    /// `name=`.
    pub name: Option<&'a str>,
    /// Whether the sink receives the quarantine (`on=invalid`).
    pub is_quarantine: bool,
    /// `contract=`.
    pub contract: Option<&'a str>,
    /// `path=` or `table=`.
    pub target: Option<&'a str>,
}

/// The names of the sinks of a scenario, in order: `name=`, else `invalid` for the quarantine, else
/// the contract in snake case, else the file name without extensions, else `sink`. Repeated names
/// get `#2`, `#3` and so on.
#[must_use]
pub fn sink_names<'a>(sinks: impl IntoIterator<Item = SinkArgs<'a>>) -> Vec<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let numbered_name = |args| {
        let name = sink_name(args);
        let count = counts.entry(name.clone()).or_default();
        *count += 1;
        if *count == 1 {
            name
        } else {
            format!("{name}#{count}")
        }
    };
    sinks.into_iter().map(numbered_name).collect()
}

/// The name of a sink, without the number of a repeated name.
#[must_use]
pub fn sink_name(
    SinkArgs {
        name,
        is_quarantine,
        contract,
        target,
    }: SinkArgs<'_>,
) -> String {
    if let Some(name) = name {
        return name.to_owned();
    }
    if is_quarantine {
        return "invalid".to_owned();
    }
    if let Some(contract) = contract {
        return snake_case(contract);
    }
    let file = target.and_then(|target| target.trim_end_matches('/').rsplit('/').next());
    let stem = file.and_then(|file| file.split('.').find(|part| !part.is_empty()));
    stem.unwrap_or("sink").to_owned()
}

fn push_lowercase(text: &mut String, c: char) {
    if c.is_ascii() {
        text.push(c.to_ascii_lowercase());
    } else {
        text.extend(c.to_lowercase());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dataset_is_named_after_its_scenario() {
        assert_eq!(dataset_name("stg_shop__items"), "stg_shop__items");
        assert_eq!(dataset_name("Clean orders (EU)"), "clean_orders_eu");
    }

    #[test]
    fn sinks_are_named_after_their_most_specific_argument() {
        let args = SinkArgs {
            name: None,
            is_quarantine: false,
            contract: Some("TradeRaw"),
            target: Some("out/large.v2.parquet"),
        };
        let all = [
            SinkArgs {
                name: Some("mine"),
                ..args
            },
            args,
            args,
            SinkArgs {
                contract: None,
                ..args
            },
            SinkArgs {
                is_quarantine: true,
                ..args
            },
            SinkArgs::default(),
        ];

        assert_eq!(
            sink_names(all),
            [
                "mine",
                "trade_raw",
                "trade_raw#2",
                "large",
                "invalid",
                "sink"
            ]
        );
        assert_eq!(source_name(None, Some("HTTPLog2Row")), "httplog2_row");
    }
}
