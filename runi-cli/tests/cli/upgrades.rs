//! This version goes on with the files that earlier ones have written, as `docs/reference/upgrades.md`
//! promises.

use crate::support::{CommandResult, Space};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

const KEYS: [(&str, &str); 2] = [
    ("MASK_KEY", "a key for masks in tests, and not a secret"),
    (
        "ENCRYPTION_KEY",
        "a key for encryption in tests, and not a secret",
    ),
];

#[test]
fn the_files_of_earlier_versions_are_understood() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fixtures/upgrades");
    let archives: Vec<_> = directory
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| !path.ends_with("README.md"))
        .collect();
    assert!(!archives.is_empty());
    for archive in archives {
        let space = Space::empty();
        assert!(
            Command::new("tar")
                .arg("-xzf")
                .arg(&archive)
                .current_dir(space.root())
                .status()
                .unwrap()
                .success()
        );
        let runi = |args: &[&str]| {
            CommandResult::new(space.command(args).envs(KEYS).output().unwrap(), args).exits(0)
        };
        runi(&["artifact", "verify", "artifact.tar"]);

        space.write(
            "in/2026-01-06.csv",
            "id,at,email,card,name\n3,2026-01-06T09:00:00Z,ada@example.com,4111,Ada\n",
        );
        runi(&["run", "--start", "2026-01-05", "--end", "2026-01-06"]);
        let rows = ["new", "whole", "days", "hours", "late"]
            .map(|table| space.table(&format!("tables/{table}")).len());
        assert_eq!(rows, [3, 2, 3, 2, 0], "{}", archive.display());
        for masked in ["email", "card"] {
            let values: BTreeSet<String> = space
                .table("tables/new")
                .iter()
                .map(|row| format!("{:?}", row[masked]))
                .collect();
            assert_eq!(
                values.len(),
                2,
                "Ada has the same {masked} in both versions"
            );
        }
        runi(&["privacy", "decrypt", "tables/new", "--contract", "Visit"]).stdout_has(&["Grace"]);
        runi(&["runs", "--verify"]);
        // Unpacking gave the input of the first day a new timestamp, so that day was checked again.
        assert_eq!(space.records().len(), 9);
    }
}
