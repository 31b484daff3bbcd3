//! The workspaces of the repository compile.

use crate::docs::support::{Fence, Findings, check_fences, codes, load};
use crate::support::{repository_path, shown};
use runi_model::diagnostic::Severity;
use std::fs;
use std::path::{Path, PathBuf};

fn directories_in(dir: &str) -> Vec<PathBuf> {
    let mut dirs: Vec<PathBuf> = fs::read_dir(repository_path(dir))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.is_dir())
        .collect();
    dirs.sort();
    assert!(!dirs.is_empty(), "nothing in `{dir}`");
    dirs
}

fn check(findings: &mut Findings, dir: &Path, files: &[Fence], from: Severity) {
    let (_, report) = check_fences(files);
    if !codes(&report, from).is_empty() {
        findings.add(format!("{}:\n{}", dir.display(), shown(&report)));
    }
}

#[test]
fn the_large_fixtures_have_no_errors() {
    let mut findings = Findings::default();
    for dir in ["fixtures/flights", "fixtures/shop", "fixtures/trades"].map(repository_path) {
        check(&mut findings, &dir, &load(&dir), Severity::Error);
    }
    findings.assert_empty();
}

#[test]
fn templates_have_no_warnings() {
    let mut findings = Findings::default();
    for dir in directories_in("templates") {
        check(&mut findings, &dir, &load(&dir), Severity::Warning);
    }
    findings.assert_empty();
}

#[test]
fn benchmarks_compile() {
    let mut findings = Findings::default();
    for dir in directories_in("benches/workspaces") {
        let mut files = load(&dir);
        for file in &mut files {
            // The benchmark runs the workspace once for each format.
            file.text = file.text.replace("{format}", "parquet");
        }
        // The benchmark generates its data.
        files.extend(generated(&files));
        check(&mut findings, &dir, &files, Severity::Error);
    }
    findings.assert_empty();
}

/// An empty file for the path of each source.
fn generated(files: &[Fence]) -> Vec<Fence> {
    let sources = files
        .iter()
        .filter(|file| file.path.ends_with(".dsl"))
        .flat_map(|file| file.text.lines());
    let paths = sources.filter_map(|line| {
        line.trim()
            .strip_prefix("@source(")?
            .split_once("path=\"")?
            .1
            .split_once('"')
    });
    let paths: std::collections::BTreeSet<String> =
        paths.map(|(path, _)| path.replace('*', "0")).collect();
    paths
        .into_iter()
        .map(|path| Fence {
            path,
            text: String::new(),
        })
        .collect()
}
