//! Converts panics of the Parquet and Arrow readers to errors.
//!
//! These readers trust a file's metadata and may panic if it is corrupt. That is a data problem
//! rather than a bug in Runi, so the user gets an error that names the file.

use runi_io::StorageError;
use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind, set_hook, take_hook};
use std::sync::Once;

thread_local! {
    /// Whether this thread is inside of [`guarded`].
    static GUARDED: Cell<bool> = const { Cell::new(false) };
}

/// Calls `read`, which reads `file` of `source`.
///
/// # Errors
/// The error of `read`, or [`StorageError::BadInput`] if it panics.
pub fn guarded<T>(
    source: &str,
    file: &str,
    read: impl FnOnce() -> Result<T, StorageError>,
) -> Result<T, StorageError> {
    hide_guarded_panics();
    let outer = GUARDED.replace(true);
    // This is unwind safe, because a panic drops the reader with its incomplete state.
    let outcome = catch_unwind(AssertUnwindSafe(read));
    GUARDED.set(outer);
    outcome.unwrap_or_else(|_| Err(damaged(source, file)))
}

pub(crate) fn damaged(source: &str, file: &str) -> StorageError {
    let message = "is damaged: its metadata does not match its content".to_owned();
    StorageError::BadInput {
        source_name: source.to_owned(),
        file: file.to_owned(),
        message,
    }
}

/// Does not print panics that become errors. All others are printed as before.
fn hide_guarded_panics() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| {
        let others = take_hook();
        set_hook(Box::new(move |info| {
            if !GUARDED.get() {
                others(info);
            }
        }));
    });
}
