//! Checks the tests that Rust and pytest skipped against an allowlist.

use crate::project::{Project, is_ci, is_privileged, is_root};
use anyhow::{Result, bail, ensure};
use std::io::Write;
use std::{env, fs};

const ALLOWLIST: &str = "tests/allowed-skips.txt";

pub(crate) fn reset(project: &Project) -> Result<()> {
    Ok(fs::write(project.skip_log(), "")?)
}

pub(crate) fn record(project: &Project, name: &str, reason: &str) -> Result<()> {
    let mut log = fs::File::options().append(true).open(project.skip_log())?;
    Ok(writeln!(log, "{name}\t{reason}")?)
}

/// Lists the skipped tests. In CI, one that the allowlist does not name is an error.
pub(crate) fn review(project: &Project) -> Result<()> {
    let log = fs::read_to_string(project.skip_log())?;
    for line in log.lines() {
        eprintln!("skipped {}", line.replace('\t', ": "));
    }

    let allowlist = fs::read_to_string(project.root.join(ALLOWLIST))?;
    let unexpected = unexpected_skips(&log, &allowlist, condition_holds)?;
    ensure!(
        unexpected.is_empty() || !is_ci(),
        "{ALLOWLIST} does not allow skipping {}",
        unexpected.join(", ")
    );
    Ok(())
}

fn condition_holds(condition: &str) -> Result<bool> {
    Ok(match condition {
        "always" => true,
        "non-root" => !is_root(),
        "unprivileged" => !is_privileged(),
        "macos" => env::consts::OS == "macos",
        "non-debian" => !fs::read_to_string("/etc/os-release")
            .is_ok_and(|release| release.lines().any(|line| line == "ID=debian")),
        _ => bail!("{ALLOWLIST}: unknown condition `{condition}`"),
    })
}

fn unexpected_skips<'a>(
    log: &'a str,
    allowlist: &str,
    holds: impl Fn(&str) -> Result<bool>,
) -> Result<Vec<&'a str>> {
    let mut allowed = Vec::new();
    let mut section_applies = false;
    for line in allowlist.lines().filter(|line| !line.starts_with('#')) {
        if let Some(conditions) = line.strip_prefix('[') {
            section_applies = false;
            for condition in conditions.trim_end_matches(']').split(", ") {
                section_applies |= holds(condition)?;
            }
        } else if section_applies {
            allowed.push(line);
        }
    }

    // Entries omit the module or file, so that tests can move.
    let is_allowed = |test: &str| allowed.contains(&test.rsplit("::").next().unwrap_or(test));
    let skipped = log.lines().filter_map(|line| line.split('\t').next());
    Ok(skipped.filter(|test| !is_allowed(test)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_in_a_matching_section_may_be_skipped() -> Result<()> {
        let allowlist = "[macos, non-root]\n# Needs root.\nmounts\n\n[macos]\ncounts\n";
        let log = "disks::mounts\twhy\ndisks::remounts\twhy\ntest_io.py::counts\twhy\n";

        let found = unexpected_skips(log, allowlist, |condition| Ok(condition == "non-root"))?;

        assert_eq!(found, ["disks::remounts", "test_io.py::counts"]);
        Ok(())
    }

    #[test]
    fn an_unknown_condition_is_an_error() {
        assert!(unexpected_skips("", "[sometimes]\n", condition_holds).is_err());
    }
}
