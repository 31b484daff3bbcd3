//! Spreadsheets, encodings and other shapes of files. `runi-cli/tests/shapes/make.py` has written
//! the files.

#[cfg(feature = "xlsx")]
mod sheets;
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
