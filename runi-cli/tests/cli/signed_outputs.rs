//! Signatures of Delta tables and partitioned directories. `artifacts.rs` tests those of files, and
//! `tests/oracles/stores` those in a bucket.

use crate::artifacts::User;
use crate::support::{CommandResult, Space};
use std::fs;

const CONTRACT: &str = "Contract: Sale
  @version(1.0.0)
  @owner(shop)
  @key(id)

  id      int64   @required
  region  string  @required
  amount  int64   @required
";

const SOURCE: &str = r#"@source(type=csv, path="in.csv", contract=Sale) as sales"#;
const APPEND: &str = r#"@sink(type=delta, path="out/sales", contract=Sale, mode=append)"#;
const ROWS: &str = "1,eu,10\n2,us,20\n3,eu,30\n4,us,40\n";

/// A workspace with a key, whose scenario `load` writes `out/sales`.
struct Shop {
    user: User,
    space: Space,
}

impl Shop {
    fn new(sink: &str) -> Self {
        Self::with_scenario(&format!("{SOURCE}\n  {sink}"))
    }

    fn with_scenario(body: &str) -> Self {
        let space = Space::empty();
        space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
        space.write("contracts/sale.contract", CONTRACT);
        space.write(
            "features/sales.dsl",
            format!("Feature: Sales\n\nScenario: Load\n  {body}\n"),
        );

        let user = User::new();
        user.runi(&space, &["artifact", "keys", "generate", "runs"])
            .exits(0);
        Self { user, space }
    }

    fn runi(&self, args: &[&str]) -> CommandResult {
        self.user.runi(&self.space, args)
    }

    fn write_input(&self, path: &str, rows: &str) {
        self.space.write(path, format!("id,region,amount\n{rows}"));
    }

    #[track_caller]
    fn sign(&self, rows: &str) -> CommandResult {
        self.write_input("in.csv", rows);
        self.runi(&["run", "--sign"]).exits(0)
    }

    fn verify(&self, flags: &[&str]) -> CommandResult {
        self.runi(&[&["artifact", "verify", "out/sales"][..], flags].concat())
    }

    /// The first file below `directory` whose path contains `part`.
    fn file(&self, directory: &str, part: &str) -> String {
        let mut files = self.space.files(directory).into_iter();
        files.find(|path| path.contains(part)).unwrap()
    }

    /// Checks that only this change of a file fails the verification, and then undoes it.
    #[track_caller]
    fn rejects(&self, path: &str, change: impl FnOnce(&Space, &str), message: &str) {
        let original = self.space.bytes(path);
        change(&self.space, path);
        self.verify(&[]).exits(1).stderr_has(&["E1103", message]);

        self.space.write(path, original);
        self.verify(&[]).exits(0);
    }
}

fn log_entry(version: u64) -> String {
    format!("out/sales/_delta_log/{version:020}.json")
}

/// Keeps the size of the file.
fn flip_bit(space: &Space, path: &str) {
    let mut bytes = space.bytes(path);
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    space.write(path, bytes);
}

fn delete(space: &Space, path: &str) {
    fs::remove_file(space.path(path)).unwrap();
}

fn replace(from: &'static str, to: &'static str) -> impl FnOnce(&Space, &str) {
    move |space, path| space.write(path, space.text(path).replace(from, to))
}

#[test]
fn a_table_is_rejected_if_its_files_or_its_log_change() {
    let shop = Shop::new(
        r#"@sink(type=delta, path="out/sales", contract=Sale, mode=append, partition="region")"#,
    );
    shop.sign(ROWS);
    shop.sign("5,eu,50\n");
    shop.verify(&[])
        .exits(0)
        .stderr_has(&["version 1 of `out/sales`", "signed by `runs`"]);

    // The first run has written this file.
    let data = shop.file("out/sales", "region=us/");
    shop.rejects(&data, flip_bit, ".parquet` was modified");
    shop.rejects(&data, delete, ".parquet` is missing");

    for (version, from, to, message) in [
        (
            0,
            r#""region":"us""#,
            r#""region":"uk""#,
            "`partitionValues`",
        ),
        (0, r#"\"amount\":40"#, r#"\"amount\":39"#, "`stats`"),
        (
            0,
            r#"\"name\":\"amount\""#,
            r#"\"name\":\"total\""#,
            "`schema`",
        ),
        (1, "WRITE", "MERGE", "1.json` was modified"),
        (1, r#"{"add""#, r#"{add""#, "cannot read the log"),
    ] {
        shop.rejects(&log_entry(version), replace(from, to), message);
    }
}

#[test]
fn deletion_vectors_are_signed() {
    let shop = Shop::new(
        r#"@sink(type=delta, path="out/sales", contract=Sale, mode=merge, deletion_vectors=true)"#,
    );
    for rows in [ROWS, "1,eu,11\n", "5,eu,50\n"] {
        shop.sign(rows);
    }

    let vector = shop.file("out/sales", "deletion_vector_");
    shop.rejects(&vector, flip_bit, ".bin` was modified");
    shop.rejects(
        &log_entry(1),
        replace(r#""offset":1"#, r#""offset":2"#),
        "`deletionVector`",
    );
}

#[test]
fn each_version_of_a_table_needs_its_own_signature() {
    let shop = Shop::new(APPEND);
    shop.sign(ROWS);
    shop.sign("5,eu,50\n");
    shop.write_input("in.csv", "6,eu,60\n");
    shop.runi(&["run"]).exits(0);

    shop.verify(&[])
        .exits(1)
        .stderr_has(&["version 2 of", "the last signed version is 1"]);
    let older = shop.verify(&["--table-version", "0", "--format", "json"]);
    let older = older.exits(0).json();
    assert_eq!(older["version"], 0);
    assert_eq!(older["run"]["run"], shop.space.records()[0]["run_id"]);
    shop.verify(&["--table-version", "7"])
        .exits(1)
        .stderr_has(&["no version 7"]);
}

#[test]
fn a_run_signs_its_own_version_if_another_one_has_committed_since() {
    let other = r#"@source(type=csv, path="other.csv", contract=Sale) as others
  @step(name=Positive)
    @do  keep where amount > 0
  @sink(type=delta, path="out/sales", contract=Sale, mode=append)"#;
    let shop = Shop::with_scenario(&format!(
        "{SOURCE}\n  {APPEND}\n\nScenario: Other\n  {other}"
    ));
    shop.write_input("other.csv", "5,eu,50\n");
    shop.sign(ROWS);

    let history = shop.runi(&["table", "history", "out/sales", "--format", "json"]);
    let commits = history.exits(0).array();
    assert_eq!(commits.len(), 2);
    for commit in commits {
        let version = commit["version"].to_string();
        let verified = shop.verify(&["--table-version", &version, "--format", "json"]);
        assert_eq!(verified.exits(0).json()["run"]["run"], commit["run_id"]);
    }
}

#[test]
fn signing_again_adds_no_rows_and_leaves_the_table_verifiable() {
    let shop = Shop::new(APPEND);
    shop.sign(ROWS);
    shop.runi(&["run", "--sign"])
        .exits(0)
        .stderr_has(&["`load` is fresh"]);

    // The sink skips the batch, but commits a version with its state.
    shop.sign(ROWS);
    shop.verify(&[]).exits(0).stderr_has(&["version 1 of"]);
    let files = shop.space.files("out/sales").into_iter();
    assert_eq!(files.filter(|path| path.ends_with(".parquet")).count(), 1);
}

#[test]
fn a_signature_does_not_depend_on_checkpoints() {
    let shop = Shop::new(APPEND);
    for id in 0..9 {
        shop.write_input("in.csv", &format!("{id},eu,1\n"));
        shop.runi(&["run"]).exits(0);
    }
    shop.sign("9,eu,1\n");
    shop.verify(&[]).exits(0);

    for name in [".checkpoint.parquet", "_last_checkpoint"] {
        delete(&shop.space, &shop.file("out/sales/_delta_log", name));
    }
    shop.verify(&[]).exits(0);
}

#[test]
fn earlier_log_entries_are_signed_but_may_expire() {
    let shop = Shop::new(APPEND);
    for id in 0..9 {
        shop.write_input("in.csv", &format!("{id},eu,1\n"));
        shop.runi(&["run"]).exits(0);
    }
    shop.sign("9,eu,1\n");

    // The checkpoint hides this from all but incremental readers.
    let hide_rows = replace(r#""dataChange":true"#, r#""dataChange":false"#);
    shop.rejects(&log_entry(1), hide_rows, "1.json` was modified");

    let expired = shop.space.bytes(&log_entry(0));
    delete(&shop.space, &log_entry(0));
    shop.verify(&[]).exits(0);

    shop.sign("10,eu,1\n");
    shop.space.write(&log_entry(0), expired);
    shop.verify(&[]).exits(1).stderr_has(&["0.json` was added"]);
}

#[test]
fn compacted_files_are_signed_but_may_be_vacuumed() {
    let shop = Shop::new(APPEND);
    shop.sign(ROWS);
    let compacted = shop.file("out/sales", ".parquet");
    shop.sign("5,eu,50\n");
    shop.runi(&["table", "compact", "out/sales", "--yes"])
        .exits(0);
    shop.sign("6,eu,60\n");

    shop.rejects(&compacted, flip_bit, ".parquet` was modified");
    delete(&shop.space, &compacted);
    shop.verify(&[]).exits(0);
}

#[test]
fn a_damaged_bundle_is_skipped_and_named() {
    const DAMAGED: &str = ".runi/runs/zz.sigstore.json";
    const MESSAGE: &str = "zz.sigstore.json` is damaged";

    let shop = Shop::new(APPEND);
    shop.sign(ROWS);
    shop.space.write(DAMAGED, "{");

    shop.verify(&[]).exits(0);
    shop.rejects(&shop.file("out/sales", ".parquet"), flip_bit, MESSAGE);
    shop.verify(&["--bundle", DAMAGED]).stderr_has(&[MESSAGE]);
}

#[test]
fn a_copy_of_a_table_is_verified_with_its_bundle() {
    let shop = Shop::new(APPEND);
    shop.sign(ROWS);
    fs::rename(shop.space.path("out/sales"), shop.space.path("copy")).unwrap();

    shop.runi(&["artifact", "verify", "copy"])
        .exits(1)
        .stderr_has(&["the signed content of `out/sales`"]);
    let bundle = shop.file(".runi/runs", ".sigstore.json");
    shop.runi(&["artifact", "verify", "copy", "--bundle", &bundle])
        .exits(0);
}

#[test]
fn the_names_of_its_files_do_not_turn_an_output_into_an_artifact() {
    let shop = Shop::new(APPEND);
    shop.sign(ROWS);

    fs::remove_dir_all(shop.space.path("out/sales")).unwrap();
    shop.space.write("out/sales/rows.csv", "id\n1\n");
    shop.verify(&[]).exits(1).stderr_has(&["is not verified"]);

    shop.space
        .write("out/sales/oci-layout", r#"{"imageLayoutVersion":"1.0.0"}"#);
    shop.verify(&[]).exits(1).stderr_has(&["is not verified"]);
}

#[test]
fn a_partitioned_directory_is_signed_with_the_partitions_that_a_run_keeps() {
    let shop = Shop::new(
        r#"@sink(type=csv, path="out/sales", contract=Sale, mode=replace, partition="region")"#,
    );
    shop.sign(ROWS);
    shop.sign("1,eu,11\n");

    let kept = "out/sales/region=us/part-runi.csv";
    shop.rejects(kept, flip_bit, "`region=us/part-runi.csv` was modified");
    shop.rejects(kept, delete, "`region=us/part-runi.csv` is missing");
    shop.verify(&["--table-version", "0"]).exits(2);

    shop.space
        .write("out/sales/region=us/more.csv", "id,amount\n9,90\n");
    shop.verify(&[])
        .exits(1)
        .stderr_has(&["`region=us/more.csv` was added"]);
}

#[test]
fn a_backfill_signs_a_shared_directory_once() {
    let shop = Shop::with_scenario(
        r#"@source(type=csv, path="in/${start}.csv", contract=Sale) as sales
  @interval(day)
  @sink(type=csv, path="out/sales", contract=Sale, mode=replace, partition="region")"#,
    );
    shop.write_input("in/2026-01-01.csv", "1,eu,10\n");
    shop.write_input("in/2026-01-02.csv", "2,us,20\n");
    shop.runi(&["run", "--sign", "--start=2026-01-01", "--end=2026-01-02"])
        .exits(0);

    let verified = shop.verify(&["--format", "json"]).exits(0).json();
    assert_eq!(verified["run"]["interval"], "2026-01-02");
}

#[test]
#[cfg(feature = "sqlite")]
fn outputs_that_cannot_be_signed_are_named() {
    const DATABASE: &str = r#"@sink(type=sqlite, path="shop.db", table=sales, contract=Sale)"#;
    const WARNING: &str = "cannot sign `shop.db/sales` of `load`";

    let both = Shop::new(&format!("{DATABASE}\n  {APPEND}"));
    both.sign(ROWS).stderr_has(&[WARNING, "Signed"]);
    both.verify(&[]).exits(0);

    Shop::new(DATABASE)
        .sign(ROWS)
        .stderr_has(&[WARNING, "`load` has no output that can be signed"]);
}
