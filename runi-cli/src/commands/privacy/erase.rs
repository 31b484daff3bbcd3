//! `runi privacy erase`: removes the rows of a person from all outputs.

use crate::cli::{DataFormat, GlobalArgs};
use crate::commands::job::{self, JobContext, RemoteJobArgs};
use crate::commands::run::{interrupt_flag, print_swept};
use crate::error::{CommandError, Exit};
use crate::render::text::{number, plural, table};
use crate::shell::{Shell, StatusTone};
use crate::workspace;
use clap::Args;
use runi_api::v1::{Erasure, StartJobRequest};
use runi_engine::erase::{
    EraseError, ErasureReport, ErasureRequest, ErasureTargetKind, ErasureTargetReport, erase,
};
use runi_engine::run::RunOptions;
use runi_io::StorageError;
use runi_io::commit::sweep;
use runi_io::connector::ErasureMatches;
use runi_lang::workspace::Workspace;
use runi_model::diagnostics::{nearest, quoted_list};
use runi_model::ir::Pipeline;
use runi_model::slice_report::JobReport;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::io::{IsTerminal, Read};

#[derive(Debug, Args)]
#[command(after_help = "\
This is a dry run unless you pass `--yes`. Exits with 1 if some of the data subject's data may \
remain.

Examples:
  runi privacy erase Order.email=ann@example.com
  runi privacy erase Order.email=ann@example.com --yes --format json
  runi privacy erase Order.email=ann@example.com --cluster")]
pub(crate) struct EraseArgs {
    /// CONTRACT.FIELD=VALUE, or CONTRACT.FIELD to read the value from stdin
    #[arg(value_name = "SUBJECT")]
    pub subject: String,
    // The parser would quote further arguments in its error, and they may be the value.
    #[arg(hide = true, allow_negative_numbers = true)]
    pub surplus: Vec<String>,
    /// Permanently delete the rows (default: dry run)
    #[arg(long)]
    pub yes: bool,
    /// Also delete this contract's rows that mention the subject, even if they may concern others
    #[arg(long, value_name = "CONTRACT")]
    pub with: Vec<String>,
    /// Treat all matching rows as one person's, even if they appear to belong to several
    #[arg(long)]
    pub one_person: bool,
    /// Delete the rows that hold the subject's keys even if a location that needs them is
    /// unreachable
    #[arg(long)]
    pub keep_going: bool,
    #[command(flatten)]
    pub place: RemoteJobArgs,
    /// Herd to erase from, if the workspace spans several
    #[arg(long, value_name = "NAME", requires = "cluster")]
    pub herd: Option<String>,
    /// Output format
    #[arg(long, value_enum, default_value_t = DataFormat::Human, value_name = "FORMAT")]
    pub format: DataFormat,
}

const EXAMPLE: &str = "write it as in `runi privacy erase Customer.email=ann@example.com`";

pub(super) fn exec(
    args: &EraseArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    let (erasure, is_json) = (request(args, shell)?, args.format == DataFormat::Json);
    if !args.place.cluster {
        return work(
            &erasure,
            &JobContext {
                global,
                shell,
                is_json,
                job: None,
            },
            &mut JobReport::default(),
        );
    }
    let request = StartJobRequest {
        erasure: Some(erasure),
        json: is_json,
        ..StartJobRequest::default()
    };
    Ok(job::print(
        &job::start(request, &args.place, global, shell)?,
        shell,
    ))
}

/// Erases here, which may be a slice. `done` gets what the cluster records.
pub(crate) fn work(
    erasure: &Erasure,
    site: &JobContext<'_>,
    done: &mut JobReport,
) -> Result<Exit, CommandError> {
    let shell = site.shell;
    // Programs can ask a cluster without this command.
    check_value(&erasure.value)?;

    let (workspace, mut pipelines) = site.select(&[])?;
    let (name, mut other_readers) = (&workspace.manifest().name, Vec::new());
    if let Some(job) = site.job {
        if !site.global.variables.is_empty() {
            let (_, declared) = JobContext {
                global: &GlobalArgs {
                    variables: Vec::new(),
                    ..site.global.clone()
                },
                ..*site
            }
            .select(&[])?;
            pipelines = with_declared(pipelines, &declared);
        }
        (pipelines, other_readers) = pipelines
            .into_iter()
            .partition(|pipeline| pipeline.herd_in(name) == job.herd);
    }

    let request = ErasureRequest {
        contract: erasure.contract.clone(),
        field: erasure.field.clone(),
        value: erasure.value.clone(),
        with: erasure.with.iter().cloned().collect(),
        is_one_person: erasure.one_person,
        keeps_going: erasure.keep_going,
        is_preview: !erasure.yes,
        other_readers,
    };

    let options = options(&workspace, &pipelines, erasure.yes, site)?;
    let mut report = erase(&pipelines, &request, &options).map_err(explain)?;
    add_unsearched(&mut report, &workspace, &request, site);
    if site.is_json {
        shell.print_json(&report)?
    } else {
        shell.print(&to_text(&report))
    }

    let removed = plural(
        report.targets.iter().map(|place| place.removed).sum(),
        "row",
    );
    let open = report
        .targets
        .iter()
        .filter(|place| !place.problems.is_empty())
        .count()
        + report.not_reached.len();
    done.outcome = match erasure.yes {
        true => format!(
            "removed {removed} by `{}`; locations where data may remain: {open}",
            report.subject
        ),
        false => format!("searched by `{}`", report.subject),
    };

    if erasure.yes {
        report.record(&options.root)?;
        let log = if site.job.is_some() {
            "the audit log"
        } else {
            "`.runi/erasures.jsonl`"
        };
        shell.status(
            StatusTone::Good,
            "Erased",
            &format!("{removed}; {log} has the record {}", report.id),
        );
    } else if report
        .targets
        .iter()
        .any(|place| place.kind != ErasureTargetKind::Source && place.found.own() > 0)
    {
        shell.help("add `--yes` to delete these rows permanently");
    }

    if report.not_reached.is_empty()
        && report
            .targets
            .iter()
            .all(|place| place.found == ErasureMatches::default())
    {
        shell.warn(
            "no location has this value; unless the person was erased before, check how it is \
             spelled",
        );
    }

    if report.is_complete() {
        return Ok(Exit::Ok);
    }
    shell.warn("the erasure is incomplete: some of the subject's data may remain");
    Ok(Exit::Problems)
}

/// Adds the scenarios as they are without overrides. Runs have written there before, and will do so
/// again. Writers stay before readers.
fn with_declared(overridden: Vec<Pipeline>, declared: &[Pipeline]) -> Vec<Pipeline> {
    let both = |pipeline: Pipeline| {
        let other = declared.iter().find(|other| {
            other.slug == pipeline.slug && !other.locations().eq(pipeline.locations())
        });
        other.cloned().into_iter().chain([pipeline])
    };
    overridden.into_iter().flat_map(both).collect()
}

/// The options of a command that reads outputs. If it `writes`, too, it first completes the
/// publishes of killed runs.
pub(crate) fn options(
    workspace: &Workspace,
    pipelines: &[Pipeline],
    writes: bool,
    site: &JobContext<'_>,
) -> Result<RunOptions, CommandError> {
    let mut options =
        workspace::run_options(site.global, workspace, &workspace::root(site.global)?);
    if let Some(job) = site.job {
        options.memory_limit = job.memory;
    }
    options.project.clone_from(&workspace.manifest().name);
    options.secrets = workspace::secrets(
        site.global,
        workspace,
        pipelines.iter().flat_map(Pipeline::secrets),
    );
    options.interrupt = interrupt_flag();

    if writes {
        let mut swept = sweep(&options.root, &options.connectors)?;
        // Its rows would appear later.
        if let Some(unfinished) = swept.publishes.unfinished.pop() {
            return Err(
                runi_engine::EngineError::Storage(StorageError::Unfinished(unfinished)).into(),
            );
        }
        print_swept(&swept, site.shell);
    }
    Ok(options)
}

/// No message repeats the argument, because it may have the value.
fn request(args: &EraseArgs, shell: &Shell) -> Result<Erasure, CommandError> {
    let (name, value) = args
        .subject
        .split_once('=')
        .map_or((args.subject.as_str(), None), |(name, value)| {
            (name, Some(value))
        });
    let Some((contract, field)) = name.split_once('.').filter(|_| !name.contains('@')) else {
        return Err(
            CommandError::usage("the subject does not start with a contract and a field")
                .hint(EXAMPLE),
        );
    };
    if !args.surplus.is_empty() {
        return Err(CommandError::usage("the subject has to be one argument")
            .hint(EXAMPLE)
            .hint("put a value with spaces into quotes"));
    }

    let text = value.map_or_else(|| read_value(shell), |value| Ok(value.to_owned()))?;
    // Some editors start a file with a byte order mark.
    let value = text
        .trim_start_matches('\u{feff}')
        .trim_end_matches(['\r', '\n']);
    check_value(value)?;

    Ok(Erasure {
        herd: args.herd.clone().unwrap_or_default(),
        contract: contract.to_owned(),
        field: field.to_owned(),
        value: value.to_owned(),
        with: args.with.clone(),
        one_person: args.one_person,
        keep_going: args.keep_going,
        yes: args.yes,
    })
}

fn check_value(value: &str) -> Result<(), CommandError> {
    if value.contains(['\r', '\n', '\0']) {
        return Err(CommandError::usage("the value is not one line of UTF-8")
            .hint("erase one person at a time"));
    }
    if value.trim().is_empty() {
        return Err(CommandError::usage("the subject has no value").hint(EXAMPLE));
    }
    Ok(())
}

/// Reads a file to its end, so that a second person in it is not passed over.
fn read_value(shell: &Shell) -> Result<String, CommandError> {
    let (mut stdin, mut text) = (std::io::stdin(), String::new());
    let read = if stdin.is_terminal() {
        shell.message("Enter the value:");
        stdin.read_line(&mut text)
    } else {
        stdin.read_to_string(&mut text)
    };
    read.map_err(CommandError::io("read", "stdin"))?;
    Ok(text)
}

fn explain(error: EraseError) -> CommandError {
    match error {
        EraseError::Unknown { what, name, known } => CommandError::usage(what).suggest(
            nearest(&name, &known),
            format!("use one of {}", quoted_list(&known)),
        ),
        EraseError::WrongType(ty) => CommandError::usage(format!(
            "the value does not have the type of its field, {ty}"
        )),
        EraseError::SeveralPeople(why) => CommandError::problems(format!(
            "{why}, so they may be several people; nothing was erased"
        ))
        .hint("name the person by a key, or add `--one-person` if all of these rows are theirs"),
        EraseError::Engine(error) => error.into(),
    }
}

fn to_text(report: &ErasureReport) -> String {
    let row = |place: &ErasureTargetReport| {
        let kind = match place.kind {
            ErasureTargetKind::Output => "output",
            ErasureTargetKind::Quarantine => "quarantine",
            ErasureTargetKind::Source => "source",
        };
        let counts = [
            place.found.rows,
            place.found.old_rows,
            place.found.shared_rows,
            place.removed,
        ]
        .map(number);
        [place.path.clone(), kind.to_owned()]
            .into_iter()
            .chain(counts)
            .collect()
    };

    let rows: Vec<Vec<String>> = report.targets.iter().map(row).collect();
    let mut text = table(
        &[
            "place",
            "kind",
            "rows",
            "in old versions",
            "shared",
            "removed",
        ],
        &[false, false, true, true, true, true],
        &rows,
    );

    if !report.keys.is_empty() {
        let _ = writeln!(
            text,
            "\nSearched by `{}`, and by the keys {}.",
            report.subject,
            quoted_list(&report.keys)
        );
    }

    let of_places = |lines: fn(&ErasureTargetReport) -> &Vec<String>| -> Vec<String> {
        report
            .targets
            .iter()
            .flat_map(|place| {
                lines(place)
                    .iter()
                    .map(|line| format!("{}: {line}", place.path))
            })
            .collect()
    };
    let sections = [
        (
            "Not reached",
            [
                of_places(|place| &place.problems),
                report.not_reached.clone(),
            ]
            .concat(),
        ),
        ("Notes", of_places(|place| &place.notes)),
        ("Not searched", report.not_searched.clone()),
    ];

    for (title, lines) in sections.iter().filter(|(_, lines)| !lines.is_empty()) {
        let _ = writeln!(
            text,
            "\n\x1b[1m{title}\x1b[0m\n  - {}",
            lines.join("\n  - ")
        );
    }
    text
}

/// Adds the environments, herds and locations that were out of scope to the report.
fn add_unsearched(
    report: &mut ErasureReport,
    workspace: &Workspace,
    request: &ErasureRequest,
    site: &JobContext<'_>,
) {
    let others: Vec<String> = workspace
        .manifest()
        .environments
        .keys()
        .filter(|name| **name != report.environment)
        .cloned()
        .collect();
    if !others.is_empty() {
        report.not_searched.push(format!(
            "other environments: {}; erase there with `--env`",
            quoted_list(&others)
        ));
    }

    let herds = Vec::from_iter(
        request
            .other_readers
            .iter()
            .map(|pipeline| pipeline.herd_in(&workspace.manifest().name))
            .collect::<BTreeSet<_>>(),
    );
    if !herds.is_empty() {
        report.not_searched.push(format!(
            "other herds: {}; erase there with `--herd`",
            quoted_list(&herds)
        ));
    }

    if let Some(job) = site.job {
        report.id.clone_from(&job.id);
        report.not_reached.extend_from_slice(&job.not_reached);
        if !job.untold.is_empty() {
            let readers = quoted_list(&job.untold);
            report.not_searched.push(format!(
                "the state of {readers}, which is not on this agent; a changed \
                     file counts as a new one there"
            ));
        }
    }
}
