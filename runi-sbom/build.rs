//! Lists the crates of `runi` with their versions, licences and checksums, for the SBOMs of
//! artifacts.

use std::collections::BTreeMap;
use std::error::Error;
use std::process::Command;
use std::{env, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let root = format!("{}/..", env::var("CARGO_MANIFEST_DIR")?);
    println!("cargo::rerun-if-changed={root}/Cargo.lock");
    println!("cargo::rerun-if-changed=build.rs");
    let checksums = checksums(&fs::read_to_string(format!("{root}/Cargo.lock"))?);
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args([
        "tree",
        "--package=runi-cli",
        "--edges=normal",
        "--prefix=none",
        "--format={p}\t{l}",
        "--offline",
        "--locked",
    ]);
    cargo
        .args(["--target", &env::var("TARGET")?])
        .current_dir(&root);
    let tree = cargo.output()?;
    if !tree.status.success() {
        return Err(format!(
            "cargo tree failed: {}",
            String::from_utf8_lossy(&tree.stderr)
        )
        .into());
    }
    let tree = String::from_utf8(tree.stdout)?;
    let mut crates = BTreeMap::new();
    for line in tree.lines() {
        let (package, licence) = line
            .trim_end_matches(" (*)")
            .split_once('\t')
            .unwrap_or((line, ""));
        // `serde v1.0.2`, or `runi-cli v0.1.0 (/path)`
        let mut words = package.split(' ');
        let (Some(name), Some(version)) = (words.next(), words.next()) else {
            continue;
        };
        let version = version.trim_start_matches('v');
        let checksum = checksums
            .get(&(name.to_owned(), version.to_owned()))
            .cloned()
            .unwrap_or_default();
        crates.insert(
            (name, version),
            format!("{name}\t{version}\t{licence}\t{checksum}\n"),
        );
    }
    fs::write(
        format!("{}/crates.tsv", env::var("OUT_DIR")?),
        crates.into_values().collect::<String>(),
    )?;
    Ok(())
}

/// The SHA-256 checksum of each package in a `Cargo.lock`, by name and version. Our own crates have
/// none.
fn checksums(lock: &str) -> BTreeMap<(String, String), String> {
    let field = |package: &str, key: &str| {
        let prefix = format!("{key} = \"");
        package
            .lines()
            .find_map(|line| Some(line.strip_prefix(&prefix)?.strip_suffix('"')?.to_owned()))
    };
    let packages = lock.split("[[package]]");
    packages
        .filter_map(|package| {
            Some((
                (field(package, "name")?, field(package, "version")?),
                field(package, "checksum")?,
            ))
        })
        .collect()
}
