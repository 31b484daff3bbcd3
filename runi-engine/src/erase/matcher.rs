//! Matches rows against the data subject's identifiers.

use super::datasets::EncryptionMask;
use super::report::ErasureTargetKind;
use super::roles::SUBJECT;
use super::subject::{DataSubject, KnownIdentifier, canonical_text};
use super::targets::{ErasureTarget, SearchLayout, SearchedColumn};
use crate::error::EngineError;
use crate::lineage::ColumnSchemes;
use crate::mask::keys::stored_key;
use crate::mask::{EncryptionKey, decrypt, looks_masked};
use crate::quarantine::parse_schemes;
use crate::run::RunOptions;
use arrow::array::RecordBatch;
use runi_formats::plain::{JsonRecord, json_records};
use runi_io::connector::{ErasureFilter, RowMatches};
use runi_io::redaction::HIDDEN;
use runi_io::{StorageError, canonical};
use runi_model::contract::Mask;
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The quarantine columns that are needed to attribute a record.
const QUARANTINE_COLUMNS: [&str; 5] = ["scenario", "stage", "source", "hash_schemes", "record"];

/// Finds the data subject's rows in one target.
pub struct SubjectMatcher {
    layouts: BTreeMap<(String, String), ColumnMatchers>,
    is_quarantine: bool,
    has_unknown_lineage: bool,
    /// Lowercase strings to search for in unparsable records.
    in_raw_text: Vec<String>,
    /// The name of the subject's field, and its values.
    in_field: (String, Vec<String>),
    interrupt: Arc<AtomicBool>,
    pub(super) observations: MatchObservations,
}

/// Facts that a matcher collects while it scans rows.
#[derive(Default)]
pub(super) struct MatchObservations {
    /// Additional identifiers found in the subject's rows.
    pub(super) learned: HashSet<KnownIdentifier>,
    /// Known keys that also occur in rows that may belong to another person.
    pub(super) ambiguous_keys: HashSet<KnownIdentifier>,
    /// The contracts of rows that only mention the subject.
    pub(super) mentioned_by: BTreeSet<String>,
    /// The contracts that the subject's rows are joined with.
    pub(super) others: BTreeSet<String>,
    /// Whether a row has one of the subject's keys, but a different or null value in the subject
    /// field.
    pub(super) has_other_subject: bool,
    /// Whether the target has any row, whoever it belongs to.
    pub(super) is_populated: bool,
    /// Whether a cell was encrypted with another key.
    pub(super) has_unreadable: bool,
    /// Descriptions of columns and stages that contain the subject, but were changed in their
    /// scenarios or removed from them.
    pub(super) untraceable: BTreeSet<String>,
    /// The hash schemes of the quarantined records that were not matched, by scenario and stage.
    pub(super) quarantined_schemes: BTreeMap<(String, String), ColumnSchemes>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RowOwnership {
    Own,
    Shared,
    Other,
}

struct ColumnMatchers {
    layout: SearchLayout,
    columns: Vec<ColumnMatcher>,
    former_columns: Vec<ColumnMatcher>,
}

struct ColumnMatcher {
    column: SearchedColumn,
    ty: DataType,
    depth: usize,
    texts: HashMap<String, Vec<KnownIdentifier>>,
    ambiguous: HashSet<KnownIdentifier>,
    key: Option<EncryptionKey>,
}

impl SubjectMatcher {
    /// # Errors
    /// When the key of a mask is missing.
    pub(super) fn new(
        target: &ErasureTarget<'_>,
        data_subject: &DataSubject<'_>,
        options: &RunOptions,
    ) -> Result<Self, EngineError> {
        let matcher = |column: &SearchedColumn| {
            let identifier = data_subject.identifiers.get(column.role.identifier);
            let (ty, depth) = identifier.map_or((DataType::String, 0), |identifier| {
                (identifier.ty.clone(), identifier.depth)
            });
            let key = column
                .form
                .encrypted
                .as_ref()
                .map(|encrypted| stored_key(&encrypted.key, options));
            let key = key.transpose()?.map(|secret| EncryptionKey::new(&secret));
            let texts = data_subject.values_in(column, options)?;
            let ambiguous = data_subject.ambiguous.clone();
            Ok(ColumnMatcher {
                column: column.clone(),
                ty,
                depth,
                texts,
                ambiguous,
                key,
            })
        };

        let mut layouts = BTreeMap::new();
        for (name, layout) in &target.layouts {
            let matchers = |columns: &[SearchedColumn]| {
                let matchers = columns.iter().map(&matcher);
                matchers.collect::<Result<_, EngineError>>()
            };
            layouts.insert(
                name.clone(),
                ColumnMatchers {
                    layout: layout.clone(),
                    columns: matchers(&layout.columns)?,
                    former_columns: matchers(&layout.former_columns)?,
                },
            );
        }

        // Any other value, such as a number, could also be in another cell.
        let is_email = data_subject
            .identifiers
            .get(SUBJECT)
            .is_some_and(|subject| subject.is_email);
        let in_raw_text = data_subject
            .values(SUBJECT)
            .filter(|_| is_email)
            .map(|known| known.text.trim().to_lowercase())
            .collect();

        let is_quarantine = target.report.kind == ErasureTargetKind::Quarantine;
        let field = data_subject
            .identifiers
            .get(SUBJECT)
            .and_then(|subject| subject.name.rsplit('.').next())
            .unwrap_or_default();
        let in_field = (
            field.to_owned(),
            data_subject
                .values(SUBJECT)
                .map(|known| known.text.clone())
                .collect(),
        );

        Ok(Self {
            layouts,
            is_quarantine,
            has_unknown_lineage: target.unknown_lineage.is_some(),
            in_raw_text,
            in_field,
            interrupt: Arc::clone(&options.interrupt),
            observations: MatchObservations::default(),
        })
    }

    /// Records the `schemes` of a quarantined record, for those of its `cells` that have a value.
    fn observe_schemes(
        &mut self,
        stage: &(String, String),
        cells: &JsonRecord,
        schemes: ColumnSchemes,
    ) {
        for (column, schemes) in schemes {
            let mut values = cells.iter().filter(|(name, _)| *name == column);
            if values.any(|(_, text)| text.as_ref().is_some_and(|text| text != HIDDEN)) {
                let observed = &mut self.observations.quarantined_schemes;
                let columns = observed.entry(stage.clone()).or_default();
                columns.entry(column).or_default().extend(schemes);
            }
        }
    }

    fn classify_record(&mut self, name: &(String, String), cells: &JsonRecord) -> RowOwnership {
        let classify = |matchers: &ColumnMatchers, observations: &mut MatchObservations| {
            let cell = |matcher: &ColumnMatcher| {
                let text = cells
                    .iter()
                    .find(|(name, _)| *name == matcher.column.name)?
                    .1
                    .clone()
                    .filter(|text| text != HIDDEN)?;
                if matcher.key.is_none() && matcher.column.form.keyed.is_empty() {
                    canonical_text(&matcher.ty, &text)
                } else {
                    Some(text)
                }
            };
            matchers.classify(
                matchers.columns.iter().map(cell).collect(),
                false,
                observations,
            )
        };

        let verdict = self
            .layouts
            .get(name)
            .map_or(RowOwnership::Other, |matchers| {
                classify(matchers, &mut self.observations)
            });
        // The stage may have been renamed.
        let mut alike = self
            .layouts
            .iter()
            .filter(|((scenario, _), _)| *scenario == name.0);
        if !self.layouts.contains_key(name)
            && alike.any(|(_, matchers)| {
                classify(matchers, &mut MatchObservations::default()) != RowOwnership::Other
            })
        {
            self.observations
                .untraceable
                .insert(format!("the records of `{}` in `{}`", name.1, name.0));
        }

        // In an invalid record, the address may be in any cell.
        let is_renamed = !self.layouts.contains_key(name);
        let has_former = |column: &str, text: &str| {
            let mut stages = self.layouts.iter();
            stages.any(|(stage, matchers)| {
                (stage == name || is_renamed && stage.0 == name.0)
                    && matchers.has_former(column, text)
            })
        };
        let has_address = || {
            let mut cells = cells.iter();
            cells.any(|(column, text)| {
                text.as_deref()
                    .is_some_and(|text| self.has_address(text) || has_former(column, text))
            })
        };

        match (verdict, cells.as_slice()) {
            (RowOwnership::Other, [(name, _)]) if name == "raw" && has_address() => {
                RowOwnership::Own
            }
            (RowOwnership::Other, _) if has_address() => RowOwnership::Shared,
            _ => verdict,
        }
    }

    /// Whether a column of a dataset may have the subject's value, although the scenario does not
    /// copy that value there.
    fn is_unexplained(&self, name: &str) -> bool {
        let may_have = !self.in_raw_text.is_empty() || self.in_field.0 == name;
        let mut layouts = self.layouts.values();
        may_have && layouts.all(|matchers| !matchers.layout.explained.contains(name))
    }

    /// Whether a cell of a dataset has an identifier that only earlier code could have written there.
    fn is_untraceable(&self, column: &str, text: &str) -> bool {
        let has_value = || {
            self.in_field.1.iter().any(|value| value == text)
                || self.in_raw_text.contains(&text.trim().to_lowercase())
        };
        self.is_unexplained(column) && has_value()
            || self.layouts.values().any(|it| it.has_former(column, text))
    }

    /// Whether `text` contains the subject's email address as a whole word, so `joann@example.com`
    /// does not match `ann@example.com`.
    pub(super) fn has_address(&self, text: &str) -> bool {
        let text = text.to_lowercase();
        text.split(|c: char| c.is_whitespace() || ",;|\"<>:".contains(c))
            .any(|word| self.in_raw_text.iter().any(|wanted| wanted == word))
    }
}

impl ErasureFilter for SubjectMatcher {
    fn columns(&self) -> Vec<&String> {
        self.layouts
            .values()
            .flat_map(|matchers| &matchers.columns)
            .map(|matcher| &matcher.column.name)
            .collect()
    }

    fn needs(&self, name: &str) -> bool {
        let mut matchers = self.layouts.values().flat_map(|matchers| &matchers.columns);
        if self.is_quarantine {
            QUARANTINE_COLUMNS.contains(&name)
        } else {
            matchers.any(|matcher| matcher.column.name == name)
        }
    }

    fn suspects(&self, name: &str) -> bool {
        let mut former = self.layouts.values().flat_map(|it| &it.former_columns);
        let is_former = former.any(|matcher| matcher.column.name == name);

        !self.is_quarantine && (self.has_unknown_lineage || is_former || self.is_unexplained(name))
    }

    fn match_rows(&mut self, batch: &RecordBatch) -> Result<RowMatches, StorageError> {
        if self.interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }

        self.observations.is_populated |= batch.num_rows() > 0;
        let mut verdicts = Vec::with_capacity(batch.num_rows());
        for row in 0..batch.num_rows() {
            let cell = |name: &str| {
                batch
                    .column_by_name(name)
                    .map_or(Ok(None), |column| canonical::text(column, row))
            };
            verdicts.push(
                match self.layouts.values().next().filter(|_| !self.is_quarantine) {
                    Some(matchers) => {
                        let cells: Vec<_> = matchers
                            .columns
                            .iter()
                            .map(|matcher| cell(&matcher.column.name))
                            .collect::<Result<_, _>>()?;
                        let is_subject = |matcher: &ColumnMatcher| {
                            matcher.is_own() && matcher.column.role.identifier == SUBJECT
                        };
                        let is_null = |matcher: &ColumnMatcher, cell: &Option<String>| {
                            cell.is_none() && batch.column_by_name(&matcher.column.name).is_some()
                        };
                        let lacks_subject =
                            matchers.columns.iter().zip(&cells).any(|(matcher, cell)| {
                                is_subject(matcher) && is_null(matcher, cell)
                            });
                        matchers.classify(cells, lacks_subject, &mut self.observations)
                    }
                    None => {
                        let [scenario, stage, source, schemes, record] =
                            QUARANTINE_COLUMNS.map(cell);
                        let name = (
                            scenario?.unwrap_or_default(),
                            source?.or(stage?).unwrap_or_default(),
                        );
                        let cells = json_records(&record?.unwrap_or_default())
                            .ok()
                            .and_then(|records| records.into_iter().next())
                            .unwrap_or_default();

                        let verdict = self.classify_record(&name, &cells);
                        if verdict != RowOwnership::Own {
                            self.observe_schemes(&name, &cells, parse_schemes(schemes?)?);
                        }
                        verdict
                    }
                },
            );
        }

        for (field, column) in batch.schema_ref().fields().iter().zip(batch.columns()) {
            let others = verdicts
                .iter()
                .enumerate()
                .filter(|(_, verdict)| **verdict != RowOwnership::Own);
            let mut cells =
                others.filter_map(|(row, _)| canonical::text(column, row).ok().flatten());
            let name = field.name();
            if self.suspects(name) && cells.any(|text| self.is_untraceable(name, &text)) {
                self.observations
                    .untraceable
                    .insert(format!("the column `{name}`"));
            }
        }

        let rows =
            |wanted: RowOwnership| verdicts.iter().map(|verdict| *verdict == wanted).collect();
        Ok(RowMatches {
            own: rows(RowOwnership::Own),
            shared: rows(RowOwnership::Shared),
        })
    }
}

impl ColumnMatcher {
    fn is_own(&self) -> bool {
        self.column.role.mentioned_by.is_none()
    }

    /// Decrypts a cell if its column is encrypted. `None` if it was encrypted with another key.
    fn plain_text(&self, text: String) -> Option<String> {
        match (&self.key, &self.column.form.encrypted) {
            (
                Some(key),
                Some(EncryptionMask {
                    contract, field, ..
                }),
            ) => decrypt(std::slice::from_ref(key), contract, field, &text).ok(),
            _ => Some(text),
        }
    }

    /// The known identifiers that match a cell.
    fn find(&self, text: &str) -> &[KnownIdentifier] {
        let loosely = || {
            if self.column.ignores_formatting {
                self.texts.get(&text.trim().to_lowercase())
            } else {
                None
            }
        };
        self.texts
            .get(text)
            .or_else(loosely)
            .map_or(&[], Vec::as_slice)
    }
}

impl ColumnMatchers {
    /// Whether a cell of one of the [`SearchLayout::former_columns`] has its identifier.
    fn has_former(&self, column: &str, text: &str) -> bool {
        let matchers = self.former_columns.iter();
        matchers
            .filter(|matcher| matcher.column.name == column)
            .any(|matcher| {
                // Nothing rules out a cell that was encrypted with another key.
                let plain = matcher.plain_text(text.to_owned());
                plain.is_none_or(|plain| !matcher.find(&plain).is_empty())
            })
    }

    /// Determines who a row belongs to. `lacks_subject` is whether its subject field is null.
    fn classify(
        &self,
        cells: Vec<Option<String>>,
        lacks_subject: bool,
        observations: &mut MatchObservations,
    ) -> RowOwnership {
        let mut present = Vec::new();
        for (matcher, cell) in self.columns.iter().zip(cells) {
            let Some(text) = cell else { continue };
            let Some(text) = matcher.plain_text(text) else {
                observations.has_unreadable = true;
                continue;
            };
            let is_found = !matcher.find(&text).is_empty();
            present.push((matcher, text, is_found));
        }

        let own = || present.iter().filter(|(matcher, ..)| matcher.is_own());
        let found = || {
            own()
                .filter(|(.., is_found)| *is_found)
                .map(|(matcher, ..)| *matcher)
        };
        let Some(depth) = found().map(|matcher| matcher.depth).min() else {
            let mut mentions = present.iter().filter(|(.., is_found)| *is_found).peekable();
            let verdict = if mentions.peek().is_some() {
                RowOwnership::Shared
            } else {
                RowOwnership::Other
            };
            observations.mentioned_by.extend(
                mentions.filter_map(|(matcher, ..)| matcher.column.role.mentioned_by.clone()),
            );
            return verdict;
        };

        // The customer takes precedence over the order ID: orders can be transferred, and IDs
        // reused.
        let is_ambiguous = |(matcher, text, is_found): &(&ColumnMatcher, String, bool)| {
            matcher.depth < depth && !is_found
                || matcher.depth == depth
                    && matcher
                        .find(text)
                        .iter()
                        .any(|known| matcher.ambiguous.contains(known))
        };
        if depth > 1 && own().any(is_ambiguous) {
            let keys = own()
                .filter(|(matcher, ..)| matcher.column.is_from_same_row)
                .flat_map(|(matcher, text, _)| matcher.find(text));
            observations.ambiguous_keys.extend(keys.cloned());
            return RowOwnership::Shared;
        }

        let differs = |identifier: usize| {
            own().any(|(matcher, _, is_found)| {
                !is_found && matcher.column.role.identifier == identifier
            })
        };
        if !self.layout.others.is_empty()
            || found().any(|matcher| differs(matcher.column.role.identifier))
        {
            observations
                .others
                .extend(self.layout.others.iter().cloned());
            return RowOwnership::Shared;
        }

        // A join can combine the subject's row with another person's.
        if let Some(contract) = self
            .layout
            .joined
            .as_ref()
            .filter(|_| own().any(|(.., is_found)| !is_found))
        {
            observations.others.insert(contract.clone());
            return RowOwnership::Shared;
        }

        observations.has_other_subject |= depth == 1
            && (lacks_subject || differs(SUBJECT))
            && own().all(|(matcher, ..)| matcher.column.is_from_same_row);
        // Owning an order does not make the rows that it references the subject's own.
        for (matcher, text, _) in own().filter(|(matcher, text, _)| {
            matcher.column.is_from_same_row && matcher.depth >= depth && !text.trim().is_empty()
        }) {
            // The row may predate the most recent masks on its column.
            let mut keyed = matcher.column.form.keyed.clone();
            while keyed
                .pop_if(|last| !looks_masked(text.as_bytes(), last.mask == Mask::Hash))
                .is_some()
            {}
            observations.learned.insert(KnownIdentifier {
                identifier: matcher.column.role.identifier,
                keyed,
                text: text.clone(),
            });
        }

        RowOwnership::Own
    }
}
