//! Tests the `.runi` directory and the per-user key.

#![cfg(unix)]
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)]

use runi_state::{UserKey, check_file, create_directory, readable_path, writable_path, write_file};
use std::fs::{self, Permissions};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use tempfile::tempdir;

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn a_written_file_has_the_mode_of_the_previous_one() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("file");
    for existing in [0o664, 0o640, 0o600, 0o755] {
        fs::write(&path, "old").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(existing)).unwrap();
        write_file(&path, b"new").unwrap();
        assert_eq!(
            (fs::read(&path).unwrap().as_slice(), mode(&path)),
            (b"new".as_slice(), existing)
        );
    }
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        1,
        "no temporary file is left"
    );
}

#[test]
fn a_new_file_has_the_default_mode_of_the_user() {
    let dir = tempdir().unwrap();
    let (plain, new) = (dir.path().join("plain"), dir.path().join("a/new/file"));
    fs::write(&plain, "").unwrap();
    write_file(&new, b"new").unwrap();
    assert_eq!(
        (fs::read(&new).unwrap().as_slice(), mode(&new)),
        (b"new".as_slice(), mode(&plain))
    );
}

#[test]
fn a_failed_write_keeps_the_file() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("directory");
    fs::create_dir_all(path.join("full")).unwrap();
    write_file(&path, b"new").unwrap_err();
    assert!(path.join("full").exists());
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        1,
        "no temporary file is left"
    );
}

#[test]
fn a_stale_temporary_file_is_reused() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("file");
    let exe = std::env::current_exe().unwrap();
    // The child has written half of the file when it dies.
    let mut child = std::process::Command::new("sh");
    let limit = "ulimit -f 1; exec \"$0\" child_writes_a_large_file --exact --ignored";
    let status = child
        .args(["-c", limit])
        .arg(exe)
        .env("RUNI_TEST_WRITE", &path)
        .stdout(std::process::Stdio::null())
        .status()
        .unwrap();
    assert_eq!(status.code(), None, "a signal ends the child");
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    write_file(&path, b"new").unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    assert_eq!(fs::read(&path).unwrap(), b"new");
}

#[test]
#[ignore = "`a_stale_temporary_file_is_reused` starts it as a child process"]
fn child_writes_a_large_file() {
    if let Ok(path) = std::env::var("RUNI_TEST_WRITE") {
        write_file(Path::new(&path), &[b'x'; 1 << 20]).unwrap();
    }
}

#[test]
fn concurrent_writes_are_atomic() {
    let dir = tempdir().unwrap();
    let path = dir.path().join("file");
    std::thread::scope(|scope| {
        for text in [b'a', b'b', b'c', b'd'] {
            let path = &path;
            scope.spawn(move || (0..50).for_each(|_| write_file(path, &[text; 10_000]).unwrap()));
        }
    });
    let text = fs::read(&path).unwrap();
    assert!(text.len() == 10_000 && text.iter().all(|byte| *byte == text[0]));
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        1,
        "no temporary file is left"
    );
}

#[test]
fn state_is_not_stored_through_links() {
    let other = tempdir().unwrap();
    for linked in [".runi", ".runi/runs", ".runi/runs/log"] {
        let root = tempdir().unwrap();
        let link = root.path().join(linked);
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        symlink(other.path(), &link).unwrap();
        let error = writable_path(root.path(), "runs/log").unwrap_err();
        assert!(
            error.path == link && error.to_string().contains("symbolic link"),
            "{error}"
        );
        assert_eq!(
            readable_path(root.path(), "runs/log").unwrap_err().path,
            link
        );
        assert!(check_file(&link).is_err());
    }
    assert_eq!(fs::read_dir(other.path()).unwrap().count(), 0);
}

#[test]
fn only_writing_creates_directories() {
    let root = tempdir().unwrap();
    let path = readable_path(root.path(), "runs/log").unwrap();
    assert!(!root.path().join(".runi").exists());
    assert_eq!(writable_path(root.path(), "runs/log").unwrap(), path);
    assert!(path.parent().unwrap().is_dir() && !path.exists());
    fs::write(&path, "").unwrap();
    create_directory(root.path(), "runs/log").unwrap_err();
}

#[test]
fn a_seal_depends_on_its_purpose_and_its_data() {
    let (one, other) = (tempdir().unwrap(), tempdir().unwrap());
    let seal = |root: &Path, purpose: &str, bytes: &[u8]| {
        UserKey::for_workspace(root).unwrap().seal(purpose, bytes)
    };
    let expected = seal(one.path(), "cache", b"data");
    assert_eq!(
        seal(other.path(), "cache", b"data"),
        expected,
        "the key is the same in all workspaces"
    );
    assert_ne!(seal(one.path(), "cache", b"other"), expected);
    assert_ne!(seal(one.path(), "cach", b"edata"), expected);
}

#[test]
fn a_workspace_that_contains_the_key_cannot_use_it() {
    assert!(UserKey::for_workspace(Path::new("/")).is_none());
}
