//! `runi privacy erase`: removes a data subject's rows from all outputs.

use crate::cli::{DataFormat, GlobalArgs};
use crate::commands::job::{self, JobAccess, JobContext, RemoteJobArgs};
use crate::error::{CommandError, Exit};
use crate::render::erasure::to_text;
use crate::render::text::plural;
use crate::shell::{Shell, StatusTone};
use clap::Args;
use runi_api::v1::{Erasure, StartJobRequest};
use runi_engine::erase::{
    EraseError, ErasureReport, ErasureRequest, ErasureStatus, ErasureTargetKind, erase,
};
use runi_io::connector::ErasureMatches;
use runi_lang::workspace::Workspace;
use runi_model::diagnostics::run::INTERRUPTED;
use runi_model::diagnostics::{nearest, quoted_list};
use runi_model::ir::Pipeline;
use runi_model::slice_report::JobReport;
use std::collections::BTreeSet;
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
    /// Treat a removed sink's output as deleted if it cannot be checked; a bucket or database
    /// covers all outputs in it
    #[arg(long, value_name = "PATH")]
    pub assume_deleted: Vec<String>,
    /// Confirm that an output's older rows have the same kinds of keys as its current ones; a
    /// parent path covers all outputs below it
    #[arg(long, value_name = "PATH")]
    pub assume_same_lineage: Vec<String>,
    #[command(flatten)]
    pub remote: RemoteJobArgs,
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
    let erasure = request(args, shell)?;

    if !args.remote.cluster {
        return run_job(
            &erasure,
            &JobContext {
                global,
                shell,
                format: args.format,
                job: None,
            },
            &mut JobReport::default(),
        );
    }

    let request = StartJobRequest {
        erasure: Some(erasure),
        json: args.format == DataFormat::Json,
        ..StartJobRequest::default()
    };
    Ok(job::print(
        &job::start(request, &args.remote, global, shell)?,
        shell,
    ))
}

/// Runs the erasure in this process, which may be a slice. Fills `job_report` for the audit log.
pub(crate) fn run_job(
    erasure: &Erasure,
    context: &JobContext<'_>,
    job_report: &mut JobReport,
) -> Result<Exit, CommandError> {
    // Validate again, since API clients bypass the argument parser.
    check_value(&erasure.value)?;

    let (workspace, mut pipelines) = context.select(&[])?;
    let (name, mut other_readers) = (&workspace.manifest().name, Vec::new());
    if let Some(job) = context.job {
        if !context.global.variables.is_empty() {
            let (_, declared) = JobContext {
                global: &GlobalArgs {
                    variables: Vec::new(),
                    ..context.global.clone()
                },
                ..*context
            }
            .select(&[])?;
            pipelines = with_declared(pipelines, &declared);
        }
        (pipelines, other_readers) = pipelines
            .into_iter()
            .partition(|pipeline| pipeline.herd_in(name) == job.herd);
    }

    let request = ErasureRequest {
        id: context.job.map(|job| job.id.clone()),
        contract: erasure.contract.clone(),
        field: erasure.field.clone(),
        value: erasure.value.clone(),
        with: erasure.with.iter().cloned().collect(),
        is_one_person: erasure.one_person,
        keeps_going: erasure.keep_going,
        assumed_deleted: erasure.assume_deleted.clone(),
        assumed_same_lineage: erasure.assume_same_lineage.clone(),
        is_preview: !erasure.yes,
        other_readers,
    };

    let access = if erasure.yes {
        JobAccess::Write
    } else {
        JobAccess::Read
    };
    let options = context.run_options(&workspace, &pipelines, access)?;
    let mut report = erase(&pipelines, &request, &options).map_err(erase_error)?;
    add_unsearched(&mut report, &workspace, &request, context);

    // A failure to record the report must not keep it from being printed, or the other way around.
    let recorded = if erasure.yes {
        report.record(&options.root)
    } else {
        Ok(())
    };
    print_report(&report, context)?;
    job_report.outcome = outcome(&report);
    recorded?;

    conclude(&report, context)
}

fn print_report(report: &ErasureReport, context: &JobContext<'_>) -> Result<(), CommandError> {
    if context.format == DataFormat::Json {
        return context.shell.print_json(report);
    }
    context.shell.print(&to_text(report));
    Ok(())
}

fn removed_rows(report: &ErasureReport) -> String {
    plural(
        report.locations.iter().map(|target| target.removed).sum(),
        "row",
    )
}

/// The summary for the audit log of a cluster.
fn outcome(report: &ErasureReport) -> String {
    if report.is_preview {
        return format!("searched by `{}`", report.subject);
    }

    let prefix = if report.status == ErasureStatus::Interrupted {
        "interrupted; "
    } else {
        ""
    };
    let incomplete = report
        .locations
        .iter()
        .filter(|target| !target.problems.is_empty())
        .count()
        + report.not_reached.len();
    format!(
        "{prefix}removed {} by `{}`; locations where data may remain: {incomplete}",
        removed_rows(report),
        report.subject
    )
}

/// Prints the closing messages, and chooses the exit code.
fn conclude(report: &ErasureReport, context: &JobContext<'_>) -> Result<Exit, CommandError> {
    let shell = context.shell;
    let log = if context.job.is_some() {
        "the audit log"
    } else {
        "`.runi/erasures.jsonl`"
    };
    let summary = format!(
        "{}; {log} has the record {}",
        removed_rows(report),
        report.id
    );

    if report.status == ErasureStatus::Interrupted {
        let message = format!("interrupted after erasing at least {summary}");
        let error = CommandError::new(Exit::Interrupted, message)
            .hint("run the command again to erase the remaining rows")
            .explained(INTERRUPTED.id);
        // A job keeps its outcome only if the error is already reported.
        shell.error(&error);
        return Err(CommandError::reported(Exit::Interrupted));
    }

    if !report.is_preview {
        shell.status(StatusTone::Good, "Erased", &summary);
    } else if report
        .locations
        .iter()
        .any(|target| target.kind != ErasureTargetKind::Source && target.found.own() > 0)
    {
        shell.help("add `--yes` to delete these rows permanently");
    }

    if report.not_reached.is_empty()
        && report
            .locations
            .iter()
            .all(|target| target.found == ErasureMatches::default())
    {
        shell.warn(
            "no location has this value; unless the data subject was erased before, check how it is \
             spelled",
        );
    }

    if report.is_complete() {
        return Ok(Exit::Ok);
    }
    shell.warn("the erasure is incomplete: some of the subject's data may remain");
    Ok(Exit::Problems)
}

/// Adds each scenario's declared pipeline where overrides change its locations, since earlier runs
/// wrote there. Dependency order is preserved.
fn with_declared(overridden: Vec<Pipeline>, declared: &[Pipeline]) -> Vec<Pipeline> {
    let both = |pipeline: Pipeline| {
        let other = declared.iter().find(|other| {
            other.slug == pipeline.slug && !other.locations().eq(pipeline.locations())
        });
        other.cloned().into_iter().chain([pipeline])
    };
    overridden.into_iter().flat_map(both).collect()
}

/// Builds the request from the arguments. Errors never quote them, because they may contain
/// personal data.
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
        assume_deleted: args.assume_deleted.clone(),
        assume_same_lineage: args.assume_same_lineage.clone(),
        yes: args.yes,
    })
}

fn check_value(value: &str) -> Result<(), CommandError> {
    if value.contains(['\r', '\n', '\0']) {
        return Err(CommandError::usage("the value is not one line of UTF-8")
            .hint("erase one data subject at a time"));
    }
    if value.trim().is_empty() {
        return Err(CommandError::usage("the subject has no value").hint(EXAMPLE));
    }
    Ok(())
}

/// Reads the value from stdin. Piped input is read to the end, so that a second value is rejected
/// instead of ignored.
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

fn erase_error(error: EraseError) -> CommandError {
    let message = error.to_string();
    match error {
        EraseError::UnknownContract { name, known }
        | EraseError::UnknownIncludedContract { name, known }
        | EraseError::UnknownField { name, known, .. } => CommandError::usage(message).suggest(
            nearest(&name, &known),
            format!("use one of {}", quoted_list(&known)),
        ),
        EraseError::WrongType(_) => CommandError::usage(message),
        EraseError::SeveralKeys { .. } | EraseError::SharedKey { .. } => {
            CommandError::problems(message).hint(
                "identify the data subject by a key, or add `--one-person` if all of these rows \
                 are theirs",
            )
        }
        EraseError::Engine(error) => error.into(),
    }
}

/// Adds the environments, herds and locations that were out of scope to the report.
fn add_unsearched(
    report: &mut ErasureReport,
    workspace: &Workspace,
    request: &ErasureRequest,
    context: &JobContext<'_>,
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

    if let Some(job) = context.job {
        report.not_reached.extend_from_slice(&job.not_reached);
        if !job.unnotified_downstream.is_empty() {
            let readers = quoted_list(&job.unnotified_downstream);
            report.not_searched.push(format!(
                "the state of {readers}, which is not on this agent; a changed \
                     file counts as a new one there"
            ));
        }
    }
}
