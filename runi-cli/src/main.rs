//! The `runi` binary: parses the command line, calls the libraries and prints the results.

mod artifact;
mod baseline;
mod cli;
mod cluster;
mod commands;
mod comparison;
mod database_tables;
mod emitted_crate;
mod error;
mod executors;
mod files;
mod host;
mod interrupt;
mod intervals;
mod keys;
mod live;
mod logging;
mod login;
mod new_files;
#[cfg_attr(not(feature = "cluster"), path = "node/disabled.rs")]
mod node;
mod packages;
mod progress;
mod provider;
mod recovery;
mod render;
mod scratch;
mod shell;
mod slice;
mod status;
mod telemetry;
mod topics;
mod workspace;

use commands::Command;
use commands::cluster::ClusterCommand;
use error::Exit;
use runi_connectors::adbc;
use runi_embed::limits::{STACK_SIZE, raise_open_file_limit};
use signal_hook::consts::{SIGINT, SIGTERM};
use slice::SliceRequest;
use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::Arc;

/// glibc grows the heap of each additional thread one page at a time, with a system call for each.
/// That took a third of a warm `check`.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    raise_open_file_limit();

    let first_argument = std::env::args_os().nth(1).unwrap_or_default();
    if first_argument == adbc::HOST_ARGUMENT {
        let served = adbc::serve(std::io::stdin(), std::io::stdout());
        return served.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }

    // Enter the slice before any thread starts, because isolation requires a single thread.
    let is_slice = first_argument == "slice";
    let slice = match is_slice.then(node::enter_slice).transpose() {
        Ok(slice) => slice,
        Err(exit) => return exit,
    };

    host::explain_panics();
    host::handle_signals();
    if let Err(error) = rayon::ThreadPoolBuilder::new()
        .stack_size(STACK_SIZE)
        .build_global()
    {
        return host::resource_error(error);
    }
    match std::thread::Builder::new()
        .name("main".to_owned())
        .stack_size(STACK_SIZE)
        .spawn(|| run_command(slice))
    {
        Ok(thread) => {
            // If the thread has panicked, it has printed its message.
            let code = thread.join().unwrap_or(ExitCode::from(101));
            scratch::remove();
            code
        }
        Err(error) => host::resource_error(error),
    }
}

fn run_command(slice: Option<SliceRequest>) -> ExitCode {
    let arguments = match &slice {
        Some(slice) => std::iter::once(OsString::from("runi"))
            .chain(slice.arguments.iter().map(OsString::from))
            .collect(),
        None => std::env::args_os().collect(),
    };
    let mut cli = match cli::Cli::read(arguments) {
        Ok(cli) => cli,
        // Clap also reports `--help` and `--version` as errors.
        Err(error) => {
            let _ = error.print();
            return if error.use_stderr() {
                Exit::Usage.into()
            } else {
                Exit::Ok.into()
            };
        }
    };

    // An agent stops its slices itself, and each has its own temporary directory.
    if slice.is_none() {
        let signals: &[_] = match cli.command {
            // In the REPL, Ctrl-C only cancels a query.
            Command::Repl(_) => &[SIGTERM],
            _ => &[SIGINT, SIGTERM],
        };
        if let Err(error) = interrupt::install_handler(signals) {
            return host::resource_error(error);
        }

        // Servers shut down by themselves, and can be idle for longer than `TMPDIR` keeps files.
        let is_server = matches!(
            cli.command,
            Command::Up(_) | Command::Executor(_) | Command::Cluster(ClusterCommand::Agent(_))
        );
        if !is_server {
            // A signal must not find the directory half created.
            let _deferred = runi_state::defer_exit();
            scratch::create();
        }

        // These commands publish nothing, so they also work in a read-only workspace.
        if matches!(cli.command, Command::Show(_) | Command::Test(_))
            && let Some(directory) = scratch::path()
        {
            runi_io::temp::set_fallback_root(directory);
        }
    }
    cli.global.slice = slice.map(Arc::new);

    let shell = shell::Shell::new(&cli.global);
    let result = host::check_clock().and_then(|()| cli.command.exec(&cli.global, &shell));
    interrupt::exit_if_interrupted();

    let code = match result {
        Ok(exit) => exit.into(),
        Err(error) => shell.error(&error),
    };
    shell.finish(code)
}
