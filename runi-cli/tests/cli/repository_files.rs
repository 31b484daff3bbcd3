//! Rules for the files of the repository that no lint checks.

use globset::Glob;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Directories that builds and runs create.
const GENERATED: &[&str] = &[
    "target",
    ".git",
    ".runi",
    "out",
    "dlq",
    "warehouse",
    "work",
    "node_modules",
    "__pycache__",
    ".venv",
    ".pytest_cache",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Every file of the repository with its path from the root, sorted.
fn files() -> Vec<(String, PathBuf)> {
    let root = root();
    let mut out = Vec::new();
    let mut open = vec![root.clone()];
    while let Some(dir) = open.pop() {
        for entry in fs::read_dir(&dir).unwrap() {
            let entry = entry.unwrap();
            let path = entry.path();
            let name = entry.file_name().into_string().unwrap();
            if entry.file_type().unwrap().is_dir() {
                if !GENERATED.contains(&name.as_str()) {
                    open.push(path);
                }
            } else {
                out.push((
                    path.strip_prefix(&root)
                        .unwrap()
                        .to_str()
                        .unwrap()
                        .replace('\\', "/"),
                    path,
                ));
            }
        }
    }
    out.sort();
    out
}

/// The texts of all files with one of these extensions.
fn texts(extensions: &[&str]) -> Vec<(String, String)> {
    let wanted = |name: &str| {
        name.rsplit_once('.')
            .is_some_and(|(_, extension)| extensions.contains(&extension))
    };
    files()
        .into_iter()
        .filter(|(name, _)| wanted(name))
        .map(|(name, path)| (name, fs::read_to_string(path).unwrap()))
        .collect()
}

fn assert_none(problems: &[String]) {
    assert!(problems.is_empty(), "\n{}", problems.join("\n"));
}

#[test]
fn source_files_begin_with_their_purpose() {
    let mut problems = Vec::new();
    for (name, text) in texts(&["rs"]) {
        if !text.starts_with("//! ") {
            problems.push(format!("{name}: does not begin with `//!` and its purpose"));
        }
    }
    assert_none(&problems);
}

/// Whoever registered such a name could run code on users' machines. See `runi_model::release`.
#[test]
fn no_file_names_an_account_domain_or_package_for_runi() {
    let patterns = [
        r"(github\.com|githubusercontent\.com|gitlab\.com|ghcr\.io|docker\.io)[/:]([\w.-]+/)?runi",
        r"(uses:|--repo) [\w-]+/runi\b",
        r"(://|@)([\w-]+\.)*runi[\w-]*\.(dev|io|org|com|net|rs|sh|github\.io)\b",
        r"\b(dev|io|org|com)\.runi\.",
        r#"\b(pipx?|cargo|brew|npm|tool) install (--locked )?['"]?runi\b"#,
        r"CARGO_PKG_(REPOSITORY|HOMEPAGE)",
    ];
    let address = regex::bytes::Regex::new(&format!("(?-u){}", patterns.join("|"))).unwrap();

    let mut problems = Vec::new();
    for (name, path) in files().into_iter().filter(|(_, path)| path.is_file()) {
        for found in address.find_iter(&fs::read(path).unwrap()) {
            problems.push(format!("{name}: {}", found.as_bytes().escape_ascii()));
        }
    }
    assert_none(&problems);
}

#[test]
fn ignored_tests_are_in_the_allowlist() {
    let allowlist = fs::read_to_string(root().join("tests/allowed-skips.txt")).unwrap();
    // The name is that of a function, or of a fixture in the conformance suite.
    let ignored =
        regex::Regex::new(r"(?ms)^ *#\[ignore\b.*?^ *(?:async )?(?:fn )?(\w+)[(:]").unwrap();

    let mut problems = Vec::new();
    for (name, text) in texts(&["rs"]) {
        for found in ignored.captures_iter(&text) {
            if !allowlist.lines().any(|line| line == &found[1]) {
                problems.push(format!("{name}: `{}` is ignored", &found[1]));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn the_allowlist_names_only_existing_tests() {
    let allowlist = fs::read_to_string(root().join("tests/allowed-skips.txt")).unwrap();
    let function = regex::Regex::new(r"\bfn (\w+)\(").unwrap();
    // Pytest fixtures, such as `def mysql(`, do not count.
    let python_test = regex::Regex::new(r"\bdef (test_\w+)\(").unwrap();
    let conformance_entry = regex::Regex::new(r"(?m)^ *(\w+): .*;$").unwrap();

    let sources = texts(&["rs", "py"]);
    let mut declared = BTreeSet::new();
    for (path, text) in &sources {
        let declaration = if path.ends_with(".py") {
            &python_test
        } else if path.ends_with("conformance/mod.rs") {
            &conformance_entry
        } else {
            &function
        };
        declared.extend(
            declaration
                .captures_iter(text)
                .map(|found| found[1].to_owned()),
        );
    }

    let stale: Vec<String> = allowlist
        .lines()
        .filter(|line| line.starts_with(char::is_alphabetic))
        .filter(|name| !declared.contains(*name))
        .map(|name| format!("there is no test `{name}`"))
        .collect();
    assert_none(&stale);
}

#[test]
fn no_todos_are_left() {
    let mut problems = Vec::new();
    let words = ["TODO", "FIXME", "todo!(", "unimplemented!(", "dbg!("];
    for (name, text) in texts(&[
        "rs", "py", "sh", "md", "toml", "dsl", "contract", "herd", "yml", "yaml",
    ]) {
        if name == "runi-cli/tests/cli/repository_files.rs" {
            continue;
        }
        for (at, line) in text.lines().enumerate() {
            for word in words.iter().filter(|word| line.contains(*word)) {
                problems.push(format!("{name}:{}: {word}", at + 1));
            }
        }
    }
    assert_none(&problems);
}

#[test]
fn only_the_shell_prints() {
    let mut problems = Vec::new();
    for (name, text) in texts(&["rs"]) {
        let library =
            name.starts_with("runi-") && name.contains("/src/") && name != "runi-cli/src/shell.rs";
        for (at, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| library && !line.trim_start().starts_with("//"))
        {
            if ["println!(", "print!("]
                .iter()
                .any(|print| line.contains(print))
            {
                problems.push(format!("{name}:{}: {}", at + 1, line.trim()));
            }
        }
    }
    assert_none(&problems);
}

/// Isolating a process needs system calls that Rust cannot check. Only these files may have
/// `unsafe` blocks, each with a proof.
const ISOLATION: &[&str] = &[
    "runi-agent/src/slice/linux.rs",
    "runi-agent/src/slice/network.rs",
];

#[test]
fn unsafe_code_isolates_processes_and_nothing_else() {
    let mut problems = Vec::new();
    for name in ISOLATION {
        let text = fs::read_to_string(root().join(name)).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        for (at, _) in lines
            .iter()
            .enumerate()
            .filter(|(_, line)| line.contains("unsafe {"))
        {
            if !lines[at.saturating_sub(2)..at]
                .iter()
                .any(|line| line.contains("// SAFETY:"))
            {
                problems.push(format!("{name}:{}: the proof is missing", at + 1));
            }
        }
    }
    for (name, text) in texts(&["rs"]).into_iter().filter(|(name, _)| {
        name != "runi-cli/tests/cli/repository_files.rs" && !ISOLATION.contains(&name.as_str())
    }) {
        for (at, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| !line.trim_start().starts_with("//"))
        {
            if [
                "unsafe {",
                "unsafe fn",
                "unsafe impl",
                "unsafe extern",
                "allow(unsafe_code",
            ]
            .iter()
            .any(|word| line.contains(word))
            {
                problems.push(format!("{name}:{}: {}", at + 1, line.trim()));
            }
        }
    }
    let manifest = fs::read_to_string(root().join("Cargo.toml")).unwrap();
    assert!(manifest.contains("unsafe_code = \"forbid\""));
    for (name, manifest) in texts(&["toml"])
        .into_iter()
        .filter(|(name, _)| name.starts_with("runi-") && name.ends_with("/Cargo.toml"))
    {
        let is_exempt = name == "runi-agent/Cargo.toml";
        assert!(
            manifest.contains("[lints]\nworkspace = true") || is_exempt,
            "{name} does not use the workspace's lints"
        );
    }
    assert_none(&problems);
}

/// All quoted texts, and thereby the `path=`, `input=` and `output=` of features.
fn quoted_texts(features: &str) -> Vec<&str> {
    features.split('"').skip(1).step_by(2).collect()
}

#[test]
fn every_file_of_a_fixture_is_used() {
    let all = files();
    let tests: String = texts(&["rs", "py", "md", "sh"])
        .into_iter()
        .map(|(_, text)| text)
        .collect();
    let without_whitespace: String = tests.split_whitespace().collect();

    let mut problems = Vec::new();
    for (manifest, path) in all.iter().filter(|(name, _)| name.ends_with("Runi.toml")) {
        let Some(dir) = manifest.strip_suffix("/Runi.toml") else {
            continue;
        };
        let top: Vec<&str> = dir.split('/').take(2).collect();
        if !tests.contains(&top.join("/"))
            && !tests.contains(&format!("\"{}\"", top[0]))
            && !tests.contains(&format!("`{}`", top[top.len() - 1]))
        {
            problems.push(format!("{dir}: no test or document mentions it"));
        }
        let features: String = all
            .iter()
            .filter(|(name, _)| name.starts_with(&format!("{dir}/")) && name.ends_with(".dsl"))
            .map(|(_, path)| fs::read_to_string(path).unwrap())
            .chain([fs::read_to_string(path).unwrap()])
            .collect();
        let named = quoted_texts(&features);
        for (name, _) in &all {
            let Some(file) = name.strip_prefix(&format!("{dir}/")) else {
                continue;
            };
            if !(file.starts_with("data/") || file.starts_with("golden/"))
                || file.ends_with("/NOTICE")
            {
                continue;
            }
            let used = named.iter().any(|named| {
                Glob::new(named).is_ok_and(|glob| glob.compile_matcher().is_match(file))
            });
            if !used {
                problems.push(format!("{name}: no feature names it"));
            }
        }
    }
    for (name, _) in all
        .iter()
        .filter(|(name, _)| name.contains("/tests/") || name.starts_with("golden/snapshots/"))
        // dbt finds the tests of its project itself.
        .filter(|(name, _)| !name.starts_with("fixtures/dbt/"))
        .filter(|(name, _)| !name.ends_with(".rs"))
    {
        let file = name.rsplit('/').next().unwrap_or(name);
        // A snapshot has the name of its test or one that the test contains. Tests that compute the
        // names call `assert_no_other_snapshots`.
        let used = match file
            .strip_suffix(".snap")
            .and_then(|snapshot| snapshot.rsplit("__").next())
        {
            Some(own) => {
                let test = own.trim_end_matches(|c: char| c == '-' || c.is_ascii_digit());
                let family = own.split_once(' ').map(|(family, _)| {
                    format!("assert_no_other_snapshots(module_path!(),\"{family}\",")
                });
                family.is_some_and(|call| without_whitespace.contains(&call))
                    || tests.contains(&format!("fn {test}("))
                    || tests.contains(&format!("\"{own}\""))
            }
            None => tests.contains(file),
        };
        if !used {
            problems.push(format!("{name}: no test uses it"));
        }
    }
    assert_none(&problems);
}

/// `[text](target)` of a Markdown line.
fn links(line: &str) -> impl Iterator<Item = &str> {
    line.split("](")
        .skip(1)
        .filter_map(|rest| rest.split(')').next())
}

/// Resolves a path that is relative to a document. `None` if it leaves the repository.
fn resolve(document: &str, path: &str) -> Option<String> {
    let mut parts: Vec<&str> = document.split('/').collect();
    parts.pop();
    for part in path.split('/') {
        if part == ".." {
            parts.pop()?;
        } else {
            parts.push(part);
        }
    }
    Some(parts.join("/"))
}

#[test]
fn paths_and_links_in_documents_exist() {
    let all = files();
    let tops = [
        "runi-",
        "docs/",
        "fixtures/",
        "templates/",
        "benches/",
        "tests/oracles/",
        "xtask/",
    ];
    let exists = |path: &str| {
        let path = path.trim_end_matches('/');
        let inside = format!("{path}/");
        let glob = Glob::new(path).map(|glob| glob.compile_matcher());
        all.iter().any(|(name, _)| {
            name == path
                || name.starts_with(&inside)
                || glob.as_ref().is_ok_and(|glob| glob.is_match(name))
        })
    };
    let mut problems = Vec::new();
    for (name, text) in texts(&["md"]) {
        let mut fenced = false;
        for (at, line) in text.lines().enumerate() {
            let mut problem = |what: &str| problems.push(format!("{name}:{}: {what}", at + 1));
            fenced ^= line.trim_start().starts_with("```");
            for outside in [" /home/", "`/home/", "/root/", "`/work/", "/tmp/"] {
                if line.contains(outside) {
                    problem(&format!("`{outside}` is outside"));
                }
            }
            for path in line.split(|c: char| !c.is_alphanumeric() && !"./_-".contains(c)) {
                if path.contains("../..") && resolve(&name, path).is_none() {
                    problem(&format!("`{path}` is outside"));
                }
            }
            if fenced {
                continue;
            }
            for link in links(line).filter(|link| !link.contains(':') && !link.starts_with('#')) {
                let target = link.split('#').next().unwrap_or(link);
                if !resolve(&name, target).is_some_and(|path| exists(&path)) {
                    problem(&format!("the link `{link}` leads nowhere"));
                }
            }
            for span in line.split('`').skip(1).step_by(2) {
                if tops.iter().any(|top| span.starts_with(top))
                    && span.contains('/')
                    && !span.contains([' ', '<', '{', '…'])
                    && !exists(span)
                    && !span.starts_with("benches/work")
                {
                    problem(&format!("there is no `{span}`"));
                }
            }
        }
    }
    assert_none(&problems);
}

/// The last cell of a table row has paths, each followed by the names of tests in that file.
#[test]
fn the_capabilities_page_names_only_existing_tests() {
    let page = fs::read_to_string(root().join("docs/reference/capabilities.md")).unwrap();

    let mut names = BTreeSet::new();
    let mut problems = Vec::new();
    for cell in page.lines().filter_map(|line| line.rsplit('|').nth(1)) {
        let (mut path, mut text) = ("", String::new());
        for span in cell.split('`').skip(1).step_by(2) {
            if span.contains('/') {
                path = span;
                text = fs::read_to_string(root().join(path)).unwrap_or_default();
                continue;
            }
            let keyword = if path.ends_with(".py") { "def" } else { "fn" };
            if !text.contains(&format!("{keyword} {span}(")) {
                problems.push(format!("there is no test `{span}` in `{path}`"));
            }
            names.insert(span);
        }
    }
    assert_none(&problems);
    assert!(names.len() > 80, "found only {} tests", names.len());
}

#[test]
fn documents_in_comments_exist() {
    let all = files();
    let mut problems = Vec::new();
    for (name, text) in texts(&["rs"]) {
        for (at, line) in text
            .lines()
            .enumerate()
            .filter(|(_, line)| line.trim_start().starts_with("//"))
        {
            let spans = line.split('`').skip(1).step_by(2);
            for span in spans.filter(|span| {
                span.starts_with("docs/") && span.contains('.') && !span.contains(['<', '{', '*'])
            }) {
                if !all.iter().any(|(name, _)| name == span) {
                    problems.push(format!("{name}:{}: there is no `{span}`", at + 1));
                }
            }
        }
    }
    assert_none(&problems);
}

/// A status line says what happens. Sentences are for `warn`, `note` and `help`.
#[test]
fn status_words_are_verbs() {
    const IRREGULAR: &[&str] = &[
        "Built",
        "Forgot",
        "Found",
        "Fresh",
        "Kept",
        "Left",
        "Logged in",
        "Read",
        "Ready",
        "Set",
        "Withdrew",
        "Would mask",
        "Wrote",
    ];
    let mut problems = Vec::new();
    for (name, text) in texts(&["rs"])
        .into_iter()
        .filter(|(name, _)| name.starts_with("runi-cli/src"))
    {
        for call in text.split(".status(").skip(1) {
            let word = call
                .split(',')
                .nth(1)
                .and_then(|word| word.trim().strip_prefix('"')?.strip_suffix('"'));
            let is_verb = |word: &&str| {
                !word.contains(' ') && (word.ends_with("ed") || word.ends_with("ing"))
                    || IRREGULAR.contains(word)
            };
            problems.extend(
                word.filter(|word| !is_verb(word))
                    .map(|word| format!("{name}: `{word}` is not a verb")),
            );
        }
    }
    assert_none(&problems);
}
