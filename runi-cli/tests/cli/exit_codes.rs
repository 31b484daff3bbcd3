//! Exit codes of all commands: 0 success, 1 problems, 2 usage, 3 differences, 4 environment.

use crate::support::{COPY, CommandResult, Space, stage, written};

const DATA: &str = "id,name\n1,Ada\n2,Grace\n";

#[test]
fn successful_commands_exit_with_0() {
    let space = Space::orders();
    for args in [
        &["check"][..],
        &["check", "--deny-warnings"],
        &["check", "--stats"],
        &["fmt"],
        &["fmt", "--check"],
        &["fix"],
        &["fix", "--dry-run"],
        &["explain", "E0102"],
        &["explain", "--list"],
        &["run"],
        &["run", "--format", "json"],
        &["run", "--workers", "2", "--memory", "64MB"],
        &["test"],
        &["test", "--format", "json"],
        &["compile"],
        &["contract", "validate"],
        &["contract", "hash"],
        &["runs"],
        &["runs", "--verify"],
        &["lineage"],
        &["completions", "bash"],
        &["init", "--list"],
        &["init", "fresh"],
        &["init", "bare", "--template", "empty"],
        &["--version"],
        &["--help"],
        &["run", "--help"],
    ] {
        space.runi(args).exits(0);
    }
    for workspace in ["fresh", "bare"] {
        space
            .runi(&["-C", workspace, "check", "--deny-warnings"])
            .exits(0);
        space.runi(&["-C", workspace, "fmt", "--check"]).exits(0);
        space.runi(&["-C", workspace, "run"]).exits(0);
        space.runi(&["-C", workspace, "test"]).exits(0);
    }
}

#[test]
fn invalid_arguments_exit_with_2_and_a_hint() {
    let space = Space::orders();
    for (args, message) in [
        (&["frobnicate"][..], "unrecognized subcommand"),
        (&[], "Usage"),
        (&["run", "--memory", "3"], "at least 16MB"),
        (&["run", "--memory", "much"], "expected a whole number"),
        (&["run", "--workers", "0"], "invalid value"),
        (&["run", "--format", "xml"], "possible values"),
        (&["explain"], "CODE"),
        (&["run", "--env", "prod"], "has no environment `prod`"),
        (&["run", "claen-orders"], "did you mean `clean-orders`?"),
        (&["compile", "nothing-like-it"], "no scenario matches"),
        (&["lineage", "claen-orders"], "did you mean `clean-orders`?"),
        (
            &["lineage", "--column", "nothing"],
            "no sink writes a column `nothing`",
        ),
        (&["test", "nothing-like-it"], "no scenario matches"),
        (&["test", "claen-orders"], "did you mean `clean-orders`?"),
        (&["explain", "E9999"], "unknown code `E9999`"),
        (
            &["contract", "hash", "ORDERRAW"],
            "did you mean `OrderRaw`?",
        ),
        (
            &["contract", "validate", "Ordr"],
            "there is no contract `Ordr`",
        ),
        (
            &["contract", "validate", "--data", "data/orders.csv"],
            "CONTRACT",
        ),
        (
            &["contract", "validate", "OrderRaw", "--data", "Runi.toml"],
            "Runi.toml` cannot be detected",
        ),
        (
            &[
                "contract",
                "validate",
                "OrderRaw",
                "--data",
                "s3://lake/a.csv",
            ],
            "does not support `s3://` URLs",
        ),
        (
            &["contract", "gen", "s3://lake/a.csv"],
            "does not support `s3://` URLs",
        ),
        (&["fmt", "nothing.dsl"], "does not exist"),
        (&["fmt", "Runi.toml"], "neither a .contract nor a .dsl"),
        (&["init", "."], "already contains"),
        (&["init", "x", "--template", "nothing"], "unknown template"),
        (&["-C", "nowhere", "check"], "is not a directory"),
    ] {
        space.runi(args).exits(2).stderr_has(&[message]);
    }
    assert!(!space.exists("x"), "a rejected `init` writes nothing");
}

#[test]
fn commands_outside_of_a_workspace_exit_with_2() {
    let space = Space::empty();
    for args in [
        &["check"][..],
        &["run"],
        &["test"],
        &["compile"],
        &["fix"],
        &["fmt"],
        &["runs"],
        &["lineage"],
        &["contract", "validate"],
        &["contract", "hash"],
    ] {
        space.runi(args).exits(2).stderr_has(&[
            "there is no `Runi.toml`",
            "create a workspace with `runi init`",
        ]);
    }
    assert_eq!(space.files("").len(), 0, "nothing is written");
    space.runi(&["init"]).exits(0);
    space.runi(&["run"]).exits(0);
}

#[test]
fn subdirectories_and_the_environment_variable_are_supported() {
    let space = Space::orders();
    space.runi(&["-C", "features", "check"]).exits(0);
    let done = space
        .command(&["check"])
        .env("RUNI_ENV", "prod")
        .output()
        .unwrap();
    crate::support::CommandResult::new(done, &["check"])
        .exits(2)
        .stderr_has(&["no environment `prod`"]);
}

#[test]
fn errors_exit_with_1_if_the_command_needs_pipelines() {
    let space = Space::rows_with(DATA, &[("contract=Row", "contract=Rwo")]);
    for args in [
        &["check"][..],
        &["run"],
        &["test"],
        &["compile"],
        &["lineage"],
    ] {
        space
            .runi(args)
            .exits(1)
            .stderr_has(&["did you mean `Row`?"]);
    }
    assert!(!space.exists("out"));
    // Commands that do not need the feature work.
    space.runi(&["contract", "hash"]).exits(0);
    space.runi(&["contract", "validate"]).exits(0);
    space.runi(&["runs"]).exits(0);
    space.runi(&["fix", "--unsafe"]).exits(0);
    space.runi(&["run"]).exits(0);
}

#[test]
fn errors_are_shown_although_the_rest_is_quiet() {
    let space = Space::orders();
    space.write(
        "contracts/broken.contract",
        "Contract: Broken\n  id  unknown\n",
    );
    for command in ["check", "run"] {
        space
            .runi(&[command, "--quiet"])
            .exits(1)
            .stderr_has(&["broken.contract", "unknown"]);
    }
}

#[test]
fn an_invalid_feature_does_not_stop_others() {
    let space = Space::rows(DATA);
    space.write(
        "features/broken.dsl",
        COPY.replace("Copy rows", "Broken")
            .replace("contract=Row", "contract=Nothing")
            .replace("out/", "out/broken-"),
    );
    space.runi(&["run"]).exits(1);
    space.runi(&["run", "copy-rows"]).exits(0);
    space.runi(&["run", "broken"]).exits(1);
}

#[test]
fn warnings_exit_with_0_unless_they_are_denied() {
    let space = Space::rows_with(
        DATA,
        &[(
            "Then all are written, and no invalid one is lost",
            "Then they are written, that is promised",
        )],
    );
    space.replace(
        "features/copy.dsl",
        "@sink(type=csv, path=\"out/rows.csv\")",
        "@sink(\"csv://out/rows.csv\")",
    );
    space.runi(&["check"]).exits(0);
    space.runi(&["check", "--deny-warnings"]).exits(1);
    space.runi(&["fix"]).exits(0);
    space.runi(&["check", "--deny-warnings"]).exits(0);
}

#[test]
fn unformatted_files_exit_with_3() {
    let space = Space::rows(DATA);
    space.replace(
        "contracts/row.contract",
        "  id    int64   @required",
        "      id int64 @required",
    );
    space
        .runi(&["fmt", "--check"])
        .exits(3)
        .stdout_has(&["contracts/row.contract"])
        .stderr_has(&["1 of 2 files"]);
    space
        .runi(&["fmt"])
        .exits(0)
        .stderr_has(&["contracts/row.contract"]);
    space.runi(&["fmt", "--check"]).exits(0);
    assert_eq!(space.text("contracts/row.contract"), crate::support::ROW);
}

#[test]
fn a_missing_source_exits_with_1_and_a_suggestion() {
    let space = Space::rows_with(DATA, &[("data/rows.csv", "data/rosw.csv")]);
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["E0608", "did you mean `data/rows.csv`?"]);
    // The same for a path from the environment.
    space.write(
        "Runi.toml",
        format!(
            "[env.dev.sources.rows]\npath = {:?}\n",
            space.path("data/row.csv")
        ),
    );
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["E0608", "data/row.csv"]);
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn a_missing_source_does_not_stop_other_scenarios_of_its_feature() {
    let space = Space::rows(DATA);
    let broken = COPY
        .replace("Feature: Copies\n", "")
        .replace("Copy rows", "Broken")
        .replace("data/rows.csv", "data/missing.csv")
        .replace("out/", "out/broken-");
    space.write("features/copy.dsl", format!("{COPY}{broken}"));

    space.runi(&["run", "copy-rows"]).exits(0);
    space
        .runi(&["run", "broken"])
        .exits(1)
        .stderr_has(&["E0608"]);
}

#[test]
fn a_field_with_two_labels_is_shown_once() {
    let space = Space::rows_with(
        DATA,
        &[
            ("name  string", "name  string  @pii(name)"),
            ("out/rows.csv\"", "out/rows.csv\", contract=Row"),
        ],
    );

    let done = space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["E0501", "`@pii(name)`; written to this field"]);

    assert_eq!(done.stderr.matches("written to this field").count(), 1);
}

#[test]
fn an_unwritable_output_exits_with_4() {
    let space = Space::rows(DATA);
    space.write("out", "a file, not a directory");
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0801", "out/rows.csv"]);
    assert_eq!(space.text("out"), "a file, not a directory");
    std::fs::remove_file(space.path("out")).unwrap();
    std::fs::create_dir_all(space.path("out/rows.csv")).unwrap();
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0801", "a directory has this name"]);
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

/// `None` if `setpriv` is not installed.
#[cfg(target_os = "linux")]
fn unprivileged(space: &Space, args: &[&str]) -> Option<CommandResult> {
    let output = crate::support::unprivileged_command(space, args)
        .output()
        .ok()
        .filter(|output| output.status.code() != Some(127))?;
    Some(CommandResult::new(output, args))
}

#[test]
#[cfg(target_os = "linux")]
fn unreadable_files_exit_with_4() {
    use std::os::unix::fs::PermissionsExt;
    let space = Space::rows(DATA).committed();
    space.write(
        "contracts/other.contract",
        crate::support::ROW.replace("Contract: Row", "Contract: Other"),
    );
    let forbid = |path: &str, mode| {
        std::fs::set_permissions(space.path(path), std::fs::Permissions::from_mode(mode)).unwrap()
    };
    forbid("contracts/other.contract", 0o000);
    for args in [
        &["check"][..],
        &["run"],
        &["test"],
        &["compile"],
        &["lineage"],
        &["fix"],
        &["ci"],
        &["contract", "validate"],
        &["contract", "hash"],
        &["contract", "hash", "Other"],
        &["contract", "export", "--to", "avro", "--out", "-"],
    ] {
        let Some(done) = unprivileged(&space, args) else {
            return crate::support::skip("`setpriv` is not installed");
        };
        done.exits(4)
            .stderr_has(&["E0610", "contracts/other.contract", "permission denied"]);
    }
    unprivileged(&space, &["diff"])
        .unwrap()
        .exits(4)
        .stdout_has(&["E0610", "contracts/other.contract", "permission denied"]);
    // Commands that do not need the file work.
    unprivileged(&space, &["contract", "hash", "Row"])
        .unwrap()
        .exits(0);
    unprivileged(&space, &["run", "copy-rows"])
        .unwrap()
        .exits(0);
    // The check of an unchanged file comes from the cache, but a run needs its text.
    forbid("contracts/other.contract", 0o600);
    unprivileged(&space, &["check"]).unwrap().exits(0);
    forbid("features/copy.dsl", 0o000);
    unprivileged(&space, &["run"])
        .unwrap()
        .exits(4)
        .stderr_has(&["E0610", "features/copy.dsl"]);
}

#[test]
fn a_missed_threshold_exits_with_1_and_keeps_the_outputs() {
    let space = Space::rows_with(
        DATA,
        &[(
            "on=invalid)\n",
            "on=invalid)\n\n  @quality(max_invalid=10%, min_rows=2)\n",
        )],
    );
    space.runi(&["run"]).exits(0);
    let before = space.bytes("out/rows.csv");
    space.write("data/rows.csv", "id,name\n3,Edsger\nx,Donald\n4,Tony\n");
    space.runi(&["run"]).exits(1).stdout_has(&[
        "FAIL quality: at most 10% of `rows` is quarantined (1 of 3",
        "no output was published",
    ]);
    assert_eq!(space.bytes("out/rows.csv"), before);
    let bad = space.json_lines("out/bad.jsonl");
    assert_eq!(
        (
            bad.len(),
            bad[0]["rules"][0].as_str(),
            bad[0]["line"].as_u64()
        ),
        (1, Some("type:id"), Some(3))
    );
    space.write("data/rows.csv", "id,name\n3,Edsger\n");
    space
        .runi(&["run"])
        .exits(1)
        .stdout_has(&["FAIL quality: `rows` has at least 2 valid rows (1)"]);
    assert_eq!(space.bytes("out/rows.csv"), before);
    let statuses: Vec<_> = space
        .records()
        .iter()
        .map(|record| record["status"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(statuses, ["succeeded", "failed", "failed"]);
}

#[test]
fn a_quiet_run_reports_a_missed_threshold() {
    let threshold = ("on=invalid)\n", "on=invalid)\n\n  @quality(min_rows=9)\n");
    let space = Space::rows_with(DATA, &[threshold]);

    for format in ["human", "json"] {
        space
            .runi(&["run", "--quiet", "--format", format])
            .exits(1)
            .stderr_has(&["error[E0805]", "`rows` has at least 9 valid rows"]);
    }
}

#[test]
fn a_false_assertion_exits_with_1() {
    let space = Space::rows_with(
        DATA,
        &[(
            "on=invalid)\n",
            "on=invalid)\n\n  @assert \"three\": valid(rows) = 3\n",
        )],
    );
    space
        .runi(&["run"])
        .exits(1)
        .stdout_has(&["FAIL assert: three"]);
    space
        .runi(&["run", "--quiet"])
        .exits(1)
        .stderr_has(&["error[E0805]", "three (`valid(rows) = 3` is false)"]);
    assert!(!space.exists("out/rows.csv"));
    space.write("data/rows.csv", "id,name\n1,a\n2,b\n3,c\n");
    space
        .runi(&["run", "-v"])
        .exits(0)
        .stdout_has(&["ok   assert: three"]);
}

#[test]
fn a_rule_that_fails_the_run_exits_with_1_and_names_the_row() {
    let space = Space::rows_with(
        DATA,
        &[(
            "id    int64   @required",
            "id    int64   @required @range(max=5, on_fail=fail)",
        )],
    );
    space.runi(&["run"]).exits(0);
    let before = space.bytes("out/rows.csv");
    space.write("data/rows.csv", "id,name\n1,Ada\n9,Grace\n");
    space
        .runi(&["run", "-v"])
        .exits(1)
        .stdout_has(&["stopped"])
        .stderr_has(&["E0805", "id is at most 5", "data/rows.csv row 2"]);
    assert_eq!(space.bytes("out/rows.csv"), before);

    let step = "  When it is checked\n  @step(name=Small)\n    @then \"small\": id < 5\n    @on_fail(fail)\n\n  Then all";
    let space = Space::rows_with("id,name\n1,Ada\n9,Grace\n", &[("  Then all", step)]);
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["E0805", "small"]);
    assert!(!space.exists("out/rows.csv"));
}

#[test]
fn each_kind_of_drift_follows_its_policy() {
    // The data, the kind of drift, and whether it fails the run by default.
    for (data, kind, fails) in [
        ("id\n1\n", "missing", true),
        ("id,name,more\n1,a,b\n", "extra", false),
        ("name,id\na,1\n", "reordered", false),
    ] {
        for (policy, fails) in [(None, fails), (Some("fail"), true), (Some("warn"), false)] {
            let tag =
                policy.map_or_else(String::new, |policy| format!("\n  @drift({kind}={policy})"));
            let space = Space::rows_with(
                data,
                &[(
                    "@classification(public)",
                    &format!("@classification(public){tag}"),
                )],
            );
            if fails {
                space
                    .runi(&["run"])
                    .exits(1)
                    .stderr_has(&["E0804", "contract `Row`"]);
                assert!(!space.exists("out/rows.csv"), "{kind}");
            } else {
                space
                    .runi(&["run"])
                    .exits(0)
                    .stdout_has(&["drift at `rows`"]);
                assert_eq!(
                    space.table("out/rows.csv")[0]["id"].as_deref(),
                    Some("1"),
                    "{kind}"
                );
                assert_eq!(
                    space.records()[0]["drift"].as_array().unwrap().len(),
                    1,
                    "{kind}"
                );
            }
        }
    }
    // A missing required field always fails.
    let space = Space::rows_with(
        "name\na\n",
        &[(
            "@classification(public)",
            "@classification(public)\n  @drift(missing=warn)",
        )],
    );
    space.runi(&["run"]).exits(1).stderr_has(&["E0804", "id"]);
}

#[test]
fn a_changed_type_follows_its_drift_policy() {
    for (policy, code) in [("", 1), ("\n  @drift(retyped=warn)", 0)] {
        let space = Space::rows_with(
            DATA,
            &[(
                "type=csv, path=\"out/rows.csv\"",
                "type=parquet, path=\"out/rows.parquet\"",
            )],
        );
        space.runi(&["run"]).exits(0);
        let narrow = crate::support::ROW
            .replace("Contract: Row", "Contract: Narrow")
            .replace("int64", "string");
        space.write(
            "contracts/narrow.contract",
            narrow.replace(
                "@classification(public)",
                &format!("@classification(public){policy}"),
            ),
        );
        let second = COPY
            .replace("Copies", "Second")
            .replace("Copy rows", "Second")
            .replace(
                "type=csv, path=\"data/rows.csv\", contract=Row",
                "type=parquet, path=\"out/rows.parquet\", contract=Narrow",
            );
        space.write(
            "features/second.dsl",
            second
                .replace("out/rows.csv", "out/second.csv")
                .replace("out/bad", "out/second"),
        );
        let done = space.runi(&["run", "second"]).exits(code);
        if code == 0 {
            done.stdout_has(&["drift at `rows`"]);
            assert_eq!(space.table("out/second.csv")[1]["id"].as_deref(), Some("2"));
        } else {
            done.stderr_has(&["E0132", "reads `id` as string"]);

            // Without the writer, only the file itself shows the type.
            std::fs::remove_file(space.path("features/copy.dsl")).unwrap();
            space
                .runi(&["run", "second"])
                .exits(1)
                .stderr_has(&["E0804", "contract `Narrow`"]);
        }
    }
}

#[test]
fn data_is_validated_against_a_contract_alone() {
    let space = Space::rows(DATA);
    space
        .runi(&["contract", "validate", "Row", "--data", "data/rows.csv"])
        .exits(0);
    space.write("data/bad.csv", "id,name\n1,a\nx,b\n");
    space
        .runi(&["contract", "validate", "Row", "--data", "data/bad.csv"])
        .exits(1)
        .stdout_has(&["id is a valid int64"]);
    space
        .runi(&["contract", "validate", "Row", "--data", "data/none.csv"])
        .exits(4)
        .stderr_has(&["E0802"]);
    space.write("data/na.csv", "id,name\n1,NA\n2,b\n");
    space.replace(
        "contracts/row.contract",
        "name  string",
        "name  string  @required",
    );
    space
        .runi(&["contract", "validate", "Row", "--data", "data/na.csv"])
        .exits(0);
    space
        .runi(&[
            "contract",
            "validate",
            "Row",
            "--data",
            "data/na.csv",
            "--null",
            "NA",
        ])
        .exits(1)
        .stdout_has(&["name is not null"]);
    assert_eq!(space.records().len(), 0, "a validation is not a run");
}

#[test]
fn each_row_goes_to_one_conditional_sink() {
    let space = Space::rows_with(
        "id,name\n1,a\n2,\n3,c\n-4,d\n",
        &[(
            "  @sink(type=csv, path=\"out/rows.csv\")\n",
            "  @sink(type=csv, path=\"out/big.csv\", name=big) when id > 2\n  @sink(type=csv, path=\"out/named.csv\", name=named) when name is not null\n  @sink(type=csv, path=\"out/rest.csv\", name=rest) otherwise\n",
        )],
    );
    space.runi(&["run"]).exits(0);
    let record = space.records().remove(0);
    let written = written(&record);
    assert_eq!(
        [written["big"], written["named"], written["rest"]],
        [1, 2, 1]
    );
    assert_eq!(stage(&record, "rows")["passed"], 4);
}

#[test]
fn every_code_of_a_run_is_explained() {
    let space = Space::empty();
    let listed = space.runi(&["explain", "--list"]).exits(0).stdout;
    for number in 801..=811 {
        let code = format!("E0{number}");
        space
            .runi(&["explain", &code])
            .exits(0)
            .stdout_has(&[&format!("# {code}: ")]);
        assert!(listed.contains(&code));
    }
    for line in listed.lines().skip(1) {
        space
            .runi(&["explain", line.split_whitespace().next().unwrap()])
            .exits(0);
    }
}

#[test]
fn tests_touch_neither_outputs_nor_the_log() {
    let space = Space::fixture("trades");
    space.runi(&["test"]).exits(0);
    assert!(!space.exists("out"));
    assert_eq!(space.records().len(), 0);
    assert_eq!(space.leftovers(), Vec::<String>::new());
}

#[test]
fn a_dry_run_of_the_fixes_shows_them_and_changes_nothing() {
    let space = Space::rows_with(DATA, &[("contract=Row", "contract=Rwo")]);
    let before = space.text("features/copy.dsl");
    space
        .runi(&["fix", "--dry-run", "--unsafe"])
        .exits(3)
        .stdout_has(&[
            "features/copy.dsl",
            "-  @source(type=csv, path=\"data/rows.csv\", contract=Rwo) as rows",
            "+  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows",
        ]);
    assert_eq!(space.text("features/copy.dsl"), before);
    space.runi(&["fix"]).exits(0).stderr_has(&[
        "0 problems in 0 files",
        "1 unsafe change",
        "`--unsafe` applies them",
    ]);
    assert_eq!(
        space.text("features/copy.dsl"),
        before,
        "another name may have another value"
    );
    space
        .runi(&["fix", "--unsafe"])
        .exits(0)
        .stderr_has(&["1 problem in 1 file"]);
    assert_eq!(space.text("features/copy.dsl"), COPY);
}

#[test]
fn fixes_do_not_guess_columns_or_functions() {
    let space = Space::rows_with(
        DATA,
        &[(
            "  Then all",
            "  @step(name=Wrong)\n    @do   sized = id2, signed = sign(id), X = NAME\n\n  Then all",
        )],
    );
    space.runi(&["fix"]).exits(0);
    let text = space.text("features/copy.dsl");
    assert!(
        text.contains("sized = id2, signed = sign(id), X = name"),
        "only the case was certain: {text}"
    );
}

#[test]
fn an_invalid_fix_does_not_stop_others() {
    let space = Space::rows(DATA);
    space.write(
        "Runi.toml",
        "[workspace]\nnmae = 3\n[paths]\nfeaturse = [\"features\"]\n",
    );
    space
        .runi(&["fix"])
        .exits(0)
        .stderr_has(&["1 problem in 1 file", "Skipped", "write `name`"]);
    assert_eq!(
        space.text("Runi.toml"),
        "[workspace]\nnmae = 3\n[paths]\nfeatures = [\"features\"]\n"
    );
}

#[test]
fn misplaced_files_are_reported() {
    let space = Space::rows(DATA);
    space.write(
        "orders.dsl",
        COPY.replace("Copy rows", "Other")
            .replace("out/", "out/other-"),
    );
    space.write(
        "features/row.contract",
        crate::support::ROW.replace("Contract: Row", "Contract: Other"),
    );
    space.write("features/orders.feature", COPY);
    space.write("sub/Runi.toml", "");
    space.write("sub/contracts/x.contract", "");
    let done = space.runi(&["check", "--format", "concise"]).exits(0);
    for path in [
        "orders.dsl",
        "features/row.contract",
        "features/orders.feature",
    ] {
        assert!(
            done.stdout.contains(&format!("{path}: warning[W0618]")),
            "{path}: {}",
            done.stdout
        );
    }
    assert_eq!(done.stdout.matches("W0618").count(), 3, "{}", done.stdout);
    std::fs::remove_file(space.path("features/copy.dsl")).unwrap();
    for command in ["run", "test"] {
        space
            .runi(&[command])
            .exits(0)
            .stderr_has(&["`orders.dsl` is not read", "the workspace has no scenario"]);
    }
}

#[test]
fn memory_units_mean_the_same_as_in_a_herd() {
    let space = Space::rows("id,name\n1,a\n");
    // The minimum is 16,000,000 bytes.
    for (size, code) in [
        ("16MB", 0),
        ("16000000", 0),
        ("15625KiB", 0),
        ("15999999", 2),
        ("15999kB", 2),
    ] {
        space.runi(&["run", "--memory", size]).exits(code);
    }
}
