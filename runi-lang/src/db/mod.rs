//! The salsa database: its inputs, and the queries that check files incrementally.
//!
//! ```text
//! File { text LOW } ──► model ──► summary, flows ─┐ compared by the workspace; only a difference makes a new
//!                         │                       ▼ World { index MEDIUM, environment, herds }
//!                         └────► check ◄───────── contract(name), steps(name)
//! ```
//!
//! A query about one file reads other files only through `contract(name)` and `steps(name)`. These read the index, which contains
//! summaries. An edit of a body therefore re-runs `model`, `summary` and `check` of its own file only, and an edit of a signature
//! also re-runs the checks of the files that looked up that name. So does an edit of a reusable step that changes its [`flows`]. Diagnostics are part of the values.

mod lookup;
mod stats;

pub use lookup::Dependency;
pub use stats::Counts;

use crate::check::{
    Checked, ContractEntry, StepEntry, StepFlows, check_contract, check_feature, step_flows,
};
use crate::lower::{Items, Model, read_model};
use crate::syntax::FileKind;
use crate::workspace::index::{Index, Space};
use crate::workspace::summary::Summary;
use crate::workspace::{Environment, Herd};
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
pub type Herds = BTreeMap<String, Arc<Herd>>;

#[salsa::input(debug)]
pub struct File {
    /// Relative to the root. Never changes.
    pub path: Arc<str>,
    /// Never changes.
    #[returns(copy)]
    pub kind: FileKind,
    pub text: Arc<str>,
}

/// The inputs that all files share.
#[salsa::input(singleton)]
pub struct World {
    /// The exported names and the summaries of their files.
    pub index: Arc<Index>,
    pub environment: Arc<Environment>,
    pub herds: Arc<Herds>,
}

#[salsa::interned]
struct Name<'db> {
    text: String,
}

/// The context of the queries.
#[salsa::db]
pub trait Db: salsa::Database {
    /// Types SQL. `None` until the first check needs it.
    fn engine(&self) -> Option<&dyn SqlEngine>;
    fn counters(&self) -> &Mutex<Counts>;
}

#[salsa::db]
#[derive(Clone, Default)]
pub struct Database {
    storage: salsa::Storage<Self>,
    engine: Arc<OnceLock<Arc<dyn SqlEngine>>>,
    /// Shared by its clones.
    counters: Arc<Mutex<Counts>>,
}

#[salsa::db]
impl salsa::Database for Database {}

#[salsa::db]
impl Db for Database {
    fn engine(&self) -> Option<&dyn SqlEngine> {
        self.engine.get().map(AsRef::as_ref)
    }

    fn counters(&self) -> &Mutex<Counts> {
        &self.counters
    }
}

impl std::fmt::Debug for Database {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Database")
            .field("counts", &self.counts())
            .finish_non_exhaustive()
    }
}

impl Database {
    /// Returns the engine. `make` creates it on the first call.
    pub fn engine_or(&self, make: impl FnOnce() -> Arc<dyn SqlEngine>) -> Arc<dyn SqlEngine> {
        Arc::clone(self.engine.get_or_init(make))
    }

    /// How often each query ran so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        *lock(&self.counters)
    }
}

/// The model of a file. Salsa does not compare it, because nearly every edit changes it; [`summary`] is compared instead.
#[salsa::tracked(no_eq)]
pub fn model(db: &dyn Db, file: File) -> Arc<Model> {
    lock(db.counters()).parsed += 1;
    Arc::new(read_model(file.path(db), file.kind(db), file.text(db)))
}

/// The part of a file that other files can see.
#[salsa::tracked]
pub fn summary(db: &dyn Db, file: File) -> Arc<Summary> {
    lock(db.counters()).summarised += 1;
    Arc::new(match &model(db, file).items {
        Items::Contracts(contracts) => Summary::of_contracts(contracts),
        Items::Feature(feature) => Summary::of_feature(file.path(db), feature),
    })
}

/// The result of checking one file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FileCheck {
    /// Places in other files are given as names of items.
    pub checked: Checked,
    /// Everything in other files that the result depends on, sorted.
    pub dependencies: Vec<Dependency>,
}

/// Checks one file. Without an engine, the result contains only the problems of parsing and lowering.
#[salsa::tracked]
pub fn check(db: &dyn Db, file: File) -> Arc<FileCheck> {
    lock(db.counters()).checked += 1;
    let path: &str = file.path(db);
    let model = model(db, file);
    let Some(engine) = db.engine() else {
        let checked = Checked {
            diagnostics: model.diagnostics.clone(),
            ..Checked::default()
        };
        return Arc::new(FileCheck {
            checked,
            dependencies: Vec::new(),
        });
    };
    let lookup = lookup::DbLookup::new(db);
    let mut checked = match &model.items {
        Items::Contracts(contracts) => Checked {
            diagnostics: check_contract(path, contracts, &lookup, engine),
            ..Checked::default()
        },
        Items::Feature(feature) => check_feature(path, feature, &lookup, engine),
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

/// How the outputs of the reusable steps of a file depend on what they read. Empty without an engine.
#[salsa::tracked]
pub fn flows(db: &dyn Db, file: File) -> Vec<Arc<StepFlows>> {
    let (Items::Feature(feature), Some(engine)) = (&model(db, file).items, db.engine()) else {
        return Vec::new();
    };
    let lookup = lookup::DbLookup::new(db);
    step_flows(file.path(db), feature, &lookup, engine)
        .into_iter()
        .map(Arc::new)
        .collect()
}

/// Whether an SQL syntax error follows from an unclosed quote or bracket above it in the same body, which the parser has reported.
fn follows_from_unclosed(error: &Diagnostic, reported: &[Diagnostic], text: &str) -> bool {
    let start = |diagnostic: &Diagnostic| {
        diagnostic
            .place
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
fn contract<'db>(db: &'db dyn Db, name: Name<'db>) -> Option<ContractEntry> {
    World::get(db).index(db).contract(name.text(db))
}

/// The reusable steps with this name, by path and order in the file.
#[salsa::tracked]
fn steps<'db>(db: &'db dyn Db, name: Name<'db>) -> Vec<Arc<StepEntry>> {
    World::get(db).index(db).steps(name.text(db))
}

#[salsa::tracked]
fn contract_names(db: &dyn Db) -> Vec<String> {
    World::get(db).index(db).names(Space::Contract)
}

#[salsa::tracked]
fn step_names(db: &dyn Db) -> Vec<String> {
    World::get(db).index(db).names(Space::Step)
}

/// Creates or updates the shared inputs. Equal values are not set, because salsa counts every set as a change.
pub fn set_world(
    db: &mut Database,
    index: &Arc<Index>,
    environment: &Arc<Environment>,
    herds: &Arc<Herds>,
) {
    let Some(world) = World::try_get(db) else {
        let _ = World::builder(
            Arc::clone(index),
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
pub fn add_file(db: &Database, path: &Arc<str>, kind: FileKind, text: Arc<str>) -> File {
    File::builder(Arc::clone(path), kind, text)
        .path_durability(Durability::NEVER_CHANGE)
        .kind_durability(Durability::NEVER_CHANGE)
        .text_durability(Durability::LOW)
        .new(db)
}

/// Replaces the text of a file if it is different.
pub fn set_text(db: &mut Database, file: File, text: Arc<str>) {
    if *file.text(db) != text {
        file.set_text(db).to(text);
    }
}
