//! Reads TOML tables and reports each unknown key, wrong type or missing value at its location.

use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange, TextSize};
use runi_model::diagnostics::workspace as problems;
use runi_model::glob::MAX_PATH;
use std::collections::BTreeMap;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

pub(super) type TomlValue<'i> = Spanned<DeValue<'i>>;

pub(super) struct TomlReader<'p> {
    path: &'p str,
    /// In the order of reading.
    pub(super) problems: Vec<Diagnostic>,
    broken: bool,
}

impl<'p> TomlReader<'p> {
    pub(super) fn new(path: &'p str) -> Self {
        Self {
            path,
            problems: Vec::new(),
            broken: false,
        }
    }

    /// Parses the text. A syntax error is reported, and the rest is still read.
    pub(super) fn parse<'i>(&mut self, text: &'i str) -> DeTable<'i> {
        let (root, errors) = DeTable::parse_recoverable(text);
        // The first error often causes others a few bytes later, so only the first is reported.
        if let Some(error) = errors.first() {
            let range = error.span().map_or_else(
                || TextRange::empty(TextSize::new(0)),
                |span| range_of(span, text.len()),
            );
            self.problems.push(problems::invalid_toml(
                DiagnosticSpan::range(self.path, range),
                error.message(),
            ));
            self.broken = true;
        }
        root.into_inner()
    }

    /// The problems. After a syntax error, the others are dropped, because they probably follow
    /// from it.
    pub(super) fn finish(mut self) -> Vec<Diagnostic> {
        if self.broken {
            self.problems.truncate(1);
        }
        self.problems
    }

    pub(super) fn span<T>(&self, value: &Spanned<T>) -> DiagnosticSpan {
        DiagnosticSpan::range(self.path, span_of(value))
    }

    /// Reports the keys of `table` that are not in `known`.
    pub(super) fn deny_unknown_keys(&mut self, table: &DeTable<'_>, of: &str, known: &[&str]) {
        for (key, _) in table.iter() {
            if !known.contains(&key.get_ref().as_ref()) {
                self.problems.push(problems::unknown_key(
                    self.span(key),
                    key.get_ref(),
                    of,
                    known,
                ));
            }
        }
    }

    /// Reports that `value` is not `wanted`.
    pub(super) fn report_invalid<T>(&mut self, value: &Spanned<T>, what: &str, wanted: &str) {
        self.problems
            .push(problems::wrong_value(self.span(value), what, wanted));
    }

    /// Returns `found`. If it is `None`, reports that `wanted` was expected.
    pub(super) fn ok_or_report<T, V>(
        &mut self,
        found: Option<T>,
        value: &Spanned<V>,
        what: &str,
        wanted: &str,
    ) -> Option<T> {
        if found.is_none() {
            self.report_invalid(value, what, wanted);
        }
        found
    }

    /// The table under `key`. It may be missing, but not have another type.
    pub(super) fn table<'t, 'i>(
        &mut self,
        parent: &'t DeTable<'i>,
        key: &str,
    ) -> Option<&'t DeTable<'i>> {
        let value = parent.get(key)?;
        self.as_table(value, key)
    }

    /// As [`Self::table`], for a `[key]` at the top of a file. Reports its keys that are not in
    /// `known`.
    pub(super) fn section<'t, 'i>(
        &mut self,
        root: &'t DeTable<'i>,
        key: &str,
        known: &[&str],
    ) -> Option<&'t DeTable<'i>> {
        let table = self.table(root, key)?;
        self.deny_unknown_keys(table, &format!("`[{key}]`"), known);
        Some(table)
    }

    pub(super) fn as_table<'t, 'i>(
        &mut self,
        value: &'t TomlValue<'i>,
        what: &str,
    ) -> Option<&'t DeTable<'i>> {
        self.ok_or_report(value.get_ref().as_table(), value, what, "a table")
    }

    /// The string under `key` with its span.
    pub(super) fn string(&mut self, parent: &DeTable<'_>, key: &str) -> Option<Spanned<String>> {
        let value = parent.get(key)?;
        self.as_string(value, key)
            .map(|text| Spanned::new(value.span(), text))
    }

    /// Parses the string under `key`. If `parse` returns `None`, reports that `wanted` was
    /// expected.
    pub(super) fn parsed<T>(
        &mut self,
        parent: &DeTable<'_>,
        key: &str,
        wanted: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.string(parent, key)?;
        self.ok_or_report(parse(text.get_ref()), &text, key, wanted)
    }

    pub(super) fn as_string(&mut self, value: &TomlValue<'_>, what: &str) -> Option<String> {
        self.ok_or_report(
            value.get_ref().as_str().map(str::to_owned),
            value,
            what,
            "a string",
        )
    }

    /// `true` or `false` under `key`.
    pub(super) fn boolean(&mut self, parent: &DeTable<'_>, key: &str) -> Option<bool> {
        let value = parent.get(key)?;
        self.ok_or_report(value.get_ref().as_bool(), value, key, "`true` or `false`")
    }

    /// Selects the level that `value` names.
    pub(super) fn level<T>(
        &mut self,
        value: &TomlValue<'_>,
        what: &str,
        [deny, warn, allow]: [T; 3],
    ) -> Option<T> {
        let levels = [("deny", deny), ("warn", warn), ("allow", allow)];
        let level = levels
            .into_iter()
            .find_map(|(word, level)| (value.get_ref().as_str() == Some(word)).then_some(level));
        self.ok_or_report(level, value, what, "`\"deny\"`, `\"warn\"` or `\"allow\"`")
    }

    /// A list of strings under `key`, or one string.
    pub(super) fn strings(
        &mut self,
        parent: &DeTable<'_>,
        key: &str,
    ) -> Option<Vec<Spanned<String>>> {
        let value = parent.get(key)?;
        match value.get_ref() {
            DeValue::String(text) => Some(vec![Spanned::new(value.span(), text.to_string())]),
            DeValue::Array(items) => Some(
                items
                    .iter()
                    .filter_map(|item| {
                        self.as_string(item, key)
                            .map(|text| Spanned::new(item.span(), text))
                    })
                    .collect(),
            ),
            _ => {
                self.report_invalid(value, key, "a list of strings");
                None
            }
        }
    }

    /// Reads strings, numbers and booleans as strings. They are limited to the length of a path,
    /// since many files may repeat them.
    pub(super) fn scalars(&mut self, table: &DeTable<'_>) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        for (key, value) in table.iter() {
            let text = match value.get_ref() {
                DeValue::String(text) if text.len() > MAX_PATH => {
                    self.report_invalid(value, key.get_ref(), &format!("at most {MAX_PATH} bytes"));
                    continue;
                }
                DeValue::String(text) => text.to_string(),
                DeValue::Boolean(flag) => flag.to_string(),
                DeValue::Integer(number) => number.as_str().to_owned(),
                DeValue::Float(number) => number.as_str().to_owned(),
                _ => {
                    self.report_invalid(value, key.get_ref(), "a string, a number or a boolean");
                    continue;
                }
            };
            found.insert(key.get_ref().to_string(), text);
        }
        found
    }
}

pub(super) fn span_of<T>(value: &Spanned<T>) -> TextRange {
    range_of(value.span(), usize::MAX)
}

fn range_of(span: std::ops::Range<usize>, len: usize) -> TextRange {
    let at = |offset: usize| TextSize::new(u32::try_from(offset.min(len)).unwrap_or(u32::MAX));
    TextRange::new(at(span.start), at(span.end.max(span.start)))
}
