//! `runi privacy decrypt`: prints the rows of an output with its encrypted fields in plain text.

use crate::cli::GlobalArgs;
use crate::commands::contract;
use crate::error::{CommandError, Exit};
use crate::shell::Shell;
use crate::workspace;
use clap::Args;
use runi_engine::EngineError;
use runi_engine::decrypt::Decryption;
use runi_engine::mask::{DecryptError, EncryptionKey, encryption_key};
use runi_io::source::SourceSpec;
use runi_lang::workspace::Workspace;
use runi_model::contract::Mask;
use std::io::Write;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

#[derive(Debug, Args)]
#[command(after_help = "\
Prints JSON lines. Uses the keys of the environment and of all herds.

Examples:
  runi privacy decrypt customers.csv --contract Customer
  runi privacy decrypt customers.csv --contract Customer --key secret://crm/key-2025")]
pub(crate) struct DecryptArgs {
    /// File, or directory of a Delta table, that a sink has written
    #[arg(value_name = "FILE")]
    pub data: String,
    /// Contract of the sink
    #[arg(long, value_name = "CONTRACT")]
    pub contract: String,
    /// Secret that holds a previous key (repeatable)
    #[arg(long, value_name = "SECRET")]
    pub key: Vec<String>,
    /// Secret with the key of an encrypted Parquet file
    #[arg(long, value_name = "SECRET")]
    pub file_key: Option<String>,
    /// Write to a file that only you can read, instead of standard output
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

pub(crate) fn exec(
    args: &DecryptArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, report) = workspace::check(global)?;
    let entries = contract::select(&workspace, &report, Some(&args.contract))?;
    let Some(contract) = entries.first().map(|entry| &entry.binding.contract) else {
        return Ok(Exit::Usage);
    };
    if !contract
        .fields
        .iter()
        .any(|field| field.sensitivity.mask == Some(Mask::Encrypt))
    {
        return Err(CommandError::usage(format!(
            "`{}` has no field with `@mask(encrypt)`",
            contract.name
        ))
        .hint("name the contract of the sink that has written the file"));
    }

    let root = workspace::root(global)?;
    let mut file = args
        .out
        .as_ref()
        .map(|path| PlaintextFile::create(&global.directory().join(path), &root))
        .transpose()?;
    let location = workspace::data_location(global, &args.data, args.file_key.as_ref())?;
    let (keys, missing) = keys(global, &workspace, &args.key, &root)?;
    let spec = SourceSpec::of(&args.data, &location, None, &root);

    let explain = |error: EngineError| {
        let needs_key = matches!(
            &error,
            EngineError::Unreadable {
                why: DecryptError::UnknownKey(_),
                ..
            }
        );
        let reasons = missing
            .iter()
            .filter(|_| needs_key)
            .map(ToString::to_string);
        reasons.fold(CommandError::from(&error), CommandError::hint)
    };

    let mut rows = Decryption::open(
        &workspace::connectors(global, &workspace, &root),
        &spec,
        contract,
        &keys,
    )
    .map_err(explain)?;
    for drift in rows.drift() {
        shell.warn(&drift.to_string());
    }

    while let Some(lines) = rows.next_lines().map_err(explain)? {
        match &mut file {
            Some(file) => file.write(&lines)?,
            None => shell.print_file(&lines),
        }
    }
    file.map_or(Ok(Exit::Ok), PlaintextFile::finish)
}

/// Loads the keys from `--key`, the environment and the herds. Also returns an error for each key
/// that is unavailable.
fn keys(
    global: &GlobalArgs,
    workspace: &Workspace,
    earlier: &[String],
    root: &Path,
) -> Result<(Vec<EncryptionKey>, Vec<EngineError>), CommandError> {
    let of_herds = workspace
        .herds()
        .values()
        .filter_map(|herd| herd.masking.encryption_key.as_ref());
    let current: Vec<&String> = [&workspace.environment().encryption_key]
        .into_iter()
        .chain(of_herds)
        .collect();
    let origins = workspace::secrets(
        global,
        workspace,
        earlier.iter().chain(current.iter().copied()),
    );

    let mut keys = earlier
        .iter()
        .map(|key| encryption_key(key, &origins, root))
        .collect::<Result<Vec<_>, _>>()?;

    let mut missing = Vec::new();
    for key in current {
        match encryption_key(key, &origins, root) {
            Ok(key) => keys.push(key),
            Err(error) => missing.push(error),
        }
    }

    match missing.pop() {
        Some(error) if keys.is_empty() => Err(error.into()),
        last => Ok((keys, missing.into_iter().chain(last).collect())),
    }
}

/// A file for decrypted rows, which only appears once it is complete.
struct PlaintextFile {
    path: PathBuf,
    file: NamedTempFile,
}

impl PlaintextFile {
    /// Fails for a path inside the workspace, where a source could read it, or a commit include it.
    fn create(path: &Path, root: &Path) -> Result<Self, CommandError> {
        let folder = path
            .parent()
            .filter(|folder| !folder.as_os_str().is_empty())
            .unwrap_or(Path::new("."));
        let real = |path: &Path| path.canonicalize().map_err(CommandError::io("use", path));
        if real(folder)?.starts_with(real(root)?) {
            return Err(CommandError::usage(format!(
                "`{}` is in the workspace, which must not contain decrypted values",
                path.display()
            ))
            .hint("choose a path outside of it, such as `--out ~/decrypted.jsonl`"));
        }
        // Only the user can read temporary files, and the rename keeps their permissions.
        let file = NamedTempFile::new_in(folder).map_err(CommandError::io("create", path))?;
        crate::interrupt::remove_on_exit(file.path());

        Ok(Self {
            path: path.to_owned(),
            file,
        })
    }

    fn write(&mut self, lines: &str) -> Result<(), CommandError> {
        self.file
            .write_all(lines.as_bytes())
            .map_err(CommandError::io("write", &self.path))
    }

    fn finish(self) -> Result<Exit, CommandError> {
        self.file
            .persist(&self.path)
            .map_err(|error| CommandError::io("write", &self.path)(error.error))?;
        Ok(Exit::Ok)
    }
}
