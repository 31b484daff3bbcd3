//! Decides for each row whether it is the person's.

use super::datasets::EncryptionMask;
use super::person::{DataSubject, KnownIdentifier, canonical_text};
use super::report::ErasureTargetKind;
use super::roles::SUBJECT;
use super::targets::{ErasureTarget, SearchLayout, SearchedColumn};
use crate::error::EngineError;
use crate::mask::{EncryptionKey, decrypt, looks_masked};
use crate::run::RunOptions;
use arrow::array::RecordBatch;
use runi_formats::plain::json_records;
use runi_io::connector::{ErasureFilter, RowMatches};
use runi_io::redaction::HIDDEN;
use runi_io::secret::existing_key;
use runi_io::{StorageError, canonical};
use runi_model::contract::Mask;
use runi_model::types::DataType;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The columns of a quarantine that tell whose a record is.
const OF_QUARANTINES: [&str; 4] = ["scenario", "stage", "source", "record"];

/// Finds the rows of a person in one target.
pub struct SubjectMatcher {
    layouts: BTreeMap<(String, String), ColumnMatchers>,
    is_quarantine: bool,
    /// The texts that are searched in records which could not be read, in lower case.
    in_raw_text: Vec<String>,
    /// The name of the subject's field, and its values.
    in_field: (String, Vec<String>),
    interrupt: Arc<AtomicBool>,
    pub(super) seen: MatchObservations,
}

/// What a matcher has noticed in the rows.
#[derive(Default)]
pub(super) struct MatchObservations {
    /// Further values in the person's rows.
    pub(super) learned: HashSet<KnownIdentifier>,
    /// Known keys that are in rows which may be of somebody else.
    pub(super) doubted: HashSet<KnownIdentifier>,
    /// The contracts of rows that only mention the person.
    pub(super) mentioned_by: BTreeSet<String>,
    /// The contracts that the person's rows are joined with.
    pub(super) others: BTreeSet<String>,
    /// Whether a row has a key of the person, but another value, or none, in the field of the
    /// subject.
    pub(super) has_stranger: bool,
    /// Whether a cell was encrypted with another key.
    pub(super) has_unreadable: bool,
    /// The columns and stages with the person that the scenarios do not have any more, as phrases.
    pub(super) outdated: BTreeSet<String>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RowOwnership {
    Own,
    Shared,
    Other,
}

struct ColumnMatchers {
    layout: SearchLayout,
    tests: Vec<ColumnMatcher>,
}

struct ColumnMatcher {
    column: SearchedColumn,
    ty: DataType,
    depth: usize,
    texts: HashMap<String, Vec<KnownIdentifier>>,
    doubtful: HashSet<KnownIdentifier>,
    key: Option<EncryptionKey>,
}

impl SubjectMatcher {
    /// # Errors
    /// When the key of a mask is missing.
    pub(super) fn new(
        target: &ErasureTarget<'_>,
        person: &DataSubject<'_>,
        options: &RunOptions,
    ) -> Result<Self, EngineError> {
        let test = |column: &SearchedColumn| {
            let identifier = person.identifiers.get(column.role.identifier);
            let (ty, depth) = identifier.map_or((DataType::String, 0), |identifier| {
                (identifier.ty.clone(), identifier.depth)
            });
            let key = column
                .form
                .encrypted
                .as_ref()
                .map(|encrypted| existing_key(&encrypted.key, &options.secrets, &options.root));
            let key = key.transpose()?.map(|secret| EncryptionKey::new(&secret));
            let (texts, doubtful) = (person.texts_in(column, options)?, person.doubtful.clone());
            Ok(ColumnMatcher {
                column: column.clone(),
                ty,
                depth,
                texts,
                doubtful,
                key,
            })
        };

        let mut layouts = BTreeMap::new();
        for (name, layout) in &target.layouts {
            let tests = layout
                .columns
                .iter()
                .map(test)
                .collect::<Result<_, EngineError>>()?;
            layouts.insert(
                name.clone(),
                ColumnMatchers {
                    layout: layout.clone(),
                    tests,
                },
            );
        }

        // Any other value, such as a number, could also be in another cell.
        let is_email = person
            .identifiers
            .get(SUBJECT)
            .is_some_and(|subject| subject.is_email);
        let in_raw_text = person
            .values(SUBJECT)
            .filter(|_| is_email)
            .map(|known| known.text.trim().to_lowercase())
            .collect();

        let is_quarantine = target.report.kind == ErasureTargetKind::Quarantine;
        let field = person
            .identifiers
            .get(SUBJECT)
            .and_then(|subject| subject.name.rsplit('.').next())
            .unwrap_or_default();
        let in_field = (
            field.to_owned(),
            person
                .values(SUBJECT)
                .map(|known| known.text.clone())
                .collect(),
        );

        Ok(Self {
            layouts,
            is_quarantine,
            in_raw_text,
            in_field,
            interrupt: Arc::clone(&options.interrupt),
            seen: MatchObservations::default(),
        })
    }

    fn judge_record(&mut self, name: &(String, String), record: &str) -> RowOwnership {
        let cells = json_records(record)
            .ok()
            .and_then(|records| records.into_iter().next())
            .unwrap_or_default();
        let judge = |tests: &ColumnMatchers, seen: &mut MatchObservations| {
            let cell = |test: &ColumnMatcher| {
                let text = cells
                    .iter()
                    .find(|(name, _)| *name == test.column.name)?
                    .1
                    .clone()
                    .filter(|text| text != HIDDEN)?;
                if test.key.is_none() && test.column.form.keyed.is_empty() {
                    canonical_text(&test.ty, &text)
                } else {
                    Some(text)
                }
            };
            tests.judge(tests.tests.iter().map(cell).collect(), false, seen)
        };

        let verdict = self
            .layouts
            .get(name)
            .map_or(RowOwnership::Other, |tests| judge(tests, &mut self.seen));
        // The stage may have another name now.
        let mut alike = self
            .layouts
            .iter()
            .filter(|((scenario, _), _)| *scenario == name.0);
        if !self.layouts.contains_key(name)
            && alike.any(|(_, tests)| {
                judge(tests, &mut MatchObservations::default()) != RowOwnership::Other
            })
        {
            self.seen
                .outdated
                .insert(format!("the records of `{}` in `{}`", name.1, name.0));
        }

        // In an invalid record, the address may be in any cell.
        let has_address = || {
            cells
                .iter()
                .filter_map(|(_, text)| text.as_deref())
                .any(|text| self.has_address(text))
        };

        match (verdict, cells.as_slice()) {
            (RowOwnership::Other, [(name, _)]) if name == "raw" && has_address() => {
                RowOwnership::Own
            }
            (RowOwnership::Other, _) if has_address() => RowOwnership::Shared,
            _ => verdict,
        }
    }

    /// `joann@example.com` is not `ann@example.com`.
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
            .flat_map(|tests| &tests.tests)
            .map(|test| &test.column.name)
            .collect()
    }

    fn needs(&self, name: &str) -> bool {
        let mut tests = self.layouts.values().flat_map(|tests| &tests.tests);
        if self.is_quarantine {
            OF_QUARANTINES.contains(&name)
        } else {
            tests.any(|test| test.column.name == name)
        }
    }

    fn suspects(&self, name: &str) -> bool {
        let may_have = !self.in_raw_text.is_empty() || self.in_field.0 == name;
        may_have
            && !self.is_quarantine
            && self
                .layouts
                .values()
                .all(|tests| !tests.layout.explained.contains(name))
    }

    fn match_rows(&mut self, batch: &RecordBatch) -> Result<RowMatches, StorageError> {
        if self.interrupt.load(Relaxed) {
            return Err(StorageError::Interrupted);
        }

        let mut verdicts = Vec::with_capacity(batch.num_rows());
        for row in 0..batch.num_rows() {
            let cell = |name: &str| {
                batch
                    .column_by_name(name)
                    .map_or(Ok(None), |column| canonical::text(column, row))
            };
            verdicts.push(
                match self.layouts.values().next().filter(|_| !self.is_quarantine) {
                    Some(tests) => {
                        let cells: Vec<_> = tests
                            .tests
                            .iter()
                            .map(|test| cell(&test.column.name))
                            .collect::<Result<_, _>>()?;
                        let is_subject = |test: &ColumnMatcher| {
                            test.is_own() && test.column.role.identifier == SUBJECT
                        };
                        let is_null = |test: &ColumnMatcher, cell: &Option<String>| {
                            cell.is_none() && batch.column_by_name(&test.column.name).is_some()
                        };
                        let lacks_subject = tests
                            .tests
                            .iter()
                            .zip(&cells)
                            .any(|(test, cell)| is_subject(test) && is_null(test, cell));
                        tests.judge(cells, lacks_subject, &mut self.seen)
                    }
                    None => {
                        let [scenario, stage, source, record] = OF_QUARANTINES.map(cell);
                        let name = (
                            scenario?.unwrap_or_default(),
                            source?.or(stage?).unwrap_or_default(),
                        );
                        self.judge_record(&name, &record?.unwrap_or_default())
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
            if self.suspects(field.name())
                && cells.any(|text| {
                    self.in_field.1.contains(&text)
                        || self.in_raw_text.contains(&text.trim().to_lowercase())
                })
            {
                self.seen
                    .outdated
                    .insert(format!("the column `{}`", field.name()));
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

    /// The known values that a cell stands for.
    fn find(&self, text: &str) -> &[KnownIdentifier] {
        let loosely = || {
            if self.column.is_loose {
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
    /// `lacks_subject` is whether the row has null in the field of the subject.
    fn judge(
        &self,
        cells: Vec<Option<String>>,
        lacks_subject: bool,
        seen: &mut MatchObservations,
    ) -> RowOwnership {
        let mut present = Vec::new();
        for (test, cell) in self.tests.iter().zip(cells) {
            let Some(mut text) = cell else { continue };
            if let (
                Some(key),
                Some(EncryptionMask {
                    contract, field, ..
                }),
            ) = (&test.key, &test.column.form.encrypted)
            {
                let Ok(plain) = decrypt(std::slice::from_ref(key), contract, field, &text) else {
                    seen.has_unreadable = true;
                    continue;
                };
                text = plain;
            }
            let is_found = !test.find(&text).is_empty();
            present.push((test, text, is_found));
        }

        let own = || present.iter().filter(|(test, ..)| test.is_own());
        let found = || {
            own()
                .filter(|(.., is_found)| *is_found)
                .map(|(test, ..)| *test)
        };
        let Some(depth) = found().map(|test| test.depth).min() else {
            let mut mentions = present.iter().filter(|(.., is_found)| *is_found).peekable();
            let verdict = if mentions.peek().is_some() {
                RowOwnership::Shared
            } else {
                RowOwnership::Other
            };
            seen.mentioned_by
                .extend(mentions.filter_map(|(test, ..)| test.column.role.mentioned_by.clone()));
            return verdict;
        };

        // The number of an order does not outweigh its customer: the order can change hands, and
        // the number can be used again.
        let is_doubted = |(test, text, is_found): &(&ColumnMatcher, String, bool)| {
            test.depth < depth && !is_found
                || test.depth == depth
                    && test
                        .find(text)
                        .iter()
                        .any(|known| test.doubtful.contains(known))
        };
        if depth > 1 && own().any(is_doubted) {
            let keys = own()
                .filter(|(test, ..)| test.column.is_reliable)
                .flat_map(|(test, text, _)| test.find(text));
            seen.doubted.extend(keys.cloned());
            return RowOwnership::Shared;
        }

        let differs = |identifier: usize| {
            own().any(|(test, _, is_found)| !is_found && test.column.role.identifier == identifier)
        };
        if !self.layout.others.is_empty()
            || found().any(|test| differs(test.column.role.identifier))
        {
            seen.others.extend(self.layout.others.iter().cloned());
            return RowOwnership::Shared;
        }

        // A join can put the person beside a row of somebody else.
        if let Some(contract) = self
            .layout
            .joined
            .as_ref()
            .filter(|_| own().any(|(.., is_found)| !is_found))
        {
            seen.others.insert(contract.clone());
            return RowOwnership::Shared;
        }

        seen.has_stranger |= depth == 1
            && (lacks_subject || differs(SUBJECT))
            && own().all(|(test, ..)| test.column.is_reliable);
        // An order of the person does not make its other references theirs.
        for (test, text, _) in own().filter(|(test, text, _)| {
            test.column.is_reliable && test.depth >= depth && !text.trim().is_empty()
        }) {
            // The row may be older than the last masks of its column.
            let mut keyed = test.column.form.keyed.clone();
            while keyed
                .pop_if(|last| !looks_masked(text.as_bytes(), last.mask == Mask::Hash))
                .is_some()
            {}
            seen.learned.insert(KnownIdentifier {
                identifier: test.column.role.identifier,
                keyed,
                text: text.clone(),
            });
        }

        RowOwnership::Own
    }
}
