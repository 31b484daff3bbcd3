//! Tests killed runs and full disks. The test binary runs itself as the child process.

use crate::sink::support::{
    csv, delta, json, leftovers, opened, parquet, rows, schema, spec, sweep, write,
};
use runi_io::StorageError;
use runi_model::ir::DataLocation;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use tempfile::{TempDir, tempdir};

const ROOT: &str = "RUNI_TEST_SINK_ROOT";
const FORMAT: &str = "RUNI_TEST_SINK_FORMAT";

fn location(format: &str) -> DataLocation {
    match format {
        "csv" => csv("out/t"),
        "json" => json("out/t"),
        "delta" => delta("out"),
        _ => parquet("out/t"),
    }
}

fn child(test: &str, root: &Path, format: &str) -> Command {
    let exe = std::env::current_exe().unwrap();
    let mut command = Command::new("sh");
    // The limit counts in blocks of 512 bytes (dash) or 1024 (bash); the signal must be ignored for
    // the write to fail.
    let limit = if test == "sink::crash::child_fills_the_disk" {
        "trap '' XFSZ; ulimit -f 600; "
    } else {
        ""
    };
    command
        .arg("-c")
        .arg(format!(
            "{limit}exec \"$0\" {test} --exact --ignored --nocapture"
        ))
        .arg(exe);
    command
        .env(ROOT, root)
        .env(FORMAT, format)
        .stdout(Stdio::null());
    command
}

/// The child writes until it is killed.
#[test]
#[ignore = "`a_killed_run_leaves_the_previous_output` starts it as a child process"]
fn child_writes_for_ever() {
    let Ok(root) = std::env::var(ROOT) else {
        return;
    };
    let root = Path::new(&root);
    let mut sink = opened(root, &location(&std::env::var(FORMAT).unwrap())).unwrap();
    for n in 0.. {
        sink.write(&rows(n * 1_000, (n + 1) * 1_000)).unwrap();
        if n == 200 {
            std::fs::write(root.join("writing"), "").unwrap();
        }
        if n > 200 {
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

/// The child writes up to the limit, and succeeds if it gets an error.
#[test]
#[ignore = "`a_full_disk_leaves_the_previous_output` starts it as a child process"]
fn child_fills_the_disk() {
    let Ok(root) = std::env::var(ROOT) else {
        return;
    };
    let root = Path::new(&root);
    let mut sink = opened(root, &location(&std::env::var(FORMAT).unwrap())).unwrap();
    let error = (0..3_000)
        .try_for_each(|n| sink.write(&rows(n * 1_000, (n + 1) * 1_000)))
        .and_then(|()| sink.finish().map(drop))
        .unwrap_err();
    assert!(
        matches!(
            error,
            StorageError::Io {
                action: "write",
                ..
            }
        ),
        "{error}"
    );
    std::fs::write(root.join("disk was full"), "").unwrap();
}

fn content(directory: &Path) -> Vec<(String, Vec<u8>)> {
    let mut files: Vec<_> = std::fs::read_dir(directory)
        .unwrap()
        .map(|entry| entry.unwrap())
        .filter(|entry| entry.path().is_file())
        .map(|entry| {
            (
                entry.file_name().into_string().unwrap(),
                std::fs::read(entry.path()).unwrap(),
            )
        })
        .collect();
    files.sort();
    files
}

/// A workspace where a run was killed while it wrote, and the files of the output before this run.
fn killed_while_writing(format: &str) -> (TempDir, Vec<(String, Vec<u8>)>) {
    let root = tempdir().unwrap();
    let location = location(format);
    write(&spec(root.path(), &location, schema()), &[rows(0, 10)]);
    let before = content(&root.path().join("out"));
    let mut run = child("sink::crash::child_writes_for_ever", root.path(), format)
        .spawn()
        .unwrap();
    while !root.path().join("writing").exists() {
        assert!(run.try_wait().unwrap().is_none(), "the child ended");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(matches!(
        opened(root.path(), &location),
        Err(StorageError::Busy { .. })
    ));
    assert_eq!(sweep(root.path()).files, 0, "it lives");
    run.kill().unwrap();
    run.wait().unwrap();
    (root, before)
}

#[test]
fn a_killed_run_leaves_the_previous_output() {
    for format in ["csv", "parquet", "delta"] {
        let (root, before) = killed_while_writing(format);
        let out = root.path().join("out");
        assert_eq!(leftovers(&out).len(), 1);
        assert_eq!(sweep(root.path()).files, 1);
        assert!(!out.join(".runi-tmp").exists());
        assert_eq!(content(&out), before, "{format}");
        write(
            &spec(root.path(), &location(format), schema()),
            &[rows(0, 20)],
        );
    }
}

#[test]
fn a_deleted_workspace_leaves_nothing_beside_its_outputs() {
    let ((root, _), other) = (killed_while_writing("csv"), tempdir().unwrap());
    std::fs::remove_dir_all(root.path().join(".runi")).unwrap();
    let out = root.path().join("out");
    let sink = opened(other.path(), &csv(out.join("t").to_str().unwrap())).unwrap();
    assert_eq!(
        leftovers(&out).len(),
        1,
        "only the file of this sink is there"
    );
    drop(sink);
    assert!(!out.join(".runi-tmp").exists());
}

#[test]
fn a_full_disk_leaves_the_previous_output() {
    for format in ["csv", "json", "parquet", "delta"] {
        let root = tempdir().unwrap();
        write(
            &spec(root.path(), &location(format), schema()),
            &[rows(0, 10)],
        );
        let before = content(&root.path().join("out"));
        let status = child("sink::crash::child_fills_the_disk", root.path(), format)
            .status()
            .unwrap();
        assert!(
            status.success() && root.path().join("disk was full").exists(),
            "{format}"
        );
        assert_eq!(content(&root.path().join("out")), before, "{format}");
        assert_eq!(sweep(root.path()).files, 0, "nothing is left to sweep");
    }
}

#[test]
fn a_sweep_removes_only_temporary_files() {
    let root = tempdir().unwrap();
    assert_eq!(sweep(root.path()).files, 0, "a new workspace");
    let precious = root.path().join("precious.csv");
    std::fs::write(&precious, "x").unwrap();
    std::fs::create_dir_all(root.path().join(".runi/tmp")).unwrap();
    std::fs::write(
        root.path().join(".runi/tmp/forged"),
        format!("{}\0\u{0}../.runi-tmp/x\0", precious.display()),
    )
    .unwrap();
    assert_eq!(sweep(root.path()).files, 0);
    assert!(precious.exists());
    // A repository can have a link with the name of the directory for temporary files.
    std::os::unix::fs::symlink(root.path(), root.path().join(".runi-tmp")).unwrap();
    std::fs::write(
        root.path().join(".runi/tmp/forged"),
        format!("{}/.runi-tmp/precious.csv\0", root.path().display()),
    )
    .unwrap();
    assert_eq!(sweep(root.path()).files, 0);
    assert!(precious.exists());
}
