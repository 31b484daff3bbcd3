//! Finds the files that a `.proto` file imports.

use super::FORMAT;
use crate::error::ImportError;
use crate::import::{MAX_DEPTH, MAX_SCHEMA_BYTES};
use protox::Error;
use protox::file::{File, FileResolver, GoogleFileResolver};
use std::io;
use std::path::{Component, Path, PathBuf};

/// The name of the imported text for the compiler.
pub(super) const MAIN_FILE: &str = "given.proto";

/// Finds files by the paths in `import` statements.
pub(super) struct ProtoFileResolver {
    text: String,
    /// The directories that are searched for imported files.
    roots: Vec<PathBuf>,
}

impl ProtoFileResolver {
    /// `name` is the path as the user wrote it. Directories above its first one are not searched.
    pub(super) fn new(text: &str, path: Option<&Path>, name: &str) -> Self {
        let within = Path::new(name)
            .components()
            .filter(|part| matches!(part, Component::Normal(_)))
            .count();
        let roots = path
            .into_iter()
            .flat_map(|path| {
                path.ancestors()
                    .skip(1)
                    .take(within.max(1))
                    .map(Path::to_path_buf)
            })
            .collect();
        Self {
            text: text.to_owned(),
            roots,
        }
    }
}

impl FileResolver for ProtoFileResolver {
    fn open_file(&self, name: &str) -> Result<File, Error> {
        if name == MAIN_FILE {
            return File::from_source(name, &self.text);
        }
        if let Ok(file) = GoogleFileResolver::new().open_file(name) {
            return Ok(file);
        }

        let relative = Path::new(name);
        if !relative
            .components()
            .all(|part| matches!(part, Component::Normal(_)))
        {
            return Err(Error::file_not_found(name));
        }

        for root in &self.roots {
            let path = root.join(relative);
            // Symbolic links must not lead out of the directory.
            let inside = path
                .canonicalize()
                .ok()
                .zip(root.canonicalize().ok())
                .is_some_and(|(path, root)| path.starts_with(root));
            if !inside || !path.is_file() {
                continue;
            }

            let reject = |message: String| Error::new(io::Error::other(message));
            if path.metadata().map_err(Error::new)?.len() > MAX_SCHEMA_BYTES as u64 {
                return Err(reject(format!(
                    "the imported file `{name}` has more than 16 MiB"
                )));
            }
            let text = std::fs::read_to_string(&path).map_err(Error::new)?;
            check_nesting(&text)
                .map_err(|error| reject(format!("in the imported file `{name}`: {error}")))?;
            return File::from_source(name, &text);
        }

        Err(Error::file_not_found(name))
    }
}

/// Rejects deeply nested brackets, which could overflow the stack of the parser.
pub(super) fn check_nesting(text: &str) -> Result<(), ImportError> {
    let (mut depth, mut deepest) = (0_usize, 0_usize);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('/', Some('/')) => while chars.next().is_some_and(|c| c != '\n') {},
            ('/', Some('*')) => {
                chars.next();
                let mut star = false;
                for c in chars.by_ref() {
                    if star && c == '/' {
                        break;
                    }
                    star = c == '*';
                }
            }
            ('"' | '\'', _) => {
                // A string cannot continue on the next line.
                let mut escaped = false;
                for next in chars.by_ref() {
                    match next {
                        '\n' => break,
                        _ if escaped => escaped = false,
                        '\\' => escaped = true,
                        next if next == c => break,
                        _ => {}
                    }
                }
            }
            ('{' | '[' | '(' | '<', _) => depth += 1,
            ('}' | ']' | ')' | '>', _) => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }

    if deepest > MAX_DEPTH {
        return Err(ImportError::too_large(
            FORMAT,
            "brackets are nested more than 100 levels deep",
        ));
    }
    Ok(())
}
