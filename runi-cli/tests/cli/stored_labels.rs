//! Commands that show, copy or pack values apply the labels of their location.

use crate::support::Space;

const CONTRACTS: &str = "contracts/people.contract";
const FEATURE: &str = "features/people.dsl";
const ADDRESS: &str = "ann@example.com";

/// A workspace whose scenario `load` reads labeled addresses, followed by `lines`.
fn space(lines: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"people\"\n");
    space.write(
        CONTRACTS,
        "Contract: Person\n  id  int64  @required\n  email  string  @pii(email) @access(support)\n\n\
         Contract: Stored\n  id  int64  @required\n  email  string  @access(support) @pii(email)\n\n\
         Contract: Open\n  id  int64  @required\n  email  string\n",
    );

    let source = r#"@source(type=csv, path="people.csv", contract=Person) as people"#;
    space.write(
        FEATURE,
        format!("Feature: People\n\nScenario: Load\n  {source}\n  {lines}\n"),
    );

    let rows: String = (1..=60).map(|id| format!("{id},{ADDRESS}\n")).collect();
    space.write("people.csv", format!("id,email\n{rows}"));
    space
}

#[test]
fn table_mask_is_a_dry_run_without_yes() {
    let space = space(r#"@sink(type=delta, path="out/people", contract=Stored, mode=append)"#);
    space.runi(&["run"]).exits(0);
    space.replace(
        CONTRACTS,
        "@access(support) @pii(email)",
        "@pii(email) @mask(hash)",
    );

    let before = space.contents("out");
    space
        .runi(&["table", "mask", "load"])
        .exits(0)
        .stderr_has(&["Would mask", "`email` (hash) in 60 rows", "--yes"]);
    assert_eq!(space.contents("out"), before);

    space
        .runi(&["table", "mask", "load", "--yes"])
        .exits(0)
        .stderr_has(&["Masked", "runi table vacuum out/people"]);
    space
        .runi(&["table", "mask", "load"])
        .exits(0)
        .stderr_has(&["no stored row"]);
}

#[test]
fn no_command_trusts_a_mask_that_came_with_the_label() {
    let space = space(r#"@sink(type=csv, path="out/people.csv", contract=Stored)"#);
    let labeled = space.text(CONTRACTS);
    space.replace(CONTRACTS, "@pii(email) @access(support)", "");
    space.replace(CONTRACTS, "@access(support) @pii(email)", "");
    space.runi(&["run"]).exits(0);

    let masked = labeled.replace("@access(support) @pii(email)", "@pii(email) @mask(hash)");
    space.write(CONTRACTS, masked);
    space.write(
        "features/export.dsl",
        "Feature: Export\n\nScenario: Export\n  \
         @source(type=csv, path=\"out/people.csv\", contract=Open) as stored\n  \
         @sink(type=csv, path=\"public.csv\")\n",
    );

    for command in [["run", "export"], ["show", "export.stored"]] {
        space.runi(&command).exits(1).stderr_has(&["E0850"]);
    }

    let like = ["--like", "out/people.csv", "--out", "synthetic.csv"];
    space
        .runi(&[&["synth", "Open"][..], &like].concat())
        .exits(0);
    assert!(!space.text("synthetic.csv").contains(ADDRESS));
}

#[test]
fn stored_rows_stay_hidden_after_their_labels_are_removed() {
    let space = space(r#"@sink(type=csv, path="out/people.csv", name=stored, contract=Stored)"#);
    space.runi(&["run"]).exits(0);
    space.replace(CONTRACTS, "@pii(email) @access(support)", "");
    space.replace(CONTRACTS, "@access(support) @pii(email)", "");

    let shown = space.runi(&["show", "stored", "--output"]).exits(0).stdout;
    assert!(shown.contains("***") && !shown.contains(ADDRESS), "{shown}");

    let like = ["--like", "out/people.csv", "--out", "made.csv"];
    space
        .runi(&[&["synth", "Open"][..], &like].concat())
        .exits(0);
    assert!(!space.text("made.csv").contains(ADDRESS));
}

#[test]
fn synth_does_not_copy_values_that_another_contract_labels() {
    let space = space(r#"@sink(type=csv, path="out/people.csv", contract=Stored)"#);
    space
        .runi(&["synth", "Open", "--like", "people.csv", "--out", "made.csv"])
        .exits(0);
    assert!(!space.text("made.csv").contains(ADDRESS));
}

#[test]
fn an_artifact_does_not_pack_a_sensitive_source() {
    let space = space(
        "@step(name=Ids)\n    @do keep id\n  @sink(type=csv, path=\"out/ids.csv\")\n  \
         @golden(output=\"golden/ids.csv\")",
    );
    space.write("golden/ids.csv", "id\n1\n");
    let space = space.committed();
    let assert_refused = || {
        space
            .runi(&["build"])
            .exits(1)
            .stderr_has(&["E0513", "`people.csv`", "`email`"]);
    };
    assert_refused();

    space.replace(FEATURE, "@golden(", "@golden(people=\"people.csv\", ");
    assert_refused();

    space.write("golden/people.csv", "id,email\n1,made-up@example.com\n");
    space.replace(FEATURE, "people=\"", "people=\"golden/");
    space.runi(&["build"]).exits(0);
}

#[test]
fn a_failed_restore_does_not_name_a_partition() {
    let space = space(r#"@sink(type=delta, path="out/people", contract=Stored, partition=email)"#);
    space.runi(&["run"]).exits(0);
    space.write("people.csv", "id,email\n1,bob@example.com\n");
    space.runi(&["run"]).exits(0);
    space
        .runi(&["table", "vacuum", "out/people", "--keep", "0s", "--yes"])
        .exits(0);

    let failed = space.runi(&["table", "restore", "out/people", "--to", "0"]);
    let message = failed.stderr_has(&["email=***"]).stderr;
    assert!(!message.contains("example.com"), "{message}");
}
