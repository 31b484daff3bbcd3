//! `runi compile --emit rust`. `tests/oracles/emit` builds the crates, and runs them.

use crate::support::Space;
use std::path::Path;

const ROWS: &str = "id,name\n1,Ann\n";
const CHECKOUT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
const MAIN: &str = "crate/src/main.rs";
const EMIT: [&str; 7] = emit_to("crate");

const fn emit_to(out: &str) -> [&str; 7] {
    [
        "compile",
        "--emit",
        "rust",
        "--runi-source",
        CHECKOUT,
        "--out",
        out,
    ]
}

#[test]
fn the_crate_embeds_the_code_of_the_workspace_but_no_data() {
    let space = Space::rows(ROWS);
    space.runi(&EMIT).exits(0);

    let list = space.text("crate/src/workspace.rs");
    for path in ["Runi.toml", "contracts/row.contract", "features/copy.dsl"] {
        assert!(list.contains(&format!("(\"{path}\", ")), "{list}");
        assert_eq!(
            space.text(&format!("crate/workspace/{path}")),
            space.text(path)
        );
    }
    assert!(!space.exists("crate/workspace/data"));

    let manifest: toml::Table = space.text("crate/Cargo.toml").parse().unwrap();
    let library = manifest["dependencies"]["runi-embed"]["path"].as_str();
    assert!(Path::new(library.unwrap()).join("src/lib.rs").is_file());

    // The copies are not a part of the workspace, and a removed file leaves the crate.
    space.write("contracts/other.contract", "Contract: Other\n  id int64\n");
    space.runi(&EMIT).exits(0);
    assert!(space.exists("crate/workspace/contracts/other.contract"));
    std::fs::remove_file(space.path("contracts/other.contract")).unwrap();
    space.runi(&EMIT).exits(0);
    assert!(!space.exists("crate/workspace/contracts/other.contract"));
    space.runi(&["check", "--deny-warnings"]).exits(0);
}

#[test]
fn nothing_is_written_without_a_valid_workspace_and_runi_source() {
    let space = Space::rows(ROWS);
    let emit = ["compile", "--emit", "rust", "--out", "crate"];
    space
        .runi(&[&emit[..], &["--runi-source", "data"]].concat())
        .exits(2)
        .stderr_has(&["runi-embed", "--runi-source"]);
    if runi_model::release::REPOSITORY.is_none() {
        space.runi(&emit).exits(2).stderr_has(&["--runi-source"]);
    }

    // The program takes these when it runs.
    for flags in [&["copy-rows"][..], &["--env", "dev"], &["--var", "a=1"]] {
        space
            .runi(&[&EMIT[..], flags].concat())
            .exits(2)
            .stderr_has(&["has no effect"]);
    }

    space.replace("features/copy.dsl", "contract=Row", "contract=Missing");
    space.runi(&EMIT).exits(1).stderr_has(&["Missing"]);
    assert!(!space.exists("crate"));
}

#[test]
fn files_of_others_are_never_replaced() {
    let space = Space::rows(ROWS);
    space
        .runi(&emit_to("data"))
        .exits(2)
        .stderr_has(&["files that Runi did not generate"]);
    assert!(!space.exists("data/Cargo.toml"));
    space
        .runi(&emit_to("Runi.toml"))
        .exits(2)
        .stderr_has(&["is a file"]);

    space.runi(&EMIT).exits(0);
    space.runi(&EMIT).exits(0);
    space.write(MAIN, "// mine");
    space
        .runi(&EMIT)
        .exits(2)
        .stderr_has(&["`src/main.rs` was modified"]);
    assert_eq!(space.text(MAIN), "// mine");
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
