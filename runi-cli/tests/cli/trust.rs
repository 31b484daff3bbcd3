//! Files under `.runi` that came with a clone are not trusted, and links are not followed.

#![cfg(unix)]

use crate::support::{CommandResult, Space, skip};
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::process::Stdio;

/// Writes a forged commit journal that moves `staged` to `target`.
fn forge_journal(space: &Space, staged: &Path, target: &Path) {
    let id = |path: &Path| {
        let found = path.metadata().ok()?;
        Some(
            serde_json::json!({ "bytes": found.len(), "modified": found.mtime() * 1_000_000_000 + found.mtime_nsec() }),
        )
    };
    let file = serde_json::json!({ "staged": staged, "target": target, "new": id(staged), "before": id(target) });
    let output = serde_json::json!({ "name": "x", "path": target, "bytes": 1, "digest": "blake3:0", "rows": 1 });
    let journal = serde_json::json!({ "steps": [{ "output": output, "connector": "local", "plan": { "rows": { "file": file } } }], "record": null });
    space.write(".runi/commits/0", journal.to_string());
}

#[test]
fn an_unsigned_journal_may_write_where_a_sink_may() {
    let space = Space::rows("id,name\n1,a\n");
    let root = space.root().canonicalize().unwrap();
    space.write("data/.runi-tmp/x", "id,name\n2,b\n");
    forge_journal(
        &space,
        &root.join("data/.runi-tmp/x"),
        &root.join("data/more.csv"),
    );
    space.runi(&["run"]).exits(0).stderr_has(&["Completed"]);
    assert_eq!(space.text("data/more.csv"), "id,name\n2,b\n");
}

#[test]
fn a_forged_journal_cannot_replace_outside_or_hidden_files() {
    let victim = tempfile::tempdir().unwrap();
    let outside = victim
        .path()
        .canonicalize()
        .unwrap()
        .join("authorized_keys");
    for inside in [
        None,
        Some(".git/config"),
        Some("Runi.toml"),
        Some("features/copy.dsl"),
        Some("door/authorized_keys"),
    ] {
        let space = Space::rows("id,name\n1,a\n");
        symlink(victim.path(), space.path("door")).unwrap();
        space.write(".git/config", "theirs");
        fs::write(&outside, "mine").unwrap();
        let root = space.root().canonicalize().unwrap();
        let target = inside.map_or_else(|| outside.clone(), |inside| root.join(inside));
        let before = fs::read(&target).unwrap();
        let temp = target.with_file_name(".runi-tmp").join("payload");
        fs::create_dir_all(temp.parent().unwrap()).unwrap();
        fs::write(&temp, "payload").unwrap();
        forge_journal(&space, &temp, &target);
        let name = target.to_str().unwrap();
        space.runi(&["run"]).exits(4).stderr_has(&[
            "E0814",
            ".runi/commits/0",
            name,
            "nothing was done",
            "delete it",
        ]);
        // Tests publish nothing, so they ignore the journal.
        space.runi(&["test"]).exits(0);
        space.runi(&["ci"]);
        assert_eq!(fs::read(&target).unwrap(), before, "{name}");
        fs::remove_file(space.path(".runi/commits/0")).unwrap();
        fs::remove_dir_all(temp.parent().unwrap()).unwrap();
        space.runi(&["run"]).exits(0);
    }
}

#[test]
fn a_forged_journal_moves_only_temporary_files() {
    let space = Space::rows("id,name\n1,a\n");
    let root = space.root().canonicalize().unwrap();
    space.write("private.txt", "private");
    space.write("elsewhere/.runi-tmp/x", "x");
    fs::create_dir(space.path("data/.runi-tmp")).unwrap();
    symlink("../../private.txt", space.path("data/.runi-tmp/link")).unwrap();
    for temp in [
        "private.txt",
        "elsewhere/.runi-tmp/x",
        "data/.runi-tmp/link",
    ] {
        forge_journal(&space, &root.join(temp), &root.join("data/more.csv"));
        space.runi(&["run"]).exits(4).stderr_has(&["E0814", temp]);
        assert!(space.exists(temp) && !space.exists("data/more.csv"));
    }
}

#[test]
fn links_under_runi_are_not_followed() {
    let elsewhere = tempfile::tempdir().unwrap();
    for linked in [".runi", ".runi/runs", ".runi/tmp", ".runi/commits"] {
        let space = Space::rows("id,name\n1,a\n");
        fs::create_dir_all(space.path(linked).parent().unwrap()).unwrap();
        symlink(elsewhere.path(), space.path(linked)).unwrap();
        let done = space
            .runi(&["run"])
            .stderr_has(&["E0801", linked, "symbolic link"]);
        assert_ne!(done.code, Some(0), "{linked}");
        space.runi(&["check"]).exits(0);
        assert_eq!(
            fs::read_dir(elsewhere.path()).unwrap().count(),
            0,
            "{linked}"
        );
    }
    for linked in [".runi/ci", ".runi/ci/comment.md", ".runi/cache"] {
        let space = Space::rows("id,name\n1,a\n").committed();
        fs::create_dir_all(space.path(linked).parent().unwrap()).unwrap();
        let target = elsewhere.path().join("target");
        if linked.ends_with("md") {
            fs::write(&target, "mine")
        } else {
            fs::create_dir(&target)
        }
        .unwrap();
        symlink(&target, space.path(linked)).unwrap();
        space.runi(&["ci"]);
        if linked.ends_with("md") {
            assert_eq!(fs::read_to_string(&target).unwrap(), "mine");
            fs::remove_file(&target).unwrap();
        } else {
            assert_eq!(fs::read_dir(&target).unwrap().count(), 0, "{linked}");
            fs::remove_dir(&target).unwrap();
        }
    }
    let space = Space::rows("id,name\n1,a\n").committed();
    symlink(elsewhere.path(), space.path("report")).unwrap();
    space
        .runi(&["ci", "--out", "report"])
        .exits(4)
        .stderr_has(&["`report` is outside of the workspace"]);
    space.runi(&["ci", "--out", elsewhere.path().to_str().unwrap()]);
    assert!(
        elsewhere.path().join("comment.md").exists(),
        "absolute paths are allowed"
    );
}

#[test]
fn a_mask_key_of_another_user_is_rejected() {
    let space = Space::orders();
    space.runi(&["run"]).exits(0);
    let keys = space.files(".runi/secrets");
    let key = keys
        .first()
        .expect("the template masks with a generated key");
    assert_eq!(
        fs::metadata(space.path(key)).unwrap().permissions().mode() & 0o777,
        0o600
    );
    space.runi(&["run", "--force"]).exits(0);
    let made = space.text(key);
    // The old format, and a seal of another key.
    let other = format!("{}\n{}\n", "a".repeat(64), made.lines().nth(1).unwrap());
    for known in ["a".repeat(64), other, String::new()] {
        space.write(key, known);
        space.runi(&["run"]).exits(4).stderr_has(&[
            "E0808",
            key,
            "was not created by you",
            "delete it",
        ]);
    }
    fs::remove_file(space.path(key)).unwrap();
    space.runi(&["run"]).exits(1).stderr_has(&["E0840"]);
    space.runi(&["run", "--full-refresh", "--yes"]).exits(0);
    assert_ne!(space.text(key), made);
}

#[test]
fn without_a_home_directory_no_key_is_created() {
    let space = Space::orders();
    let homeless = |args: &[&str]| {
        // A home directory inside the workspace may have come with a clone.
        let output = space
            .command(args)
            .env("XDG_STATE_HOME", space.path("home"))
            .output()
            .unwrap();
        CommandResult::new(output, args)
    };
    homeless(&["check"]).exits(0);
    homeless(&["run"])
        .exits(4)
        .stderr_has(&["E0808", "needs a home directory"]);
    assert!(!space.exists("home/runi/key"));
}

#[test]
fn a_failed_write_to_stdout_is_an_error() {
    if !Path::new("/dev/full").exists() {
        return skip("there is no /dev/full");
    }
    let space = Space::orders();
    space.runi(&["run"]).exits(0);
    for args in [
        &["contract", "hash"][..],
        &["runs", "--format", "json"],
        &["check", "--format", "json"],
        &["check", "--format", "sarif"],
        &["lineage"],
        &["explain", "E0801"],
    ] {
        let full = fs::OpenOptions::new()
            .write(true)
            .open("/dev/full")
            .unwrap();
        let output = space
            .command(args)
            .stdout(full)
            .stderr(Stdio::piped())
            .output()
            .unwrap();
        CommandResult::new(output, args)
            .exits(4)
            .stderr_has(&["cannot write to standard output", "No space left"]);
    }
    // A closed pipe is not an error.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let output = space
        .command(&["explain", "--list"])
        .stdout(writer)
        .stderr(Stdio::piped())
        .output()
        .unwrap();
    CommandResult::new(output, &["explain", "--list"]).exits(0);
}

#[test]
fn unreadable_log_lines_are_reported() {
    let space = Space::rows("id,name\n1,a\n");
    space
        .runi(&["runs"])
        .exits(0)
        .stderr_has(&["the log has no runs"]);
    space.runi(&["run"]).exits(0);
    space.runi(&["runs", "--last", "0"]).exits(2);
    space.runi(&["runs", "copy-row"]).exits(2).stderr_has(&[
        "the log has no run of `copy-row`",
        "did you mean `copy-rows`?",
    ]);
    let log = space.text(".runi/runs/log.jsonl");
    space.write(
        ".runi/runs/log.jsonl",
        format!("{log}half a line\n{}", log.replace("\"run_id\"", "\"id\"")),
    );
    space
        .runi(&["runs"])
        .exits(0)
        .stderr_has(&[
            "cannot read",
            "2 lines of `.runi/runs/log.jsonl`",
            "--verify",
        ])
        .stdout_has(&["copy-rows"]);
}

#[test]
fn written_files_have_normal_permissions() {
    let space = Space::rows("id,name\n1,a\n");
    let mode = |path: &str| fs::metadata(space.path(path)).unwrap().permissions().mode() & 0o777;
    space.write("plain", "");
    space
        .runi(&[
            "contract",
            "export",
            "--to",
            "json-schema",
            "--out",
            "exported",
        ])
        .exits(0);
    for path in space.files("exported") {
        assert_eq!(mode(&path), mode("plain"), "{path}");
    }
    assert_eq!(space.files("exported").len(), 1);
    space.replace("features/copy.dsl", "  Given rows", "   Given   rows");
    fs::set_permissions(
        space.path("features/copy.dsl"),
        fs::Permissions::from_mode(0o640),
    )
    .unwrap();
    space.runi(&["fmt"]).exits(0);
    assert_eq!(mode("features/copy.dsl"), 0o640);

    space.replace(
        "features/copy.dsl",
        "on=invalid)\n",
        "on=invalid)\n\n  @golden(output=\"golden/rows.csv\")\n",
    );
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 updated"]);
    assert_eq!(mode("golden/rows.csv"), mode("plain"));
    fs::set_permissions(
        space.path("golden/rows.csv"),
        fs::Permissions::from_mode(0o640),
    )
    .unwrap();
    space.write("data/rows.csv", "id,name\n2,b\n");
    space
        .runi(&["test", "--update", "--yes"])
        .exits(0)
        .stderr_has(&["1 updated"]);
    assert_eq!(mode("golden/rows.csv"), 0o640);
}
