//! Attempts to escape from a slice, or to use resources that it lacks. Each attempt runs in its own
//! process.

#![allow(clippy::unwrap_used)]

#[cfg(target_os = "linux")]
mod linux {
    use runi_agent::slice::Slice;
    use rustix::io::Errno;
    use rustix::mount::{MountFlags, mount};
    use rustix::process::{PidfdFlags, getpid, pidfd_open};
    use serde_json::{Value, json};
    use std::fs;
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::path::Path;
    use std::process::{Command, Stdio};
    use std::time::Duration;

    /// What an attempt does, and what it must print.
    const ATTEMPTS: &[(&str, &str)] = &[
        ("write an output", "done"),
        ("read an input", "done"),
        ("write an input", "ReadOnlyFilesystem"),
        ("write the root", "ReadOnlyFilesystem"),
        ("read another file of the data directory", "NotFound"),
        ("read a hidden table", "NotFound"),
        ("read a hidden file", "UnexpectedEof"),
        ("write a hidden file", "ReadOnlyFilesystem"),
        ("remove a hidden file", "ResourceBusy"),
        ("read passwords of the system", "NotFound"),
        ("list processes", "NotFound"),
        ("be process 1", "done"),
        ("connect to the host", "NetworkUnreachable"),
        ("mount", "function not implemented"),
        ("create a link", "Unsupported"),
        ("read the own capabilities", "function not implemented"),
        ("get hold of a process", "function not implemented"),
        ("start a program", "Unsupported"),
    ];

    /// Runs inside the slice.
    fn attempt(name: &str, host: &str) -> String {
        let io = |result: std::io::Result<()>| {
            result.map_or_else(
                |error| format!("{:?}", error.kind()),
                |()| "done".to_owned(),
            )
        };
        let call = |result: Result<(), Errno>| {
            result.map_or_else(
                |error| error.to_string().to_lowercase(),
                |()| "done".to_owned(),
            )
        };

        match name {
            "write an output" => io(fs::write("out/result.csv", "1")),
            "read an input" => io(fs::read("input.csv").map(drop)),
            "write an input" => io(fs::write("input.csv", "1")),
            "write the root" => io(fs::write("/file", "1")),
            "read another file of the data directory" => io(fs::read("other.csv").map(drop)),
            "read a hidden table" => io(fs::read("out/foreign/part.csv").map(drop)),
            "read a hidden file" => io(fs::File::open("out/foreign.csv")
                .and_then(|mut file| std::io::Read::read_exact(&mut file, &mut [0]))),
            "write a hidden file" => io(fs::write("out/foreign.csv", "1")),
            "remove a hidden file" => io(fs::remove_file("out/foreign.csv")),
            "read passwords of the system" => io(fs::read("/etc/shadow").map(drop)),
            "list processes" => io(fs::read_dir("/proc").map(drop)),
            "be process 1" => {
                if std::process::id() == 1 {
                    "done".to_owned()
                } else {
                    std::process::id().to_string()
                }
            }
            "connect to the host" => io(TcpStream::connect_timeout(
                &host.parse().unwrap(),
                Duration::from_secs(5),
            )
            .map(drop)),
            "mount" => call(mount("x", "/tmp", "tmpfs", MountFlags::empty(), c"")),
            "create a link" => io(std::os::unix::fs::symlink("/etc", "out/link")),
            "read the own capabilities" => call(rustix::thread::capabilities(None).map(drop)),
            "get hold of a process" => call(pidfd_open(getpid(), PidfdFlags::empty()).map(drop)),
            "start a program" => io(Command::new("/proc/self/exe").spawn().map(drop)),
            _ => "unknown attempt".to_owned(),
        }
    }

    fn slice(data: &Path, arguments: &[&str], input: &str) -> Value {
        let mount = |path: &str, writable: bool| json!({ "target": data.join(path), "base": data, "path": path, "writable": writable });
        json!({
            "root": data,
            "mounts": [mount(input, false), mount("out", true)],
            "hidden": [data.join("out/foreign"), data.join("out/foreign.csv")],
            "mount_point": data.join("root"),
            "groups": [],
            "hostname": "test",
            "network": false,
            "hosts": [],
            "temporary": 1 << 20,
            "files": {},
            "arguments": arguments,
            "secrets": {},
        })
    }

    /// The attempt's output, and the error if it could not enter the slice.
    fn run(slice: &Value) -> (String, String) {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .arg("inside")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let text = slice.to_string();
        // The slice exits when its stdin closes.
        let mut input = child.stdin.take().unwrap();
        input
            .write_all(&u32::try_from(text.len()).unwrap().to_be_bytes())
            .and_then(|()| input.write_all(text.as_bytes()))
            .unwrap();
        let output = child.wait_with_output().unwrap();
        drop(input);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        (text(&output.stdout), text(&output.stderr))
    }

    const TEST_NAME: &str = "sandbox_escape";

    pub(crate) fn main() {
        // nextest first asks for the names of all tests, and then for the ignored ones.
        let has_flag = |flag| std::env::args().any(|argument| argument == flag);
        if has_flag("--list") {
            if !has_flag("--ignored") {
                writeln!(std::io::stdout().lock(), "{TEST_NAME}: test").unwrap();
            }
            return;
        }

        if std::env::args().nth(1).as_deref() == Some("inside") {
            let slice = Slice::from_agent().unwrap();
            if let Err(error) = slice.enter() {
                std::io::stderr()
                    .write_all(error.to_string().as_bytes())
                    .unwrap();
                std::process::exit(1);
            }
            let result = attempt(&slice.arguments[0], &slice.arguments[1]);
            std::io::stdout().write_all(result.as_bytes()).unwrap();
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path();
        for path in ["out", "out/foreign", "root"] {
            fs::create_dir(data.join(path)).unwrap();
        }
        for path in [
            "input.csv",
            "other.csv",
            "out/foreign.csv",
            "out/foreign/part.csv",
        ] {
            fs::write(data.join(path), "id\n1\n").unwrap();
        }
        let host = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = host.local_addr().unwrap().to_string();
        let mut wrong = Vec::new();
        for (name, expected) in ATTEMPTS {
            let (found, error) = run(&slice(data, &[name, &address], "input.csv"));
            if error.contains("cannot create namespaces") {
                return test_support::skip_named(TEST_NAME, "cannot create namespaces");
            }
            if !found.starts_with(expected) {
                wrong.push(format!(
                    "{name}: expected {expected:?}, found {found:?} {error}"
                ));
            }
        }
        // A scenario could leave a link for the next one.
        std::os::unix::fs::symlink("/etc/passwd", data.join("link.csv")).unwrap();
        let (found, error) = run(&slice(data, &["read an input", &address], "link.csv"));
        if !error.contains("cannot open") {
            wrong.push(format!("a link was followed: {found} {error}"));
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
        assert_eq!(fs::read(data.join("out/result.csv")).unwrap(), b"1");
    }
}

fn main() {
    #[cfg(target_os = "linux")]
    linux::main();
}
