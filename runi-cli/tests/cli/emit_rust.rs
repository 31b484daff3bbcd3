//! `runi compile --emit rust`. `tests/oracles/emit` builds the crates, and runs them.

use crate::support::Space;

const ROWS: &str = "id,name\n1,Ann\n";
const EMIT: [&str; 5] = ["compile", "--emit", "rust", "--out", "crate"];
const MODULE: &str = "crate/src/scenarios/copy_rows.rs";

#[test]
fn a_scenario_whose_mask_cannot_be_expressed_is_rejected_and_listed() {
    let space = Space::rows(ROWS);
    space.runi(&EMIT).exits(0);
    assert!(space.text(MODULE).contains("out/rows.csv"));
    assert!(
        !space.text("crate/Cargo.toml").contains("runi")
            && !space.text("crate/Cargo.lock").contains("\"runi-")
    );

    let sink = (
        "path=\"out/rows.csv\"",
        "path=\"out/rows.csv\", contract=Row",
    );
    let masked = Space::rows_with(
        ROWS,
        &[
            ("name  string", "name  string @pii(name) @mask(encrypt)"),
            sink,
        ],
    );
    let out = space.path("crate").display().to_string();
    masked
        .runi(&["compile", "--emit", "rust", "--out", &out])
        .exits(1)
        .stderr_has(&["error[E1702]", "the mask `encrypt` of `name`"]);
    assert!(!space.exists(MODULE));
    assert!(space.text("crate/README.md").contains("error[E1702]"));
}

#[test]
fn a_subquery_that_datafusion_would_decorrelate_incorrectly_is_rejected() {
    let filtered_by = |subquery: &str| {
        let step = format!(
            "as rows\n  @step(name=Matched)\n    @do select * from rows a where exists ({subquery})"
        );
        Space::rows_with(ROWS, &[("as rows", step.as_str())])
    };

    filtered_by("select 1 from rows b where b.name = a.name")
        .runi(&EMIT)
        .exits(0);

    for subquery in [
        "select 1 from rows b join rows c on c.id = b.id where b.name = a.name",
        "select 1 from rows b left join rows c on c.name = a.name where c.id is null",
        "select 1 from (select id from rows b where b.name = a.name) c where c.id > 0",
    ] {
        filtered_by(subquery)
            .runi(&EMIT)
            .exits(1)
            .stderr_has(&["error[E1701]", "this column of an outer query"]);
    }
}

#[test]
fn files_of_others_are_never_replaced() {
    let space = Space::rows(ROWS);
    space
        .runi(&["compile", "--emit", "rust", "--out", "data"])
        .exits(2)
        .stderr_has(&["files that Runi did not generate"]);
    assert!(!space.exists("data/Cargo.toml"));
    space
        .runi(&["compile", "--emit", "rust", "--out", "Runi.toml"])
        .exits(2)
        .stderr_has(&["is a file"]);

    space.runi(&EMIT).exits(0);
    space.runi(&EMIT).exits(0);
    space.write(MODULE, "// mine");
    space
        .runi(&EMIT)
        .exits(2)
        .stderr_has(&["`src/scenarios/copy_rows.rs` was modified"]);
    assert_eq!(space.text(MODULE), "// mine");
}

#[test]
fn a_forged_list_of_files_does_not_lead_out_of_the_directory() {
    let space = Space::rows(ROWS);
    space.write(
        "crate/.runi-emitted",
        format!("{} ../data/rows.csv\n", blake3::hash(ROWS.as_bytes())),
    );
    space
        .runi(&EMIT)
        .exits(2)
        .stderr_has(&["may lead out of it"]);
    assert!(space.exists("data/rows.csv"));

    #[cfg(unix)]
    {
        space.write("crate/.runi-emitted", "0 README.md\n");
        std::os::unix::fs::symlink(space.path("data"), space.path("crate/src")).unwrap();
        space
            .runi(&EMIT)
            .exits(2)
            .stderr_has(&["may lead out of it"]);
        assert!(!space.exists("data/main.rs"));
    }
}
