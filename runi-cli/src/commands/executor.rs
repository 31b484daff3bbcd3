//! `runi executor`: works for the driver of a distributed run until it has finished.

use crate::cli::GlobalArgs;
use crate::cli::values::{self, ArgValueError};
use crate::error::{CommandError, Exit};
use crate::executors::{self, build, token};
use crate::host::check_threads;
use crate::interrupt::interrupt_flag;
use crate::shell::{Shell, StatusTone};
use crate::slice::SlicePeers;
use clap::Args;
use runi_embed::limits::default_memory_limit;
use runi_engine::run::{ExecutorOptions, JoinToken};
use runi_io::connector::Connectors;
use runi_io::temp::{TempDirectory, sweep_below};
use std::net::{Ipv6Addr, SocketAddr, TcpListener};
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

#[derive(Debug, Args)]
#[command(after_help = "\
It needs no workspace, but the same binary as the driver, `runi run --executors N --listen \
HOST:PORT`. It exits with 0 when the driver has finished, and with 4 if it cannot join or loses the \
driver.

Examples:
  runi executor --join driver.internal:7077 --token-file token
  runi executor --join 10.0.0.5:7077 --cores 8 --memory 24GiB --work-dir /mnt/scratch")]
pub(crate) struct ExecutorArgs {
    /// Address of the driver
    #[arg(long, value_name = "HOST:PORT", value_parser = values::host_and_port)]
    pub join: String,
    /// File with the join token, or `-` for stdin (default: the value of RUNI_EXECUTOR_TOKEN)
    #[arg(long, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// Address on which to serve shuffle files (default: a free port on all interfaces)
    #[arg(long, value_name = "HOST:PORT", value_parser = values::host_and_port)]
    pub listen: Option<String>,
    /// Address at which the driver and other executors reach this one (default: the address that
    /// the driver sees, with the port of --listen)
    #[arg(long, value_name = "HOST[:PORT]", value_parser = parse_advertised)]
    pub advertise: Option<(String, Option<u16>)>,
    /// Tasks to run in parallel (default: one per core with at least 64MiB each)
    #[arg(long, value_name = "N")]
    pub cores: Option<NonZeroUsize>,
    /// Memory that the tasks share before they spill to disk, such as 8GiB (default: half of the
    /// machine's or the container's memory)
    #[arg(long, value_name = "SIZE", value_parser = values::memory)]
    pub memory: Option<usize>,
    /// Directory for shuffle and spill files, which are removed on exit (default:
    /// ~/.local/state/runi/executors)
    #[arg(long, value_name = "DIR")]
    pub work_dir: Option<PathBuf>,
    /// How long to wait for the driver, and for the token file
    #[arg(long, value_name = "DURATION", default_value = "2m", value_parser = values::duration)]
    pub join_timeout: Duration,
    /// For a driver that has started this process from its own file
    #[arg(long, hide = true)]
    pub local: bool,
}

fn parse_advertised(text: &str) -> Result<(String, Option<u16>), ArgValueError> {
    // Kubernetes provides the address of a pod without brackets.
    if let Ok(address) = text.parse::<Ipv6Addr>() {
        return Ok((format!("[{address}]"), None));
    }

    let (host, port) =
        values::split_address(text).ok_or(ArgValueError::Expected("HOST or HOST:PORT"))?;
    Ok((host.to_owned(), port))
}

pub(super) fn exec(
    args: &ExecutorArgs,
    global: &GlobalArgs,
    shell: &Shell,
) -> Result<Exit, CommandError> {
    check_threads()?;
    let interrupt = interrupt_flag();

    if let Some(path) = token::missing_file(args.token_file.as_deref(), global) {
        let text = format!("for the driver to create `{}`", path.display());
        shell.status(StatusTone::Note, "Waiting", &text);
        wait_for_file(&path, args.join_timeout, &interrupt)?;
    }
    if interrupt.load(Relaxed) {
        return Ok(Exit::Interrupted);
    }

    let (token, build) = token_and_build(args, global)?;
    let directory = work_directory(args, global)?;
    let (listener, address) = match SlicePeers::of(global) {
        Some(peers) => peers.listen()?,
        None => listen(args)?,
    };

    let memory = args.memory.unwrap_or_else(default_memory_limit);
    let default_slots = || executors::default_slots(1, memory);
    let slots = args.cores.map_or_else(default_slots, usize::from);
    let advertised = args.advertise.clone();

    let text = format!("the driver at {}", args.join);
    shell.status(StatusTone::Note, "Joining", &text);
    let exit = executors::serve(ExecutorOptions {
        driver: args.join.clone(),
        token,
        build,
        listener,
        advertised: advertised.map(|(host, port)| (host, port.unwrap_or(address.port()))),
        slots,
        task_memory: memory / slots,
        work_directory: directory.path().to_owned(),
        join_timeout: args.join_timeout,
        interrupt,
    })?;

    if exit == Exit::Ok {
        shell.status(StatusTone::Good, "Finished", "the work of the driver");
    }
    Ok(exit)
}

/// What the driver checks before it admits this executor.
fn token_and_build(
    args: &ExecutorArgs,
    global: &GlobalArgs,
) -> Result<(JoinToken, String), CommandError> {
    if let Some(peers) = SlicePeers::of(global) {
        return Ok((peers.token.clone(), peers.build.clone()));
    }

    let token = token::read(args.token_file.as_deref(), global)?;
    let build = if args.local {
        build::of_file()?
    } else {
        build::of_content()?
    };
    Ok((token, build))
}

/// Returns when the token file at `path` exists, or after an interrupt. Fails after `timeout`.
fn wait_for_file(
    path: &Path,
    timeout: Duration,
    interrupt: &AtomicBool,
) -> Result<(), CommandError> {
    let started = Instant::now();
    while !path.exists() && !interrupt.load(Relaxed) {
        if started.elapsed() >= timeout {
            let message = format!("cannot find the token file `{}`", path.display());
            return Err(CommandError::environment(message).hint(
                "copy the driver's token file to this machine, or raise `--join-timeout` if the \
                 driver creates it in a shared directory",
            ));
        }
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(())
}

/// Removes what killed executors have left in `--work-dir`, and creates a directory for this one.
fn work_directory(args: &ExecutorArgs, global: &GlobalArgs) -> Result<TempDirectory, CommandError> {
    let parent = match &args.work_dir {
        Some(directory) => global.directory().join(directory),
        None => runi_state::user_directory("executors").map_err(|error| {
            CommandError::environment(format!("cannot create a work directory: {error}"))
                .hint("choose one with `--work-dir`")
        })?,
    };
    runi_state::create_private_directory(&parent).map_err(CommandError::io("create", &parent))?;

    sweep_below(&parent, "", &Connectors::default())?;
    Ok(TempDirectory::create(&parent)?)
}

fn listen(args: &ExecutorArgs) -> Result<(TcpListener, SocketAddr), CommandError> {
    match &args.listen {
        Some(address) => executors::listen(address),
        // An IPv6 socket also accepts IPv4, but not every system has them.
        None => executors::listen("[::]:0").or_else(|_| executors::listen("0.0.0.0:0")),
    }
}

#[cfg(test)]
mod tests {
    use super::parse_advertised;

    #[test]
    fn an_advertised_ipv6_address_only_needs_brackets_before_a_port() {
        for (text, host, port) in [
            ("fd00::7", "[fd00::7]", None),
            ("[fd00::7]:7078", "[fd00::7]", Some(7078)),
            ("10.0.0.7:7078", "10.0.0.7", Some(7078)),
        ] {
            assert_eq!(parse_advertised(text).ok(), Some((host.to_owned(), port)));
        }
    }
}
