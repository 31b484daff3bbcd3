//! A driver with executors, whose plans come from a function of the test.

use arrow::array::RecordBatch;
use datafusion::common::DataFusionError;
use datafusion::physical_plan::ExecutionPlan;
use runi_ballista::{
    DistributedError, Driver, DriverOptions, DriverRun, ExecutorOptions, HostedJob, HostedRun,
    JoinToken, RunActivity, RunHost, TaskFailure, TaskPlan, serve,
};
use runi_io::sealed::RunKey;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// Only a test that hangs waits this long.
pub(crate) const HANG_TIMEOUT: Duration = Duration::from_secs(240);

const BUILD: &str = "build 1";

pub(crate) type Plan = Arc<dyn ExecutionPlan>;

/// Creates the plan for the document of a job.
type Planner = dyn Fn(&Site, &str) -> Plan + Send + Sync;

pub(crate) struct Cluster {
    pub(crate) driver: Driver,
    address: String,
    token: JoinToken,
    planner: Arc<Planner>,
    /// Has the work directories of all executors.
    directory: TempDir,
}

impl Cluster {
    /// Starts a driver, and waits for executors with one slot each.
    pub(crate) fn start(
        executors: usize,
        planner: impl Fn(&Site, &str) -> Plan + Send + Sync + 'static,
    ) -> Self {
        let cluster = Self::without_executors(HANG_TIMEOUT, planner);
        for _ in 0..executors {
            cluster.add_executor(|_| {});
        }
        cluster.wait_for_members(executors);
        cluster
    }

    pub(crate) fn without_executors(
        join_timeout: Duration,
        planner: impl Fn(&Site, &str) -> Plan + Send + Sync + 'static,
    ) -> Self {
        let (listener, token) = (listen(), JoinToken::random().unwrap());
        let address = listener.local_addr().unwrap().to_string();
        let driver = Driver::start(DriverOptions {
            listener,
            token: token.clone(),
            build: BUILD.to_owned(),
            heartbeat_timeout: Duration::from_secs(60),
            join_timeout,
            observer: None,
        });

        Self {
            driver: driver.unwrap(),
            address,
            token,
            planner: Arc::new(planner),
            directory: TempDir::new().unwrap(),
        }
    }

    /// Starts an executor, and does not wait until it has joined.
    pub(crate) fn add_executor(&self, configure: impl FnOnce(&mut ExecutorOptions)) -> Executor {
        let work_directory = self.directory().join(uuid::Uuid::new_v4().to_string());
        std::fs::create_dir(&work_directory).unwrap();

        let interrupt = Arc::new(AtomicBool::new(false));
        let host = Host {
            planner: Arc::clone(&self.planner),
            site: Site {
                executor: Some(work_directory.clone()),
                interrupt: Arc::clone(&interrupt),
                is_canceled: Arc::default(),
            },
        };
        let mut options = ExecutorOptions {
            driver: self.address.clone(),
            token: self.token.clone(),
            build: BUILD.to_owned(),
            listener: listen(),
            advertised: None,
            slots: 1,
            task_memory: 64 << 20,
            work_directory,
            join_timeout: HANG_TIMEOUT,
            interrupt,
        };
        configure(&mut options);

        let thread = thread::spawn(move || serve(options, Arc::new(host)));
        Executor { thread }
    }

    pub(crate) fn wait_for_members(&self, count: usize) {
        wait_until(|| self.driver.executors().len() == count);
    }

    pub(crate) fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Runs one job in a new run.
    pub(crate) fn run(&self, document: &str) -> Finished {
        let run = self.driver.start_run(Vec::new());
        Finished {
            result: block_on(self.execute(&run, document)),
            activity: run.activity(),
        }
    }

    pub(crate) async fn execute(
        &self,
        run: &DriverRun,
        document: &str,
    ) -> Result<Vec<RecordBatch>, DistributedError> {
        let plan = (self.planner)(&Site::default(), document);
        run.execute("test", document.into(), plan).await
    }
}

pub(crate) struct Finished {
    pub(crate) result: Result<Vec<RecordBatch>, DistributedError>,
    pub(crate) activity: RunActivity,
}

/// Dropping it leaves the executor running.
pub(crate) struct Executor {
    thread: JoinHandle<Result<(), DistributedError>>,
}

impl Executor {
    pub(crate) fn has_exited(&self) -> bool {
        self.thread.is_finished()
    }

    pub(crate) fn wait(self) -> Result<(), DistributedError> {
        wait_until(|| self.has_exited());
        self.thread.join().unwrap()
    }
}

/// Where a plan is created.
#[derive(Clone, Default)]
pub(crate) struct Site {
    /// The work directory, which identifies the executor. `None` on the driver.
    pub(crate) executor: Option<PathBuf>,
    interrupt: Arc<AtomicBool>,
    is_canceled: Arc<AtomicBool>,
}

impl Site {
    /// Makes the executor leave. The driver never learns how the calling task has ended.
    pub(crate) fn kill_executor(&self) {
        self.interrupt.store(true, SeqCst);
        self.wait_for_cancellation();
    }

    pub(crate) fn wait_for_cancellation(&self) {
        wait_until(|| self.is_canceled.load(SeqCst));
    }
}

/// An error of an operator, which the host reports as it is.
#[derive(Debug, thiserror::Error)]
#[error("an injected fault")]
pub(crate) struct Fault(pub(crate) TaskFailure);

#[derive(Clone)]
struct Host {
    planner: Arc<Planner>,
    site: Site,
}

impl RunHost for Host {
    fn open_run(&self, _: &[u8], _: &RunKey) -> Result<Arc<dyn HostedRun>, TaskFailure> {
        Ok(Arc::new(self.clone()))
    }
}

impl HostedRun for Host {
    fn open_job(self: Arc<Self>, document: &[u8]) -> Result<Arc<dyn HostedJob>, TaskFailure> {
        let mut host = Self::clone(&self);
        host.site.is_canceled = Arc::default();
        Ok(Arc::new(Job {
            host,
            document: String::from_utf8(document.to_vec()).unwrap(),
        }))
    }

    fn records(&self) -> u64 {
        0
    }

    fn counters(&self) -> Vec<u8> {
        Vec::new()
    }

    fn cancel(&self) {}
}

struct Job {
    host: Host,
    document: String,
}

impl HostedJob for Job {
    fn plan(self: Arc<Self>) -> Result<TaskPlan, TaskFailure> {
        Ok(TaskPlan {
            plan: (self.host.planner)(&self.host.site, &self.document),
            context: Arc::default(),
        })
    }

    fn failure(&self, error: &DataFusionError) -> TaskFailure {
        if let DataFusionError::External(cause) = error.find_root()
            && let Some(Fault(failure)) = cause.downcast_ref::<Fault>()
        {
            return failure.clone();
        }

        TaskFailure {
            details: error.to_string().into_bytes(),
            is_transient: false,
        }
    }

    fn cancel(&self) {
        self.host.site.is_canceled.store(true, SeqCst);
    }
}

pub(crate) fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}

#[track_caller]
pub(crate) fn wait_until(mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < HANG_TIMEOUT, "the test hangs");
        thread::sleep(Duration::from_millis(2));
    }
}

pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_all().build().unwrap();
    let result =
        runtime.block_on(async { tokio::time::timeout(HANG_TIMEOUT, Box::pin(work)).await });
    result.expect("the test hangs")
}
