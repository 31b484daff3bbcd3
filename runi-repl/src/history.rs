//! Persistent line history. The file is private to the user, is stored outside all workspaces, and
//! never contains query results.

use crate::tokens::{join, lex};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::PathBuf;

/// The number of lines that are kept.
pub const LINES: usize = 1_000;

/// The user's history file, opened for appending.
#[derive(Debug)]
pub struct LineHistory {
    path: PathBuf,
}

impl LineHistory {
    /// Opens the history file and returns its lines.
    ///
    /// # Errors
    ///
    /// If the user has no home directory, or the file cannot be read or written.
    pub fn open() -> io::Result<(Self, Vec<String>)> {
        let directory = runi_state::user_directory("repl")?;
        let path = directory.join("history");
        if !path.exists() {
            runi_state::create_private_file(&directory, &path, b"")?;
        }
        let mut lines: Vec<String> = String::from_utf8_lossy(&std::fs::read(&path)?)
            .lines()
            .map(str::to_owned)
            .collect();
        if lines.len() > 2 * LINES {
            lines.drain(..lines.len() - LINES);
            runi_state::write_file(&path, (lines.join("\n") + "\n").as_bytes())?;
        }
        Ok((Self { path }, lines))
    }

    /// Appends a line. Safe to call from concurrent sessions.
    ///
    /// # Errors
    ///
    /// If the file cannot be written.
    pub fn add(&self, line: &str) -> io::Result<()> {
        // Strip comments: they may contain values, and would swallow the rest of a joined line.
        let line = join(&lex(line), |_| Ok(None)).unwrap_or_default();
        if line.is_empty() {
            return Ok(());
        }
        OpenOptions::new()
            .append(true)
            .open(&self.path)?
            .write_all(format!("{}\n", line.replace('\n', " ")).as_bytes())
    }
}
