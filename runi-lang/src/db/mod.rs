//! The salsa database: its inputs, and the queries that check files incrementally.
//!
//! ```text
//! File { text LOW } ──► model ──► summary, flows ─┐ compared by the workspace; only a difference makes a new
//!                         │                       ▼ World { index, datasets, environment, herds }
//!                         └────► check ◄───────── contract(name), steps(name), datasets(key)
//! ```
//!
//! A query about one file reads contracts and steps only through `contract(name)` and `steps(name)`. These
//! read the index, which contains summaries. An edit of a body therefore re-runs `model`, `summary`
//! and `check` of its own file only, and an edit of a signature also re-runs the checks of the
//! files that looked up that name. So does an edit of a reusable step that changes its [`flows`].
//! Diagnostics are part of the values.
//!
//! A source that refers to a sink reads `datasets(key)`. The workspace infers these entries before
//! the checks, so no query depends on another file's check, and a cycle of scenarios is not a cycle
//! of queries.

mod lookup;
mod stats;

pub use lookup::LookupDependency;
pub use stats::QueryCounts;

use crate::check::{
    CheckedFeature, ContractEntry, DatasetEntry, DatasetKey, StepEntry, StepFlows, check_contract,
    check_feature, step_flows,
};
use crate::lower::{FileItems, LoweredFile, read_model};
use crate::syntax::FileKind;
use crate::workspace::index::{ExportNamespace, WorkspaceIndex};
use crate::workspace::summary::FileSummary;
use crate::workspace::{DatasetIndex, Environment, Herd};
use runi_model::diagnostic::Diagnostic;
use runi_model::diagnostics::syntax::{UNCLOSED_BRACKET, UNCLOSED_QUOTE};
use runi_model::diagnostics::types::SQL_SYNTAX;
use runi_model::lock;
use runi_model::sql::SqlEngine;
use salsa::{Durability, Setter};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

/// Herds by name.
pub type HerdsByName = BTreeMap<String, Arc<Herd>>;

#[salsa::input(debug)]
pub struct FileInput {
    /// Relative to the root. Never changes.
    pub path: Arc<str>,
    /// Never changes.
    #[returns(copy)]
    pub kind: FileKind,
    pub text: Arc<str>,
}

/// The inputs that all files share.
#[salsa::input(singleton)]
pub struct WorkspaceInput {
    /// The exported names and the summaries of their files.
    pub index: Arc<WorkspaceIndex>,
    /// The sinks that sources refer to.
    pub dataset_index: Arc<DatasetIndex>,
    pub environment: Arc<Environment>,
    pub herds: Arc<HerdsByName>,
}

#[salsa::interned]
struct InternedName<'db> {
    text: String,
}

#[salsa::interned]
struct InternedKey<'db> {
    key: DatasetKey,
}

/// The context of the queries.
#[salsa::db]
pub trait Db: salsa::Database {
    /// Types SQL. `None` until the first check needs it.
    fn engine(&self) -> Option<&dyn SqlEngine>;
    fn counters(&self) -> &Mutex<QueryCounts>;
}

#[salsa::db]
#[derive(Clone, Default)]
pub struct CompilerDatabase {
    storage: salsa::Storage<Self>,
    engine: Arc<OnceLock<Arc<dyn SqlEngine>>>,
    /// Shared by its clones.
    counters: Arc<Mutex<QueryCounts>>,
}

#[salsa::db]
impl salsa::Database for CompilerDatabase {}

#[salsa::db]
impl Db for CompilerDatabase {
    fn engine(&self) -> Option<&dyn SqlEngine> {
        self.engine.get().map(AsRef::as_ref)
    }

    fn counters(&self) -> &Mutex<QueryCounts> {
        &self.counters
    }
}

impl std::fmt::Debug for CompilerDatabase {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database")
            .field("counts", &self.counts())
            .finish_non_exhaustive()
    }
}

impl CompilerDatabase {
    /// Returns the engine. `make` creates it on the first call.
    pub fn engine_or(&self, make: impl FnOnce() -> Arc<dyn SqlEngine>) -> Arc<dyn SqlEngine> {
        Arc::clone(self.engine.get_or_init(make))
    }

    /// How often each query ran so far.
    #[must_use]
    pub fn counts(&self) -> QueryCounts {
        *lock(&self.counters)
    }
}

/// The model of a file. Salsa does not compare it, because nearly every edit changes it;
/// [`summary`] is compared instead.
#[salsa::tracked(no_eq)]
pub fn model(db: &dyn Db, file: FileInput) -> Arc<LoweredFile> {
    lock(db.counters()).parsed += 1;
    Arc::new(read_model(file.path(db), file.kind(db), file.text(db)))
}

/// The part of a file that other files can see.
#[salsa::tracked]
pub fn summary(db: &dyn Db, file: FileInput) -> Arc<FileSummary> {
    lock(db.counters()).summarised += 1;
    Arc::new(match &model(db, file).items {
        FileItems::Contracts(contracts) => FileSummary::of_contracts(contracts),
        FileItems::Feature(feature) => FileSummary::of_feature(file.path(db), feature),
    })
}

/// The result of checking one file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FileCheck {
    /// Locations in other files are given as names of items.
    pub checked: CheckedFeature,
    /// Everything in other files that the result depends on, sorted.
    pub dependencies: Vec<LookupDependency>,
}

/// Checks one file. Without an engine, the result contains only the problems of parsing and
/// lowering.
#[salsa::tracked]
pub fn check(db: &dyn Db, file: FileInput) -> Arc<FileCheck> {
    lock(db.counters()).checked += 1;
    let path: &str = file.path(db);
    let model = model(db, file);

    let Some(engine) = db.engine() else {
        let checked = CheckedFeature {
            diagnostics: model.diagnostics.clone(),
            ..CheckedFeature::default()
        };
        return Arc::new(FileCheck {
            checked,
            dependencies: Vec::new(),
        });
    };

    let lookup = lookup::DbLookup::new(db);
    let mut checked = match &model.items {
        FileItems::Contracts(contracts) => CheckedFeature {
            diagnostics: check_contract(path, contracts, &lookup, engine),
            ..CheckedFeature::default()
        },
        FileItems::Feature(feature) => check_feature(path, feature, &lookup, engine),
    };

    checked
        .diagnostics
        .retain(|found| !follows_from_unclosed(found, &model.diagnostics, file.text(db)));
    checked
        .diagnostics
        .extend(model.diagnostics.iter().cloned());

    Arc::new(FileCheck {
        checked,
        dependencies: lookup.into_dependencies(),
    })
}

/// How the outputs of the reusable steps of a file depend on what they read. Empty without an
/// engine.
#[salsa::tracked]
pub fn flows(db: &dyn Db, file: FileInput) -> Vec<Arc<StepFlows>> {
    let (FileItems::Feature(feature), Some(engine)) = (&model(db, file).items, db.engine()) else {
        return Vec::new();
    };
    let lookup = lookup::DbLookup::new(db);
    step_flows(file.path(db), feature, &lookup, engine)
        .into_iter()
        .map(Arc::new)
        .collect()
}

/// Whether an SQL syntax error follows from an unclosed quote or bracket above it in the same body,
/// which the parser has reported.
fn follows_from_unclosed(error: &Diagnostic, reported: &[Diagnostic], text: &str) -> bool {
    let start = |diagnostic: &Diagnostic| {
        diagnostic
            .span
            .text_range()
            .map(|range| usize::from(range.start()))
    };
    let Some(error_start) = start(error).filter(|_| error.code == SQL_SYNTAX.id) else {
        return false;
    };
    reported
        .iter()
        .filter(|cause| cause.code == UNCLOSED_QUOTE.id || cause.code == UNCLOSED_BRACKET.id)
        .filter_map(|cause| text.get(start(cause)?..error_start))
        // A tag at the beginning of a line begins another body.
        .any(|between| {
            between
                .lines()
                .skip(1)
                .all(|line| !line.trim_start().starts_with('@'))
        })
}

/// The contract with this name; if there are several, the first by path.
#[salsa::tracked]
fn contract<'db>(db: &'db dyn Db, name: InternedName<'db>) -> Option<ContractEntry> {
    WorkspaceInput::get(db).index(db).contract(name.text(db))
}

/// The reusable steps with this name, by path and order in the file.
#[salsa::tracked]
fn steps<'db>(db: &'db dyn Db, name: InternedName<'db>) -> Vec<Arc<StepEntry>> {
    WorkspaceInput::get(db).index(db).steps(name.text(db))
}

/// The sinks with this name or path, by path and order in the file.
#[salsa::tracked]
fn datasets<'db>(db: &'db dyn Db, key: InternedKey<'db>) -> Vec<Arc<DatasetEntry>> {
    WorkspaceInput::get(db).dataset_index(db).get(key.key(db))
}

#[salsa::tracked]
fn dataset_names(db: &dyn Db) -> Vec<String> {
    WorkspaceInput::get(db).dataset_index(db).names()
}

#[salsa::tracked]
fn contract_names(db: &dyn Db) -> Vec<String> {
    WorkspaceInput::get(db)
        .index(db)
        .names(ExportNamespace::Contract)
}

#[salsa::tracked]
fn step_names(db: &dyn Db) -> Vec<String> {
    WorkspaceInput::get(db)
        .index(db)
        .names(ExportNamespace::Step)
}

/// Creates or updates the shared inputs. Equal values are not set, because salsa counts every set
/// as a change.
pub fn set_world(
    db: &mut CompilerDatabase,
    index: &Arc<WorkspaceIndex>,
    dataset_index: &Arc<DatasetIndex>,
    environment: &Arc<Environment>,
    herds: &Arc<HerdsByName>,
) {
    let Some(world) = WorkspaceInput::try_get(db) else {
        let _ = WorkspaceInput::builder(
            Arc::clone(index),
            Arc::clone(dataset_index),
            Arc::clone(environment),
            Arc::clone(herds),
        )
        .durability(Durability::MEDIUM)
        .new(db);
        return;
    };

    if !Arc::ptr_eq(world.index(db), index) {
        world
            .set_index(db)
            .with_durability(Durability::MEDIUM)
            .to(Arc::clone(index));
    }
    if !Arc::ptr_eq(world.dataset_index(db), dataset_index) {
        world
            .set_dataset_index(db)
            .with_durability(Durability::MEDIUM)
            .to(Arc::clone(dataset_index));
    }
    if world.environment(db) != environment {
        world
            .set_environment(db)
            .with_durability(Durability::MEDIUM)
            .to(Arc::clone(environment));
    }
    if world.herds(db) != herds {
        world
            .set_herds(db)
            .with_durability(Durability::MEDIUM)
            .to(Arc::clone(herds));
    }
}

#[must_use]
pub fn add_file(
    db: &CompilerDatabase,
    path: &Arc<str>,
    kind: FileKind,
    text: Arc<str>,
) -> FileInput {
    FileInput::builder(Arc::clone(path), kind, text)
        .path_durability(Durability::NEVER_CHANGE)
        .kind_durability(Durability::NEVER_CHANGE)
        .text_durability(Durability::LOW)
        .new(db)
}

/// Replaces the text of a file if it is different.
pub fn set_text(db: &mut CompilerDatabase, file: FileInput, text: Arc<str>) {
    if *file.text(db) != text {
        file.set_text(db).to(text);
    }
}
