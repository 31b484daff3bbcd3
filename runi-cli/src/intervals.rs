//! The intervals that `runi run` processes.

use crate::error::CommandError;
use crate::render::text::plural;
use crate::shell::{Shell, Tone};
use clap::Args;
use runi_engine::EngineError;
use runi_engine::intervals::Notes;
use runi_engine::run::RunOptions;
use runi_io::Blame;
use runi_io::connector::Done;
use runi_io::run_log::RunLog;
use runi_lang::select::select;
use runi_lang::workspace::{DEFAULT_ENVIRONMENT, Workspace};
use runi_model::diagnostics::quoted_list;
use runi_model::graph::Graph;
use runi_model::interval::{Interval, IntervalUnit};
use runi_model::ir::{Pipeline, SinkNode, WriteMode};
use runi_model::record::{RunRecord, RunStatus};
use serde::Serialize;
use std::collections::BTreeMap;

/// The maximum number of intervals of one scenario. Each needs a pipeline in memory, and a typing error such as `0206-01-05` means far more.
const MAX_INTERVALS: usize = 50_000;

#[derive(Debug, Args)]
pub(crate) struct IntervalArgs {
    /// First interval to run or backfill, such as 2026-01-05 (default: the last complete one)
    #[arg(long, value_name = "TIME")]
    pub start: Option<Interval>,
    /// Last interval to backfill, inclusive (default: the last complete one)
    #[arg(long, value_name = "TIME", requires = "start")]
    pub end: Option<Interval>,
}

/// Sorts after the ID of each run that has ended.
const PLANNED: &str = "z";

impl IntervalArgs {
    /// The intervals from `--start` to `--end`. `now` is in seconds since 1970.
    pub(crate) fn intervals(
        &self,
        unit: IntervalUnit,
        now: i64,
    ) -> Result<Vec<Interval>, CommandError> {
        let last = unit.containing(now).previous();
        let end = self
            .end
            .map_or(last, |end| unit.containing(end.next().start() - 1));
        let start = self
            .start
            .map_or(end, |start| unit.containing(start.start()));
        if start > end {
            return Err(CommandError::usage(format!(
                "`--start` ({start}) is after the last {} ({end})",
                unit.as_str()
            )));
        }
        if end > last {
            let message = format!("`{end}` has not ended yet");
            return Err(CommandError::usage(message)
                .hint(format!("the last complete {} is {last}", unit.as_str())));
        }
        let all = std::iter::successors(Some(start), |interval| Some(interval.next()));
        let intervals: Vec<Interval> = all
            .take_while(|interval| *interval <= end)
            .take(MAX_INTERVALS + 1)
            .collect();
        if intervals.len() > MAX_INTERVALS {
            let message = format!(
                "`--start` ({start}) is more than {MAX_INTERVALS} {}s before {end}",
                unit.as_str()
            );
            return Err(CommandError::usage(message).hint("start later, or set an earlier `--end`"));
        }
        Ok(intervals)
    }
}

/// The error for `--start` without a scenario that has intervals.
pub(crate) fn without_interval() -> CommandError {
    CommandError::usage("no selected scenario has an `@interval`")
        .hint("remove `--start`, or add `@interval(day)`")
}

/// The selected scenarios in the order of their dependencies, with the notes of those that have an interval.
pub(crate) struct Schedule<'a> {
    pipelines: &'a [Pipeline],
    options: &'a RunOptions,
    /// By slug.
    notes: BTreeMap<&'a str, Notes<'a>>,
    /// Who has to act, if notes could not be read or written.
    pub problem: Option<Blame>,
    /// The intervals that are done, but run again, by slug.
    repeated: BTreeMap<(&'a str, Interval), Done>,
}

/// Intervals that follow each other, and that the same code has made.
#[derive(Debug, Serialize)]
pub(crate) struct Span {
    pub scenario: String,
    pub first: Interval,
    pub last: Interval,
    /// The start of the digest of the scenario. `None` if the intervals are missing.
    pub code: Option<String>,
    /// Whether the scenario still has this code.
    pub is_current: bool,
}

impl Span {
    pub(crate) fn range(&self) -> String {
        if self.first == self.last {
            self.first.to_string()
        } else {
            format!("{} to {}", self.first, self.last)
        }
    }
}

impl<'a> Schedule<'a> {
    pub(crate) fn new(pipelines: &'a [Pipeline], options: &'a RunOptions) -> Self {
        let with_interval = pipelines
            .iter()
            .filter(|pipeline| pipeline.interval.is_some());
        let notes = with_interval
            .map(|pipeline| (&*pipeline.slug, Notes::of(pipeline, options)))
            .collect();
        Self {
            pipelines,
            options,
            notes,
            problem: None,
            repeated: BTreeMap::new(),
        }
    }

    /// Replaces each pipeline with an interval by those of its intervals, in order of time. Without `--rerun`, those that are done are left
    /// out. `now` is in seconds since 1970.
    pub(crate) fn missing(
        &mut self,
        args: &IntervalArgs,
        now: i64,
        shell: &Shell,
    ) -> Result<Vec<Pipeline>, CommandError> {
        if self.notes.is_empty() {
            return if args.start.is_some() {
                Err(without_interval())
            } else {
                Ok(self.pipelines.to_vec())
            };
        }
        let graph = Graph::new(
            self.pipelines
                .iter()
                .map(|pipeline| (pipeline.inputs(), pipeline.outputs())),
        );
        let (mut all, mut once) = (Vec::new(), Vec::new());
        // The last run of each interval, by the position of its pipeline.
        let mut planned: BTreeMap<usize, (IntervalUnit, BTreeMap<Interval, Done>)> =
            BTreeMap::new();
        for (at, pipeline) in self.pipelines.iter().enumerate() {
            let Some(unit) = pipeline.interval else {
                once.push(pipeline.clone());
                continue;
            };
            let wanted = args.intervals(unit, now)?;
            let mut done = match self.done(pipeline) {
                Ok(done) => done,
                // Its runs report the problem, can be tried again, and do not stop other scenarios.
                Err(error) => {
                    let message = format!(
                        "cannot tell which {}s of `{}` other machines have processed: {error}",
                        unit.as_str(),
                        pipeline.slug
                    );
                    shell.warn(&message);
                    self.problem = Some(error.blame());
                    logged(pipeline, &RunLog::at(&self.options.root).records()?)
                }
            };
            let writers: Vec<_> = graph
                .reachable(&[at], true)
                .iter()
                .filter_map(|writer| planned.get(writer))
                .collect();
            // If the data that it reads was made anew, it is outdated.
            let is_outdated = |interval: Interval, last: &Done| {
                writers.iter().any(|(unit, runs)| {
                    let overlapping = runs
                        .range(unit.containing(interval.start())..)
                        .take_while(|(other, _)| other.overlaps(interval));
                    overlapping
                        .into_iter()
                        .any(|(_, run)| run.run_id > last.run_id)
                })
            };
            let (missing, skipped): (Vec<Interval>, Vec<Interval>) =
                wanted.into_iter().partition(|interval| {
                    done.get(interval).is_none_or(|last| {
                        self.options.rerun.is_requested() || is_outdated(*interval, last)
                    })
                });
            if !skipped.is_empty() {
                let what = plural(skipped.len() as u64, unit.as_str());
                shell.status(
                    Tone::Note,
                    "Skipped",
                    &format!(
                        "{what} of `{}`, which ran before; use `--rerun` to repeat them",
                        pipeline.slug
                    ),
                );
            }
            warn_of_later(pipeline, &missing, &done, shell);
            all.extend(
                missing
                    .iter()
                    .map(|interval| (interval.start(), pipeline.during(*interval))),
            );
            self.repeated.extend(missing.iter().filter_map(|interval| {
                Some(((&*pipeline.slug, *interval), done.get(interval)?.clone()))
            }));
            done.extend(missing.into_iter().map(|interval| {
                (
                    interval,
                    Done {
                        run_id: PLANNED.to_owned(),
                        code: String::new(),
                    },
                )
            }));
            planned.insert(at, (unit, done));
        }
        all.sort_by_key(|(start, _)| *start);
        Ok(all
            .into_iter()
            .map(|(_, pipeline)| pipeline)
            .chain(once)
            .collect())
    }

    /// Call this before a run can publish.
    pub(crate) fn start(&self, pipeline: &Pipeline) {
        let Some(interval) = pipeline
            .during
            .as_ref()
            .and_then(|interval| interval.parse().ok())
        else {
            return;
        };
        if let Some((notes, done)) = self
            .notes
            .get(&*pipeline.slug)
            .zip(self.repeated.get(&(&*pipeline.slug, interval)))
            && let Err(error) = notes.take_back(interval, done)
        {
            // The run has to write to the same places, and reports the problem.
            tracing::debug!(%error, "cannot take back the note of an interval");
        }
    }

    /// Notes the interval of a run beside its outputs, if it has succeeded.
    pub(crate) fn note(&self, record: &RunRecord) -> Result<(), EngineError> {
        match (self.notes.get(&*record.slug), &record.interval) {
            (Some(notes), Some(interval)) if record.status == RunStatus::Succeeded => {
                notes.add(interval, &record.run_id)
            }
            _ => Ok(()),
        }
    }

    /// All intervals of each scenario from its first one to its last one.
    pub(crate) fn spans(&self) -> Result<Vec<Span>, CommandError> {
        let mut spans: Vec<Span> = Vec::new();
        for (pipeline, notes) in self
            .pipelines
            .iter()
            .filter_map(|pipeline| Some((pipeline, self.notes.get(&*pipeline.slug)?)))
        {
            let span = |first, last, code: Option<String>| Span {
                scenario: pipeline.slug.clone(),
                first,
                last,
                is_current: code.as_deref() == Some(notes.code()),
                code,
            };
            for (interval, Done { code, .. }) in self.done(pipeline)? {
                match spans
                    .last_mut()
                    .filter(|before| before.scenario == pipeline.slug)
                {
                    Some(before) if before.last.next() != interval => {
                        let gap = span(before.last.next(), interval.previous(), None);
                        spans.extend([gap, span(interval, interval, Some(code))]);
                    }
                    Some(before) if before.code.as_ref() == Some(&code) => before.last = interval,
                    _ => spans.push(span(interval, interval, Some(code))),
                }
            }
        }
        Ok(spans)
    }

    /// The intervals that the outputs of a scenario have.
    fn done(&self, pipeline: &Pipeline) -> Result<BTreeMap<Interval, Done>, EngineError> {
        let mut done = self
            .notes
            .get(&*pipeline.slug)
            .map(Notes::read)
            .transpose()?
            .unwrap_or_default();
        done.retain(|interval, _| Some(interval.unit) == pipeline.interval);
        Ok(done)
    }
}

/// Warns if an interval runs after later ones, although their rows depend on this order.
fn warn_of_later(
    pipeline: &Pipeline,
    missing: &[Interval],
    done: &BTreeMap<Interval, Done>,
    shell: &Shell,
) {
    let is_merged = |sink: &SinkNode| {
        let mut keys = sink
            .contract
            .iter()
            .flat_map(|binding| &binding.contract.keys);
        matches!(&sink.mode, WriteMode::Replace { by, order: None, .. } if keys.any(|key| key.columns == *by))
    };
    let Some(first) = missing.first() else { return };
    let mut later = done
        .range(first.next()..)
        .map(|(interval, _)| interval)
        .filter(|interval| missing.binary_search(interval).is_err());
    let Some((next, last)) = later
        .next()
        .map(|next| (next, later.next_back().unwrap_or(next)))
    else {
        return;
    };
    let mut again = format!(
        "runi run {} --start {next} --end {last} --rerun",
        pipeline.slug
    );
    if pipeline.environment != DEFAULT_ENVIRONMENT {
        again += &format!(" --env {}", pipeline.environment);
    }
    let consequence = if pipeline.sources().any(|(_, source)| source.previous) {
        "which were computed without it; to correct them, delete the outputs, and run all intervals"
            .to_owned()
    } else if pipeline
        .sinks
        .iter()
        .any(|sink| is_merged(sink) || matches!(sink.mode, WriteMode::History { .. }))
    {
        format!(
            "and can replace their newer rows; if these have the same keys, `{again}` brings them back"
        )
    } else {
        return;
    };
    shell.warn(&format!(
        "{first} of `{}` runs after later {}s, {consequence}",
        pipeline.slug,
        first.unit.as_str()
    ));
}

/// The intervals of a scenario that have succeeded on this machine.
fn logged(pipeline: &Pipeline, records: &[RunRecord]) -> BTreeMap<Interval, Done> {
    let is_own = |record: &&RunRecord| {
        record.slug == pipeline.slug && record.environment == pipeline.environment
    };
    let run = |record: &RunRecord| {
        Some((
            record.interval.as_ref()?.parse().ok()?,
            Done {
                run_id: record.run_id.clone(),
                code: String::new(),
            },
        ))
    };
    records
        .iter()
        .filter(|record| record.status == RunStatus::Succeeded)
        .filter(is_own)
        .filter_map(run)
        .collect()
}

/// After `--rerun`, names the scenarios that have not run, but read what was made anew.
pub(crate) fn offer_readers(
    workspace: &Workspace,
    selected: &[Pipeline],
    args: &IntervalArgs,
    shell: &Shell,
) {
    let scenarios: Vec<_> = workspace.scenarios().map(|(_, facts)| facts).collect();
    let selectors: Vec<String> = selected
        .iter()
        .map(|pipeline| format!("{}+", pipeline.slug))
        .collect();
    if selected.len() == scenarios.len() {
        return;
    }
    let all = select(&scenarios, &selectors)
        .unwrap_or_default()
        .into_iter()
        .filter_map(|at| Some(&*scenarios.get(at)?.slug));
    let readers: Vec<String> = all
        .filter(|slug| !selected.iter().any(|pipeline| pipeline.slug == *slug))
        .map(str::to_owned)
        .collect();
    if readers.is_empty() {
        return;
    }
    // The selected intervals are done, so without `--rerun`, only their readers run.
    let (by_interval, others) = (
        selected.iter().any(|pipeline| pipeline.interval.is_some()),
        readers.join(" "),
    );
    let mut command = format!(
        "runi run {}",
        if by_interval {
            selectors.join(" ")
        } else {
            others
        }
    );
    command.extend(
        [("start", args.start), ("end", args.end)]
            .iter()
            .filter_map(|(name, time)| Some(format!(" --{name} {}", (*time)?))),
    );
    if workspace.environment().name != DEFAULT_ENVIRONMENT {
        command += &format!(" --env {}", workspace.environment().name);
    }
    let names = quoted_list(&readers);
    shell.note(&format!(
        "{names} may have read the earlier rows; `{command}` brings them up to date"
    ));
}
