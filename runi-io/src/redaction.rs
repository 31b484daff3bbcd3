//! Determines which cells of the source records may be shown in the quarantine.

use runi_model::contract::Contract;
use runi_model::ir::{NodeKind, Pipeline};
use rustc_hash::{FxHashMap, FxHashSet};
use std::borrow::Cow;

/// Replaces a sensitive value.
pub const HIDDEN: &str = "***";

/// The sensitivity labels of all sources of a pipeline.
#[derive(Debug, Clone, Default)]
pub struct SourcePrivacy {
    sources: FxHashMap<String, SensitivityLabels>,
}

#[derive(Debug, Clone)]
struct SensitivityLabels {
    /// The current and old names of sensitive columns.
    sensitive: FxHashSet<String>,
    /// The current and old names of all columns of the contract. Other columns have no label, so
    /// they may be sensitive.
    known: Option<FxHashSet<String>>,
}

impl SourcePrivacy {
    #[must_use]
    pub fn new(pipeline: &Pipeline) -> Self {
        let mut out = Self::default();
        for node in &pipeline.nodes {
            if let NodeKind::Source(source) = &node.kind {
                out.add(
                    &node.name,
                    source.contract.as_ref().map(|binding| &binding.contract),
                    &node.sensitive,
                );
            }
        }
        out
    }

    /// Registers the labels of a source. `source` is its view name.
    pub fn add(&mut self, source: &str, contract: Option<&Contract>, sensitive: &[String]) {
        let mut sensitive: FxHashSet<String> = sensitive.iter().cloned().collect();
        let renamed = contract
            .map(|contract| contract.renamed.as_slice())
            .unwrap_or_default();
        for renamed in renamed {
            if sensitive.contains(&renamed.to) {
                sensitive.insert(renamed.from.clone());
            }
        }
        let known = contract.map(|contract| {
            let fields = contract.fields.iter().map(|field| field.name.clone());
            fields
                .chain(renamed.iter().map(|renamed| renamed.from.clone()))
                .collect()
        });
        self.sources
            .insert(source.to_owned(), SensitivityLabels { sensitive, known });
    }

    /// Whether the values of `column` are hidden: it is sensitive, the source is unknown, or the
    /// contract has sensitive fields but not this column.
    #[must_use]
    pub fn hides(&self, source: &str, column: &str) -> bool {
        self.sources.get(source).is_none_or(|labels| {
            let unknown = labels
                .known
                .as_ref()
                .is_some_and(|known| !known.contains(column));
            labels.sensitive.contains(column) || !labels.sensitive.is_empty() && unknown
        })
    }

    /// Whether the name of `column` is hidden if names may be data: the source is unknown, or the
    /// contract has sensitive fields but not this column.
    #[must_use]
    pub fn hides_name(&self, source: &str, column: &str) -> bool {
        self.sources.get(source).is_none_or(|labels| {
            !labels.sensitive.is_empty()
                && labels
                    .known
                    .as_ref()
                    .is_none_or(|known| !known.contains(column))
        })
    }

    /// Redacts sensitive partition values, as in `name=Ann/part-0.parquet`, from a path or from a
    /// message that contains paths.
    #[must_use]
    pub fn shown_path<'f>(&self, source: &str, text: &'f str) -> Cow<'f, str> {
        without_values(text, &|name| self.hides(source, name))
    }

    /// Like [`Self::shown_path`], for a message that may refer to any source.
    #[must_use]
    pub fn shown_text<'f>(&self, text: &'f str) -> Cow<'f, str> {
        let is_known = |name: &str| {
            self.sources
                .values()
                .filter_map(|labels| labels.known.as_ref())
                .any(|known| known.contains(name))
        };
        let is_sensitive = |name: &str| {
            self.sources
                .values()
                .any(|labels| labels.sensitive.contains(name))
        };
        without_values(text, &|name| {
            is_sensitive(name) || self.has_any_sensitive() && !is_known(name)
        })
    }

    pub fn has_any_sensitive(&self) -> bool {
        self.sources
            .values()
            .any(|labels| !labels.sensitive.is_empty())
    }

    /// Whether records of this source may contain sensitive values.
    #[must_use]
    pub fn has_sensitive(&self, source: &str) -> bool {
        self.sources
            .get(source)
            .is_none_or(|labels| !labels.sensitive.is_empty())
    }
}

/// Redacts the values of partition directories, such as `name=Ann`, whose column `hides` selects.
fn without_values<'t>(text: &'t str, hides: &dyn Fn(&str) -> bool) -> Cow<'t, str> {
    // What follows the last `/` is not the name of a directory.
    let Some((directories, file)) = text
        .rsplit_once('/')
        .filter(|(directories, _)| directories.contains('='))
    else {
        return Cow::Borrowed(text);
    };

    let shown = |part: &str| {
        let mut before = part.match_indices('=').filter_map(|(at, _)| part.get(..at));
        let is_hidden = |start: &&str| {
            hides(
                start
                    .rsplit(|c: char| c == '`' || c.is_whitespace())
                    .next()
                    .unwrap_or(start),
            )
        };
        before
            .find(is_hidden)
            .map_or_else(|| part.to_owned(), |start| format!("{start}={HIDDEN}"))
    };

    Cow::Owned(
        directories
            .split('/')
            .map(shown)
            .chain([file.to_owned()])
            .collect::<Vec<_>>()
            .join("/"),
    )
}
