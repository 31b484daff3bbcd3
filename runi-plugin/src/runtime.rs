//! The compiler of components, the pool of their memories, and the thread that interrupts their code. A process has one of each.

use crate::Problem;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::Thread;
use std::time::Duration;
use wasmtime::{Cache, CacheConfig, Config, Engine, PoolingAllocationConfig, WasmBacktraceDetails};

/// How often a running component looks at the clocks.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// The maximum number of memories of a component, and of its tables. Each memory reserves gigabytes of addresses.
pub(crate) const MAX_MEMORIES: u32 = 16;
/// The maximum number of functions in a table.
pub(crate) const MAX_ELEMENTS: usize = 1 << 20;

/// The number of calls that are running.
static RUNNING: AtomicUsize = AtomicUsize::new(0);

pub(crate) struct Runtime {
    pub(crate) engine: Engine,
    /// It sleeps while no call is running.
    ticker: Thread,
}

pub(crate) fn runtime() -> Result<&'static Runtime, Problem> {
    static RUNTIME: LazyLock<Result<Runtime, String>> =
        LazyLock::new(|| Runtime::start().map_err(|error| error.to_string()));
    RUNTIME
        .as_ref()
        .map_err(|why| Problem::CannotStart { why: why.clone() })
}

impl Runtime {
    fn start() -> wasmtime::Result<Self> {
        let mut config = Config::new();
        config
            .consume_fuel(true)
            .epoch_interruption(true)
            .relaxed_simd_deterministic(true);
        config.wasm_backtrace_details(WasmBacktraceDetails::Disable);
        // The cache belongs to the user, and not to the workspace, because it has machine code. Without one, each process compiles.
        config.cache(Cache::new(CacheConfig::new()).ok());
        // Some systems have too few addresses for the pool.
        let engine = Engine::new(config.clone().allocation_strategy(pool()))
            .or_else(|_| Engine::new(&config))?;
        let interrupted = engine.clone();
        let ticker = std::thread::Builder::new()
            .name("plugins".to_owned())
            .spawn(move || {
                loop {
                    if RUNNING.load(SeqCst) == 0 {
                        std::thread::park();
                    }
                    std::thread::sleep(TICK);
                    interrupted.increment_epoch();
                }
            })?;
        Ok(Self {
            engine,
            ticker: ticker.thread().clone(),
        })
    }

    /// While `call` runs, its code is interrupted once in each [`TICK`].
    pub(crate) fn with_ticks<T>(&self, call: impl FnOnce() -> T) -> T {
        if RUNNING.fetch_add(1, SeqCst) == 0 {
            self.ticker.unpark();
        }
        let result = call();
        RUNNING.fetch_sub(1, SeqCst);
        result
    }
}

/// A call gets the cleared memory of an earlier one. The page faults of a new memory would take longer than a cheap function.
fn pool() -> PoolingAllocationConfig {
    let cores = std::thread::available_parallelism()
        .map_or(1, |cores| u32::try_from(cores.get()).unwrap_or(1));
    let memories = MAX_MEMORIES + 2 * cores;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_memories(memories)
        .max_memories_per_component(MAX_MEMORIES)
        .max_memories_per_module(MAX_MEMORIES);
    pool.total_tables(4 * memories)
        .max_tables_per_component(MAX_MEMORIES)
        .max_tables_per_module(MAX_MEMORIES)
        .table_elements(MAX_ELEMENTS);
    pool.linear_memory_keep_resident(4 << 20)
        .table_keep_resident(64 << 10)
        .max_unused_warm_slots(cores);
    pool
}
