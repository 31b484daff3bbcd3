//! Reads a document key by key: values of the wrong type are errors, keys that no reader asked for
//! are losses.

use super::{DocumentNode, DocumentValue, ObjectEntries};
use crate::error::ImportError;
use crate::loss::{ConversionLoss, ImportedContracts};
use runi_model::contract::Contract;
use runi_model::diagnostic::{Diagnostic, DiagnosticSpan, TextRange, TextSize};
use runi_model::diagnostics::interop::foreign_part;
use std::collections::BTreeSet;

/// An invalid value. Problems are sorted by line first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct DocumentProblem {
    line: Option<u32>,
    message: String,
}

/// The maximum number of problems that are reported at once.
const MAX_PROBLEMS: usize = 100;

/// Collects the problems and losses of a document.
#[derive(Default)]
pub(crate) struct DocumentReader {
    problems: Vec<DocumentProblem>,
    pub(crate) losses: Vec<ConversionLoss>,
}

impl DocumentReader {
    /// Reports a value of the wrong type. `wanted` describes the right one.
    pub(crate) fn wrong_type(&mut self, at: &str, node: &DocumentNode, wanted: &str) {
        let at = if at.is_empty() {
            "the document".to_owned()
        } else {
            format!("`{at}`")
        };
        self.problem(
            node,
            format!("{at}: expected {wanted}, found {}", node.describe()),
        );
    }

    /// Reports a value that has the right type but is invalid.
    pub(crate) fn invalid(&mut self, at: &str, node: &DocumentNode, reason: &str) {
        let reason = reason
            .lines()
            .next()
            .unwrap_or_default()
            .trim_end_matches('.');
        self.problem(node, format!("`{at}`: {reason}"));
    }

    fn problem(&mut self, node: &DocumentNode, message: String) {
        self.problems.push(DocumentProblem {
            line: line(node),
            message,
        });
    }

    /// Returns the contracts, or all problems as errors. `name` and `text` are the document's path
    /// and contents.
    pub(crate) fn finish(
        mut self,
        name: &str,
        text: &str,
        contracts: Vec<Contract>,
    ) -> Result<ImportedContracts, ImportError> {
        if self.problems.is_empty() {
            self.losses.sort_by_key(|loss| loss.line);
            return Ok(ImportedContracts {
                contracts,
                losses: self.losses,
                ..ImportedContracts::default()
            });
        }

        self.problems.sort();
        let diagnostic = |problem: DocumentProblem| {
            foreign_part(
                problem
                    .line
                    .map_or_else(|| DiagnosticSpan::file(name), |line| span(name, text, line)),
                problem.message,
            )
        };
        let diagnostics: Vec<Diagnostic> = self
            .problems
            .into_iter()
            .take(MAX_PROBLEMS)
            .map(diagnostic)
            .collect();
        Err(ImportError::Source { diagnostics })
    }

    /// Reports that the contract does not contain `node`.
    pub(crate) fn add_loss(&mut self, at: &str, node: &DocumentNode, message: impl Into<String>) {
        self.losses.push(ConversionLoss {
            at: at.to_owned(),
            message: message.into(),
            line: line(node),
        });
    }

    /// Returns `node` as an object, and reports anything else.
    pub(crate) fn object<'n>(
        &mut self,
        at: &str,
        node: &'n DocumentNode,
    ) -> Option<TrackedObject<'n>> {
        match &node.kind {
            DocumentValue::Map(entries) => Some(TrackedObject {
                at: at.to_owned(),
                node,
                entries,
                read_keys: BTreeSet::new(),
            }),
            _ => {
                self.wrong_type(at, node, "an object");
                None
            }
        }
    }
}

/// The line of a value; `None` if it was not parsed from text.
fn line(node: &DocumentNode) -> Option<u32> {
    (node.line > 0).then_some(node.line)
}

/// The range of a line, without the white space around it.
fn span(name: &str, text: &str, line: u32) -> DiagnosticSpan {
    let mut start = 0;
    for (number, content) in (1..).zip(text.split_inclusive('\n')) {
        if number == line {
            let from = start + content.len() - content.trim_start().len();
            let offset = |at: usize| TextSize::new(u32::try_from(at).unwrap_or(u32::MAX));
            return DiagnosticSpan::range(
                name,
                TextRange::at(offset(from), offset(content.trim().len())),
            );
        }
        start += content.len();
    }
    DiagnosticSpan::file(name)
}

/// An object that remembers which keys were read.
pub(crate) struct TrackedObject<'n> {
    pub(crate) at: String,
    pub(crate) node: &'n DocumentNode,
    entries: &'n ObjectEntries,
    read_keys: BTreeSet<&'static str>,
}

impl<'n> TrackedObject<'n> {
    /// The path of a key of this object.
    pub(crate) fn path(&self, key: &str) -> String {
        if self.at.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.at)
        }
    }

    /// The value of a key. Null counts as missing.
    pub(crate) fn node(&mut self, key: &'static str) -> Option<&'n DocumentNode> {
        self.read_keys.insert(key);
        self.entries.get(key).filter(|node| !node.is_null())
    }

    /// The value of a key, as `convert` reads it. If it cannot, the value is reported as not being
    /// what `wanted` describes.
    fn typed<T>(
        &mut self,
        reader: &mut DocumentReader,
        key: &'static str,
        wanted: &str,
        convert: impl Fn(&'n DocumentNode) -> Option<T>,
    ) -> Option<T> {
        let node = self.node(key)?;
        let value = convert(node);
        if value.is_none() {
            reader.wrong_type(&self.path(key), node, wanted);
        }
        value
    }

    /// A string. Numbers and booleans are accepted too, since strings need no quotes in YAML.
    pub(crate) fn text(
        &mut self,
        reader: &mut DocumentReader,
        key: &'static str,
    ) -> Option<String> {
        self.typed(reader, key, "a string", DocumentNode::scalar)
    }

    pub(crate) fn flag(&mut self, reader: &mut DocumentReader, key: &'static str) -> Option<bool> {
        self.typed(reader, key, "`true` or `false`", |node| {
            if let DocumentValue::Bool(value) = node.kind {
                Some(value)
            } else {
                None
            }
        })
    }

    /// A number as it is written. With `dates`, a string is accepted too.
    pub(crate) fn bound(
        &mut self,
        reader: &mut DocumentReader,
        key: &'static str,
        dates: bool,
    ) -> Option<String> {
        self.typed(
            reader,
            key,
            if dates {
                "a date or a time in quotes"
            } else {
                "a number"
            },
            |node| match &node.kind {
                DocumentValue::Number(text) => Some(text.clone()),
                DocumentValue::Text(text) if dates => Some(text.clone()),
                _ => None,
            },
        )
    }

    pub(crate) fn count(&mut self, reader: &mut DocumentReader, key: &'static str) -> Option<u64> {
        self.typed(reader, key, "a non-negative integer", DocumentNode::count)
    }

    /// The items of a list, each with its path.
    pub(crate) fn list(
        &mut self,
        reader: &mut DocumentReader,
        key: &'static str,
    ) -> Vec<(String, &'n DocumentNode)> {
        let Some(items) = self.typed(reader, key, "a list", DocumentNode::list) else {
            return Vec::new();
        };
        let path = self.path(key);
        items
            .iter()
            .enumerate()
            .map(|(i, item)| (format!("{path}[{i}]"), item))
            .collect()
    }

    pub(crate) fn object(
        &mut self,
        reader: &mut DocumentReader,
        key: &'static str,
    ) -> Option<TrackedObject<'n>> {
        let node = self.node(key)?;
        reader.object(&self.path(key), node)
    }

    pub(crate) fn objects(
        &mut self,
        reader: &mut DocumentReader,
        key: &'static str,
    ) -> Vec<TrackedObject<'n>> {
        self.list(reader, key)
            .into_iter()
            .filter_map(|(at, node)| reader.object(&at, node))
            .collect()
    }

    /// Whether the key has a value other than null.
    pub(crate) fn has(&self, key: &str) -> bool {
        self.entries.get(key).is_some_and(|node| !node.is_null())
    }

    /// The keys that were not read, with their values. Empty values are left out.
    pub(crate) fn unread(&self) -> Vec<(&'n str, &'n DocumentNode)> {
        let empty = |node: &DocumentNode| match &node.kind {
            DocumentValue::Null => true,
            DocumentValue::List(items) => items.is_empty(),
            DocumentValue::Map(entries) => entries.is_empty(),
            _ => false,
        };
        self.entries
            .iter()
            .filter(|(key, node)| !self.read_keys.contains(key) && !empty(node))
            .collect()
    }

    /// Reports all keys that were not read as losses.
    pub(crate) fn finish(&self, reader: &mut DocumentReader) {
        for (key, node) in self.unread() {
            reader.add_loss(
                &self.path(key),
                node,
                format!("contracts cannot express `{key}`; it is dropped"),
            );
        }
    }
}
