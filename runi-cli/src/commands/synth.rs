//! `runi synth`: writes synthetic rows for a contract.

use super::contract;
use crate::cli::values::ArgValueError;
use crate::cli::{DiagnosticFormat, GlobalArgs};
use crate::error::{CommandError, Exit};
use crate::render::diagnostic;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_formats::FormatWriter;
use runi_io::commit::OutputLocks;
use runi_io::dataset::DatasetSpec;
use runi_io::sink::SinkSpec;
use runi_io::source::SourceSpec;
use runi_lang::workspace::Workspace;
use runi_model::glob;
use runi_model::ir::{DataLocation, WriteMode};
use runi_test::labels::sensitive_columns;
use runi_test::synth::{
    DataProfile, LOCALES, Locale, RowGenerator, SynthError, SynthOptions, ViolatingRows,
    referenced_contracts,
};
use serde_json::json;
use std::path::{Component, Path, PathBuf};
use std::sync::Arc;

/// More rows than any disk holds. The limit keeps sums of row numbers from overflowing.
const MAX_ROWS: u64 = 1 << 40;

#[derive(Debug, Args)]
#[command(after_help = "\
Output is deterministic. Files generated with the same seed preserve referential integrity \
across contracts.

Examples:
  runi synth OrderRaw --rows 1000 --seed 7 --out orders.parquet
  runi synth OrderRaw --locale de-DE --violations --out orders.csv
  runi synth OrderRaw --like data/orders.csv --out orders.jsonl")]
pub(crate) struct SynthArgs {
    /// Contract that the rows must satisfy
    #[arg(value_name = "CONTRACT")]
    pub contract: String,
    /// File to write: .csv, .tsv, .jsonl, .parquet or .arrow
    #[arg(long, value_name = "FILE")]
    pub out: String,
    /// Number of rows
    #[arg(
        long,
        value_name = "N",
        default_value_t = 1000,
        value_parser = clap::value_parser!(u64).range(..=MAX_ROWS)
    )]
    pub rows: u64,
    /// Random seed
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub seed: u64,
    /// Country of names, addresses and accounts: en-US, en-GB, de-DE, fr-FR or pt-BR
    #[arg(long, value_name = "LOCALE", default_value = "en-US", value_parser = locale)]
    pub locale: &'static Locale,
    /// Row count of a referenced contract (repeatable; default: 100)
    #[arg(long, value_name = "CONTRACT=N", value_parser = rows_of)]
    pub rows_of: Vec<(String, u64)>,
    /// End with rows that each violate one rule, and print the violations as JSON
    #[arg(long)]
    pub violations: bool,
    /// Real data whose distributions to imitate (repeatable, for referenced contracts)
    #[arg(long, value_name = "[CONTRACT=]FILE")]
    pub like: Vec<String>,
}

fn locale(text: &str) -> Result<&'static Locale, ArgValueError> {
    let found = LOCALES
        .iter()
        .find(|locale| locale.name.eq_ignore_ascii_case(&text.replace('_', "-")));
    found.ok_or_else(|| {
        ArgValueError::UnknownChoice(LOCALES.iter().map(|locale| locale.name).collect())
    })
}

fn rows_of(text: &str) -> Result<(String, u64), ArgValueError> {
    let parsed = text
        .split_once('=')
        .and_then(|(name, rows)| Some((name.to_owned(), rows.parse().ok()?)));
    parsed
        .filter(|(_, rows)| (1..=MAX_ROWS).contains(rows))
        .ok_or(ArgValueError::Expected(
            "a contract and its rows, such as `Customer=500`",
        ))
}

pub(crate) fn exec(
    args: &SynthArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (workspace, mut report) = workspace::check(global)?;
    for name in std::iter::once(&args.contract).chain(args.rows_of.iter().map(|(name, _)| name)) {
        contract::select(&workspace, &report, Some(name))?;
    }
    report
        .diagnostics
        .retain(|diagnostic| diagnostic.span.path.ends_with(".contract"));
    if report.has_errors() {
        workspace::print_diagnostics(&report, DiagnosticFormat::Human, "", shell);
        return Ok(workspace::exit_code(&report, false));
    }
    let failed = |error| explain(error, &workspace, shell);
    let out = global.directory().join(&args.out);
    let location = DataLocation::from_path(&*args.out)
        .filter(|location| !location.format.is_table() && !location.is_shaped())
        .ok_or_else(|| {
            CommandError::usage(format!("the format of `{}` cannot be detected", args.out))
                .hint("use a .csv, .tsv, .jsonl, .parquet or .arrow file")
        })?;
    let contracts = workspace.contracts();
    let root = workspace::root(global)?;
    let run = workspace::run_options(global, &workspace, &root, &[]);

    let referenced = referenced_contracts(&contracts, &args.contract);
    let require_referenced = |flag: &str, name: &str| {
        if referenced.contains(name) {
            return Ok(());
        }
        let targets = format!("contracts that `{}` references", args.contract);
        Err(CommandError::ignored_flag(
            &format!("{flag} {name}=…"),
            &targets,
        ))
    };
    for (name, _) in &args.rows_of {
        require_referenced("--rows-of", name)?;
    }

    let mut options = SynthOptions {
        locale: args.locale,
        rows_of: args.rows_of.iter().cloned().collect(),
        ..SynthOptions::new(args.rows, args.seed)
    };
    for like in &args.like {
        // A path can have an `=` too.
        let named = like.split_once('=').filter(|(name, _)| {
            contracts
                .iter()
                .any(|entry| entry.binding.contract.name == *name)
        });
        let (name, file) = named.unwrap_or((&args.contract, like));
        if name != args.contract {
            require_referenced("--like", name)?;
        }

        let location = workspace::data_location(global, file, None)?;
        if is_part_of(
            &std::path::absolute(&out).map_err(CommandError::io("use", &out))?,
            Path::new(&location.path),
        ) {
            return Err(CommandError::usage(format!(
                "`--out` would change the real data in `{file}`"
            ))
            .hint("write to a file that `--like` does not read"));
        }
        let source = SourceSpec::of(file, &location, None, &root);
        for entry in contract::select(&workspace, &report, Some(name))? {
            let contract = &entry.binding.contract;
            let labeled = sensitive_columns(&workspace, &location, Some(contract), &run)?;
            let profile =
                DataProfile::learn(contract, &contracts, &labeled, &run.connectors, &source);
            options
                .like
                .insert(name.to_owned(), profile.map_err(failed)?);
        }
    }
    let generator = RowGenerator::new(&args.contract, &contracts, &options).map_err(failed)?;
    let violations = args
        .violations
        .then(|| generator.violations())
        .transpose()
        .map_err(failed)?;
    write(
        &generator,
        args,
        violations.as_ref(),
        &location,
        &out,
        failed,
    )?;

    print_summary(&generator, args, violations.as_ref(), shell)?;
    Ok(Exit::Ok)
}

/// Converts an error. A problem in a contract is printed as a diagnostic.
fn explain(error: SynthError, workspace: &Workspace, shell: &Shell) -> CommandError {
    match error {
        SynthError::Engine(error) => error.into(),
        SynthError::Contract(problem) => {
            diagnostic::print(
                &[workspace.resolve(*problem)],
                &|path| workspace.text(path).map(|text| text.to_string()),
                shell,
            );
            CommandError::reported(Exit::Problems)
        }
    }
}

/// Whether a file, a directory or a pattern includes `out`, now or once it is written. Both paths
/// are absolute.
fn is_part_of(out: &Path, source: &Path) -> bool {
    let target = resolved(out);
    let fixed: PathBuf = source
        .components()
        .take_while(|part| !glob::is_glob(&part.as_os_str().to_string_lossy()))
        .collect();
    let rest = source
        .strip_prefix(&fixed)
        .ok()
        .filter(|_| !source.exists());
    let Some(matcher) = rest.and_then(|rest| glob::matcher(&rest.to_string_lossy())) else {
        return target.starts_with(resolved(source));
    };

    let base = resolved(&fixed);
    let matches = |path: &Path| {
        path.strip_prefix(&base)
            .is_ok_and(|path| matcher.is_match(path))
    };

    // A file that matches can be a link to `out`.
    let mut open = if target.exists() {
        vec![base.clone()]
    } else {
        Vec::new()
    };
    while let Some(directory) = open.pop() {
        for entry in std::fs::read_dir(directory).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                open.push(entry.path());
            } else if matches(&entry.path()) && resolved(&entry.path()) == target {
                return true;
            }
        }
    }

    matches(&target)
}

/// A path without links and `..`. It does not have to exist.
fn resolved(path: &Path) -> PathBuf {
    path.components().fold(PathBuf::new(), |mut path, part| {
        if part == Component::ParentDir {
            path.pop();
        } else {
            path.push(part);
        }
        path.canonicalize().unwrap_or(path)
    })
}

/// Writes the rows to a temporary file, and renames it once it is complete.
fn write(
    generator: &RowGenerator<'_>,
    args: &SynthArgs,
    violations: Option<&ViolatingRows>,
    location: &DataLocation,
    out: &Path,
    failed: impl Fn(SynthError) -> CommandError,
) -> Result<(), CommandError> {
    let folder = out
        .parent()
        .filter(|folder| !folder.as_os_str().is_empty())
        .unwrap_or(Path::new("."));
    std::fs::create_dir_all(folder).map_err(CommandError::io("create", folder))?;
    // Unlike the usual temporary file, this one has the permissions of any new file.
    let staged = tempfile::Builder::new()
        .prefix(".synth")
        .make_in(folder, |path| std::fs::File::create_new(path));
    let (file, staged) = staged
        .map_err(CommandError::io("create", out))?
        .into_parts();
    crate::interrupt::remove_on_exit(&staged);

    let spec = SinkSpec {
        name: &args.contract,
        location,
        mode: &WriteMode::Append,
        renamed: Vec::new(),
        key_is_unique: false,
        partition: &[],
        inherits_metadata: false,
        deletion_vectors: false,
        time_travel: None,
        dataset: DatasetSpec::anonymous(WriteMode::Append),
        path_template: None,
        query_engine: None,
        executors: None,
        root: folder,
        schema: generator.schema(),
        run_id: "",
        metadata: Vec::new(),
        key: None,
        interrupt: Arc::default(),
        output_locks: OutputLocks::default(),
    };

    let mut writer = FormatWriter::new(&spec, out, file)?;
    let last = violations.map(|violations| &violations.rows);
    generator
        .stream(
            args.rows - last.map_or(0, |rows| rows.num_rows() as u64),
            |batch| Ok(writer.write(batch)?),
        )
        .map_err(failed)?;
    last.map_or(Ok(()), |rows| writer.write(rows))
        .and_then(|()| writer.finish())?;

    staged
        .persist(out)
        .map_err(|error| CommandError::io("write", out)(error.error))
}

fn print_summary(
    generator: &RowGenerator<'_>,
    args: &SynthArgs,
    violations: Option<&ViolatingRows>,
    shell: &Shell,
) -> Result<(), CommandError> {
    shell.status(
        StatusTone::Good,
        "Wrote",
        &format!("{} to {}", plural(args.rows, "row"), args.out),
    );

    for (target, rows) in generator.targets() {
        shell.note(&format!(
            "the rows join `{target}` with `--seed {}` and at least {}",
            args.seed,
            plural(rows, "row")
        ));
    }
    for target in generator.unlearned_targets() {
        let text = format!(
            "references can have real values of `{target}` by chance; add `--like {target}=FILE` \
             to avoid them"
        );
        shell.warn(&text);
    }

    if let Some(ViolatingRows {
        expected,
        unbroken,
        lacks_rows,
        ..
    }) = violations
    {
        if *lacks_rows {
            shell.warn(&format!(
                "there are too few rows to try all rules; use more `--rows` for {}",
                unbroken.join(", ")
            ));
        } else if !unbroken.is_empty() {
            shell.warn(&format!(
                "no row breaks only {}",
                unbroken.join(", or only ")
            ));
        }
        shell.print_json(&json!({ "violations": expected, "unbroken": unbroken }))?;
    }
    Ok(())
}
