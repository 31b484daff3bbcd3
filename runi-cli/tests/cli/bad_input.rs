//! Commands handle malformed workspaces and settings with a coded error, never a panic.

use crate::support::{COPY, CommandResult, Space};

#[test]
fn a_generated_contract_accepts_its_sample() {
    let space = Space::rows_with(
        "",
        &[(
            "type=csv, path=\"data/rows.csv\"",
            "type=json, path=\"data/rows.jsonl\"",
        )],
    );
    space.write(
        "data/rows.jsonl",
        "{\"id\":1,\"name\":\"a\"}\n{\"id\":2,\"name\":300}\n{\"id\":3,\"name\":[true]}\n{\"id\":4}\n",
    );
    std::fs::remove_file(space.path("contracts/row.contract")).unwrap();
    space
        .runi(&["contract", "gen", "data/rows.jsonl", "--name", "Row"])
        .exits(0);
    space.runi(&["run"]).exits(0);
    assert_eq!(
        space.text("out/rows.csv"),
        "id,name\n1,\"\"\"a\"\"\"\n2,300\n3,[true]\n4,\n"
    );
    assert_eq!(space.text("out/bad.jsonl"), "");
}

/// Checks a workspace with this source file. Other commands must not crash on it either.
fn text(path: &str, bytes: &[u8]) -> CommandResult {
    let space = Space::rows("id,name\n1,a\n");
    space.write(path, bytes);
    for args in [
        &["fmt"][..],
        &["fix"],
        &["run"],
        &["test"],
        &["contract", "hash"],
    ] {
        let code = space.runi(args).code;
        assert!(matches!(code, Some(0 | 1)), "{args:?}: {code:?}");
    }
    space.runi(&["check", "--format", "concise"])
}

#[test]
#[expect(clippy::too_many_lines, reason = "one table of cases")]
fn malformed_source_files_are_coded_errors() {
    let brackets = "(".repeat(10_000);
    let feature = |expression: &str| {
        COPY.replace(
            "  Then all",
            &format!("  @step(name=Deep)\n    @do x = {expression}\n\n  Then all"),
        )
        .replace("Copy rows", "Strange")
        .replace("Copies", "Strange")
        .replace("out/", "out/strange-")
    };
    let long = "a".repeat(1 << 20);
    let cases: Vec<(&str, Vec<u8>, i32)> = vec![
        ("features/strange.dsl", Vec::new(), 0),
        ("contracts/strange.contract", Vec::new(), 0),
        (
            "features/strange.dsl",
            (0..2048_u32)
                .map(|at| (at.wrapping_mul(2_654_435_761) >> 11) as u8)
                .collect(),
            1,
        ),
        ("contracts/strange.contract", vec![0; 2048], 1),
        ("features/strange.dsl", b"Feature: \xff\xfe\n".to_vec(), 1),
        (
            "contracts/strange.contract",
            b"Contract: A\n  a int64 \"\xc3\x28\"\n".to_vec(),
            1,
        ),
        ("features/strange.dsl", feature(&brackets).into_bytes(), 1),
        (
            "features/strange.dsl",
            feature(&format!("{brackets}id{}", ")".repeat(10_000))).into_bytes(),
            1,
        ),
        (
            "features/strange.dsl",
            feature(&"not ".repeat(10_000)).into_bytes(),
            1,
        ),
        (
            "features/strange.dsl",
            feature(&vec!["id"; 10_000].join(" + ")).into_bytes(),
            1,
        ),
        (
            "features/strange.dsl",
            feature(&format!("{}id{}", "(id + ".repeat(20), ")".repeat(20))).into_bytes(),
            0,
        ),
        (
            "features/strange.dsl",
            feature(&vec!["id"; 200].join(" + ")).into_bytes(),
            0,
        ),
        (
            "contracts/strange.contract",
            format!(
                "Contract: A\n  @version(1.0.0)\n  a {}int64{}\n",
                "list<".repeat(10_000),
                ">".repeat(10_000)
            )
            .into_bytes(),
            1,
        ),
        (
            "contracts/strange.contract",
            format!("Contract: A\n  {long}\n").into_bytes(),
            1,
        ),
        (
            "features/strange.dsl",
            format!("Feature: {long}\n").into_bytes(),
            0,
        ),
        (
            "features/strange.dsl",
            format!("Feature: F\n\nScenario: S\n  Given {long}\n  @source({long}\n").into_bytes(),
            1,
        ),
        (
            "features/strange.dsl",
            feature(&format!("'{long}")).into_bytes(),
            1,
        ),
        ("Runi.toml", b"[workspace\n".to_vec(), 1),
        ("Runi.toml", vec![0xff; 64], 1),
    ];
    for (path, bytes, code) in cases {
        let shown = String::from_utf8_lossy(&bytes[..bytes.len().min(60)]).into_owned();
        let done = text(path, &bytes);
        if code >= 0 {
            assert_eq!(
                done.code,
                Some(code),
                "{path} {shown:?}\n{}{}",
                &done.stdout[..done.stdout.len().min(2000)],
                done.stderr
            );
        }
        if code == 1 {
            assert!(
                done.stdout
                    .lines()
                    .any(|line| line.starts_with(path) && line.contains("error[E")),
                "{path} {shown:?}\n{}",
                &done.stdout[..done.stdout.len().min(2000)]
            );
        }
        assert!(
            done.stdout.len() < 100_000,
            "{path} {shown:?}: {} bytes of problems",
            done.stdout.len()
        );
    }
}

#[test]
fn cycles_are_reported() {
    let steps = "  @step(name=A, from=B)\n    @do name = trim(name)\n  @step(name=B, from=A)\n    @do name = trim(name)\n\n  Then all";
    let space = Space::rows_with("id,name\n1,a\n", &[("  Then all", steps)]);
    space.runi(&["check"]).exits(1).stderr_has(&["E01"]);

    let space = Space::rows_with(
        "id,name\n1,a\n",
        &[
            ("data/rows.csv", "out/second.csv"),
            ("out/rows.csv", "out/first.csv"),
        ],
    );
    let second = COPY
        .replace("Copies", "Second")
        .replace("Copy rows", "Second")
        .replace("data/rows.csv", "out/first.csv")
        .replace("\"out/rows.csv\"", "\"out/second.csv\"");
    space.write(
        "features/second.dsl",
        second.replace("out/bad", "out/second-bad"),
    );
    space.runi(&["check"]).exits(1).stderr_has(&["copy-rows"]);
    space.runi(&["run"]).exits(1);
    assert!(!space.exists("out"));
}

#[test]
fn settings_of_stores_that_no_request_can_have_are_named() {
    let space = Space::rows_with("", &[("data/rows.csv", "s3://bucket/rows.csv")]);
    for (name, value) in [
        ("AWS_ACCESS_KEY_ID", "a\r"),
        ("AWS_SESSION_TOKEN", "a\nb"),
        ("AWS_ENDPOINT_URL", "http://a b"),
        ("AWS_REGION", "eu west"),
    ] {
        let output = space
            .command(&["run"])
            .envs([
                ("AWS_ACCESS_KEY_ID", "a"),
                ("AWS_SECRET_ACCESS_KEY", "b"),
                (name, value),
            ])
            .output()
            .unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(
            said.contains(&format!("`{name}` is not valid")) && !said.contains("panicked"),
            "{said}"
        );
    }
}
