//! `runi slice`, which only agents start: isolates this process, and goes on as the command that the agent wants, or computes a step.

use crate::shell::write_stderr;
use crate::workspace::GIVEN_SECRETS;
use runi_agent::JOB_REQUEST;
use runi_agent::slice::{NOT_ISOLATED, Slice};
use runi_engine::run::StepSlice;
use runi_io::secret::GivenSecret;
use std::collections::BTreeMap;
use std::process::ExitCode;
use std::sync::OnceLock;
use zeroize::Zeroizing;

/// The request of the erasure or the replay that this slice is for.
pub(crate) static JOB: OnceLock<Zeroizing<Vec<u8>>> = OnceLock::new();

/// What the scenarios whose outputs this run reads have written last.
pub(crate) static WRITTEN: OnceLock<Vec<String>> = OnceLock::new();

static STEPS: OnceLock<BTreeMap<String, StepSlice>> = OnceLock::new();

/// The steps of this run that have slices of their own.
pub(crate) fn steps() -> BTreeMap<String, StepSlice> {
    STEPS.get().cloned().unwrap_or_default()
}

/// Whether an agent has started this command.
pub(crate) fn is_inside() -> bool {
    GIVEN_SECRETS.get().is_some()
}

/// Returns the arguments of the command inside of the slice, or the exit code if there is none. `None` if this is another command.
pub(crate) fn enter_if_asked() -> Option<Result<Vec<String>, ExitCode>> {
    if std::env::args_os()
        .nth(1)
        .is_none_or(|command| command != "slice")
    {
        return None;
    }
    let mut slice = match Slice::from_agent().and_then(|slice| slice.enter().map(|()| slice)) {
        Ok(slice) => slice,
        Err(error) => {
            write_stderr(false, &format!("error: {error}"));
            return Some(Err(NOT_ISOLATED.into()));
        }
    };
    // Nothing else sets these values.
    #[cfg(unix)]
    {
        if slice.is_for_a_step() {
            return Some(Err(step::serve()));
        }
        let _ = STEPS.set(
            slice
                .steps
                .iter()
                .map(|(name, socket)| (name.clone(), step::reach(socket)))
                .collect(),
        );
    }
    let _ = WRITTEN.set(std::mem::take(&mut slice.written));
    let mut secrets = slice.take_secrets();
    if let Some(request) = secrets.remove(JOB_REQUEST) {
        let _ = JOB.set(request);
    }
    let secrets = secrets
        .into_iter()
        .map(|(reference, value)| (reference, GivenSecret::new(value)));
    let _ = GIVEN_SECRETS.set(secrets.collect());
    Some(Ok(slice.arguments.clone()))
}

#[cfg(unix)]
mod step {
    use crate::{STACK_SIZE, machine};
    use runi_agent::slice::{SPILLS, StepSocket};
    use runi_engine::run::{StepSlice, serve_step};
    use std::convert::Infallible;
    use std::io;
    use std::os::fd::AsFd;
    use std::os::unix::net::{UnixListener, UnixStream};
    use std::path::Path;
    use std::process::ExitCode;
    use std::sync::Arc;

    pub(super) fn reach(socket: &StepSocket) -> StepSlice {
        let path = socket.path.clone();
        StepSlice {
            connect: Arc::new(move || UnixStream::connect(&path)),
            memory_limit: socket.memory.try_into().unwrap_or(usize::MAX),
            workers: socket.cores.try_into().ok().filter(|cores| *cores > 0),
        }
    }

    /// Answers the run until the agent ends the slice.
    pub(super) fn serve() -> ExitCode {
        machine::explain_panics();
        machine::handle_signals();
        let serve = || -> io::Result<Infallible> {
            let listener = UnixListener::from(io::stdout().as_fd().try_clone_to_owned()?);
            loop {
                let (connection, _) = listener.accept()?;
                let thread = std::thread::Builder::new()
                    .name("step".to_owned())
                    .stack_size(STACK_SIZE);
                thread.spawn(move || serve_step(&connection, Path::new(SPILLS)))?;
            }
        };
        let Err(error) = serve();
        machine::refused(error)
    }
}
