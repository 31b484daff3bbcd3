//! `runi contract gen`: generates contracts from source code, schemas and data files.

mod earlier;

use super::parse_format;
use crate::cli::values::ArgValueError;
use crate::cli::{DataFormat, GlobalArgs};
use crate::database_tables;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::diagnostic;
use crate::render::generate::{
    FileState, GeneratedFileOutcome, print_drift, print_outcomes, print_remarks, to_json,
};
use crate::render::text::{number, plural};
use crate::shell::{Shell, StatusTone};
use crate::topics;
use crate::workspace;
use clap::Args;
use runi_interop::generate::{
    GenerateError, GeneratedContract, PreviousGeneration, drop_unknown_references, generate,
};
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use runi_interop::snake_case;
use runi_interop::{ConversionLoss, ImportError, ImportedContracts, annotate};
use runi_lang::workspace::{OpenError, Workspace};
use similar::TextDiff;
use std::collections::BTreeMap;
use std::io::{IsTerminal, Read};
use std::path::{Path, PathBuf};

#[derive(Debug, Args)]
#[command(after_help = "\
Formats: go, rust, json-schema, avro, protobuf, sql, odcs, csv, spreadsheet, json, parquet, \
arrow.
An existing contract keeps the parts that its source cannot contain, such as owner, keys and \
rules.

Examples:
  runi contract gen models/order.go
  runi contract gen src/models.rs --type Order --check
  runi contract gen data/orders.csv --name OrderRaw --check
  runi contract gen --connection shop sales.orders")]
pub(crate) struct ContractGenArgs {
    /// Files to read; `-` reads stdin. With `--connection`, tables, schemas or topics (default:
    /// all)
    #[arg(value_name = "SOURCE", required_unless_present = "connection")]
    pub sources: Vec<PathBuf>,
    /// Connection to read tables or topics from
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "dialect", "rows", "values"])]
    pub connection: Option<String>,
    /// Format of the sources (default: detected from the file name or content)
    #[arg(long, value_name = "FORMAT", value_parser = import_format)]
    pub from: Option<ImportFormat>,
    /// Type to generate a contract for (repeatable; default: all that are not part of others)
    #[arg(long = "type", value_name = "NAME")]
    pub types: Vec<String>,
    /// Name of the contract, if only one is generated
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// SQL dialect of the source, if it cannot be detected
    #[arg(long, value_name = "NAME")]
    pub dialect: Option<String>,
    /// Sheet of a workbook (default: the first one that is not hidden)
    #[arg(long, value_name = "NAME", conflicts_with = "connection")]
    pub sheet: Option<String>,
    /// Read only the first N rows of a data file, and mark no column as required or unique
    #[arg(long, value_name = "N")]
    pub rows: Option<u64>,
    /// Infer enums and ranges from the values in a data file, except for personal data
    #[arg(long)]
    pub values: bool,
    /// Output directory; `-` prints the contracts (default: directory of the existing contract, or
    /// contracts/)
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Show how contracts differ from their sources without writing; exit with 3 if they do
    #[arg(long, conflicts_with = "force")]
    pub check: bool,
    /// Update existing files
    #[arg(long)]
    pub force: bool,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

/// The name of a source, and its contracts.
type ImportedSource = (String, ImportedContracts);

pub(super) fn exec(
    args: &ContractGenArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let workspace = open_workspace(args, global)?;
    let known: Vec<String> = workspace
        .iter()
        .flat_map(Workspace::contracts)
        .map(|entry| entry.binding.contract.name.clone())
        .collect();
    // The labels also count if the contract is written elsewhere.
    let entries = workspace
        .as_ref()
        .map(Workspace::contracts)
        .or_else(|| Some(workspace::check(global).ok()?.0.contracts()));
    let sensitive: Vec<String> = entries
        .into_iter()
        .flatten()
        .flat_map(|entry| entry.binding.contract.sensitive_fields())
        .collect();
    let options = import_options(args, &known, sensitive);
    let sources = match &args.connection {
        Some(connection) if topics::has_connection(&workspace::open(global)?, connection) => {
            Some(import_topics(connection, args, &options, global, shell)?)
        }
        Some(connection) => Some(vec![import_tables(connection, args, options, global)?]),
        None => import_all(args, &options, global, shell)?,
    };
    let Some(mut sources) = sources else {
        return Ok(Exit::Problems);
    };
    if sources
        .iter()
        .all(|(_, imported)| imported.contracts.is_empty())
    {
        print_remarks(&sources, shell);
        return Err(CommandError::problems(
            "the sources contain nothing that can become a contract",
        ));
    }
    rename(&mut sources, args)?;
    reject_duplicates(&sources)?;
    if workspace.is_some() {
        drop_unknown_references(&mut sources, &known);
    }
    let to_stdout = args.out.as_deref() == Some(Path::new("-"));
    if to_stdout && args.format == DataFormat::Human {
        let contracts: Vec<_> = sources
            .iter()
            .flat_map(|(_, imported)| imported.contracts.iter().cloned())
            .collect();
        shell.print(&runi_lang::syntax::write::file(&contracts).map_err(GenerateError::from)?);
        print_remarks(&sources, shell);
        return Ok(Exit::Ok);
    }

    let (outcomes, texts) = plan(&sources, workspace.as_ref(), args, global)?;
    let is_changed = |outcome: &&GeneratedFileOutcome| outcome.state == FileState::Changed;
    let refused: Vec<&str> = outcomes
        .iter()
        .filter(is_changed)
        .filter(|_| !args.force)
        .map(|outcome| outcome.path.as_str())
        .collect();
    let writes = !args.check && refused.is_empty() && !to_stdout;
    if writes {
        for (path, text) in &texts {
            files::write(path, text)?;
        }
    }
    if args.format == DataFormat::Json {
        shell.print_json(&to_json(&outcomes, &sources))?;
    } else if args.check {
        print_drift(&outcomes, shell);
    } else {
        print_outcomes(&outcomes, writes, shell);
        print_remarks(&sources, shell);
    }
    if args.check {
        let is_same = outcomes
            .iter()
            .all(|outcome| outcome.state == FileState::Same);
        return Ok(if is_same { Exit::Ok } else { Exit::Differences });
    }
    if refused.is_empty() {
        return Ok(Exit::Ok);
    }
    Err(CommandError::problems(format!(
        "`{}` would change, so nothing was written",
        refused.join("`, `")
    ))
    .hint(
        "`--check` shows the changes; `--force` writes them, and keeps parts that only the \
             contract has",
    ))
}

/// The workspace, if there is one and `--out` is not set. Its existing contracts are updated in
/// place.
fn open_workspace(
    args: &ContractGenArgs,
    global: &GlobalArgs,
) -> Result<Option<Workspace>, CommandError> {
    if args.out.is_some() {
        return Ok(None);
    }
    match workspace::check(global) {
        Ok((workspace, _)) => Ok(Some(workspace)),
        Err(_)
            if matches!(
                Workspace::open(global.directory(), None),
                Err(OpenError::NotAWorkspace(_))
            ) =>
        {
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Imports the tables of a database.
fn import_tables(
    connection: &str,
    args: &ContractGenArgs,
    options: ImportOptions,
    global: &GlobalArgs,
) -> Result<ImportedSource, CommandError> {
    let workspace = workspace::open(global)?;
    let root = workspace::root(global)?;
    let names: Vec<String> = args
        .sources
        .iter()
        .map(|name| name.to_string_lossy().into_owned())
        .collect();
    let url = workspace
        .environment()
        .connections
        .get(connection)
        .map_or("", |found| &found.url);

    if let Some(found) = database_tables::of_server(
        &workspace::connector_settings(global, &workspace, &root).databases(),
        connection,
        url,
        &names,
        &options,
    ) {
        return Ok((connection.to_owned(), found?.0));
    }
    let databases = workspace::connector_settings(global, &workspace, &root).postgres();
    let tables = databases.tables(connection, &names)?;
    let (imported, _) = database_tables::of_postgres(&databases, connection, &tables, options)?;
    Ok((connection.to_owned(), imported))
}

/// Imports the topics that the arguments name, or else all of them.
fn import_topics(
    connection: &str,
    args: &ContractGenArgs,
    options: &ImportOptions,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Vec<ImportedSource>, CommandError> {
    let kafka =
        workspace::connector_settings(global, &workspace::open(global)?, &workspace::root(global)?)
            .kafka();
    let named: Vec<String> = args
        .sources
        .iter()
        .map(|name| name.to_string_lossy().into_owned())
        .collect();

    let mut sources = Vec::new();
    for topic in if named.is_empty() {
        kafka.topics(connection)?
    } else {
        named
    } {
        match topics::contract(&kafka, connection, &topic, options)? {
            Some(imported) => sources.push((topic, imported.0)),
            None => shell.status(
                StatusTone::Warn,
                "Skipped",
                &format!("`{topic}`: it has neither a schema in a registry nor JSON objects"),
            ),
        }
    }
    Ok(sources)
}

/// Imports every source. If some cannot be read, prints the reasons and returns `None`.
fn import_all(
    args: &ContractGenArgs,
    options: &ImportOptions,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Option<Vec<ImportedSource>>, CommandError> {
    let (mut sources, mut failed) = (Vec::new(), 0);
    for source in &args.sources {
        let name = source.to_string_lossy().replace('\\', "/");
        match import_source(source, &name, options, args, global, shell) {
            Ok(Some(imported)) => sources.push((name, imported)),
            Ok(None) => failed += 1,
            Err(mut error) if error.exit == Exit::Problems => {
                error.message = format!("`{name}`: {}", error.message);
                shell.error(&error);
                failed += 1;
            }
            Err(error) => return Err(error),
        }
    }

    if failed == 0 {
        return Ok(Some(sources));
    }

    let which = match args.sources.len() {
        1 => "the source".to_owned(),
        all => format!("{} of {}", number(failed), plural(all as u64, "source")),
    };
    shell.status(
        StatusTone::Bad,
        "Stopped",
        &format!("because {which} could not be read; nothing was written"),
    );
    Ok(None)
}

/// Imports a source. If it has errors, prints them and returns `None`.
fn import_source(
    source: &Path,
    name: &str,
    options: &ImportOptions,
    args: &ContractGenArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Option<ImportedContracts>, CommandError> {
    let is_stdin = source == Path::new("-");
    let path = global.directory().join(source);
    if let Some(system) = database_tables::system_of(&path) {
        return Ok(Some(
            database_tables::of_file(system, &path, name, options)?.0,
        ));
    }

    let format = args.from.or_else(|| {
        if is_stdin {
            None
        } else {
            ImportFormat::from_path(name)
        }
    });
    let bytes = if is_stdin {
        read_stdin(args)?
    } else if !format.is_some_and(ImportFormat::is_sample) {
        std::fs::read(&path).map_err(CommandError::io("read", name))?
    } else if path.is_file() {
        // The importer reads samples in batches.
        Vec::new()
    } else {
        return Err(CommandError::usage(format!("`{name}` is not a file")));
    };

    let head = bytes.get(..bytes.len().min(64 << 10)).unwrap_or_default();
    let Some(format) = format.or_else(|| ImportFormat::guess(name, head)) else {
        let names: Vec<&str> = ImportFormat::ALL
            .iter()
            .map(|format| format.name())
            .collect();
        return Err(
            CommandError::usage(format!("the format of `{name}` cannot be detected"))
                .hint(format!("set it with `--from`: {}", names.join(", "))),
        );
    };

    // With several sources, a flag may be meant for one of the others.
    if args.sources.len() == 1 {
        check_format_flags(args, format)?;
    }

    let input = ImportInput {
        name,
        bytes: if format.is_sample() { &[] } else { &bytes },
        path: (!is_stdin).then_some(path.as_path()),
        options,
    };
    match import(format, &input) {
        Ok(imported) => Ok(Some(imported)),
        Err(ImportError::Source { diagnostics }) => {
            let text = |file: &str| {
                if file == name {
                    return Some(String::from_utf8_lossy(&bytes).into_owned());
                }
                std::fs::read_to_string(global.directory().join(file)).ok()
            };
            diagnostic::print(&diagnostics, &text, shell);
            Ok(None)
        }
        // With several sources, a file without types for contracts is fine, such as one that has
        // only enums.
        Err(ImportError::Nothing { message, .. }) if args.sources.len() > 1 => {
            let loss = ConversionLoss {
                at: "the file".to_owned(),
                message: format!("{message}; the file is skipped"),
                line: None,
            };
            Ok(Some(ImportedContracts {
                losses: vec![loss],
                ..ImportedContracts::default()
            }))
        }
        Err(error) => Err(error.into()),
    }
}

fn import_options(
    args: &ContractGenArgs,
    known: &[String],
    sensitive: Vec<String>,
) -> ImportOptions {
    let ContractGenArgs {
        types,
        name,
        dialect,
        rows,
        values,
        ..
    } = args;
    let (types, name, dialect) = (types.clone(), name.clone(), dialect.clone());
    ImportOptions {
        types,
        known: known.to_vec(),
        name,
        dialect,
        sheet: args.sheet.clone(),
        rows: *rows,
        values: *values,
        sensitive,
        tables: BTreeMap::new(),
    }
}

fn read_stdin(args: &ContractGenArgs) -> Result<Vec<u8>, CommandError> {
    if args.from.is_none() {
        return Err(
            CommandError::usage("the format of stdin is unknown").hint("set it with `--from`")
        );
    }
    if std::io::stdin().is_terminal() {
        return Err(CommandError::usage("there is no input on stdin"));
    }
    let mut bytes = Vec::new();
    std::io::stdin()
        .read_to_end(&mut bytes)
        .map_err(CommandError::io("read", "-"))?;
    Ok(bytes)
}

/// Applies `--name`.
fn rename(sources: &mut [ImportedSource], args: &ContractGenArgs) -> Result<(), CommandError> {
    let Some(name) = &args.name else {
        return Ok(());
    };
    let mut contracts: Vec<_> = sources
        .iter_mut()
        .flat_map(|(_, imported)| &mut imported.contracts)
        .collect();
    if let [contract] = contracts.as_mut_slice() {
        contract.name.clone_from(name);
        return Ok(());
    }
    let names: Vec<&str> = contracts
        .iter()
        .map(|contract| contract.name.as_str())
        .collect();
    let message = format!(
        "`--name` applies to a single contract, but there are {}: {}",
        names.len(),
        names.join(", ")
    );
    Err(CommandError::usage(message).hint("select one with `--type`"))
}

fn reject_duplicates(sources: &[ImportedSource]) -> Result<(), CommandError> {
    let mut sources_by_name: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (source, imported) in sources {
        for contract in &imported.contracts {
            sources_by_name
                .entry(&contract.name)
                .or_default()
                .push(source);
        }
    }
    let duplicates: Vec<String> = sources_by_name
        .iter()
        .filter(|(_, sources)| sources.len() > 1)
        .map(|(name, sources)| format!("`{name}` ({})", sources.join(", ")))
        .collect();
    if duplicates.is_empty() {
        return Ok(());
    }
    Err(CommandError::usage(format!(
        "more than one contract would be called {}",
        duplicates.join("; ")
    ))
    .hint("select one with `--type`, or generate them one at a time with `--name`"))
}

/// The outcome of each contract, and the new texts of changed files.
fn plan(
    sources: &[ImportedSource],
    workspace: Option<&Workspace>,
    args: &ContractGenArgs,
    global: &GlobalArgs,
) -> Result<(Vec<GeneratedFileOutcome>, BTreeMap<PathBuf, String>), CommandError> {
    let start = global.directory();
    let root = workspace.and_then(Workspace::root).unwrap_or(start);
    let entries = workspace.map(Workspace::contracts).unwrap_or_default();
    let folder = args.out.as_deref().filter(|out| *out != Path::new("-"));

    let mut texts: BTreeMap<PathBuf, String> = BTreeMap::new();
    let mut outcomes = Vec::new();
    for (source, imported) in sources {
        for contract in &imported.contracts {
            let file = format!("{}.contract", snake_case(&contract.name));
            let existing = entries
                .iter()
                .find(|entry| entry.binding.contract.name == contract.name);
            let (path, shown_path) = match (folder, existing) {
                (Some(folder), _) => (
                    start.join(folder).join(&file),
                    folder.join(&file).display().to_string(),
                ),
                (None, Some(entry)) => (root.join(&*entry.path), entry.path.to_string()),
                (None, None) => (
                    root.join("contracts").join(&file),
                    format!("contracts/{file}"),
                ),
            };

            // Another contract may already have changed the file.
            let before = match texts.get(&path) {
                Some(text) => Some(text.clone()),
                None if path.exists() => Some(
                    std::fs::read_to_string(&path)
                        .map_err(CommandError::io("read", &shown_path))?,
                ),
                None => None,
            };

            let merge = |earlier: &[PreviousGeneration]| {
                let generated = generate(contract, before.as_deref(), earlier);
                generated.map_err(|error| generate_error(error, &shown_path))
            };
            let mut generated = merge(&[])?;
            if existing.is_some() && !generated.kept.is_empty() {
                // Some of these parts may come from an earlier version of the source.
                generated = merge(&earlier::versions(
                    &contract.name,
                    source,
                    &shown_path,
                    root,
                    args,
                    global,
                ))?;
            }

            let GeneratedContract {
                contract,
                text,
                kept,
                removed,
                comments_lost,
            } = generated;
            // Only new files get comments about guesses, so that deleted comments do not come back.
            let text = if before.is_none() {
                annotate(&text, &contract, &imported.notes)
            } else {
                text
            };

            let (state, diff) = match &before {
                None => (FileState::New, String::new()),
                Some(before) if *before == text => (FileState::Same, String::new()),
                Some(before) => {
                    let diff = TextDiff::from_lines(before.as_str(), text.as_str());
                    (
                        FileState::Changed,
                        diff.unified_diff()
                            .context_radius(2)
                            .header(&shown_path, source)
                            .to_string(),
                    )
                }
            };

            if state != FileState::Same {
                texts.insert(path, text);
            }
            outcomes.push(GeneratedFileOutcome {
                name: contract.name,
                path: shown_path,
                source: source.clone(),
                state,
                kept,
                removed,
                diff,
                comments_lost,
            });
        }
    }

    Ok((outcomes, texts))
}

fn generate_error(error: GenerateError, path: &str) -> CommandError {
    let hint = match &error {
        GenerateError::Unwritable(_) => "nothing was written; set another name with `--name`",
        GenerateError::Broken(_) => "nothing was written; `runi check` shows the errors",
    };
    let mut error = CommandError::from(error);
    error.message = format!("{path}: {}", error.message);
    error.hint(hint)
}

fn import_format(text: &str) -> Result<ImportFormat, ArgValueError> {
    parse_format(text, ImportFormat::ALL, ImportFormat::name)
}

/// Rejects flags that the importer for `format` would ignore.
fn check_format_flags(args: &ContractGenArgs, format: ImportFormat) -> Result<(), CommandError> {
    if args.dialect.is_some() && format != ImportFormat::Sql {
        return Err(CommandError::ignored_flag("--dialect", "SQL"));
    }
    if args.sheet.is_some() && format != ImportFormat::Spreadsheet {
        return Err(CommandError::ignored_flag("--sheet", "spreadsheets"));
    }
    if args.rows.is_some() && !format.is_sample() {
        return Err(CommandError::ignored_flag("--rows", "data files"));
    }
    if args.values && !format.is_sample() {
        return Err(CommandError::ignored_flag("--values", "data files"));
    }
    Ok(())
}
