//! Compares the matching options (order, key, columns, tolerance) of two versions of a golden.

use super::arguments::named_arguments;
use runi_lang::ast::GoldenTag;
use runi_model::ir::Tolerance;
use std::collections::{BTreeMap, BTreeSet};

type GoldenArguments = BTreeMap<String, String>;

/// The normalized arguments of a golden.
pub(super) fn arguments(golden: &GoldenTag) -> GoldenArguments {
    let mut arguments = named_arguments(&golden.args);
    arguments.retain(|name, text| (name.as_str(), text.as_str()) != ("order", "any"));
    for (name, text) in arguments
        .iter_mut()
        .filter(|(name, _)| ["key", "columns", "ignore", "tolerance"].contains(&name.as_str()))
    {
        let normalize = |item: &str| match Tolerance::with_column(item)
            .ok()
            .filter(|_| name == "tolerance")
        {
            Some((Some(column), amount)) => format!("{column}: {amount}"),
            Some((None, amount)) => amount.to_string(),
            None => item.trim().to_owned(),
        };
        *text = Vec::from_iter(text.split(',').map(normalize).collect::<BTreeSet<_>>()).join(", ");
    }
    arguments
}

fn items<'a>(arguments: &'a GoldenArguments, name: &str) -> BTreeSet<&'a str> {
    arguments
        .get(name)
        .into_iter()
        .flat_map(|text| text.split(", "))
        .collect()
}

/// Whether the new version may accept an output that the old one rejected.
pub(super) fn is_weaker(old: &GoldenArguments, new: &GoldenArguments) -> bool {
    let is_dropped = |name: &str| old.contains_key(name) && !new.contains_key(name);
    let has_more = |name: &str| !items(new, name).is_subset(&items(old, name));
    let has_fewer_columns = new.contains_key("columns")
        && !(old.contains_key("columns")
            && items(old, "columns").is_subset(&items(new, "columns")));
    // A key with more columns allows more rows.
    let has_wider_key = old.contains_key("key") && has_more("key");
    ["order", "key", "before"].into_iter().any(is_dropped)
        || has_fewer_columns
        || has_wider_key
        || has_more("ignore")
        || has_looser_tolerance(old, new)
}

fn has_looser_tolerance(old: &GoldenArguments, new: &GoldenArguments) -> bool {
    let (old, new) = (tolerances(old), tolerances(new));
    // A column without its own tolerance falls back to the default tolerance.
    old.keys().chain(new.keys()).any(|(column, is_time)| {
        let [old, new] = [&old, &new].map(|all| {
            all.get(&(*column, *is_time))
                .or_else(|| all.get(&(None, *is_time)))
                .copied()
        });
        new.is_some_and(|new| old.is_none_or(|old| !new.is_within(old)))
    })
}

/// The tolerances, keyed by column and by whether they are durations.
fn tolerances(arguments: &GoldenArguments) -> BTreeMap<(Option<&str>, bool), Tolerance> {
    let parsed = items(arguments, "tolerance")
        .into_iter()
        .filter_map(|item| Tolerance::with_column(item).ok());
    parsed
        .map(|(column, amount)| ((column, matches!(amount, Tolerance::Time(_))), amount))
        .collect()
}
