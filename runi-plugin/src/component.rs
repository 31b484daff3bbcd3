//! Runs [WebAssembly components](https://component-model.bytecodealliance.org/). They have no file
//! system, clock or randomness, so calls are deterministic.
//!
//! Each call gets a fresh instance, so a function cannot leak a sensitive argument into a later
//! call. The privacy proof relies on this.

use crate::runtime::{MAX_ELEMENTS, MAX_MEMORIES, TICK, runtime};
use crate::{PluginFailure, PluginRequest, http, lock};
use cpu_time::ThreadTime;
use runi_model::ir::Plugin;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use wasmparser::Payload;
use wasmtime::component::{Component, HasSelf, Linker};
use wasmtime::{PoolConcurrencyLimitError, ResourceLimiter, Store, Trap, UpdateDeadline};

pub(crate) mod bindings {
    #![allow(unreachable_pub, reason = "the macro makes all items public")]
    wasmtime::component::bindgen!({ world: "plugin", imports: { default: trappable } });
}

use bindings::PluginPre;
use bindings::runi::plugin::host;

/// The maximum number of requests in one call.
const MAX_REQUESTS: usize = 10_000;

/// Compiles a component. The latest version of each plugin is cached in memory.
pub(crate) fn compiled(
    plugin: &Plugin,
    file: &str,
) -> Result<PluginPre<CallBudget>, PluginFailure> {
    /// The digest and the code. Each plugin has its own lock, so that a slow compilation delays no
    /// other one.
    type CacheSlot = Arc<Mutex<Option<(String, PluginPre<CallBudget>)>>>;
    static COMPILED: Mutex<BTreeMap<String, CacheSlot>> = Mutex::new(BTreeMap::new());

    let newest = Arc::clone(lock(&COMPILED).entry(plugin.name.clone()).or_default());
    let mut compiled = lock(&newest);
    if let Some((_, code)) = compiled
        .as_ref()
        .filter(|(digest, _)| *digest == plugin.digest)
    {
        return Ok(code.clone());
    }

    let reject = |why: String| PluginFailure::CannotStart {
        why: format!("`{file}` {why}"),
    };
    let bytes = plugin
        .files
        .0
        .get(file)
        .ok_or_else(|| reject("is missing".to_owned()))?;
    if bytes.starts_with(b"\0asm\x01\0") {
        return Err(reject(
            "is a module, and not a component; convert it with `wasm-tools component new`"
                .to_owned(),
        ));
    }
    if has_too_many_parts(bytes) {
        return Err(reject(
            "has too many nested components or instances".to_owned(),
        ));
    }

    let engine = &runtime()?.engine;
    let component = Component::from_binary(engine, bytes)
        .map_err(|error| reject(format!("is not a valid component: {error:#}")))?;
    if let Some((name, _)) = component
        .component_type()
        .imports(engine)
        .find(|(name, _)| !name.starts_with("runi:plugin/"))
    {
        return Err(reject(format!(
            "imports `{name}`, which plugins do not get; build it without WASI, for \
             `wasm32-unknown-unknown`"
        )));
    }

    let mut linker = Linker::new(engine);
    let code = host::add_to_linker::<_, HasSelf<_>>(&mut linker, |state| state)
        .and_then(|()| PluginPre::new(linker.instantiate_pre(&component)?))
        .map_err(|error| {
            reject(format!(
                "does not have the interface of `plugin.wit`: {error:#}"
            ))
        })?;

    *compiled = Some((plugin.digest.clone(), code.clone()));
    Ok(code)
}

/// The compiler expands nested components, so a few kilobytes could describe billions of instances.
/// Tools make one for each exported interface.
fn has_too_many_parts(bytes: &[u8]) -> bool {
    let (mut components, mut instances) = (0_u32, 0_u32);
    for part in wasmparser::Parser::new(0)
        .parse_all(bytes)
        .map_while(Result::ok)
    {
        match part {
            Payload::ComponentInstanceSection(section) => {
                components = components.saturating_add(section.count())
            }
            Payload::InstanceSection(section) => {
                instances = instances.saturating_add(section.count())
            }
            _ => {}
        }
    }
    components > 12 || instances > 200
}

pub(crate) fn call(
    plugin: &Arc<Plugin>,
    file: &str,
    call: PluginRequest<'_>,
) -> Result<Vec<u8>, PluginFailure> {
    let code = compiled(plugin, file)?;
    let started = Instant::now();
    loop {
        match attempt(plugin, &code, call, started)? {
            Some(output) => return Ok(output),
            None => std::thread::sleep(TICK),
        }
    }
}

/// `None` if the instance pool is exhausted, in which case the call has not started.
fn attempt(
    plugin: &Arc<Plugin>,
    code: &PluginPre<CallBudget>,
    call: PluginRequest<'_>,
    started: Instant,
) -> Result<Option<Vec<u8>>, PluginFailure> {
    let runtime = runtime()?;
    let fuel = call.fuel(plugin);
    let state = CallBudget {
        plugin: Arc::clone(plugin),
        requests_left: if call.is_connector { MAX_REQUESTS } else { 0 },
        started,
        cpu_deadline: cpu_time().saturating_add(Duration::from_nanos(fuel)),
        memory: 0,
        message: String::new(),
        exceeded: None,
    };

    let mut store = Store::new(&runtime.engine, state);
    store.limiter(|state| state);
    store.set_hostcall_fuel(usize::try_from(plugin.limits.memory).unwrap_or(usize::MAX));
    store.set_epoch_deadline(1);
    store.epoch_deadline_callback(|mut store| {
        store
            .data_mut()
            .check_clocks()
            .map(|()| UpdateDeadline::Continue(1))
    });

    let result = runtime.with_ticks(|| {
        store.set_fuel(fuel)?;
        code.instantiate(&mut store)?
            .call_call(&mut store, call.name, call.options, call.input)
    });
    let is_late = store.data().time_left().is_zero();
    let CallBudget {
        message, exceeded, ..
    } = store.into_data();

    match result {
        Ok(response) => response
            .map(Some)
            .map_err(|message| PluginFailure::Rejected { message }),
        Err(error) if error.is::<PoolConcurrencyLimitError>() => {
            if is_late {
                Err(PluginFailure::Timeout)
            } else {
                Ok(None)
            }
        }
        Err(error) => Err(
            exceeded.unwrap_or_else(|| match error.downcast_ref::<Trap>() {
                Some(Trap::OutOfFuel) => PluginFailure::Fuel,
                Some(trap) => PluginFailure::Failed {
                    how: trap.to_string(),
                    message,
                },
                None => PluginFailure::Failed {
                    how: "it violated the component model".to_owned(),
                    message: error.root_cause().to_string(),
                },
            }),
        ),
    }
}

fn cpu_time() -> Duration {
    ThreadTime::try_now().map_or(Duration::ZERO, |now| now.as_duration())
}

/// The resource accounting of one call.
pub(crate) struct CallBudget {
    plugin: Arc<Plugin>,
    requests_left: usize,
    started: Instant,
    /// A single instruction can fill gigabytes, so fuel also limits CPU time.
    cpu_deadline: Duration,
    /// The size of all memories and tables, in bytes.
    memory: u64,
    message: String,
    exceeded: Option<PluginFailure>,
}

impl CallBudget {
    fn stop<T>(&mut self, limit: PluginFailure) -> wasmtime::Result<T> {
        self.exceeded = Some(limit);
        Err(wasmtime::format_err!("the plugin exceeds a limit"))
    }

    fn time_left(&self) -> Duration {
        Duration::from_millis(self.plugin.limits.timeout.ms).saturating_sub(self.started.elapsed())
    }

    fn check_clocks(&mut self) -> wasmtime::Result<()> {
        if cpu_time() > self.cpu_deadline {
            return self.stop(PluginFailure::Fuel);
        }
        if self.time_left().is_zero() {
            return self.stop(PluginFailure::Timeout);
        }
        Ok(())
    }

    fn grow(&mut self, bytes: usize) -> wasmtime::Result<bool> {
        self.memory = self.memory.saturating_add(bytes as u64);
        if self.memory > self.plugin.limits.memory {
            self.stop(PluginFailure::Memory)
        } else {
            Ok(true)
        }
    }
}

impl ResourceLimiter for CallBudget {
    fn memory_growing(
        &mut self,
        current: usize,
        desired: usize,
        _: Option<usize>,
    ) -> wasmtime::Result<bool> {
        self.grow(desired.saturating_sub(current))
    }

    fn table_growing(
        &mut self,
        current: usize,
        desired: usize,
        _: Option<usize>,
    ) -> wasmtime::Result<bool> {
        if desired > MAX_ELEMENTS {
            return Ok(false);
        }
        self.grow(
            desired
                .saturating_sub(current)
                .saturating_mul(size_of::<usize>()),
        )
    }

    fn memories(&self) -> usize {
        MAX_MEMORIES as usize
    }
}

impl host::Host for CallBudget {
    fn fetch(
        &mut self,
        request: host::Request,
    ) -> wasmtime::Result<Result<host::Response, String>> {
        let Some(left) = self.requests_left.checked_sub(1) else {
            return Ok(Err(format!(
                "only a connector can send requests, and at most {MAX_REQUESTS} in one call"
            )));
        };
        self.requests_left = left;
        let response = http::fetch(&self.plugin, request, self.time_left());
        self.check_clocks()?;
        // The WIT interface passes errors to the guest as strings.
        Ok(response.map_err(|error| error.to_string()))
    }

    fn log(&mut self, message: String) -> wasmtime::Result<()> {
        self.message = message;
        Ok(())
    }
}
