//! Runi's data model: the plain values that the compiler, the engine and the cluster exchange.
//!
//! A [`contract::Contract`] describes a dataset. The compiler turns each scenario into an
//! [`ir::Pipeline`], and the engine runs it and returns a [`record::RunRecord`]. Problems in user
//! input are [`diagnostic::Diagnostic`]s. This crate does no I/O and has no query engine: the
//! traits [`sql::SqlEngine`] and [`probe::DataProbe`] let the compiler use one without depending
//! on it.
//!
//! # Example
//!
//! ```
//! use runi_model::contract::{Contract, Field};
//! use runi_model::types::DataType;
//!
//! let mut email = Field::new("email", DataType::String);
//! email.sensitivity.pii = Some("email".to_owned());
//!
//! let mut contract = Contract::new("Customer");
//! contract.fields = vec![Field::new("id", DataType::Int64), email];
//!
//! assert!(contract.schema().names().eq(["id", "email"]));
//! assert_eq!(contract.sensitive_fields(), ["email"]);
//! ```
//!
//! # Modules
//!
//! | Module | Contents |
//! |---|---|
//! | [`contract`], [`schema`], [`types`] | datasets, columns and data types |
//! | [`ir`] | checked scenarios, ready to run |
//! | [`graph`], [`refresh`] | the dependency graph of scenarios; their shared datasets in a full refresh |
//! | [`schedule`], [`interval`] | cron schedules and data intervals |
//! | [`record`], [`content`] | run results; the stored content of outputs |
//! | [`compatibility`] | the rules that classify changes as compatible or breaking |
//! | [`diagnostic`], [`diagnostics`] | diagnostics and their renderers; the catalog of codes |
//! | [`sql`], [`probe`] | the interfaces to the SQL engine and to existing data |

pub mod compatibility;
pub mod content;
pub mod contract;
pub mod data_diff;
pub mod data_directory;
pub mod diagnostic;
pub mod diagnostics;
pub mod document;
pub mod error;
pub mod glob;
pub mod graph;
pub mod interval;
pub mod ir;
pub mod location_pattern;
pub mod lookup;
pub mod markdown;
pub mod name;
pub mod path;
pub mod pattern;
pub mod probe;
pub mod record;
pub mod refresh;
pub mod release;
pub mod scalar;
pub mod schedule;
pub mod schema;
pub mod size;
pub mod slice_report;
pub mod sql;
pub mod text;
pub mod types;
pub mod zone;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, ignoring poisoning: after a panic the operation fails, but other threads must
/// still be able to finish.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// One step of `SplitMix64`, a fast hash of 64 bits. Stored checksums depend on its exact result.
#[inline]
#[must_use]
pub fn splitmix64(value: u64) -> u64 {
    let mut bits = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
