//! Executors that are threads of the test process.

use runi_connectors::file_connectors;
use runi_engine::run::{
    DriverOptions, ExecutorOptions, ExecutorPool, ExecutorStorage, JoinToken, PoolOptions,
    RunOptions, serve_executor,
};
use std::collections::BTreeSet;
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

const BUILD: &str = "test";

/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

static OF_ENVIRONMENT: LazyLock<Option<Executors>> = LazyLock::new(|| {
    let number = |name: &str| Some(std::env::var(name).ok()?.parse::<usize>().unwrap());
    let split_bytes = number("RUNI_TEST_SPLIT_BYTES").unwrap_or(64 << 10);
    number("RUNI_TEST_EXECUTORS").map(|count| Executors::start(count, split_bytes as u64))
});

/// A pool whose executors have one slot each. Dropping it ends them.
pub(crate) struct Executors {
    pool: Arc<ExecutorPool>,
    address: String,
    token: JoinToken,
    count: usize,
    /// Those of the running executors, oldest first.
    interrupts: Mutex<Vec<Arc<AtomicBool>>>,
    /// The names of the store settings and of the secrets that executors have received.
    received: Arc<Mutex<BTreeSet<String>>>,
}

impl Executors {
    pub(crate) fn start(count: usize, split_bytes: u64) -> Self {
        Self::with_options(PoolOptions {
            executors: count,
            split_bytes: Some(split_bytes),
            ..PoolOptions::default()
        })
    }

    pub(crate) fn with_options(options: PoolOptions) -> Self {
        let (listener, token) = (listen(), JoinToken::random().unwrap());
        let address = listener.local_addr().unwrap().to_string();
        let driver = DriverOptions {
            listener,
            token: token.clone(),
            build: BUILD.to_owned(),
            heartbeat_timeout: TIMEOUT,
            join_timeout: TIMEOUT,
            observer: None,
        };

        let count = options.executors;
        let executors = Self {
            pool: Arc::new(ExecutorPool::start(driver, options).unwrap()),
            address,
            token,
            count,
            interrupts: Mutex::default(),
            received: Arc::default(),
        };
        (0..count).for_each(|_| executors.add());
        executors
    }

    /// The pool that all tests share if `RUNI_TEST_EXECUTORS` is set.
    pub(crate) fn of_environment() -> Option<&'static Self> {
        OF_ENVIRONMENT.as_ref()
    }

    /// Makes a run distributed, with more partitions than slots.
    pub(crate) fn attach(&self, options: &mut RunOptions) {
        options.executors = Some(Arc::clone(&self.pool));
        options.workers = Some(self.count + 1);
    }

    /// Whether a run has waited for executors.
    pub(crate) fn were_needed(&self) -> bool {
        self.pool.was_needed()
    }

    /// The names of the store settings and of the secrets that executors have received so far.
    pub(crate) fn received(&self) -> BTreeSet<String> {
        self.received.lock().unwrap().clone()
    }

    /// Makes the oldest executor leave without telling the driver, and starts a new one.
    pub(crate) fn replace_one(&self) {
        let interrupt = self.interrupts.lock().unwrap().remove(0);
        interrupt.store(true, Relaxed);
        self.add();
    }

    fn add(&self) {
        // The executors of the shared pool never end, so their directories are not removed.
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let interrupt = Arc::new(AtomicBool::new(false));
        self.interrupts.lock().unwrap().push(Arc::clone(&interrupt));

        let options = ExecutorOptions {
            driver: self.address.clone(),
            token: self.token.clone(),
            build: BUILD.to_owned(),
            listener: listen(),
            advertised: None,
            slots: 1,
            task_memory: 1 << 30,
            work_directory: directory.path().to_owned(),
            join_timeout: TIMEOUT,
            interrupt,
        };
        let received = Arc::clone(&self.received);
        let connect = move |storage: ExecutorStorage| {
            let names = storage.stores.keys().chain(storage.secrets.keys());
            received.lock().unwrap().extend(names.cloned());

            let ExecutorStorage { root, secrets, .. } = storage;
            file_connectors().with_secrets(&root, move |name| secrets.get(name).cloned())
        };

        std::thread::spawn(move || {
            let _directory = directory;
            serve_executor(options, connect)
        });
    }
}

fn listen() -> TcpListener {
    TcpListener::bind("127.0.0.1:0").unwrap()
}
