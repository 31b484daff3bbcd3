//! Spreadsheets, encodings and other shapes of files. `runi-cli/tests/shapes/make.py` has written
//! the files.

#[cfg(feature = "xlsx")]
mod sheets;
mod text;
mod tools;

use crate::support::Space;

fn file(name: &str) -> Vec<u8> {
    std::fs::read(format!(
        "{}/tests/shapes/{name}",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap()
}

/// A workspace that copies the file `data/NAME` to `out/rows.csv`. `source` has the arguments, and
/// `fields` those of the contract.
fn copy(name: &str, data: impl AsRef<[u8]>, source: &str, fields: &str) -> Space {
    let space = Space::rows_with(
        "",
        &[("path=\"data/rows.csv\"", &format!("path=\"data/{name}\""))],
    );
    space.replace(
        "features/copy.dsl",
        "@source(type=csv",
        &format!("@source({source}"),
    );
    if !fields.is_empty() {
        space.replace(
            "contracts/row.contract",
            "  id    int64   @required\n  name  string\n",
            &format!("  {}\n", fields.replace("; ", "\n  ")),
        );
    }
    space.write(&format!("data/{name}"), data);
    space
}

/// Runs the scenario. Returns its output without the header, and the line and the errors of each
/// quarantined record.
fn run(space: &Space) -> (String, Vec<String>) {
    space.runi(&["run"]).exits(0);
    let errors = |row: &serde_json::Map<String, serde_json::Value>| {
        let errors: Vec<&str> = row["errors"]
            .as_array()
            .unwrap()
            .iter()
            .map(|error| error.as_str().unwrap())
            .collect();
        format!(
            "{}: {}",
            row["line"],
            errors
                .join(" & ")
                .replace(" cannot be converted to its type", "")
        )
    };
    (
        space
            .text("out/rows.csv")
            .split_once('\n')
            .unwrap()
            .1
            .to_owned(),
        space
            .json_lines("out/bad.jsonl")
            .iter()
            .map(errors)
            .collect(),
    )
}
