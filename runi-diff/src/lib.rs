//! Compares two versions of a workspace and reports what the changes break downstream.
//!
//! A [`DiffRequest`] names two versions, which are read from git without a checkout. [`compare()`]
//! finds their semantic differences, classifies each by a rule in [`runi_model::compatibility`],
//! and traces it to the affected scenarios. [`render`] formats the resulting [`WorkspaceDiff`].
//!
//! # Example
//!
//! Adding an optional field does not break consumers, but removing it does:
//!
//! ```
//! use runi_diff::contract::compare;
//! use runi_sql::DataFusionEngine;
//! use runi_model::compatibility::CompatibilityVerdict;
//! use runi_model::contract::{Contract, Field};
//! use runi_model::sql::SqlEngine;
//! use runi_model::types::DataType;
//! use std::sync::Arc;
//!
//! let mut old = Contract::new("Trade");
//! old.fields.push(Field::new("id", DataType::Int64));
//! let mut new = old.clone();
//! new.fields.push(Field::new("note", DataType::String));
//!
//! let engine = || -> Arc<dyn SqlEngine> { DataFusionEngine::shared().clone() };
//! assert_eq!(compare(&old, &new, &engine)[0].consumer, CompatibilityVerdict::Compatible);
//! assert_eq!(compare(&new, &old, &engine)[0].consumer, CompatibilityVerdict::Breaking);
//! ```
//!
//! # Modules
//!
//! ```text
//! git              commits and the index as file trees, without a checkout
//! request          command-line arguments → two sides and the files that differ
//! side             the parsed contents of changed files
//! contract         compares two versions of a contract
//! feature          compares scenarios and reusable steps
//! selection        the files that a change can affect
//! plans            the selected features, compiled on both sides
//! context          scenarios that run differently because of a change elsewhere
//! drift            sinks that no longer match an unchanged contract
//! outputs          sinks whose columns no longer suit their consumers
//! inferred         the contracts of sinks that declare none
//! stored_state     sinks whose next run fails, or no longer recognizes its earlier loads
//! goldens          changed golden files
//! environments     effects of `Runi.toml` and herds on features that did not change
//! policy           which `Runi.toml` applies, and which of its rules the new version loosens
//! judge            changes + `@compatibility`, `@accept`, `Runi.toml` → decisions
//! impact           the scenarios, sinks and columns that a change affects
//! other_workspaces workspaces of the repository that read or write the same data
//! compare          runs all of the above in order
//! evidence         checks findings against current data
//! history          earlier versions of one contract, from git
//! report           the result as one value; render/ has one renderer per format
//! ```

mod change;
mod compare;
mod context;
pub mod contract;
mod drift;
mod duplicates;
pub mod edit;
mod environments;
mod evidence;
pub mod feature;
mod finding;
pub mod git;
mod goldens;
pub mod history;
pub mod impact;
mod inferred;
pub mod judge;
mod other_workspaces;
mod outputs;
mod plans;
mod policy;
pub mod render;
mod report;
mod request;
mod scenario_change;
mod selection;
mod settings;
mod side;
mod stored_state;
mod text;

pub use change::{ChangedItem, FileSpan, ItemChange, ItemKind};
pub use compare::{CompareOptions, compare};
pub use evidence::{EvidenceOptions, add_evidence, add_live_drift};
pub use finding::{DataEvidence, DiffFinding, FindingDecision, ImpactHit};
pub use report::{ItemDiff, ItemStatus, LiveDrift, SideInfo, WorkspaceDiff};
pub use request::{DiffRequest, RequestError, SidePair};
pub use side::{DiffSide, ParsedContract};
