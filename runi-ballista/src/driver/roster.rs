//! The executors that are members, and what they have reported.

use super::activity::{ExecutorInfo, RunActivity, TaskAttempt};
use crate::control::{self, DriverMessage, driver_message};
use runi_model::lock;
use std::collections::{BTreeMap, HashMap};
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
    Unfit(String),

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
}

impl Loss {
    pub(super) fn unreachable_from_driver(port: control::Unreachable) -> Self {
        let from = "the driver".to_owned();
        Self::Unreachable { from, port }
    }
}

#[derive(Default)]
pub(super) struct Roster(Mutex<RosterState>);

#[derive(Default)]
struct RosterState {
    members: BTreeMap<String, Member>,
    names: usize,
    /// The number of executors that have tried to join, but cannot work.
    rejected: usize,
    lost: usize,
    last_loss: Option<Loss>,
    /// When an executor last joined, left, or had a task.
    last_activity: Option<Instant>,
    is_finished: bool,
    /// By the ID of their documents.
    runs: HashMap<u64, RunActivity>,
}

struct Member {
    info: ExecutorInfo,
    messages: ToExecutor,
    /// When it was last idle, ended a task or was found to compute, and its CPU time by then.
    last_progress: (Instant, Duration),
    /// Takes effect with its next heartbeat. An executor that has exited or frozen cannot be reached
    /// either, but is lost for that reason instead.
    unreachable: Option<Loss>,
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
    pub(super) last_activity: Option<Instant>,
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
            last_progress: (Instant::now(), Duration::ZERO),
            unreachable: None,
        };
        member.send(driver_message::Kind::Admitted(control::Empty {}));
        if state.is_finished {
            member.send(driver_message::Kind::Finished(control::Empty {}));
        }

        state.members.insert(name.to_owned(), member);
        state.last_activity = Some(Instant::now());
    }

    pub(super) fn record_rejection(&self) {
        lock(&self.0).rejected += 1;
    }

    pub(super) fn rejected(&self) -> usize {
        lock(&self.0).rejected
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

        state.lost += 1;
        state.last_loss = Some(reason.clone());
        state.last_activity = Some(Instant::now());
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

    pub(super) fn health(&self) -> Health {
        let state = lock(&self.0);
        Health {
            members: state.members.len(),
            lost: state.lost,
            last_loss: state.last_loss.clone(),
            last_activity: state.last_activity,
        }
    }

    /// Records that the executor `reporter`, or the driver, cannot reach a shuffle port.
    pub(super) fn record_unreachable(&self, reporter: Option<&str>, port: &control::Unreachable) {
        let mut state = lock(&self.0);
        let loss = match reporter.map(|name| state.members.get(name)) {
            None => Loss::unreachable_from_driver(port.clone()),
            Some(Some(reporter)) if reporter.unreachable.is_none() => Loss::Unreachable {
                from: format!("`{}`", reporter.info.name),
                port: port.clone(),
            },
            // Of two executors that cannot reach each other, one stays.
            Some(_) => return,
        };

        if let Some(member) = state.members.get_mut(&port.executor) {
            member.unreachable.get_or_insert(loss);
        }
    }

    /// What [`Self::record_unreachable`] has recorded about an executor.
    pub(super) fn unreachable(&self, name: &str) -> Option<Loss> {
        lock(&self.0).members.get(name)?.unreachable.clone()
    }

    /// Whether the tasks of an executor have neither ended nor computed for `limit`, as when they
    /// wait for a dead network file system.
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
        if heartbeat.running_tasks > 0 {
            state.last_activity = Some(Instant::now());
        }
        if let Some(member) = state.members.get_mut(name) {
            member.info.cpu_time = Duration::from_micros(heartbeat.cpu_us);
            if heartbeat.running_tasks == 0 {
                member.record_progress(Instant::now());
            }
        }

        for (run, records) in &heartbeat.records {
            if let Some(run) = state.runs.get_mut(run) {
                run.records.insert(name.to_owned(), *records);
            }
        }
    }

    pub(super) fn record_task(&self, name: &str, task: &control::TaskEnded) {
        let mut state = lock(&self.0);
        if let Some(member) = state.members.get_mut(name) {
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

    pub(super) fn close_run(&self, run: u64) {
        lock(&self.0).runs.remove(&run);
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
    use std::collections::BTreeSet;

    fn admit(roster: &Roster) -> String {
        let (name, hello) = (roster.next_name(), control::Hello::default());
        roster.admit(&name, String::new(), &hello, mpsc::unbounded_channel().0);
        name
    }

    #[test]
    fn of_two_executors_that_cannot_reach_each_other_one_stays() {
        let roster = Roster::default();
        let (first, second) = (admit(&roster), admit(&roster));

        for (reporter, peer) in [(&first, &second), (&second, &first)] {
            let port = control::Unreachable {
                executor: peer.clone(),
                ..control::Unreachable::default()
            };
            roster.record_unreachable(Some(reporter.as_str()), &port);
        }

        assert!(roster.unreachable(&first).is_none());
        assert!(roster.unreachable(&second).is_some());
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
                running_tasks,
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
