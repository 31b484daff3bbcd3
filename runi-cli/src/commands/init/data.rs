//! `runi init --from`: a workspace for existing data, with a contract and a scenario for each file.

use super::InferredWorkspace;
use crate::cli::GlobalArgs;
use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::Shell;
use runi_connectors::file_connectors;
use runi_interop::import::directory::DatasetDirectory;
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use runi_interop::{annotate, contract_name, snake_case};
use runi_lang::syntax::write;
use runi_lang::workspace::manifest::initial_text;
use runi_model::contract::FieldRules;
use runi_model::ir::{DataLocation, scheme};
use runi_model::path::normalized;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::path::{Path, PathBuf};

/// Files with the same columns, such as one for each day.
struct SampledDataset {
    /// The name of the contract.
    name: String,
    /// The path or glob for the source. It is absolute, unless the files are in the workspace.
    path: String,
    location: DataLocation,
    sample: PathBuf,
    /// The other files that `path` matches.
    other_files: Vec<PathBuf>,
    /// `None` for plain files.
    directory: Option<DatasetDirectory>,
}

pub(super) fn infer(
    target: &Path,
    data: &[PathBuf],
    rows: Option<u64>,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<InferredWorkspace, CommandError> {
    let mut datasets: BTreeMap<String, SampledDataset> = BTreeMap::new();
    for path in data {
        if let Some(scheme) = path.to_str().and_then(scheme) {
            // The rest of the address may contain credentials.
            let message = format!(
                "`{scheme}://…` is an address, but `--from` reads files on this machine, or one \
                 database"
            );
            return Err(CommandError::usage(message).hint(
                "download one of the files, and write the address \
                     into the `path` of its source later",
            ));
        }
        for file in files(&global.directory().join(path))? {
            let found = SampledDataset::new(&file, target)?;
            // Files whose names differ only in digits, such as dates, form one dataset.
            datasets
                .entry(found.name.clone())
                .and_modify(|known| known.add(&found))
                .or_insert(found);
        }
    }

    if datasets.is_empty() {
        return Err(
            CommandError::usage("these paths do not contain any data files")
                .hint("use .csv, .tsv, .json, .jsonl, .xlsx, .parquet, .avro or .arrow files"),
        );
    }

    let name = std::path::absolute(target)
        .ok()
        .and_then(|path| Some(path.file_name()?.to_string_lossy().into_owned()));
    let mut manifest = initial_text(name.as_deref().unwrap_or("workspace"));

    let mut written = vec![(".gitignore".to_owned(), ".runi/\nout/\n".to_owned())];
    for dataset in datasets.values() {
        let view = snake_case(&dataset.name);
        let (contract, arguments) = dataset.contract(rows, shell)?;
        written.push((format!("contracts/{view}.contract"), contract));
        written.push((
            format!("features/{view}.dsl"),
            dataset.feature(&view, &arguments),
        ));
        if Path::new(&dataset.path).is_absolute() {
            // Only an environment may refer to files outside of the workspace.
            let _ = write!(
                manifest,
                "\n[env.dev.sources.\"load-{}.{view}\"]\npath = {:?}\n",
                view.replace('_', "-"),
                dataset.path
            );
        }
    }

    written.push(("Runi.toml".to_owned(), manifest));
    Ok(InferredWorkspace {
        files: written,
        found: plural(datasets.len() as u64, "dataset"),
    })
}

/// The file or the dataset at `path`, or else all those in this directory.
fn files(path: &Path) -> Result<Vec<PathBuf>, CommandError> {
    let metadata = path.metadata().map_err(CommandError::io("read", path))?;
    if !metadata.is_dir() || DatasetDirectory::detect(path)?.is_some() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path)
        .and_then(Iterator::collect::<Result<Vec<_>, _>>)
        .map_err(CommandError::io("read", path))?;
    let paths = entries.into_iter().map(|entry| entry.path());
    // Excel creates such a lock file next to an open workbook.
    let is_lock = |path: &PathBuf| {
        path.file_name()
            .is_some_and(|name| name.to_string_lossy().starts_with("~$"))
    };
    let mut files = Vec::new();
    for path in paths.filter(|path| !is_lock(path)) {
        let is_data_file =
            path.is_file() && DataLocation::from_path(path.to_string_lossy()).is_some();
        if is_data_file || DatasetDirectory::detect(&path)?.is_some() {
            files.push(path);
        }
    }

    files.sort();
    Ok(files)
}

impl SampledDataset {
    fn new(file: &Path, target: &Path) -> Result<Self, CommandError> {
        let absolute = std::path::absolute(file).map_err(CommandError::io("use", file))?;
        let absolute = normalized(&absolute);
        let inside = std::path::absolute(target)
            .ok()
            .and_then(|target| Some(absolute.strip_prefix(normalized(&target)).ok()?.to_owned()));
        let path = inside
            .unwrap_or_else(|| absolute.clone())
            .to_string_lossy()
            .replace('\\', "/");

        if let Some(directory) = DatasetDirectory::detect(file)? {
            let name = absolute.file_name().unwrap_or_default().to_string_lossy();
            let path = path.trim_end_matches('/').to_owned();
            return Ok(Self {
                name: contract_name(&name),
                location: DataLocation::new(&path, directory.format()),
                path,
                sample: absolute.clone(),
                other_files: Vec::new(),
                directory: Some(directory),
            });
        }

        let location = DataLocation::from_path(path.as_str()).ok_or_else(|| {
            CommandError::usage(format!(
                "the format of `{}` cannot be detected",
                file.display()
            ))
            .hint("use a .csv, .tsv, .json, .jsonl, .xlsx, .parquet, .avro or .arrow file")
        })?;

        let name = path
            .rsplit('/')
            .next()
            .and_then(|name| name.split('.').next())
            .unwrap_or_default();
        let words = name
            .split(|c: char| !c.is_alphabetic())
            .filter(|word| !word.is_empty())
            .collect::<Vec<_>>()
            .join("_");
        let name = if words.is_empty() {
            "Rows".to_owned()
        } else {
            contract_name(&words)
        };

        Ok(Self {
            name,
            path,
            location,
            sample: absolute,
            other_files: Vec::new(),
            directory: None,
        })
    }

    /// Widens the path to a glob that also matches another file.
    fn add(&mut self, other: &Self) {
        let pattern = |path: &str| {
            let (folder, name) = path
                .rsplit_once('/')
                .map_or(("", path), |(folder, name)| (folder, name));
            let mut glob = String::new();
            for c in name.chars() {
                match c.is_ascii_digit() {
                    false => glob.push(c),
                    true if glob.ends_with('*') => {}
                    true => glob.push('*'),
                }
            }

            let glob = glob
                .replace("*-*-*", "*")
                .replace("*-*", "*")
                .replace("*_*", "*");
            if folder.is_empty() {
                glob
            } else {
                format!("{folder}/{glob}")
            }
        };

        if pattern(&self.path) == pattern(&other.path) {
            self.path = pattern(&self.path);
            if other.sample != self.sample && !self.other_files.contains(&other.sample) {
                self.other_files.push(other.sample.clone());
            }
        }
    }

    /// The text of the contract, and the arguments that its source needs.
    fn contract(
        &self,
        rows: Option<u64>,
        shell: &Shell,
    ) -> Result<(String, Vec<String>), CommandError> {
        let options = ImportOptions {
            name: Some(self.name.clone()),
            rows,
            other_files: self.other_files.clone(),
            ..ImportOptions::default()
        };
        let name = self.sample.to_string_lossy();
        let input = ImportInput {
            name: &name,
            bytes: &[],
            path: Some(&self.sample),
            options: &options,
        };
        let mut imported = match (&self.directory, ImportFormat::guess(&name, &[])) {
            (Some(directory), _) => directory.import(&input, &file_connectors())?,
            (None, Some(format)) => import(format, &input)?,
            (None, None) => {
                let message = format!("the format of `{name}` cannot be detected");
                return Err(CommandError::usage(message));
            }
        };
        imported
            .contracts
            .iter_mut()
            .for_each(|contract| contract.name.clone_from(&self.name));
        for contract in imported.contracts.iter_mut().filter(|_| rows.is_some()) {
            contract.keys.clear();
            contract
                .fields
                .iter_mut()
                .for_each(|field| field.rules = FieldRules::default());
        }

        for loss in &imported.losses {
            shell.warn(&format!("not imported: {loss}"));
        }

        let text = write::file(&imported.contracts)
            .map_err(|error| CommandError::problems(error.to_string()))?;
        // The first alternative is the empty string, which stays null.
        imported.arguments.extend(
            (!imported.nulls.is_empty())
                .then(|| format!("nulls={:?}", format!("|{}", imported.nulls.join("|")))),
        );
        Ok((
            imported
                .contracts
                .first()
                .map(|contract| annotate(&text, contract, &imported.notes))
                .unwrap_or(text),
            imported.arguments,
        ))
    }

    /// A scenario that writes the valid rows as Parquet, and the others with their reasons.
    fn feature(&self, view: &str, arguments: &[String]) -> String {
        let (kind, name) = (self.location.format.name(), &self.name);
        let arguments: String = arguments
            .iter()
            .flat_map(|argument| [", ", argument])
            .collect();
        let path = if Path::new(&self.path).is_absolute() {
            self.path.rsplit('/').next().unwrap_or_default()
        } else {
            &self.path
        };
        format!(
            "Feature: {name}\n\n\
             Scenario: Load {view}\n  \
             @source(type={kind}, path=\"{path}\"{arguments}, contract={name}) as {view}\n  \
             @sink({view}, contract={name})\n  \
             @sink(type=json, path=\"out/invalid/{view}.jsonl\", on=invalid)\n"
        )
    }
}
