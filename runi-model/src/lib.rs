//! The data model of Runi: plain values without files, git, SQL engine or terminal.
//!
//! ```text
//! contract       datasets                              compatibility  the rules for comparing versions
//! types, schema  columns                               diagnostic     problems with locations, help and fixes; renderers
//! ir             checked scenarios, ready to run       diagnostics    the codes of all problems
//! record         the results of runs                   sql, probe     the interfaces to the SQL engine and to data
//! graph          the dependencies between scenarios    interval       hours, days and months
//! error          error messages                       schedule       when scenarios run by themselves
//! ```

pub mod compatibility;
pub mod contract;
pub mod diagnostic;
pub mod diagnostics;
pub mod document;
pub mod error;
pub mod glob;
pub mod graph;
pub mod interval;
pub mod ir;
pub mod lookup;
pub mod markdown;
pub mod name;
pub mod path;
pub mod pattern;
pub mod probe;
pub mod record;
pub mod release;
pub mod scalar;
pub mod schedule;
pub mod schema;
pub mod size;
pub mod sql;
pub mod text;
pub mod types;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while it had the lock. The work fails in this case, but other threads must still end.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
