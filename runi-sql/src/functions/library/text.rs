//! Functions that extract parts of a string, or split it.

use super::ArgumentError;
use super::kernel::ValueKind::{Integer, List, Lists, Text};
use super::kernel::{Kernel, required};
use crate::functions::patterns::compile;
use arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringViewArray, StringViewBuilder};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use regex::{Captures, Regex};
use std::sync::Arc;

pub(super) const KERNELS: &[Kernel] = &[
    Kernel {
        name: "regexp_extract",
        parameters: &[Text, Text, Integer],
        optional: 1,
        result: Text,
        adds_nulls: false,
        evaluate: |args| first_matches(args, Some("")),
    },
    Kernel {
        name: "regexp_substr",
        parameters: &[Text, Text],
        optional: 0,
        result: Text,
        adds_nulls: true,
        evaluate: |args| first_matches(args, None),
    },
    Kernel {
        name: "regexp_extract_all",
        parameters: &[Text, Text, Integer],
        optional: 1,
        result: List,
        adds_nulls: false,
        evaluate: |args| {
            lists(args, |search, items| {
                let matches = search.regex.captures_iter(search.text);
                items.extend(matches.map(|found| search.group_of(&found)));
            })
        },
    },
    Kernel {
        name: "regexp_match_list",
        parameters: &[Text, Text, Text],
        optional: 1,
        result: Lists,
        adds_nulls: false,
        evaluate: match_lists,
    },
    Kernel {
        name: "regexp_split_to_array",
        parameters: &[Text, Text],
        optional: 0,
        result: List,
        adds_nulls: false,
        evaluate: |args| lists(args, split_at_matches),
    },
    Kernel {
        name: "string_split",
        parameters: &[Text, Text],
        optional: 0,
        result: List,
        adds_nulls: false,
        evaluate: split_strings,
    },
    SLICE,
];

/// `text[first:last]`.
pub(crate) const SLICE: Kernel = Kernel {
    name: "string_slice",
    parameters: &[Text, Integer, Integer],
    optional: 0,
    result: Text,
    adds_nulls: false,
    evaluate: slices,
};

/// The characters from one position to another. Positions start at 1, and negative ones at the end.
fn slices(args: &[ArrayRef]) -> Result<ArrayRef> {
    let [texts, firsts, lasts] = required(args)?;
    let [firsts, lasts] = [firsts, lasts].map(AsArray::as_primitive::<Int64Type>);

    let rows = texts.as_string_view().iter().zip(firsts).zip(lasts);
    let slices = rows.map(|((text, first), last)| {
        let (text, first, last) = (text?, first?, last?);
        let length = i64::try_from(text.chars().count()).ok()?;
        let position = |at: i64| if at < 0 { at + length + 1 } else { at };
        let count = |at: i64| usize::try_from(at).unwrap_or(0);

        let up_to_last = text.chars().take(count(position(last)));
        let skipped = count(position(first)).saturating_sub(1);
        Some(up_to_last.skip(skipped).collect::<String>())
    });
    Ok(Arc::new(slices.collect::<StringViewArray>()))
}

/// The arguments of one row.
struct Search<'a> {
    text: &'a str,
    regex: &'a Regex,
    /// 0 is the whole match.
    group: usize,
}

impl<'a> Search<'a> {
    fn group_of(&self, found: &Captures<'a>) -> Option<&'a str> {
        found.get(self.group).map(|group| group.as_str())
    }
}

/// Calls `visit` for each row, with `None` if an argument is null.
fn for_each_search(args: &[ArrayRef], mut visit: impl FnMut(Option<Search<'_>>)) -> Result<()> {
    let [texts, patterns] = required(args)?;
    let (texts, patterns) = (texts.as_string_view(), patterns.as_string_view());
    let groups = args.get(2).map(|it| it.as_primitive::<Int64Type>());

    let mut compiled: Option<Regex> = None;
    for row in 0..texts.len() {
        if args.iter().any(|arg| arg.is_null(row)) {
            visit(None);
            continue;
        }

        let pattern = patterns.value(row);
        let regex = match compiled.take().filter(|regex| regex.as_str() == pattern) {
            Some(regex) => regex,
            None => Regex::new(pattern).map_err(|_| ArgumentError::InvalidPattern)?,
        };
        let group = usize::try_from(groups.map_or(0, |groups| groups.value(row))).ok();
        let group = group.filter(|group| *group < regex.captures_len());
        let group = group.ok_or(ArgumentError::UnknownGroup)?;

        visit(Some(Search {
            text: texts.value(row),
            regex: compiled.insert(regex),
            group,
        }));
    }
    Ok(())
}

/// `default` is the result if nothing matches.
fn first_matches(args: &[ArrayRef], default: Option<&'static str>) -> Result<ArrayRef> {
    let mut results = StringViewBuilder::new();
    for_each_search(args, |search| {
        results.append_option(search.and_then(|search| {
            let found = search.regex.captures(search.text);
            found.and_then(|it| search.group_of(&it)).or(default)
        }));
    })?;
    Ok(Arc::new(results.finish()))
}

fn lists(args: &[ArrayRef], fill: fn(&Search<'_>, &mut StringViewBuilder)) -> Result<ArrayRef> {
    let mut lists = ListBuilder::new(StringViewBuilder::new());
    for_each_search(args, |search| {
        if let Some(search) = &search {
            fill(search, lists.values());
        }
        lists.append(search.is_some());
    })?;
    Ok(Arc::new(lists.finish()))
}

/// The groups of the first match, or of each match with the flag `g`, as in PostgreSQL's `regexp_matches`.
fn match_lists(args: &[ArrayRef]) -> Result<ArrayRef> {
    let [texts, patterns] = required(args)?;
    let (texts, patterns) = (texts.as_string_view(), patterns.as_string_view());

    let mut last: Option<((&str, &str), Regex)> = None;
    let mut lists = ListBuilder::new(ListBuilder::new(StringViewBuilder::new()));
    for row in 0..texts.len() {
        if args.iter().any(|arg| arg.is_null(row)) {
            lists.append_null();
            continue;
        }

        let pattern = patterns.value(row);
        let flags = args.get(2).map_or("", |it| it.as_string_view().value(row));
        let regex = match last.take().filter(|(known, _)| *known == (pattern, flags)) {
            Some((_, regex)) => regex,
            None => compile(pattern, &flags.replace('g', ""))?,
        };

        let limit = if flags.contains('g') { usize::MAX } else { 1 };
        for found in regex.captures_iter(texts.value(row)).take(limit) {
            let groups = found.iter().skip(usize::from(found.len() > 1));
            lists
                .values()
                .append_value(groups.map(|group| Some(group?.as_str())));
        }
        lists.append(true);
        last = Some(((pattern, flags), regex));
    }
    Ok(Arc::new(lists.finish()))
}

/// An empty match does not count at either end of the text, or right after another match.
fn split_at_matches(&Search { text, regex, .. }: &Search<'_>, items: &mut StringViewBuilder) {
    let mut start = 0;
    for found in regex.find_iter(text) {
        if found.is_empty() && [start, text.len()].contains(&found.start()) {
            continue;
        }
        items.append_option(text.get(start..found.start()));
        start = found.end();
    }
    items.append_option(text.get(start..));
}

/// Unlike `string_to_array`, it returns one item for an empty string, and splits into characters at an
/// empty separator.
fn split_strings(args: &[ArrayRef]) -> Result<ArrayRef> {
    let [texts, separators] = required(args)?;

    let mut lists = ListBuilder::new(StringViewBuilder::new());
    for (text, separator) in texts
        .as_string_view()
        .iter()
        .zip(separators.as_string_view())
    {
        let items = lists.values();
        match text.zip(separator) {
            Some(("", _)) => items.append_value(""),
            Some((text, "")) => items.extend(text.split_inclusive(|_| true).map(Some)),
            Some((text, separator)) => items.extend(text.split(separator).map(Some)),
            None => {}
        }
        lists.append(text.and(separator).is_some());
    }
    Ok(Arc::new(lists.finish()))
}
