//! Compares tag arguments semantically.

use super::shorten;
use runi_lang::ast::TagArgs;
use runi_lang::check::normalize_path;
use runi_model::ir::{Compression, is_default_argument};
use runi_model::scalar::Duration;
use std::collections::{BTreeMap, BTreeSet};

/// The named arguments of a tag.
pub(crate) fn named_arguments(args: &TagArgs) -> BTreeMap<String, String> {
    args.items
        .iter()
        .filter_map(|arg| {
            Some((
                arg.name.as_ref()?.value.clone(),
                arg.value.value.as_str().to_owned(),
            ))
        })
        .collect()
}

/// The normalized named arguments of a source or sink, without defaults and the names in `ignored`.
pub(super) fn options(args: &TagArgs, ignored: &[&str]) -> BTreeMap<String, String> {
    let mut options = named_arguments(args);
    let path = options.get("path").cloned().unwrap_or_default();
    for (name, text) in &mut options {
        match name.as_str() {
            "path" => *text = normalize_path(text),
            "delimiter" if text == "\\t" => "tab".clone_into(text),
            "quote" if text.is_empty() => "none".clone_into(text),
            "by" | "key" | "partition" => {
                let mut columns: Vec<&str> = text.split(',').map(str::trim).collect();
                if name == "by" {
                    columns.sort_unstable();
                }
                *text = columns.join(", ");
            }
            "lookback" | "time_travel" => {
                if let Ok(duration) = text.parse::<Duration>() {
                    *text = duration.to_string();
                }
            }
            "compression"
                if Compression::parse(text)
                    .is_some_and(|chosen| chosen.simplify(&path) == Compression::Auto) =>
            {
                "auto".clone_into(text);
            }
            _ => {}
        }
    }

    options
        .retain(|name, text| !ignored.contains(&name.as_str()) && !is_default_argument(name, text));
    options
}

/// Describes the differences between two lists of arguments.
pub(super) fn changed_arguments(
    old: &BTreeMap<String, String>,
    new: &BTreeMap<String, String>,
) -> String {
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    let change = |name: &String| match (old.get(name), new.get(name)) {
        (Some(old), Some(new)) if old != new => Some(format!(
            "`{name}` is now `{}`, was `{}`",
            shorten(new),
            shorten(old)
        )),
        (Some(old), None) => Some(format!("`{name}` is now unset, was `{}`", shorten(old))),
        (None, Some(new)) => Some(format!("`{name}` is now `{}`", shorten(new))),
        _ => None,
    };
    names
        .into_iter()
        .filter_map(change)
        .collect::<Vec<_>>()
        .join("; ")
}
