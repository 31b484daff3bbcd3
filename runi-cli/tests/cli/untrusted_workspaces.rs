//! `check`, `test`, `diff` and `ci` on an untrusted repository. They read nothing outside of it,
//! and report what they reject.

use crate::support::{COPY, Space, git};
use flate2::Compression;
use flate2::write::GzEncoder;
use std::fs;
use std::io::Write;
use std::path::Path;

/// The content of files outside of the repository.
const SECRET: &str = "hunter2";

/// A repository with a golden test.
fn repository() -> Space {
    let space = Space::rows("id,name\n1,a\n");
    space.write(
        "features/copy.dsl",
        format!("{COPY}\n  @golden(output=\"golden/rows.csv\")\n"),
    );
    space.write("golden/rows.csv", "id,name\n1,a\n");
    space.committed()
}

/// Runs the commands of a review. Returns all that they print, which never contains the secret or
/// commands for a terminal.
#[track_caller]
fn review(space: &Space) -> String {
    let mut printed = String::new();
    for command in ["check", "test", "diff", "ci"] {
        let done = space.runi(&[command, "--color", "always"]);
        assert!(done.code.is_some(), "{command} was killed");
        printed.extend([done.stdout, done.stderr]);
    }
    assert!(!printed.contains(SECRET), "{printed}");
    assert!(
        !printed.contains("\x1b[2J") && !printed.contains('\x07'),
        "{printed}"
    );
    printed
}

#[track_caller]
fn assert_prints(printed: &str, parts: &[&str]) {
    for part in parts {
        assert!(printed.contains(part), "no {part:?} in\n{printed}");
    }
}

fn remove(path: &Path) {
    let _ = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
}

#[test]
#[cfg(unix)]
fn links_out_of_the_repository_are_not_followed() {
    let outside = tempfile::tempdir().unwrap();
    let secret = outside.path().join("secret.csv");
    fs::write(
        &secret,
        format!("id,name\n7,{SECRET}\nContract: {SECRET}\n"),
    )
    .unwrap();
    for (path, rejection) in [
        ("Runi.toml", "it is a symbolic link"),
        ("Runi.lock", "it is a symbolic link"),
        (".gitignore", "it is a symbolic link"),
        ("features/copy.dsl", "it is a symbolic link"),
        ("contracts/row.contract", "it is a symbolic link"),
        ("golden/rows.csv", "it is a symbolic link"),
        (
            "data/rows.csv",
            "is a symbolic link to no file in the workspace",
        ),
        (".git/config", "not"),
        (".git/index", "not"),
    ] {
        // The device has no end.
        for target in [&secret, Path::new("/dev/zero")] {
            let space = repository();
            remove(&space.path(path));
            std::os::unix::fs::symlink(target, space.path(path)).unwrap();
            assert_prints(&review(&space), &[path, rejection]);
        }
    }
    let space = repository();
    remove(&space.path("contracts"));
    std::os::unix::fs::symlink(outside.path(), space.path("contracts")).unwrap();
    assert_prints(&review(&space), &["`contracts`: it is a symbolic link"]);
}

#[test]
#[cfg(unix)]
fn pipes_do_not_block() {
    for path in [
        "Runi.toml",
        ".gitignore",
        "features/copy.dsl",
        "golden/rows.csv",
        "data/rows.csv",
        ".git",
        ".git/HEAD",
        ".git/refs/heads/main",
    ] {
        let space = repository();
        remove(&space.path(path));
        assert!(
            std::process::Command::new("mkfifo")
                .arg(space.path(path))
                .status()
                .unwrap()
                .success()
        );
        assert_prints(&review(&space), &[path]);
    }
}

#[test]
fn huge_files_are_not_read() {
    for path in [
        "Runi.toml",
        ".gitignore",
        "features/copy.dsl",
        "contracts/more.contract",
        "golden/rows.csv",
        ".git/config",
    ] {
        let space = repository();
        fs::File::create(space.path(path))
            .unwrap()
            .set_len(1 << 36)
            .unwrap();
        assert_prints(&review(&space), &[path]);
    }
}

#[test]
fn tests_read_only_the_workspace() {
    let outside = tempfile::tempdir().unwrap();
    fs::write(
        outside.path().join("rows.csv"),
        format!("id,name\n7,{SECRET}\n"),
    )
    .unwrap();
    let directory = outside.path().to_str().unwrap().replace('\\', "/");
    let space = repository();
    let manifest = space.text("Runi.toml");
    space.write(
        "Runi.toml",
        format!("{manifest}\n[env.dev.sources.rows]\npath = \"{directory}/rows.csv\"\n"),
    );
    assert_prints(
        &review(&space),
        &["tests read only the workspace", "@golden(rows="],
    );
    // Whoever runs the scenario trusts the workspace.
    space.runi(&["run"]).exits(0);
    assert!(space.text("out/rows.csv").contains(SECRET));

    space.write(
        "Runi.toml",
        format!("{manifest}\n[env.dev.vars]\noutside = \"{directory}\"\n"),
    );
    for input in [
        format!("{directory}/rows.csv"),
        "../rows.csv".to_owned(),
        "${outside}/rows.csv".to_owned(),
    ] {
        space.write(
            "features/copy.dsl",
            format!("{COPY}\n  @golden(rows=\"{input}\", output=\"golden/rows.csv\")\n"),
        );
        assert_prints(&review(&space), &["E0615"]);
    }
}

#[test]
fn small_files_that_describe_large_ones_are_rejected() {
    let space = repository();
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    for _ in 0..20 {
        packed.write_all(&vec![b'a'; 1 << 20]).unwrap();
    }
    space.write("golden/in.csv.gz", packed.finish().unwrap());
    space.write(
        "features/copy.dsl",
        format!("{COPY}\n  @golden(rows=\"golden/in.csv.gz\", output=\"golden/rows.csv\")\n"),
    );
    assert_prints(&review(&space), &["longer than 16 MiB"]);

    // Each variable contains the next one many times.
    let variable = |name: char| {
        format!(
            "{name} = \"{}\"\n",
            format!("${{{}}}", char::from(name as u8 + 1)).repeat(500)
        )
    };
    let manifest = format!(
        "{}\n[env.dev.vars]\n{}z = \"x\"\n",
        space.text("Runi.toml"),
        ('a'..='y').map(variable).collect::<String>()
    );
    space.write("Runi.toml", manifest);
    space.write(
        "features/copy.dsl",
        COPY.replace("data/rows.csv", &"${a}".repeat(1000)),
    );
    assert_prints(&review(&space), &["the path has more than 4096 bytes"]);
}

#[test]
fn deep_directories_are_rejected() {
    let space = repository();
    space.write(&format!("features/{}x.dsl", "d/".repeat(100)), COPY);
    assert_prints(&review(&space), &["is nested more than 64 deep"]);
}

#[test]
fn a_git_file_cannot_lead_to_another_repository() {
    let private = Space::rows("");
    private.write(
        "contracts/private.contract",
        format!("Contract: Private\n  \"\"\"{SECRET}\"\"\"\n  id int64\n"),
    );
    let private = private.committed();
    let space = Space::rows("id,name\n1,a\n");
    space.write(
        ".git",
        format!("gitdir: {}\n", private.path(".git").display()),
    );
    let printed = review(&space);
    assert_prints(
        &printed,
        &["E0903", "does not belong to", "config core.worktree"],
    );
    // The help works.
    git(
        space.root(),
        &[
            "config",
            "core.worktree",
            space.root().canonicalize().unwrap().to_str().unwrap(),
        ],
    );
    space.runi(&["diff"]).stdout_has(&["Private"]);

    let space = repository();
    let elsewhere = private.root().to_str().unwrap();
    git(space.root(), &["config", "core.worktree", elsewhere]);
    assert_prints(&review(&space), &["E0903"]);

    // Git would read `config` there, and print the line that it does not understand.
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("config"), SECRET).unwrap();
    let space = repository();
    space.write(".git/commondir", directory.path().to_str().unwrap());
    assert_prints(&review(&space), &["is not a worktree of"]);
}

#[test]
fn texts_send_no_commands_to_the_terminal_or_to_ci() {
    let space = repository();
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\"\\u001b[2J\\u0007\" = 1\n",
    );
    assert_prints(&review(&space), &["\\u001b[2J"]);
    let space = repository();
    space.write(
        "golden/rows.csv",
        "id,name\n1,\"\x1b[2J\x07\n::stop-commands::x\"\n",
    );
    let printed = review(&space);
    assert!(
        printed
            .lines()
            .all(|line| !line.trim_start().starts_with("::")),
        "{printed}"
    );
}
