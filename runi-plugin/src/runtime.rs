//! The process-wide Wasmtime engine, its instance pool, and the thread that drives epoch
//! interruption.

use crate::PluginFailure;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::thread::Thread;
use std::time::Duration;
use wasmtime::{Cache, CacheConfig, Config, Engine, PoolingAllocationConfig, WasmBacktraceDetails};

/// How often a running component checks its deadlines.
pub(crate) const TICK: Duration = Duration::from_millis(10);
/// The maximum number of memories and of tables per component. Each memory reserves gigabytes of
/// address space.
pub(crate) const MAX_MEMORIES: u32 = 16;
/// The maximum number of functions in a table.
pub(crate) const MAX_ELEMENTS: usize = 1 << 20;

/// The number of calls that are running.
static RUNNING: AtomicUsize = AtomicUsize::new(0);

pub(crate) struct WasmRuntime {
    pub(crate) engine: Engine,
    /// It sleeps while no call is running.
    ticker: Thread,
}

pub(crate) fn runtime() -> Result<&'static WasmRuntime, PluginFailure> {
    static RUNTIME: LazyLock<wasmtime::Result<WasmRuntime>> = LazyLock::new(WasmRuntime::start);
    RUNTIME
        .as_ref()
        .map_err(|error| PluginFailure::CannotStart {
            why: error.to_string(),
        })
}

impl WasmRuntime {
    fn start() -> wasmtime::Result<Self> {
        let mut config = Config::new();
        config
            .consume_fuel(true)
            .epoch_interruption(true)
            .relaxed_simd_deterministic(true);
        config.wasm_backtrace_details(WasmBacktraceDetails::Disable);
        // The cache holds machine code, so it lives outside the untrusted workspace.
        config.cache(Cache::new(CacheConfig::new()).ok());

        // Some systems have too little address space for the pool.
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

/// Reuses zeroed memories, because faulting in new pages costs more than a cheap call.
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
