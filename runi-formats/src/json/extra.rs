//! Finds keys that are not in the contract, in every record of a file.
//!
//! The first records of a file determine its drift before the run. This finds the keys that occur
//! later.

use crate::struct_drift::{field_type, has_struct, visit_json};
use crate::text::RecordRejection;
use runi_io::cell::CellSpan;
use runi_io::redaction::HIDDEN;
use runi_io::source::SchemaDrift;
use runi_io::source::drift::MAX_NAMED;
use runi_model::contract::{Contract, OnFail};
use runi_model::ir::MetadataColumn;
use runi_model::types::DataType;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The unknown keys of one file.
#[derive(Debug)]
pub(crate) struct ExtraKeys {
    contract: String,
    is_allowed: bool,
    /// Whether the names may be sensitive values.
    hides_names: bool,
    /// The index, name and type of the fields whose structs must not have unknown keys. Checking them
    /// takes a second scan, so this is empty if such keys are allowed.
    strict_structs: Vec<(usize, String, DataType)>,
    found: Mutex<BTreeSet<String>>,
    /// Whether no more names are stored. Some data sets use values as keys, so there can be any
    /// number of them.
    is_full: AtomicBool,
}

impl ExtraKeys {
    pub(crate) fn new(contract: &Contract) -> Self {
        let is_allowed = contract.drift.extra != OnFail::Fail;
        let strict_structs = contract
            .fields
            .iter()
            .enumerate()
            .filter(|(_, field)| !is_allowed && has_struct(&field.ty))
            .map(|(index, field)| (index, field.name.clone(), field.ty.clone()))
            .collect();

        Self {
            contract: contract.name.clone(),
            is_allowed,
            strict_structs,
            hides_names: !contract.sensitive_fields().is_empty(),
            found: Mutex::default(),
            is_full: AtomicBool::new(false),
        }
    }

    /// A copy that has not found any key.
    pub(crate) fn without_names(&self) -> Self {
        Self {
            contract: self.contract.clone(),
            is_allowed: self.is_allowed,
            strict_structs: self.strict_structs.clone(),
            hides_names: self.hides_names,
            found: Mutex::default(),
            is_full: AtomicBool::new(false),
        }
    }

    /// Whether unknown names may be sensitive values.
    pub(crate) fn hides_names(&self) -> bool {
        self.hides_names
    }

    /// Stores the unknown keys of a record.
    ///
    /// # Errors
    /// When the contract does not allow them.
    pub(crate) fn report<'k>(
        &self,
        keys: impl Iterator<Item = Cow<'k, [u8]>>,
    ) -> Result<(), RecordRejection> {
        let mut keys = keys
            .filter(|key| !str::from_utf8(key).is_ok_and(MetadataColumn::is_reserved))
            .peekable();
        if keys.peek().is_none() {
            return Ok(());
        }

        let shown = |key: Cow<'_, [u8]>| match self.hides_names {
            true => HIDDEN.to_owned(),
            false => String::from_utf8_lossy(&key).into_owned(),
        };
        if !self.is_allowed {
            let column = keys.next().map(shown).unwrap_or_default();
            return Err(RecordRejection::Drift {
                contract: self.contract.clone(),
                drift: SchemaDrift::Extra { column },
            });
        }

        self.add_names(keys.map(shown));
        Ok(())
    }

    /// Stores `names`, which must already be hidden if they may be sensitive.
    pub(crate) fn add_names(&self, names: impl Iterator<Item = String>) {
        if !self.is_full.load(Relaxed) {
            let mut found = runi_model::lock(&self.found);
            found.extend(names.take(MAX_NAMED));
            self.is_full
                .store(self.hides_names || found.len() >= MAX_NAMED, Relaxed);
        }
    }

    /// Checks the keys of the structs in the `cells` of a record.
    ///
    /// # Errors
    /// When one is unknown, and the contract does not allow this.
    pub(crate) fn check_structs(
        &self,
        cells: &[CellSpan],
        data: &[u8],
    ) -> Result<(), RecordRejection> {
        let mut unknown = None;
        for (index, column, ty) in &self.strict_structs {
            let value = cells.get(*index).copied().unwrap_or(CellSpan::NULL);
            visit_json(column, ty, value, data, &mut |path, fields, name| {
                if unknown.is_none() && field_type(fields, name).is_none() {
                    let name = if self.hides_names { HIDDEN } else { name };
                    unknown = Some(format!("{path}.{name}"));
                }
            });
        }

        match unknown {
            Some(column) => Err(RecordRejection::Drift {
                contract: self.contract.clone(),
                drift: SchemaDrift::Extra { column },
            }),
            None => Ok(()),
        }
    }

    pub(crate) fn names(&self) -> Vec<String> {
        let found = runi_model::lock(&self.found);
        found.iter().take(MAX_NAMED).cloned().collect()
    }

    pub(crate) fn drift(&self) -> Vec<SchemaDrift> {
        let names = self.names().into_iter();
        names.map(|column| SchemaDrift::Extra { column }).collect()
    }
}
