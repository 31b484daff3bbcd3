//! Helpers shared by the tests of all crates: temporary directories, readers for outputs, snapshots
//! in `golden/`, and skipping.
//!
//! ```no_run
//! if !std::path::Path::new("/dev/full").exists() {
//!     return test_support::skip("there is no /dev/full");
//! }
//! ```

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::print_stderr
)]

mod directory;
mod rows;

pub use directory::TestDirectory;
pub use rows::{Row, number};

use std::fs::OpenOptions;
use std::io::Write;
use std::process::Command;
use std::{env, thread};

/// The calling crate's snapshot directory, `golden/snapshots/<crate>`.
#[macro_export]
macro_rules! snapshot_directory {
    () => {
        concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../golden/snapshots/",
            env!("CARGO_PKG_NAME")
        )
    };
}

/// `insta::assert_snapshot!`, with the snapshot stored in [`snapshot_directory!`].
#[macro_export]
macro_rules! assert_snapshot {
    ($($argument:tt)*) => {{
        let mut settings = ::insta::Settings::clone_current();
        settings.set_snapshot_path($crate::snapshot_directory!());
        let _scope = settings.bind_to_scope();
        ::insta::assert_snapshot!($($argument)*);
    }};
}

/// Records that the current test cannot run on this machine. The caller then returns.
///
/// In CI, `cargo xtask ci` fails unless `tests/allowed-skips.txt` names the test.
pub fn skip(reason: &str) {
    // The test harness names each thread after its test.
    skip_named(thread::current().name().unwrap_or("unnamed"), reason);
}

/// Like [`skip`], for a test that does not use the standard harness.
pub fn skip_named(test: &str, reason: &str) {
    eprintln!("skipped {test}: {reason}");

    if let Some(path) = env::var_os("RUNI_SKIP_LOG") {
        // A single write keeps the lines of concurrent tests apart.
        let line = format!("{test}\t{reason}\n");
        OpenOptions::new()
            .create(true)
            .append(true)
            .open(path)
            .and_then(|mut log| log.write_all(line.as_bytes()))
            .expect("the skip log is writable");
    }
}

/// A command that needs root. It uses `sudo` only in CI, never on a developer's machine.
pub fn as_root(program: &str) -> Command {
    if rustix::process::geteuid().is_root() || env::var_os("CI").is_none() {
        return Command::new(program);
    }

    let mut command = Command::new("sudo");
    command.args(["-n", program]);
    command
}
