//! The archives and wheels of a release, and the script that installs them.

use crate::support::{Space, skip};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

fn packaging(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../packaging")
        .join(name)
}

/// A directory like that of a release on GitHub, with a small program instead of `runi`. `None`
/// without Python.
fn release(target: &str) -> Option<Space> {
    let space = Space::empty();
    space.write("binary", "#!/bin/sh\necho runi from a test\n");
    space.write("notices", "what others have written");
    let pack = |directory: &str| {
        let mut python = Command::new("python3");
        python
            .arg(packaging("pack.py"))
            .arg(space.path("binary"))
            .arg(space.path("notices"))
            .arg(target)
            .arg(space.path(directory))
            .output()
    };
    if !pack("latest/download").is_ok_and(|done| done.status.success()) {
        skip("python3 is not installed");
        return None;
    }
    assert!(pack("again").unwrap().status.success());
    let bytes = |directory: &str| space.contents(directory).into_values().collect::<Vec<_>>();
    assert!(
        bytes("latest/download") == bytes("again"),
        "equal binaries give equal bytes"
    );
    Some(space)
}

fn checksums(space: &Space) {
    let done = Command::new("sh")
        .args(["-c", "sha256sum -- * > SHA256SUMS"])
        .current_dir(space.path("latest/download"))
        .output()
        .unwrap();
    assert!(done.status.success());
}

fn install(space: &Space) -> Output {
    let mut script = Command::new("sh");
    script.arg(packaging("install.sh")).env(
        "RUNI_RELEASES",
        format!("file://{}", space.root().display()),
    );
    script
        .current_dir(space.root())
        .env("RUNI_BIN", "bin")
        .env_remove("RUNI_VERSION")
        .output()
        .unwrap()
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
#[test]
fn the_script_installs_a_release_that_has_its_checksum() {
    let Some(space) = release("x86_64-unknown-linux-gnu") else {
        return;
    };
    checksums(&space);
    let done = install(&space);
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    assert_eq!(String::from_utf8_lossy(&done.stdout), "runi from a test\n");
    assert!(space.exists("bin/runi"));
    fs::remove_dir_all(space.path("bin")).unwrap();
    let archive = "latest/download/runi-x86_64-unknown-linux-gnu.tar.gz";
    let mut changed = space.bytes(archive);
    changed[20] ^= 1;
    space.write(archive, changed);
    assert!(!install(&space).status.success() && !space.exists("bin"));
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
#[test]
fn pip_installs_the_wheel() {
    let Some(space) = release("x86_64-unknown-linux-gnu") else {
        return;
    };
    let wheel = space
        .files("again")
        .into_iter()
        .find(|path| path.ends_with(".whl"))
        .unwrap();
    let pip = |args: &[&str]| {
        Command::new("python3")
            .args(["-m", "pip"])
            .args(args)
            .current_dir(space.root())
            .output()
            .unwrap()
    };
    if !pip(&["--version"]).status.success() {
        return skip("pip is not installed");
    }
    let done = pip(&[
        "install",
        "--no-index",
        "--no-deps",
        "--prefix",
        "python",
        &wheel,
    ]);
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    let installed = space
        .files("python")
        .into_iter()
        .find(|path| path.ends_with("/bin/runi"))
        .unwrap();
    let notices = space
        .files("python")
        .into_iter()
        .find(|path| path.ends_with("/licenses/NOTICES"))
        .unwrap();
    assert_eq!(space.text(&notices), "what others have written");
    let ran = Command::new(space.path(&installed)).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&ran.stdout), "runi from a test\n");
}

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
#[test]
fn the_notices_have_crates_and_the_c_libraries_in_them() {
    let Ok(done) = Command::new("python3")
        .arg(packaging("notices.py"))
        .args(["--offline", "--target=x86_64-unknown-linux-gnu"])
        .args(cfg!(feature = "kafka").then_some("--features=runi-cli/kafka"))
        .output()
    else {
        return skip("python3 is not installed");
    };
    assert!(
        done.status.success(),
        "{}",
        String::from_utf8_lossy(&done.stderr)
    );
    let text = String::from_utf8(done.stdout).unwrap();
    for part in [
        "https://crates.io/crates/arrow/",
        "This product includes software developed at",
        #[cfg(feature = "kafka")]
        ": librdkafka/LICENSE",
        ": zstd/LICENSE",
    ] {
        assert!(text.contains(part), "{part}");
    }
    assert!(!text.contains("crates/insta/") && !text.contains("crates/runi-"));
}
