//! Lists the files in `docs`, so that they are embedded in the binary.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=../docs");
    let mut files = Vec::new();
    list(Path::new("../docs"), "", &mut files)?;
    files.sort();
    let entry = |name: &String| {
        format!(
            "({name:?}, include_bytes!(concat!(env!(\"CARGO_MANIFEST_DIR\"), \"/../docs/\", {name:?}))),"
        )
    };
    let entries: String = files.iter().map(entry).collect();
    Ok(fs::write(
        PathBuf::from(env::var("OUT_DIR")?).join("files.rs"),
        format!("&[{entries}]"),
    )?)
}

/// Collects documentation files recursively, skipping editor and system files.
fn list(directory: &Path, prefix: &str, files: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            list(&entry.path(), &format!("{name}/"), files)?;
        } else if entry.path().extension().is_some_and(|extension| {
            ["md", "svg", "png", "json"]
                .iter()
                .any(|known| extension == *known)
        }) {
            files.push(name);
        }
    }
    Ok(())
}
