//! `regexp_replace` and `regexp_match` as in PostgreSQL.
//!
//! - DataFusion passes the replacement to a library for which `$usd` is the name of a group, and
//!   `\10` the tenth one.
//! - It leaves out the groups without a match, so that `regexp_match(…)[3]` is another group than
//!   the third.

use super::shared::{all_scalar, columnar, map_values};
use crate::forward::forward;
use arrow::array::{Array, ArrayRef, AsArray, ListBuilder, StringViewArray, StringViewBuilder};
use arrow::compute::cast;
use arrow::datatypes::{DataType as ArrowType, FieldRef};
use arrow::error::ArrowError;
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{
    ColumnarValue, Documentation, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl,
    Signature,
};
use regex::Regex;
use rustc_hash::FxHashMap;
use std::collections::hash_map::Entry;
use std::fmt::Write;
use std::sync::Arc;

/// Wraps `regexp_match` and `regexp_replace`, and returns other functions unchanged.
pub(crate) fn with_standard_patterns(function: Arc<ScalarUDF>) -> Arc<ScalarUDF> {
    match function.name() {
        "regexp_match" | "regexp_replace" => Arc::new(ScalarUDF::new_from_impl(PatternFunction {
            inner: function,
        })),
        _ => function,
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct PatternFunction {
    inner: Arc<ScalarUDF>,
}

impl ScalarUDFImpl for PatternFunction {
    forward! {
        to self.inner;
        fn name(&self) -> &str;
        fn aliases(&self) -> &[String];
        fn signature(&self) -> &Signature;
        fn documentation(&self) -> Option<&Documentation>;
    }

    forward! {
        to self.inner.inner();
        fn return_type(&self, args: &[ArrowType]) -> Result<ArrowType>;
        fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef>;
    }

    fn invoke_with_args(&self, mut args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        if self.name() == "regexp_replace" {
            if let Some(replacement) = args.args.get_mut(2) {
                *replacement = map_strings(replacement, to_regex_replacement)?;
            }
            if let Some(flags) = args.args.get_mut(3) {
                // `u` is always on, and DataFusion accepts no empty flags.
                *flags = map_strings(flags, |flags| {
                    if flags.is_empty() { "u" } else { flags }.to_owned()
                })?;
            }
            return self.inner.inner().invoke_with_args(args);
        }

        if args.return_field.data_type().is_null() {
            return self.inner.inner().invoke_with_args(args);
        }

        let is_scalar = all_scalar(&args);
        let rows = if is_scalar { 1 } else { args.number_rows };
        let texts = args
            .args
            .iter()
            .map(|arg| Ok(cast(&arg.to_array(rows)?, &ArrowType::Utf8View)?))
            .collect::<Result<Vec<_>>>()?;
        let groups = cast(&groups(&texts)?, args.return_field.data_type())?;
        columnar(groups, is_scalar)
    }
}

fn map_strings(texts: &ColumnarValue, convert: impl Fn(&str) -> String) -> Result<ColumnarValue> {
    map_values(texts, |texts| {
        let views = cast(texts, &ArrowType::Utf8View)?;
        let converted: StringViewArray = views
            .as_string_view()
            .iter()
            .map(|text| text.map(&convert))
            .collect();
        Ok(cast(&converted, texts.data_type())?)
    })
}

/// Converts a replacement string to the syntax of the `regex` crate: `\1` is a group, `\&` and `\0`
/// are the whole match, `\\` is a backslash, and everything else is literal.
fn to_regex_replacement(replacement: &str) -> String {
    let mut converted = String::with_capacity(replacement.len());
    let mut chars = replacement.chars().peekable();
    while let Some(next) = chars.next() {
        if next == '$' {
            converted.push_str("$$");
            continue;
        }

        let special = if next == '\\' {
            chars.next_if(|next| next.is_ascii_digit() || matches!(next, '&' | '\\'))
        } else {
            None
        };
        match special {
            Some('&') => converted.push_str("${0}"),
            Some(digit) if digit != '\\' => {
                // Writing to a `String` never fails.
                let _ = write!(converted, "${{{digit}}}");
            }
            _ => {
                converted.push(next);
                // DataFusion would take the backslash and a digit for a group. No group has an
                // empty name.
                if next == '\\' && chars.peek().is_some_and(char::is_ascii_digit) {
                    converted.push_str("${}");
                }
            }
        }
    }

    converted
}

/// Translates PostgreSQL's [constraint escapes](https://www.postgresql.org/docs/current/functions-matching.html#POSIX-CONSTRAINT-ESCAPES-TABLE),
/// all of which the `regex` crate rejects.
pub(crate) fn with_word_boundaries(pattern: &str) -> String {
    let mut converted = String::with_capacity(pattern.len());
    let mut chars = pattern.chars();
    while let Some(next) = chars.next() {
        converted.push(next);
        match (next == '\\').then(|| chars.next()).flatten() {
            Some('m') => converted.push_str("b{start}"),
            Some('M') => converted.push_str("b{end}"),
            Some('y') => converted.push('b'),
            Some('Y') => converted.push('B'),
            Some('Z') => converted.push('z'),
            other => converted.extend(other),
        }
    }
    converted
}

/// The groups of the first match in each text, or the whole match if the pattern has no groups.
fn groups(args: &[ArrayRef]) -> Result<ArrayRef> {
    let (texts, patterns, flags) = match args {
        [texts, patterns] => (texts, patterns, None),
        [texts, patterns, flags] => (texts, patterns, Some(flags)),
        _ => return internal_err!("`regexp_match` takes two or three arguments"),
    };
    let texts = texts.as_string_view();
    let patterns = patterns.as_string_view();
    let flags = flags.map(|flags| flags.as_string_view());

    let mut known: FxHashMap<(&str, &str), Regex> = FxHashMap::default();
    let mut lists = ListBuilder::new(StringViewBuilder::new());
    for (row, (text, pattern)) in texts.iter().zip(patterns).enumerate() {
        let flags = match flags {
            Some(flags) if flags.is_null(row) => None,
            Some(flags) => Some(flags.value(row)),
            None => Some(""),
        };
        let (Some(text), Some(pattern), Some(flags)) = (text, pattern, flags) else {
            lists.append_null();
            continue;
        };

        let regex = match known.entry((pattern, flags)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(compile(pattern, flags)?),
        };
        let Some(found) = regex.captures(text) else {
            lists.append_null();
            continue;
        };

        for group in found.iter().skip(usize::from(found.len() > 1)) {
            lists
                .values()
                .append_option(group.map(|group| group.as_str()));
        }
        lists.append(true);
    }

    Ok(Arc::new(lists.finish()))
}

pub(super) fn compile(pattern: &str, flags: &str) -> Result<Regex> {
    if flags.contains('g') {
        return plan_err!("`regexp_match` returns only the first match, so it has no flag `g`");
    }
    let pattern = if flags.is_empty() {
        pattern.to_owned()
    } else {
        format!("(?{flags}){pattern}")
    };
    Ok(Regex::new(&pattern).map_err(|error| {
        ArrowError::ComputeError(format!("the regular expression is invalid: {error}"))
    })?)
}

#[cfg(test)]
mod tests {
    use super::to_regex_replacement;

    #[test]
    fn replacements_have_the_meaning_of_postgresql() {
        let cases = [
            (r"\1", "${1}"),
            (r"\10", "${1}0"),
            (r"[\&]", "[${0}]"),
            ("$usd", "$$usd"),
            (r"\\", r"\"),
            (r"\\1", r"\${}1"),
            (r"\x", r"\x"),
            (r"a\", r"a\"),
        ];
        for (written, converted) in cases {
            assert_eq!(to_regex_replacement(written), converted, "{written}");
        }
    }
}
