//! `runi test --mutants`: reports the mistakes that the tests would not notice.

use super::TestArgs;
use super::formats::TestFormat;
use crate::cli::Global;
use crate::error::{CommandError, Exit};
use crate::render::text::elapsed;
use crate::shell::{Shell, Tone};
use crate::workspace;
use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use runi_diff::git::Repository;
use runi_lang::workspace::Workspace;
use runi_lang::workspace::files::FileTree;
use runi_model::text::plural;
use runi_test::mutants::{Counts, Mutants};
use runi_test::suite::{Selection, Suite};
use similar::{DiffTag, TextDiff};
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
pub(crate) struct MutantArgs {
    /// Make small mistakes in steps and contracts, and report those that no test notices
    #[arg(long, conflicts_with_all = ["update", "review", "artifact", "watch", "coverage", "repeat"])]
    pub mutants: bool,
}

pub(super) fn exec(args: &TestArgs, global: &Global, shell: &Shell) -> Result<Exit, CommandError> {
    let (start, json) = (Instant::now(), args.format == TestFormat::Json);
    if !json && args.format != TestFormat::Human {
        return Err(CommandError::usage("`--mutants` has only the formats `human` and `json`").hint("runi test --mutants --format json"));
    }
    let (workspace, pipelines) = match workspace::select_pipelines(global, &[], json, shell)? {
        Ok(selected) => selected,
        Err(exit) => return Ok(exit),
    };
    let (root, engine) = (workspace::root(global)?, workspace::engine());
    let selection = Selection::select(&workspace, &args.names)?;
    let changes = args.changed_since.as_ref().map(|revision| changed_bytes(&workspace, &root, revision)).transpose()?;
    let touched = |path: &str, bytes: Range<usize>| {
        let overlaps = |changed: &Range<usize>| changed.start < bytes.end && bytes.start < changed.end;
        changes.as_ref().is_none_or(|changes| changes.get(path).is_some_and(|changed| changed.iter().any(overlaps)))
    };
    let suite = Suite { workspace: &workspace, pipelines: &pipelines, engine: &*engine, root: &root };
    let mut mutants = match Mutants::find(suite, &selection, &touched) {
        Ok(mutants) => mutants,
        Err(failed) => {
            if json {
                shell.print_json(&serde_json::json!({ "failed": failed }))?;
            } else {
                failed.iter().for_each(|result| shell.print(&result.to_text()));
            }
            let tests = plural(failed.len() as u64, "test");
            shell.status(Tone::Bad, "Stopped", &format!("{tests} failed without a mutant; make `runi test` pass first"));
            return Ok(Exit::Problems);
        }
    };
    if let Some(partition) = args.partition {
        mutants.keep_only(partition);
    }
    let count = mutants.count() as u64;
    shell.status(Tone::Note, "Testing", &plural(count, "mutant"));
    let bar = if shell.shows_progress() { ProgressBar::new(count) } else { ProgressBar::hidden() };
    if let Ok(style) = ProgressStyle::with_template("     Mutants [{bar:30}] {pos}/{len}, {eta} left") {
        bar.set_style(style.progress_chars("=> "));
    }
    let report = mutants.run(&|| bar.inc(1));
    bar.finish_and_clear();
    let report = report.map_err(|message| {
        CommandError::environment(format!("a mutant could not be tested: {message}"))
            .hint("check that the temporary directory has free space")
    })?;
    if json {
        shell.print_json(&report)?;
    } else {
        shell.print(&report.to_text());
    }
    let Counts { caught, survived, untested, equivalent, invalid } = report.counts;
    let summary = format!("{caught} caught, {survived} survived, {untested} untested, {equivalent} equivalent, {invalid} invalid");
    let (tone, exit) = if report.is_ok() { (Tone::Good, Exit::Ok) } else { (Tone::Bad, Exit::Problems) };
    shell.status(tone, "Mutants", &format!("{summary} in {}", elapsed(start)));
    Ok(exit)
}

/// The lines of each file that differ from the merge base with a revision, as ranges of bytes. Removed lines are an empty range.
fn changed_bytes(workspace: &Workspace, root: &Path, revision: &str) -> Result<BTreeMap<String, Vec<Range<usize>>>, CommandError> {
    let repository = Repository::discover(root)?;
    let base = repository.tree(&repository.merge_base(&repository.resolve(revision)?, &repository.head_commit()?)?)?;
    let mut changes = BTreeMap::new();
    for path in workspace.paths() {
        let Some(new) = workspace.text(path).filter(|new| !base.has_content(path, new.as_bytes())) else { continue };
        // A file that the base lacks is new in all of its lines.
        let old = String::from_utf8_lossy(&base.read(path).unwrap_or_default()).into_owned();
        // Git may convert the ends of lines.
        let (old_lines, new_lines): (Vec<&str>, Vec<&str>) = (old.lines().collect(), new.lines().collect());
        let starts: Vec<usize> = std::iter::once(0).chain(new.match_indices('\n').map(|(at, _)| at + 1)).collect();
        let offset = |line: usize| starts.get(line).copied().unwrap_or(new.len());
        let diff = TextDiff::configure().timeout(Duration::from_secs(5)).diff_slices(&old_lines, &new_lines);
        let changed = diff.ops().iter().filter(|op| op.tag() != DiffTag::Equal);
        changes.insert(path.to_owned(), changed.map(|op| offset(op.new_range().start)..offset(op.new_range().end)).collect());
    }
    Ok(changes)
}
