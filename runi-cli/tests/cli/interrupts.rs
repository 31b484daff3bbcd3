//! What a command leaves behind when a signal stops it.

#![cfg(unix)]

use crate::faults::signal;
use crate::support::{CommandResult, Space};
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};

/// A command whose `TMPDIR` is `temporary`.
fn command(space: &Space, temporary: &Space, args: &[&str]) -> Command {
    let mut command = space.command(args);
    command
        .env("TMPDIR", temporary.root())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

/// The sorted names in a directory, including those of empty subdirectories.
fn entries(directory: &Space) -> Vec<String> {
    let mut names: Vec<String> = std::fs::read_dir(directory.root())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().into_string().unwrap())
        .collect();
    names.sort();
    names
}

/// Starts a download into a temporary directory, from a registry that never answers.
fn blocked_download(space: &Space, temporary: &Space) -> (Child, TcpStream) {
    let registry = TcpListener::bind("127.0.0.1:0").unwrap();
    let reference = format!("oci://{}/shop:1.0.0", registry.local_addr().unwrap());
    let args = ["artifact", "inspect", reference.as_str()];

    let child = command(space, temporary, &args).spawn().unwrap();
    let (connection, _) = registry.accept().unwrap();
    (child, connection)
}

fn assert_interrupted(child: Child) {
    CommandResult::new(child.wait_with_output().unwrap(), &[])
        .exits(130)
        .stderr_has(&["error: interrupted"]);
}

#[test]
fn a_signal_removes_the_temporary_files() {
    for name in ["-INT", "-TERM"] {
        let (space, temporary) = (Space::empty(), Space::empty());
        let (child, _connection) = blocked_download(&space, &temporary);
        assert_eq!(entries(&temporary).len(), 1);

        signal(&child, name);

        assert_interrupted(child);
        assert_eq!(entries(&temporary), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn a_signal_removes_the_temporary_files_of_the_repl() {
    for name in ["-INT", "-TERM"] {
        let (space, temporary) = (Space::empty(), Space::empty());
        let mut repl = command(&space, &temporary, &["repl"]);
        let mut child = repl.stdin(Stdio::piped()).spawn().unwrap();
        let mut stdin = child.stdin.take().unwrap();
        stdin.write_all(b"select 1;\n").unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        assert!(stdout.read_line(&mut String::new()).unwrap() > 0);

        signal(&child, name);

        // The message depends on whether the query has ended.
        assert_eq!(child.wait().unwrap().code(), Some(130), "{name}");
        assert_eq!(entries(&temporary), Vec::<String>::new(), "{name}");
    }
}

#[test]
fn the_next_command_removes_only_the_files_of_a_killed_process() {
    let (space, temporary) = (Space::empty(), Space::empty());
    let run_another = || {
        let output = command(&space, &temporary, &["explain", "E0810"]).output();
        CommandResult::new(output.unwrap(), &[]).exits(0);
    };

    let (mut child, _connection) = blocked_download(&space, &temporary);
    let scratch = entries(&temporary).remove(0);
    run_another();
    assert_eq!(entries(&temporary), [scratch.as_str()]);

    let (prefix, _) = scratch.rsplit_once('-').unwrap();
    let link = format!("{prefix}-{}", "0".repeat(32));
    let similar = format!("{prefix}-notes");
    space.write("kept", "");
    std::os::unix::fs::symlink(space.root(), temporary.path(&link)).unwrap();
    std::fs::create_dir(temporary.path(&similar)).unwrap();

    child.kill().unwrap();
    child.wait().unwrap();
    run_another();

    assert_eq!(entries(&temporary), [link, similar]);
    assert!(space.exists("kept"));
}

#[cfg(target_os = "linux")]
#[test]
fn a_signal_waits_for_the_file_that_is_being_written() {
    let (space, temporary) = (Space::rows("id,name\n1,a\n").committed(), Space::empty());
    // Holding the lock of a temporary file blocks the command in the middle of a write.
    let hash = blake3::hash(b"oci-layout").to_hex();
    let unfinished = format!(".runi/artifact/{}{}", runi_state::TEMPORARY, &hash[..16]);
    space.write(&unfinished, "");
    let lock = std::fs::File::open(space.path(&unfinished)).unwrap();
    lock.lock().unwrap();

    let mut child = command(&space, &temporary, &["build"]).spawn().unwrap();
    let pid = format!(" {} ", child.id());
    while !std::fs::read_to_string("/proc/locks")
        .unwrap()
        .lines()
        .any(|line| line.contains("->") && line.contains(&pid))
    {
        assert!(child.try_wait().unwrap().is_none());
        std::thread::sleep(std::time::Duration::from_millis(10));
    }

    signal(&child, "-TERM");
    lock.unlock().unwrap();

    assert_interrupted(child);
    assert!(space.exists(".runi/artifact/oci-layout"));
    let files = space.files(".runi/artifact");
    let is_temporary = |file: &String| file.contains(runi_state::TEMPORARY);
    assert!(!files.iter().any(is_temporary), "{files:?}");
}
