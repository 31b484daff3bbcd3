//! Compares two versions of a workspace and reports what the changes break. Also reads the git history that the versions come from.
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
//! batches          sinks that append and no longer recognize the rows that they added last
//! goldens          the files of goldens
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
//!
//! The compatibility rules themselves are data in [`runi_model::compatibility`].

mod batches;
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
mod text;

pub use change::{ChangedItem, FileSpan, ItemChange, ItemKind};
pub use compare::{CompareOptions, compare};
pub use evidence::{add_evidence, add_live_drift};
pub use finding::{DataEvidence, Decision, Finding, Hit};
pub use report::{Diff, ItemDiff, LiveDrift, SideInfo, Status};
pub use request::{Pair, Request, RequestError};
pub use side::{DiffSide, ParsedContract};
