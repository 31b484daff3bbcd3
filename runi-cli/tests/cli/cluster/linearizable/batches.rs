//! Batches of rows that arrive one after the other, and runs that append them to Delta tables.

use super::eventually;
use crate::cluster::caller::Caller;
use crate::support::Space;
use runi_api::v1::run::State;
use runi_api::v1::{ListRunsRequest, Run};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::JoinHandle;

const WORKSPACE: &str = "shop";
/// The rows of a batch.
const ROWS: usize = 3;

fn scenario(table: usize) -> String {
    format!("load-{table}")
}

/// A workspace with a scenario for each table.
pub(super) fn space(tables: usize) -> Space {
    let space = Space::empty();
    let mut feature = "Feature: Loads\n".to_owned();
    for table in 0..tables {
        let source = format!(
            "@source(type=csv, path=\"in/{table}/*.csv\", contract=Row, since=last) as rows"
        );
        let sink =
            format!("@sink(type=delta, path=\"out/{table}/rows\", contract=Row, mode=append)");
        feature.push_str(&format!(
            "\nScenario: {}\n  {source}\n  {sink}\n",
            scenario(table)
        ));
        arrive(&space, table, 0);
    }
    space.write(
        "Runi.toml",
        format!("[workspace]\nname = \"{WORKSPACE}\"\n"),
    );
    space.write("contracts/row.contract", "Contract: Row\n  id  int64\n");
    space.write("features/loads.dsl", feature);
    space
}

fn arrive(space: &Space, table: usize, batch: usize) {
    let rows: String = (batch * ROWS..(batch + 1) * ROWS)
        .map(|id| format!("{id}\n"))
        .collect();
    let hidden = format!("in/{table}/.next");
    space.write(&hidden, format!("id\n{rows}"));
    std::fs::rename(
        space.path(&hidden),
        space.path(&format!("in/{table}/{batch}.csv")),
    )
    .unwrap();
}

/// Asserts that a table has each row up to this batch, and has it once.
fn assert_rows(space: &Space, table: usize, batch: usize) {
    let rows = space.table(&format!("out/{table}/rows"));
    let mut ids: Vec<usize> = rows
        .iter()
        .map(|row| row["id"].as_ref().unwrap().parse().unwrap())
        .collect();
    ids.sort_unstable();
    assert!(
        ids.iter().copied().eq(0..(batch + 1) * ROWS),
        "table {table} after batch {batch}: {ids:?}"
    );
}

#[derive(Default)]
struct Progress {
    /// How many runs have succeeded.
    succeeded: AtomicUsize,
    /// How often a clock has begun or ceased to be wrong by days. So this is odd while one is.
    jumps: AtomicUsize,
    is_over: AtomicBool,
}

/// A run that the cluster has acknowledged.
struct Started {
    id: String,
    /// A clock was wrong by days meanwhile. Then idempotency keys expire, and a repeated request
    /// starts another run.
    may_have_twin: bool,
}

/// Starts a run for each batch.
fn load(space: &Space, caller: &Caller, table: usize, progress: &Progress) -> Vec<Started> {
    let mut started = Vec::new();
    loop {
        let batch = started.len() + 1;
        let jumps = progress.jumps.load(SeqCst);
        arrive(space, table, batch);
        let run = caller.run(WORKSPACE, &scenario(table), &format!("{table}-{batch}"));
        started.push(Started {
            id: run.id.clone(),
            may_have_twin: jumps % 2 == 1 || jumps != progress.jumps.load(SeqCst),
        });
        if run.state() != State::Succeeded {
            // The cluster gives up a run that loses its agent again and again. The next one reads
            // its batch.
            assert!(
                run.reason.ends_with("giving up after 5 attempts"),
                "{run:?}"
            );
            continue;
        }
        assert_rows(space, table, batch);
        progress.succeeded.fetch_add(1, SeqCst);
        if progress.is_over.load(SeqCst) {
            return started;
        }
    }
}

pub(super) struct Batches {
    space: Arc<Space>,
    progress: Arc<Progress>,
    /// One for each table.
    loaders: Vec<JoinHandle<Vec<Started>>>,
}

impl Batches {
    pub(super) fn start(space: &Arc<Space>, caller: &Arc<Caller>, tables: usize) -> Self {
        let progress = Arc::<Progress>::default();
        let loader = |table| {
            let (space, caller, progress) =
                (Arc::clone(space), Arc::clone(caller), Arc::clone(&progress));
            std::thread::spawn(move || load(&space, &caller, table, &progress))
        };
        Self {
            space: Arc::clone(space),
            loaders: (0..tables).map(loader).collect(),
            progress,
        }
    }

    /// Must come before a clock is wrong by days, and again when it is right.
    pub(super) fn note_jump(&self) {
        self.progress.jumps.fetch_add(1, SeqCst);
    }

    /// Waits until one more run has succeeded.
    pub(super) fn wait_for_run(&self) {
        let now = self.progress.succeeded.load(SeqCst);
        eventually("a run that succeeds", || {
            assert!(
                !self.loaders.iter().any(JoinHandle::is_finished),
                "a load has failed"
            );
            (self.progress.succeeded.load(SeqCst) > now).then_some(())
        });
    }

    /// Asserts that the cluster has each acknowledged run once, in the right order, and that all
    /// have ended. Returns them, with those of `runi apply`. `settle` waits until nothing writes to
    /// the tables any more.
    pub(super) fn finish(self, caller: &Caller, settle: impl FnOnce(&[Run])) -> Vec<Run> {
        self.progress.is_over.store(true, SeqCst);
        let started: Vec<Vec<Started>> = self
            .loaders
            .into_iter()
            .map(|loader| loader.join().unwrap())
            .collect();
        let (mut runs, mut request) = (Vec::new(), ListRunsRequest::default());
        while runs.is_empty() || !request.page_token.is_empty() {
            let page = caller.call(async |client| client.list_runs(request.clone()).await);
            runs.extend(page.runs);
            request.page_token = page.next_page_token;
        }
        assert!(runs.iter().all(|run| run.ended.is_some()), "{runs:?}");
        settle(&runs);
        for (table, started) in started.iter().enumerate() {
            let mut next = 0_usize;
            // `runi apply` has started the first one.
            for run in runs
                .iter()
                .rev()
                .filter(|run| run.scenario == scenario(table))
                .skip(1)
            {
                if started
                    .get(next)
                    .is_some_and(|started| started.id == run.id)
                {
                    next += 1;
                } else {
                    let mut neighbors = started.iter().skip(next.saturating_sub(1)).take(2);
                    assert!(
                        neighbors.any(|started| started.may_have_twin),
                        "a run is doubled, or in the wrong place: {run:?}"
                    );
                }
            }
            assert_eq!(next, started.len(), "a run is lost");
            assert_rows(&self.space, table, started.len());
        }
        eprintln!(
            "{} runs, of which {} were done again",
            runs.len(),
            runs.iter().filter(|run| run.attempt > 1).count()
        );
        runs
    }
}
