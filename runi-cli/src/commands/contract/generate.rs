//! `runi contract gen`: generates contracts from source code, schemas, data files and sinks.

mod history;
mod source_files;

use super::parse_format;
use crate::cli::values::ArgValueError;
use crate::cli::{DataFormat, GlobalArgs};
use crate::database_tables;
use crate::error::{CommandError, Exit};
use crate::files;
use crate::render::diagnostic;
use crate::render::generate::{print_drift, print_outcomes, print_remarks, to_json};
use crate::render::text::{number, plural};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use history::ContractHistory;
use runi_connectors::file_connectors;
use runi_interop::discovery::{DiscoveredContracts, DiscoveryError, import_connection};
use runi_interop::generate::{
    FileState, GenerateError, GenerationPlan, GenerationPlanError, GenerationTarget,
    drop_omitted_references, drop_unknown_references,
};
use runi_interop::import::directory::DatasetDirectory;
use runi_interop::import::{ImportFormat, ImportInput, ImportOptions, import};
use runi_interop::{ConversionLoss, ImportError, ImportedContracts};
use runi_io::StorageError;
use runi_lang::workspace::{OpenError, SinkContractError, Workspace};
use runi_model::ir::DataLocation;
use runi_test::labels::sensitive_columns;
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
  runi contract gen --sink sizes --out -
  runi contract gen --connection shop sales.orders")]
pub(crate) struct ContractGenArgs {
    /// Files, Delta tables or partitioned directories to read; `-` reads stdin. With `--connection`, tables, schemas or topics (default:
    /// all)
    #[arg(value_name = "SOURCE", required_unless_present_any = ["connection", "sink"])]
    pub sources: Vec<PathBuf>,
    /// Connection to read tables or topics from
    #[arg(long, value_name = "NAME", conflicts_with_all = ["from", "dialect", "rows", "values"])]
    pub connection: Option<String>,
    /// Sink whose columns and privacy labels the contract gets, without a run
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with_all = [
            "sources", "connection", "from", "types", "dialect", "sheet", "rows", "values"
        ]
    )]
    pub sink: Option<String>,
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

/// The formats of the sources that can have a history in git, by their names.
type SchemaFormats = BTreeMap<String, ImportFormat>;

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
    // The workspace's sensitivity labels apply even if `--out` is set.
    let sensitive = match &workspace {
        Some(workspace) => sensitive_names(workspace, args, global)?,
        None => match workspace::check(global) {
            Ok((workspace, _)) => sensitive_names(&workspace, args, global)?,
            Err(_) => Vec::new(),
        },
    };
    let options = import_options(args, &known, sensitive);

    let mut formats = SchemaFormats::new();
    let sources = match (&args.connection, &args.sink) {
        (Some(connection), _) => Some(import_datasets(connection, args, &options, global, shell)?),
        (None, Some(sink)) => Some(vec![import_sink(sink, global)?]),
        (None, None) => import_all(args, &options, &mut formats, global, shell)?,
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
    if let Some(workspace) = &workspace {
        drop_references(&mut sources, workspace, &known, args);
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

    let plan = plan(&sources, &formats, workspace.as_ref(), args, global, shell)?;
    let outcomes = plan.outcomes;
    let conflicts: Vec<&str> = outcomes
        .iter()
        .filter(|outcome| outcome.state == FileState::Changed && !args.force)
        .map(|outcome| outcome.path.as_str())
        .collect();
    let writes = !args.check && conflicts.is_empty() && !to_stdout;
    if writes {
        for (path, text) in &plan.files {
            files::write(path, text)?;
        }
    }

    if args.format == DataFormat::Json {
        shell.print_json(&to_json(&outcomes, &sources))?;
    } else if args.check {
        print_drift(&outcomes, &sources, shell);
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
    if conflicts.is_empty() {
        return Ok(Exit::Ok);
    }
    Err(CommandError::problems(format!(
        "`{}` would change, so nothing was written",
        conflicts.join("`, `")
    ))
    .hint(
        "`--check` shows the changes; `--force` writes them, and keeps parts that only the \
             contract has",
    ))
}

/// The names of the sensitive fields of all contracts, and of the sensitive columns of the data files
/// among the sources. Their values must not get into a contract.
fn sensitive_names(
    workspace: &Workspace,
    args: &ContractGenArgs,
    global: &GlobalArgs,
) -> Result<Vec<String>, CommandError> {
    let entries = workspace.contracts();
    let mut names: Vec<String> = entries
        .iter()
        .flat_map(|entry| entry.binding.contract.sensitive_fields())
        .collect();

    let options = workspace::run_options(global, workspace, &workspace::root(global)?, &[]);
    for source in &args.sources {
        let path = global.directory().join(source);
        let location = match DatasetDirectory::detect(&path)? {
            Some(directory) => {
                let path = path
                    .canonicalize()
                    .map_err(CommandError::io("read", source))?;
                Some(DataLocation::new(
                    path.to_string_lossy(),
                    directory.format(),
                ))
            }
            None if path.is_file() => {
                workspace::data_location(global, &source.to_string_lossy(), None).ok()
            }
            None => None,
        };
        if let Some(location) = location {
            names.extend(sensitive_columns(workspace, &location, None, &options)?);
        }
    }
    Ok(names)
}

/// Drops the references that the contracts of the workspace cannot have, or do without.
fn drop_references(
    sources: &mut [ImportedSource],
    workspace: &Workspace,
    known: &[String],
    args: &ContractGenArgs,
) {
    if args.connection.is_some() {
        let entries = workspace.contracts();
        drop_omitted_references(sources, entries.iter().map(|entry| &entry.binding.contract));
    }
    drop_unknown_references(sources, known);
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

/// Generates the contract of a sink from its compiled scenario.
fn import_sink(sink: &str, global: &GlobalArgs) -> Result<ImportedSource, CommandError> {
    let (workspace, _) = workspace::check(global)?;
    let mut contract = workspace
        .generate_contract(sink, workspace::engine().as_ref())
        .map_err(sink_error)?;
    let mut declared = workspace.contracts().into_iter();
    if !declared.any(|entry| entry.binding.contract.name == contract.name) {
        contract.name = runi_interop::contract_name(&contract.name);
    }

    let masked = contract.fields.iter().filter_map(|field| {
        Some(ConversionLoss {
            at: format!("{}.{}", contract.name, field.name),
            message: format!(
                "it gets `@mask({})`, because no role may read all of its values; choose another \
                 mask, or add `@access(…)`",
                field.sensitivity.mask.as_ref()?.name()
            ),
            line: None,
        })
    });
    let imported = ImportedContracts {
        losses: masked.collect(),
        contracts: vec![contract],
        ..ImportedContracts::default()
    };
    Ok((sink.to_owned(), imported))
}

fn sink_error(error: SinkContractError) -> CommandError {
    let message = error.to_string();
    match error {
        SinkContractError::Unknown {
            near: Some(near), ..
        } => CommandError::usage(message).hint(format!("did you mean `{near}`?")),
        SinkContractError::Unknown { near: None, .. } => CommandError::usage(message),
        SinkContractError::Ambiguous { candidates, .. } => {
            CommandError::usage(message).hint(format!("choose one of {}", candidates.join(", ")))
        }
        SinkContractError::UnknownColumns { .. } => {
            CommandError::problems(message).hint("`runi check` shows the errors")
        }
    }
}

/// Imports the tables or topics that the arguments name, or else all of them.
fn import_datasets(
    connection: &str,
    args: &ContractGenArgs,
    options: &ImportOptions,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Vec<ImportedSource>, CommandError> {
    let workspace = workspace::open(global)?;
    let connectors = workspace::connectors(global, &workspace, &workspace::root(global)?);
    let any = workspace
        .environment()
        .connections
        .get(connection)
        .and_then(|found| DataLocation::in_connection(&found.url, connection))
        .ok_or_else(|| StorageError::NoConnection {
            connection: connection.to_owned(),
        })?;
    let names: Vec<String> = args
        .sources
        .iter()
        .map(|name| name.to_string_lossy().into_owned())
        .collect();

    let topics = match import_connection(&connectors, &any, connection, &names, options)? {
        DiscoveredContracts::Tables(tables) => {
            return Ok(vec![(connection.to_owned(), tables.imported)]);
        }
        DiscoveredContracts::Topics(topics) => topics,
    };

    let mut sources = Vec::new();
    for (topic, contract) in topics {
        match contract {
            Ok(contract) => sources.push((topic, contract.imported)),
            Err(error @ DiscoveryError::NoSchema) => {
                shell.status(StatusTone::Warn, "Skipped", &format!("`{topic}`: {error}"));
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(sources)
}

/// Imports every source. If some cannot be read, prints the reasons and returns `None`.
fn import_all(
    args: &ContractGenArgs,
    options: &ImportOptions,
    formats: &mut SchemaFormats,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Option<Vec<ImportedSource>>, CommandError> {
    let (mut sources, mut failed) = (Vec::new(), 0);
    for source in &args.sources {
        let name = source.to_string_lossy().replace('\\', "/");
        match import_source(source, &name, options, formats, args, global, shell) {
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
    formats: &mut SchemaFormats,
    args: &ContractGenArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Option<ImportedContracts>, CommandError> {
    files::require_local(name)?;

    let is_stdin = source == Path::new("-");
    let path = global.directory().join(source);
    if let Some(system) = database_tables::detect_system(&path) {
        return Ok(Some(
            database_tables::import_file(system, &path, name, options)?.imported,
        ));
    }

    if let Some(directory) = DatasetDirectory::detect(&path)? {
        let input = ImportInput {
            name,
            bytes: &[],
            path: Some(&path),
            options,
        };
        return Ok(Some(directory.import(&input, &file_connectors())?));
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
        let error = CommandError::usage(format!("`{name}` is not a file"));
        return Err(error.suggest_path(&path, "name a file with a schema or with sample data"));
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
    if !is_stdin && !format.is_sample() {
        formats.insert(name.to_owned(), format);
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
        existing_contracts: known.to_vec(),
        name,
        dialect,
        sheet: args.sheet.clone(),
        rows: *rows,
        other_files: Vec::new(),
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

/// Plans the changes to the contract files, with the history of each contract from git.
fn plan(
    sources: &[ImportedSource],
    formats: &SchemaFormats,
    workspace: Option<&Workspace>,
    args: &ContractGenArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<GenerationPlan, CommandError> {
    let target = GenerationTarget {
        directory: global.directory(),
        workspace,
        out: args.out.as_deref().filter(|out| *out != Path::new("-")),
    };
    GenerationPlan::new(sources, target, |name, source, file| {
        let Some(&format) = formats.get(source) else {
            return Vec::new();
        };
        let history = ContractHistory {
            name,
            file,
            source,
            format,
            args,
        };
        history.versions(target.root(), global, shell)
    })
    .map_err(plan_error)
}

fn plan_error(error: GenerationPlanError) -> CommandError {
    let message = error.to_string();
    let GenerationPlanError::Generate { source, .. } = error else {
        return CommandError::environment(message);
    };

    let hint = match &source {
        GenerateError::Unwritable(_) => "nothing was written; set another name with `--name`",
        GenerateError::Broken(_) => "nothing was written; `runi check` shows the errors",
    };
    CommandError {
        message,
        ..CommandError::from(source)
    }
    .hint(hint)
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
