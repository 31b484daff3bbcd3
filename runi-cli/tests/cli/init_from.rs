//! `runi init --from`: a workspace for existing data.

use crate::support::Space;

#[test]
fn existing_data_gets_a_workspace_that_runs() {
    let space = Space::empty();
    space.write(
        "data/orders-2026-01-05.csv",
        "id,amount,day\n1,2.50,2026-01-05\n2,3.00,2026-01-05\n",
    );
    space.write(
        "data/orders-2026-01-06.csv",
        "id,amount,day\n3,1.00,2026-01-06\n",
    );
    space.write("data/people.tsv", "id\tname\n1\tAda\n");
    space.write("data/notes.md", "not data\n");
    let done = space.runi(&["init", "shop", "--from", "data"]);
    assert_eq!(done.code, Some(0), "{}", done.stderr);
    assert!(
        space.text("shop/Runi.toml").contains("data/orders-*.csv\""),
        "{}",
        space.text("shop/Runi.toml")
    );
    for command in ["check", "run"] {
        let done = space.runi(&["-C", "shop", command]);
        assert_eq!(done.code, Some(0), "{}{}", done.stdout, done.stderr);
    }
    assert_eq!(
        (
            space.table("shop/out/orders.parquet").len(),
            space.table("shop/out/people.parquet").len()
        ),
        (3, 1)
    );
    let again = space.runi(&["init", "shop", "--from", "data/people.tsv"]);
    assert_eq!(again.code, Some(2));
    assert!(
        again.stderr.contains("already contains"),
        "{}",
        again.stderr
    );
}

#[test]
fn data_in_the_workspace_keeps_its_path() {
    let space = Space::empty();
    space.write("in/sales.jsonl", "{\"id\": 1, \"amount\": 2}\n");
    assert_eq!(
        space.runi(&["init", "--from", "in/sales.jsonl"]).code,
        Some(0)
    );
    assert!(
        space
            .text("features/sales.dsl")
            .contains("path=\"in/sales.jsonl\""),
        "{}",
        space.text("features/sales.dsl")
    );
    assert_eq!(space.runi(&["run"]).code, Some(0));
    let done = Space::empty().runi(&["init", "--from", "nothing.csv"]);
    assert_eq!(done.code, Some(4), "{}", done.stderr);
}

#[test]
fn the_contract_accepts_the_rows_of_all_files() {
    for (extension, first, second) in [
        ("csv", "id,v\n1,1\n", "id,v\n2,2.5\n"),
        ("jsonl", "{\"id\":1,\"v\":1}\n", "{\"id\":2,\"v\":2.5}\n"),
    ] {
        let space = Space::empty();
        space.write(&format!("in/day-1.{extension}"), first);
        space.write(&format!("in/day-2.{extension}"), second);

        space.runi(&["init", "--from", "in"]).exits(0);
        space.runi(&["run"]).exits(0);
        assert_eq!(space.table("out/day.parquet").len(), 2, "{extension}");
    }
}

#[test]
fn words_for_null_reach_the_source() {
    let space = Space::empty();
    space.write("planes.csv", "id,seats,speed\n1,NA,\n2,55,432\n3,182,NA\n");
    space.runi(&["init", "--from", "planes.csv"]).exits(0);
    space.runi(&["run"]).exits(0);
    assert_eq!(space.table("out/planes.parquet").len(), 3);
}

#[test]
fn every_new_workspace_has_the_version_that_publishing_needs() {
    let space = Space::empty();
    space.write("people.csv", "id\n1\n");
    for (directory, flag, value) in [
        ("a", "--template", "default"),
        ("b", "--template", "empty"),
        ("c", "--template", "finance"),
        ("d", "--from", "people.csv"),
    ] {
        space.runi(&["init", directory, flag, value]).exits(0);

        let manifest = space.text(&format!("{directory}/Runi.toml"));
        assert!(manifest.contains("\nversion = \"0.1.0\"\n"), "{manifest}");
    }
}

#[test]
fn a_file_outside_the_workspace_may_be_named_through_a_parent_directory() {
    let space = Space::empty();
    space.write("data/orders.csv", "id\n1\n2\n");
    space.write("projects/README.md", "");

    space
        .runi(&[
            "-C",
            "projects",
            "init",
            "shop",
            "--from",
            "../data/orders.csv",
        ])
        .exits(0)
        .stderr_has(&["only `dev` reads it"]);

    space.runi(&["-C", "projects/shop", "run"]).exits(0);
}
