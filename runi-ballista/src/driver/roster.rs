//! The executors that are members, and what they have reported.

use super::activity::{ExecutorInfo, RunActivity, TaskAttempt};
use crate::control::{self, DriverMessage, driver_message};
use runi_model::lock;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::mpsc;
use tonic::Status;

/// An executor that uses less of one core is only waiting. Its heartbeats cost far less.
const MIN_CPU_SHARE: f64 = 0.02;

pub(super) type ToExecutor = mpsc::UnboundedSender<Result<DriverMessage, Status>>;

/// Why an executor is not a member. Each message continues the sentence "… because".
#[derive(Debug, Clone, thiserror::Error)]
pub(super) enum Loss {
    #[error("its connection was closed")]
    Closed,

    #[error("it has stopped sending heartbeats")]
    Silent,

    #[error("its tasks are stuck")]
    Stuck,

    /// The message of an [`ExecutorFault`](crate::ExecutorFault).
    #[error("{0}")]
    Unhealthy(String),

    #[error(
        "{from} cannot reach its shuffle port at `{}` ({}); open that port, or correct the \
         address with `--advertise`",
        port.address,
        port.cause
    )]
    Unreachable {
        /// "the driver", or the name of an executor.
        from: String,
        port: control::Unreachable,
    },

    #[error(
        "it cannot reach executors on several machines, most recently `{}` ({}); check its name \
         resolution and its outgoing connections",
        .0.address,
        .0.cause
    )]
    Isolated(control::Unreachable),
}

impl Loss {
    pub(super) fn unreachable_from_driver(port: control::Unreachable) -> Self {
        let from = "the driver".to_owned();
        Self::Unreachable { from, port }
    }

    /// Whether a running task may be the cause, for example by exhausting the memory.
    fn counts_against_tasks(&self) -> bool {
        matches!(self, Self::Closed | Self::Silent | Self::Stuck)
    }
}

#[derive(Default)]
pub(super) struct Roster(Mutex<RosterState>);

#[derive(Default)]
struct RosterState {
    members: BTreeMap<String, Member>,
    names: usize,
    /// The machines whose executors have tried to join, but cannot work. Attempts are not counted,
    /// because a supervisor keeps restarting such an executor.
    rejected_hosts: BTreeSet<String>,
    lost: usize,
    last_loss: Option<Loss>,
    /// When an executor last joined or left.
    last_change: Option<Instant>,
    is_finished: bool,
    /// By the ID of their documents.
    runs: HashMap<u64, RunActivity>,
    /// By the ID of their documents.
    jobs: HashMap<u64, JobState>,
}

#[derive(Default)]
struct JobState {
    /// When an executor last reported one of its tasks.
    last_running: Option<Instant>,
    /// The number of executors that were lost while they ran each task.
    losses: HashMap<control::TaskId, usize>,
    /// See [`Health::has_shared_losses`].
    has_shared_losses: bool,
}

struct Member {
    info: ExecutorInfo,
    messages: ToExecutor,
    running_tasks: Vec<control::TaskId>,
    /// When it last had no free slot, or ended a task.
    last_busy: Instant,
    /// When it last was idle, ended a task, read records or computed, and its CPU time by then.
    last_progress: (Instant, Duration),
    /// Who has failed to reach its shuffle port since its last heartbeat. `None` is the driver.
    failed_probes: Vec<(Option<String>, control::Unreachable)>,
    /// The machine of the executors that were evicted because this one could not reach them.
    unreachable_host: Option<String>,
    /// Why it will be removed with its next heartbeat.
    eviction: Option<Loss>,
}

impl RosterState {
    /// Decides which end of a failed connection to the member `name` has to go, and returns the
    /// reason if it is that member.
    ///
    /// One failure does not show which end is at fault, so the port is blamed. But an executor that
    /// then fails to reach a second machine is evicted itself, or it would outlast all healthy ones.
    fn resolve_failed_probe(
        &mut self,
        name: &str,
        reporter: Option<&str>,
        port: control::Unreachable,
    ) -> Option<Loss> {
        let Some(reporter) = reporter else {
            return Some(Loss::unreachable_from_driver(port));
        };
        let host = self.members.get(name)?.info.host.clone();

        // Of two executors that cannot reach each other, one stays.
        let reporter = self.members.get_mut(reporter)?;
        if reporter.eviction.is_some() {
            return None;
        }

        if *reporter
            .unreachable_host
            .get_or_insert_with(|| host.clone())
            != host
        {
            reporter.eviction = Some(Loss::Isolated(port));
            return None;
        }

        let from = format!("`{}`", reporter.info.name);
        Some(Loss::Unreachable { from, port })
    }
}

impl Member {
    fn record_progress(&mut self, now: Instant) {
        self.last_progress = (now, self.info.cpu_time);
    }

    /// An executor that has gone is removed by the task that reads its messages.
    fn send(&self, kind: driver_message::Kind) {
        let _ = self.messages.send(Ok(DriverMessage { kind: Some(kind) }));
    }
}

/// What the watchdog of a job needs to know.
pub(super) struct Health {
    pub(super) members: usize,
    /// The number of executors that were lost so far.
    pub(super) lost: usize,
    pub(super) last_loss: Option<Loss>,
    /// The most executors that any one task of the job has lost.
    pub(super) task_losses: usize,
    /// Whether a task of another job may have caused some of these losses.
    pub(super) has_shared_losses: bool,
    /// Since when the job has had no running task although a slot was free, or no executor at all.
    pub(super) idle_since: Option<Instant>,
}

impl Roster {
    /// The name for an executor that wants to join.
    pub(super) fn next_name(&self) -> String {
        let mut state = lock(&self.0);
        state.names += 1;
        format!("executor-{}", state.names)
    }

    /// Adds an executor that has connected from `host`, and tells it so.
    pub(super) fn admit(
        &self,
        name: &str,
        host: String,
        hello: &control::Hello,
        messages: ToExecutor,
    ) {
        let mut state = lock(&self.0);
        let info = ExecutorInfo {
            name: name.to_owned(),
            host,
            process_id: hello.process_id,
            slots: hello.slots as usize,
            task_memory: usize::try_from(hello.task_memory).unwrap_or(usize::MAX),
            cpu_time: Duration::ZERO,
        };
        for run in state.runs.values_mut() {
            run.executors.push(info.clone());
        }

        let member = Member {
            info,
            messages,
            running_tasks: Vec::new(),
            last_busy: Instant::now(),
            last_progress: (Instant::now(), Duration::ZERO),
            failed_probes: Vec::new(),
            unreachable_host: None,
            eviction: None,
        };
        member.send(driver_message::Kind::Admitted(control::Empty {}));
        if state.is_finished {
            member.send(driver_message::Kind::Finished(control::Empty {}));
        }

        state.members.insert(name.to_owned(), member);
        state.last_change = Some(Instant::now());
    }

    pub(super) fn record_rejection(&self, host: &str) {
        lock(&self.0).rejected_hosts.insert(host.to_owned());
    }

    pub(super) fn rejected_hosts(&self) -> usize {
        lock(&self.0).rejected_hosts.len()
    }

    /// Removes an executor, and tells it why in case it is still alive. Returns whether it was lost,
    /// rather than dismissed.
    pub(super) fn remove(&self, name: &str, reason: &Loss) -> bool {
        let mut state = lock(&self.0);
        let Some(member) = state.members.remove(name).filter(|_| !state.is_finished) else {
            return false;
        };
        let message = format!("it has declared this executor lost, because {reason}");
        let _ = member.messages.send(Err(Status::aborted(message)));

        if reason.counts_against_tasks() {
            for task in &member.running_tasks {
                if let Some(job) = state.jobs.get_mut(&task.job) {
                    *job.losses.entry(*task).or_default() += 1;
                    job.has_shared_losses |=
                        member.running_tasks.iter().any(|it| it.job != task.job);
                }
            }
        }

        state.lost += 1;
        state.last_loss = Some(reason.clone());
        state.last_change = Some(Instant::now());
        for run in state.runs.values_mut() {
            run.lost_executors.push(name.to_owned());
        }
        true
    }

    pub(super) fn is_member(&self, name: &str) -> bool {
        lock(&self.0).members.contains_key(name)
    }

    pub(super) fn members(&self) -> Vec<ExecutorInfo> {
        let state = lock(&self.0);
        state.members.values().map(|it| it.info.clone()).collect()
    }

    pub(super) fn health(&self, job: u64) -> Health {
        let state = lock(&self.0);
        let job = state.jobs.get(&job);
        let task_losses = job.and_then(|job| job.losses.values().copied().max());

        let last_running = job.and_then(|job| job.last_running);
        let slot_free_since = state.members.values().map(|it| it.last_busy).min();
        Health {
            members: state.members.len(),
            lost: state.lost,
            last_loss: state.last_loss.clone(),
            task_losses: task_losses.unwrap_or(0),
            has_shared_losses: job.is_some_and(|job| job.has_shared_losses),
            idle_since: last_running.max(slot_free_since).max(state.last_change),
        }
    }

    /// Records that the executor `reporter`, or the driver, cannot reach a shuffle port.
    pub(super) fn record_unreachable(&self, reporter: Option<&str>, port: &control::Unreachable) {
        if let Some(member) = lock(&self.0).members.get_mut(&port.executor) {
            let reporter = reporter.map(str::to_owned);
            member.failed_probes.push((reporter, port.clone()));
        }
    }

    /// Why a member has to go because of failed connections, if it does. Only call this after one of
    /// its heartbeats: an executor that has exited or frozen cannot be reached either, but is lost
    /// for that reason instead.
    pub(super) fn check_connections(&self, name: &str) -> Option<Loss> {
        let mut state = lock(&self.0);
        let member = state.members.get_mut(name)?;
        if member.eviction.is_some() {
            return member.eviction.clone();
        }

        let failed_probes = std::mem::take(&mut member.failed_probes);
        let loss = failed_probes.into_iter().find_map(|(reporter, port)| {
            state.resolve_failed_probe(name, reporter.as_deref(), port)
        })?;

        state.members.get_mut(name)?.eviction = Some(loss.clone());
        Some(loss)
    }

    /// Whether the tasks of an executor have not ended, read records or computed for `limit`, as when
    /// they wait for a dead network file system.
    pub(super) fn is_stuck(&self, name: &str, now: Instant, limit: Duration) -> bool {
        let mut state = lock(&self.0);
        let Some(member) = state.members.get_mut(name) else {
            return false;
        };

        let (since, cpu_time) = member.last_progress;
        if member.info.cpu_time.saturating_sub(cpu_time) >= limit.mul_f64(MIN_CPU_SHARE) {
            member.record_progress(now);
            return false;
        }
        now.saturating_duration_since(since) >= limit
    }

    pub(super) fn broadcast(&self, kind: &driver_message::Kind) {
        for member in lock(&self.0).members.values() {
            member.send(kind.clone());
        }
    }

    pub(super) fn announce_work(&self) {
        self.broadcast(&driver_message::Kind::WorkAvailable(control::Empty {}));
    }

    /// Dismisses all executors, including those that join later.
    pub(super) fn finish(&self) {
        lock(&self.0).is_finished = true;
        self.broadcast(&driver_message::Kind::Finished(control::Empty {}));
    }

    pub(super) fn record_heartbeat(&self, name: &str, heartbeat: &control::Heartbeat) {
        let mut state = lock(&self.0);
        for task in &heartbeat.running_tasks {
            if let Some(job) = state.jobs.get_mut(&task.job) {
                job.last_running = Some(Instant::now());
            }
        }

        let mut has_read = false;
        for (run, records) in &heartbeat.records {
            if let Some(run) = state.runs.get_mut(run) {
                let before = run.records.insert(name.to_owned(), *records);
                has_read |= before.unwrap_or(0) < *records;
            }
        }

        for (run, counters) in &heartbeat.counters {
            if let Some(run) = state.runs.get_mut(run) {
                run.counters.insert(name.to_owned(), counters.clone());
            }
        }

        if let Some(member) = state.members.get_mut(name) {
            member.info.cpu_time = Duration::from_micros(heartbeat.cpu_us);
            member.running_tasks.clone_from(&heartbeat.running_tasks);
            if member.running_tasks.len() >= member.info.slots {
                member.last_busy = Instant::now();
            }

            // A task that reads a slow source hardly uses the CPU.
            if member.running_tasks.is_empty() || has_read {
                member.record_progress(Instant::now());
            }
        }
    }

    pub(super) fn record_task(&self, name: &str, task: &control::TaskEnded) {
        let mut state = lock(&self.0);
        if let Some(member) = state.members.get_mut(name) {
            member.last_busy = Instant::now();
            member.record_progress(Instant::now());
        }

        let Some(run) = state.runs.get_mut(&task.run) else {
            return;
        };
        let Some(stage) = run.stages.get_mut(task.stage as usize) else {
            return;
        };

        let partition = task.partition as usize;
        if task.succeeded && stage.completed.insert(partition) {
            let operators = run.operators.entry(stage.job.clone()).or_default();
            for operator in &task.operators {
                let totals = operators.entry(operator.path.clone()).or_default();
                for (counter, value) in &operator.counters {
                    *totals.entry(counter.clone()).or_default() += *value;
                }
            }
        }

        run.attempts.push(TaskAttempt {
            stage: task.stage as usize,
            partition,
            executor: name.to_owned(),
            succeeded: task.succeeded,
            ended_at: SystemTime::now(),
            duration: Duration::from_micros(task.duration_us),
            shuffle_bytes_read: task.shuffle_bytes_read,
            shuffle_bytes_written: task.shuffle_bytes_written,
        });
    }

    pub(super) fn open_run(&self, run: u64) {
        let mut state = lock(&self.0);
        let activity = RunActivity {
            executors: state.members.values().map(|it| it.info.clone()).collect(),
            ..RunActivity::default()
        };
        state.runs.insert(run, activity);
    }

    /// Starts to count the losses of a job from zero.
    pub(super) fn open_job(&self, job: u64) {
        lock(&self.0).jobs.insert(job, JobState::default());
    }

    /// Forgets the run or the job of a document.
    pub(super) fn close(&self, document: u64) {
        let mut state = lock(&self.0);
        state.runs.remove(&document);
        state.jobs.remove(&document);
    }

    /// Changes to a run that was closed are discarded.
    pub(super) fn with_run<T>(&self, run: u64, access: impl FnOnce(&mut RunActivity) -> T) -> T {
        match lock(&self.0).runs.get_mut(&run) {
            Some(activity) => access(activity),
            None => access(&mut RunActivity::default()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::activity::StageInfo;
    use super::*;

    fn admit_from(roster: &Roster, host: &str) -> String {
        let name = roster.next_name();
        let hello = control::Hello {
            slots: 2,
            ..control::Hello::default()
        };
        roster.admit(&name, host.to_owned(), &hello, mpsc::unbounded_channel().0);
        name
    }

    fn admit(roster: &Roster) -> String {
        admit_from(roster, "10.0.0.1")
    }

    /// The executors that are evicted after each pair of a reporter and a peer has failed to connect.
    /// There is one executor on each of `hosts`, and they send their heartbeats in this order.
    fn evicted(hosts: &[&str], failures: &[(usize, usize)]) -> Vec<usize> {
        let roster = Roster::default();
        let names: Vec<String> = hosts.iter().map(|it| admit_from(&roster, it)).collect();
        for &(reporter, peer) in failures {
            let port = control::Unreachable {
                executor: names[peer].clone(),
                ..control::Unreachable::default()
            };
            roster.record_unreachable(Some(names[reporter].as_str()), &port);
        }

        let heartbeats = (0..names.len()).cycle().take(2 * names.len());
        let evicted: BTreeSet<usize> = heartbeats
            .filter(|index| roster.check_connections(&names[*index]).is_some())
            .collect();
        evicted.into_iter().collect()
    }

    #[test]
    fn of_two_executors_that_cannot_reach_each_other_one_stays() {
        assert_eq!(evicted(&["a", "b"], &[(0, 1), (1, 0)]), [0]);
    }

    #[test]
    fn an_executor_that_reaches_nobody_costs_at_most_one_other_machine() {
        let failures = [(0, 1), (0, 2), (0, 3)];
        assert_eq!(evicted(&["a", "b", "c", "d"], &failures), [0, 1]);
    }

    #[test]
    fn a_machine_that_nobody_reaches_costs_no_other_executor() {
        let failures = [(0, 2), (0, 3), (1, 2), (1, 3)];
        assert_eq!(evicted(&["a", "b", "c", "c"], &failures), [2, 3]);
    }

    #[test]
    fn only_an_executor_whose_tasks_neither_end_nor_compute_is_stuck() {
        let roster = Roster::default();
        let [waiting, finishing, computing, idle] = [(); 4].map(|()| admit(&roster));
        let (joined, limit) = (Instant::now(), Duration::from_secs(600));
        std::thread::sleep(Duration::from_millis(1));

        for (name, running_tasks, cpu_seconds) in [
            (&waiting, 1, 1),
            (&finishing, 1, 1),
            (&computing, 1, 60),
            (&idle, 0, 1),
        ] {
            let heartbeat = control::Heartbeat {
                running_tasks: vec![control::TaskId::default(); running_tasks],
                cpu_us: cpu_seconds * 1_000_000,
                ..control::Heartbeat::default()
            };
            roster.record_heartbeat(name, &heartbeat);
        }
        roster.record_task(&finishing, &control::TaskEnded::default());

        assert!(!roster.is_stuck(&waiting, joined + limit / 2, limit));
        assert!(roster.is_stuck(&waiting, joined + limit, limit));
        for name in [&finishing, &computing, &idle] {
            assert!(!roster.is_stuck(name, joined + limit, limit), "{name}");
        }
        assert!(roster.is_stuck(&computing, joined + limit * 2, limit));
    }

    #[test]
    fn an_executor_is_not_stuck_while_it_reads_a_slow_source() {
        let roster = Roster::default();
        roster.open_run(0);
        let name = admit(&roster);
        let limit = Duration::from_secs(600);

        for (records, is_stuck) in [(0, true), (10, false), (20, false), (20, true)] {
            let before = Instant::now();
            std::thread::sleep(Duration::from_millis(1));
            let heartbeat = control::Heartbeat {
                running_tasks: vec![control::TaskId::default()],
                records: [(0, records)].into(),
                ..control::Heartbeat::default()
            };
            roster.record_heartbeat(&name, &heartbeat);

            assert_eq!(roster.is_stuck(&name, before + limit, limit), is_stuck);
        }
    }

    #[test]
    fn a_job_is_only_idle_while_it_leaves_a_slot_unused() {
        let (roster, own, other) = (Roster::default(), 1, 2);
        let name = admit(&roster);
        roster.open_job(own);
        roster.open_job(other);

        for (jobs, is_idle) in [
            (vec![], true),
            (vec![other], true),
            (vec![other, other], false),
            (vec![own], false),
        ] {
            let before = Instant::now();
            std::thread::sleep(Duration::from_millis(1));
            let task = |job: &u64| control::TaskId {
                job: *job,
                ..control::TaskId::default()
            };
            let heartbeat = control::Heartbeat {
                running_tasks: jobs.iter().map(task).collect(),
                ..control::Heartbeat::default()
            };
            roster.record_heartbeat(&name, &heartbeat);

            let idle_since = roster.health(own).idle_since;
            assert_eq!(idle_since <= Some(before), is_idle, "{jobs:?}");
        }
    }

    #[test]
    fn operators_count_one_successful_attempt_of_each_task() {
        let roster = Roster::default();
        roster.open_run(0);
        let stage = StageInfo {
            job: "job".to_owned(),
            tasks: 2,
            completed: BTreeSet::new(),
        };
        roster.with_run(0, |run| run.stages.push(stage));

        for (partition, succeeded, rows) in
            [(0, false, 1), (0, true, 20), (1, true, 300), (0, true, 20)]
        {
            let operator = control::OperatorMetrics {
                path: vec![0],
                counters: [("output_rows".to_owned(), rows)].into(),
            };
            let task = control::TaskEnded {
                partition,
                succeeded,
                operators: vec![operator],
                ..control::TaskEnded::default()
            };
            roster.record_task("executor-1", &task);
        }

        let run = roster.with_run(0, |run| run.clone());
        assert_eq!(run.operators["job"][&vec![0_u32]]["output_rows"], 320);
        assert_eq!((run.attempts.len(), run.tasks()), (4, (2, 2)));
    }
}
