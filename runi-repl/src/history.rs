//! The lines of earlier sessions. They are in a file that only the user can read, outside all
//! workspaces. It never has results.

use crate::tokens::{join, lex};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::PathBuf;

/// The number of lines that are kept.
pub const LINES: usize = 1_000;

#[derive(Debug)]
pub struct LineHistory {
    path: PathBuf,
}

impl LineHistory {
    /// Opens the file, and returns its lines.
    ///
    /// # Errors
    /// When the user has no home directory, or when it cannot be written.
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

    /// Several sessions can add lines at the same time.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn add(&self, line: &str) -> io::Result<()> {
        // A comment can contain a value, and it would swallow the lines after it.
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
