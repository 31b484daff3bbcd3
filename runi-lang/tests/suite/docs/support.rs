//! Reads workspaces from Markdown files and directories.

use crate::support;
use runi_lang::workspace::{CheckReport, Workspace};
use runi_model::diagnostic::Severity;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// A fence of a Markdown text that begins with `file=…`.
#[derive(Debug, Clone)]
pub(crate) struct Fence {
    /// Relative to the workspace.
    pub(crate) path: String,
    pub(crate) text: String,
}

/// A part of a Markdown text: a heading, and the text up to the next heading of any level.
#[derive(Debug, Default)]
pub(crate) struct Section {
    pub(crate) title: String,
    pub(crate) fences: Vec<Fence>,
    /// The keys and values of its comments, `<!-- key: value, value -->`.
    pub(crate) remarks: Vec<(String, Vec<String>)>,
}

impl Section {
    /// The values of a comment. Empty if there is none.
    pub(crate) fn remark(&self, key: &str) -> BTreeSet<String> {
        self.remarks
            .iter()
            .filter(|(name, _)| name == key)
            .flat_map(|(_, values)| values.iter().cloned())
            .collect()
    }
}

/// The sections of a Markdown text. A comment right before a heading belongs to the heading.
pub(crate) fn sections(markdown: &str) -> Vec<Section> {
    let mut out = vec![Section::default()];
    let mut before: Vec<(String, Vec<String>)> = Vec::new();
    let mut lines = markdown.lines();
    while let Some(line) = lines.next() {
        let last = out.last_mut().unwrap();
        if let Some(info) = line.strip_prefix("```") {
            let body: String = lines
                .by_ref()
                .take_while(|line| *line != "```")
                .flat_map(|line| [line, "\n"])
                .collect();
            if let Some((_, path)) = info.split_once(" file=") {
                last.fences.push(Fence {
                    path: path.trim().to_owned(),
                    text: body,
                });
            }
        } else if let Some(remark) = line
            .strip_prefix("<!-- ")
            .and_then(|rest| rest.strip_suffix(" -->"))
        {
            let (key, values) = remark.split_once(": ").unwrap_or((remark, ""));
            let remark = (
                key.to_owned(),
                values
                    .split(", ")
                    .filter(|value| !value.is_empty())
                    .map(str::to_owned)
                    .collect(),
            );
            if key == "shared" {
                before.push(remark)
            } else {
                last.remarks.push(remark)
            }
        } else if line.starts_with('#') {
            let title = line.trim_start_matches('#').trim().to_owned();
            out.push(Section {
                title,
                fences: Vec::new(),
                remarks: std::mem::take(&mut before),
            });
        }
    }
    out
}

pub(crate) fn check_fences(files: &[Fence]) -> (Workspace, CheckReport) {
    let files: Vec<(&str, &str)> = files
        .iter()
        .map(|file| (file.path.as_str(), file.text.as_str()))
        .collect();
    support::check(&files)
}

/// Reads all files of a directory. A check in memory does not write a cache into it.
pub(crate) fn load(dir: &Path) -> Vec<Fence> {
    let mut files = Vec::new();
    let mut open = vec![dir.to_path_buf()];
    while let Some(at) = open.pop() {
        for entry in fs::read_dir(&at).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                open.push(path);
            } else {
                let name = path
                    .strip_prefix(dir)
                    .unwrap()
                    .to_str()
                    .unwrap()
                    .replace('\\', "/");
                // Data may be binary. It only has to exist.
                files.push(Fence {
                    path: name,
                    text: fs::read_to_string(&path).unwrap_or_default(),
                });
            }
        }
    }
    files.sort_by(|a, b| a.path.cmp(&b.path));
    files
}

/// The codes of all problems that are at least as severe as `from`.
pub(crate) fn codes(report: &CheckReport, from: Severity) -> BTreeSet<String> {
    report
        .diagnostics
        .iter()
        .filter(|diagnostic| diagnostic.severity <= from)
        .map(|diagnostic| diagnostic.code.clone())
        .collect()
}

/// The problems of many examples, so that one run of a test shows all of them.
#[derive(Debug, Default)]
pub(crate) struct Findings(Vec<String>);

impl Findings {
    pub(crate) fn add(&mut self, problem: impl Into<String>) {
        self.0.push(problem.into());
    }

    pub(crate) fn assert_empty(self) {
        assert!(
            self.0.is_empty(),
            "{} problems\n\n{}",
            self.0.len(),
            self.0.join("\n")
        );
    }
}
