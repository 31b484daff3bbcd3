//! Describes the functions that DataFusion does not document, and generates `docs/reference/functions.md`.

use Category::{Dates, Json, Lists, Numbers, Patterns, Strings};

/// A section of the reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Category {
    Conditions,
    Numbers,
    Strings,
    Patterns,
    Dates,
    Lists,
    Json,
    Aggregates,
}

/// The category, the usage and the description of a function.
pub(crate) type Description = (Category, &'static str, &'static str);

/// The functions that the parser rewrites in code, because a macro cannot express them.
#[rustfmt::skip]
pub(crate) const REWRITTEN: &[Description] = &[
    (Category::Conditions, "num_nonnulls(value, …)", "The number of values that are not null."),
    (Category::Conditions, "num_nulls(value, …)", "The number of nulls."),
    (Strings, "format(format, value, …)", "Fills in the fields of a literal: `%s` and `%L` as in PostgreSQL, or `{}` and `{:>8,.2f}` as in DuckDB."),
    (Strings, "printf(format, value, …)", "Fills in the fields of a literal, such as `%s`, `%05d` and `%.2f`."),
    (Numbers, "to_number(text, format)", "Parses a decimal with a literal such as `'9G999D99'`."),
    (Strings, "string_to_table(text, separator)", "One row for each part."),
    (Patterns, "regexp_split_to_table(text, pattern)", "One row for each part between the matches."),
    (Lists, "generate_subscripts(list, dimension)", "One row for each index."),
    (Json, "json_array_elements_text(json)", "One row for each item of an array, as a string."),
    (Json, "json_each(json)", "In `from`, one row with `key` and `value` for each entry."),
    (Json, "json_each_text(json)", "As `json_each`, with the values as strings."),
    (Json, "json_object_keys(json)", "One row for each key."),
    (Dates, "strftime(time, format)", "Formats with a literal such as `'%Y-%m-%d'`."),
    (Dates, "time_bucket(width, time)", "The local timestamp at which the bucket of a time starts."),
    (Lists, "list_aggregate(list, name)", "Applies `'sum'`, `'avg'`, `'min'`, `'max'`, `'count'`, `'first'` or `'last'` to the items."),
    (Json, "json_array(value, …)", "An array of the values."),
    (Json, "json_extract_path(json, key, …)", "The value under the keys, which are literals."),
    (Json, "json_extract_path_text(json, key, …)", "The value under the keys, as a string."),
    (Json, "json_object(key, value, …)", "An object. The keys are literals."),
];

/// The functions of the catalog that have no documentation of their own, or a different meaning here.
#[rustfmt::skip]
const DESCRIBED: &[Description] = &[
    (Numbers, "bit_count(n)", "The number of set bits of an integer that is not negative."),
    (Numbers, "rint(x)", "Rounds to the nearest whole float, and a half to the even one."),
    (Numbers, "width_bucket(x, start, end, count)", "The number of the equal-width bucket, from 1. It is 0 or `count + 1` outside the bounds."),
    (Strings, "hamming(a, b)", "The number of positions at which two strings of the same length differ."),
    (Strings, "jaccard(a, b)", "The Jaccard similarity of the sets of characters."),
    (Strings, "jaro_similarity(a, b)", "The Jaro similarity, from 0 to 1."),
    (Strings, "jaro_winkler_similarity(a, b)", "The Jaro-Winkler similarity, from 0 to 1."),
    (Strings, "nfc_normalize(text)", "The Unicode normalization form C."),
    (Strings, "reverse_graphemes(text)", "Like `reverse`, but keeps accents with their letters, and the parts of an emoji together."),
    (Strings, "strip_accents(text)", "Removes the combining marks."),
    (Strings, "to_uuid(text)", "As `cast(text as uuid)`: a string in lower case, with hyphens."),
    (Strings, "sha1(text)", "The SHA-1 hash, as hexadecimal digits."),
    (Strings, "string_slice(text, first, last)", "As `text[first:last]`. Negative positions count from the end."),
    (Strings, "url_decode(text)", "Decodes percent-encoding."),
    (Strings, "url_encode(text)", "Percent-encodes all but letters, digits and `-._~`."),
    (Strings, "string_split(text, separator)", "The parts between the separators."),
    (Patterns, "regexp_extract(text, pattern[, group])", "The first match, or an empty string."),
    (Patterns, "regexp_extract_all(text, pattern[, group])", "All matches."),
    (Patterns, "regexp_split_to_array(text, pattern)", "The parts between the matches."),
    (Patterns, "regexp_substr(text, pattern)", "The first match, or null."),
    (Category::Aggregates, "favg(x)", "The average, as a float that is computed with Kahan summation."),
    (Category::Aggregates, "fsum(x)", "The sum, as a float that is computed with Kahan summation."),
    (Dates, "age(end, start)", "The difference in months, days and time."),
    (Dates, "at_time_zone(time, zone[, 'earlier' or 'later'])", "The instant of a local time, or an instant in another zone."),
    (Dates, "date_diff(unit, start, end)", "The number of boundaries of the unit between two times."),
    (Dates, "date_sub(unit, start, end)", "The number of complete units between two times."),
    (Dates, "epoch_ms(value)", "Converts a timestamp to milliseconds since 1970, or an integer back."),
    (Dates, "justify_days(interval)", "Converts each 30 days to a month."),
    (Dates, "justify_hours(interval)", "Converts each 24 hours to a day."),
    (Dates, "justify_interval(interval)", "Does both, and gives all fields the same sign."),
    (Dates, "now()", "The start of the run."),
    (Dates, "strptime(text, format)", "Parses a timestamp with a format such as `'%d/%m/%Y'`."),
    (Dates, "to_char(value, format)", "Formats a time with `'YYYY-MM-DD'` or `'%Y-%m-%d'`, or a number with `'FM9G990D00'`."),
    (Dates, "to_date(text[, format])", "Parses a date, with a format as for `to_char`."),
    (Dates, "to_timestamp(value[, format])", "Parses a timestamp, or converts seconds since 1970."),
    (Dates, "try_strptime(text, format)", "As `strptime`, but null for invalid text."),
    (Lists, "array_any_match(list, lambda x: condition)", "Whether an item satisfies the condition."),
    (Lists, "array_filter(list, lambda x: condition)", "The items that satisfy the condition."),
    (Lists, "array_transform(list, lambda x: value)", "The value for each item."),
    (Lists, "list_mad(list)", "The median absolute deviation of the numbers, as a `double`."),
    (Lists, "list_median(list)", "The median of the numbers, as a `double`."),
    (Lists, "list_mode(list)", "The most frequent item."),
    (Json, "json(string)", "Parses JSON."),
    (Json, "json_array_elements(json[, path])", "The items of an array: rows in a select list or in `from`, and otherwise a list."),
    (Json, "json_array_length(json[, path])", "The number of items of an array."),
    (Json, "json_exists(json, path)", "Whether there is a value at the path."),
    (Json, "json_extract(json, path)", "The value at the path, as `->`."),
    (Json, "json_extract_string(json, path)", "The value at the path as a string, as `->>`."),
    (Json, "json_keys(json[, path])", "The keys of an object."),
    (Json, "json_type(json[, path])", "DuckDB's name of the type."),
    (Json, "json_values(json[, path])", "The values of an object, or the items of an array."),
    (Json, "json_valid(string)", "Whether the string is JSON."),
    (Json, "to_json(value)", "Converts any value."),
];

pub(crate) fn name_of(usage: &str) -> &str {
    usage.split('(').next().unwrap_or_default()
}

pub(crate) fn description(name: &str) -> Option<&'static Description> {
    let mut all = DESCRIBED.iter().chain(REWRITTEN);
    all.find(|(_, usage, _)| name_of(usage) == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::functions::library::macros::{ALIASES, MACROS, alias_target};
    use crate::functions::registry::{FunctionCatalog, never_fails, null_only_from_arguments};
    use datafusion::logical_expr::Documentation;
    use regex::Regex;
    use std::collections::{BTreeMap, BTreeSet};
    use std::fmt::Write;

    const PAGE: &str = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../docs/reference/functions.md"
    );

    const INTRODUCTION: &str = "# Functions

This page is generated from the function registry. [Coming from DuckDB or PostgreSQL](sql.md) lists the differences in results.

The last column has the rule that the nullability check and the [privacy proof](../explanation/privacy.md) apply to a scalar function:

- **total**: it returns null only for a null argument, and fails only for an invalid option or an overflow.
- **safe**: it fails only for an invalid option, but its arguments can decide whether it is null.
- **fallible**: it can fail for some values, so a failing row reveals something about its arguments.

A function that is described by SQL is replaced by that SQL, and has the types and rules of its parts. Aggregates and window functions need a `select`.
";

    /// The usage, the description and the rule, by section and name.
    type Entries = BTreeMap<(Category, String), [String; 3]>;

    fn category(documentation: &Documentation) -> Category {
        match documentation.doc_section.label.split(' ').next() {
            Some("Math") => Numbers,
            Some("String" | "Binary" | "Hashing") => Strings,
            Some("Regular") => Patterns,
            Some("Time") => Dates,
            Some("Array" | "Struct" | "Map") => Lists,
            _ => Category::Conditions,
        }
    }

    /// The first sentence, without links.
    fn summary(documentation: &Documentation) -> String {
        let text = documentation.description.trim();
        let line = text.lines().next().unwrap_or_default();
        let plain = Regex::new(r"\[([^]]*)\]\([^)]*\)")
            .unwrap()
            .replace_all(line, "$1");
        let sentence = plain.split_inclusive(". ").next().unwrap_or_default();
        sentence.trim().to_owned()
    }

    fn entries(catalog: &FunctionCatalog) -> Entries {
        let mut entries = Entries::new();
        let mut add = |name: &str, docs: Option<&Documentation>, section: Option<Category>| {
            let (own, usage, text) = match (description(name), docs) {
                (Some((category, usage, text)), _) => (*category, (*usage).into(), (*text).into()),
                (None, Some(docs)) => (category(docs), catalog.usage(name).unwrap(), summary(docs)),
                (None, None) => return,
            };
            let rule = match section {
                Some(_) => "",
                None if null_only_from_arguments(name) => "total",
                None if never_fails(name) => "safe",
                None => "fallible",
            };
            let key = (section.unwrap_or(own), name.to_owned());
            entries.insert(key, [usage, text, rule.to_owned()]);
        };

        for function in catalog.scalar.values() {
            add(function.name(), function.documentation(), None);
        }
        for function in catalog.higher_order.values() {
            add(function.name(), None, None);
        }
        for function in catalog.aggregate.values() {
            add(
                function.name(),
                function.documentation(),
                Some(Category::Aggregates),
            );
        }
        for function in catalog.window.values() {
            add(
                function.name(),
                function.documentation(),
                Some(Category::Aggregates),
            );
        }
        for (category, usage, _) in REWRITTEN {
            add(name_of(usage), None, Some(*category));
        }

        for definition in MACROS {
            let body = format!("`{}`", definition.body.replace('$', ""));
            let suffix = if definition.extends_function { " " } else { "" };
            entries.insert(
                (
                    definition.category,
                    format!("{}{suffix}", name_of(definition.usage)),
                ),
                [definition.usage.to_owned(), body, String::new()],
            );
        }
        entries
    }

    fn aliases<'c>(catalog: &'c FunctionCatalog, name: &str) -> BTreeSet<&'c str> {
        let scalar = catalog
            .scalar
            .iter()
            .map(|(key, it)| (key.as_str(), it.name()));
        let aggregate = catalog
            .aggregate
            .iter()
            .map(|(key, it)| (key.as_str(), it.name()));
        let higher_order = catalog.higher_order.iter();
        let higher_order = higher_order.map(|(key, it)| (key.as_str(), it.name()));
        let all = scalar
            .chain(aggregate)
            .chain(higher_order)
            .chain(ALIASES.iter().copied());
        let own = all.filter(|(alias, target)| *target == name && *alias != name);
        own.map(|(alias, _)| alias).collect()
    }

    fn render(catalog: &FunctionCatalog) -> String {
        let mut page = INTRODUCTION.to_owned();
        let mut section = None;

        for ((category, name), [usage, text, rule]) in entries(catalog) {
            if section.replace(category) != Some(category) {
                let title = match category {
                    Category::Conditions => "Conditions and types",
                    Numbers => "Numbers",
                    Strings => "Strings",
                    Patterns => "Regular expressions",
                    Dates => "Dates and times",
                    Lists => "Lists, structs and maps",
                    Json => "JSON",
                    Category::Aggregates => "Aggregates and window functions",
                };
                write!(
                    page,
                    "\n## {title}\n\n| Function | Result | Aliases | Rule |\n|---|---|---|---|\n"
                )
                .unwrap();
            }

            let aliases: Vec<_> = aliases(catalog, &name)
                .iter()
                .map(|it| format!("`{it}`"))
                .collect();
            let cells = [format!("`{usage}`"), text, aliases.join(", "), rule];
            writeln!(
                page,
                "| {} |",
                cells.map(|it| it.replace('|', "\\|")).join(" | ")
            )
            .unwrap();
        }
        page
    }

    #[test]
    fn the_page_is_current() {
        let page = render(&FunctionCatalog::default());
        if std::env::var_os("UPDATE").is_some() {
            std::fs::write(PAGE, &page).unwrap();
        }
        let stored = std::fs::read_to_string(PAGE).unwrap();
        assert!(stored == page, "run this test with `UPDATE=1`");
    }

    #[test]
    fn each_name_has_one_definition() {
        let catalog = FunctionCatalog::default();
        for definition in MACROS {
            let name = name_of(definition.usage);
            assert_eq!(
                catalog.contains(name),
                definition.extends_function,
                "{name}"
            );
        }
        for (alias, target) in ALIASES {
            assert!(!catalog.contains(alias), "{alias}");
            assert!(
                catalog.usage(target).is_some() && alias_target(target).is_none(),
                "{target}"
            );
        }
        for (_, usage, _) in DESCRIBED {
            assert!(catalog.contains(name_of(usage)), "{usage}");
        }
    }
}
