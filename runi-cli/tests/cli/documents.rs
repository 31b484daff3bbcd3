//! The commands in README.md and docs/guides/review.md work, and their output is current.

use crate::support::{CommandResult, Space, git};
use std::fs;
use std::path::Path;

pub fn document(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

/// Compares a document that a test makes. With `UPDATE=1`, it writes the document.
pub fn assert_current(path: &str, text: &str) {
    if std::env::var_os("UPDATE").is_some() {
        fs::write(
            Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path),
            text,
        )
        .unwrap();
    }
    let difference = similar::TextDiff::from_lines(document(path), text)
        .unified_diff()
        .to_string();
    assert!(
        difference.is_empty(),
        "`{path}` is out of date; run this test with `UPDATE=1`\n{difference}"
    );
}

/// The lines of each fenced block in a language.
pub fn fences<'t>(text: &'t str, language: &str) -> Vec<Vec<&'t str>> {
    let mut lines = text.lines();
    let mut out = Vec::new();
    while let Some(line) = lines.next() {
        if let Some(info) = line.strip_prefix("```") {
            let body: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
            if info == language {
                out.push(body);
            }
        }
    }
    out
}

/// The workspace of `runi init` with an earlier version of a contract, a tag, branches, and an
/// uncommitted change.
fn reviewed() -> Space {
    let space = Space::orders();
    let contracts = space.text("contracts/orders.contract");
    space.write(
        "contracts/orders.contract",
        contracts
            .replacen("@version(1.0.0)", "@version(0.9.0)", 1)
            .replacen(" @format(email)", "", 1),
    );
    let space = space.committed();
    space.write("contracts/orders.contract", &contracts);
    space.write(
        "old/orders.contract",
        contracts.replacen("@unit(EUR)", "", 1),
    );
    space.commit("addresses have a format");
    git(space.root(), &["tag", "v1.0.0"]);
    git(space.root(), &["checkout", "-q", "-b", "feature"]);
    let wide = contracts
        .replacen("@version(1.0.0)", "@version(1.1.0)", 1)
        .replacen(
            "  ordered_on  date",
            "  note  string\n  ordered_on  date",
            1,
        );
    space.write("contracts/orders.contract", wide);
    space.commit("a note");
    git(space.root(), &["checkout", "-q", "main"]);
    git(space.root(), &["checkout", "-q", "-b", "work"]);
    space.replace(
        "contracts/orders.contract",
        "@range(min=0)",
        "@range(min=0, max=100)",
    );
    space
}

fn run(space: &Space, command: &str) -> CommandResult {
    let command = command.split(" #").next().unwrap_or(command);
    let args: Vec<&str> = command.split_whitespace().collect();
    assert_eq!(args[0], "runi", "{command}");
    space.runi(&args[1..])
}

#[test]
fn every_command_for_clusters_exists() {
    let guide = [
        "docs/guides/cluster.md",
        "docs/guides/schedules.md",
        "docs/guides/autoscaling.md",
        "docs/guides/gitops.md",
        "docs/guides/evidence.md",
    ]
    .map(document)
    .concat();
    let commands: Vec<&str> = fences(&guide, "sh").into_iter().flatten().collect();
    assert!(commands.len() > 12, "{commands:?}");
    let space = Space::empty();
    for command in commands {
        let command = command.split(['<', '>']).next().unwrap();
        let name = command
            .split_whitespace()
            .skip(1)
            .take_while(|word| !word.starts_with('-'))
            .take_while(|word| word.chars().all(|c| c.is_ascii_lowercase() || c == '-'));
        let help = space
            .runi(&name.chain(["--help"]).collect::<Vec<_>>())
            .exits(0);
        for option in command
            .split_whitespace()
            .filter(|word| word.starts_with("--"))
        {
            assert!(help.stdout.contains(option), "{command}: {option}");
        }
    }
}

#[test]
fn every_command_of_the_guide_works() {
    let guide = document("docs/guides/review.md");
    let commands: Vec<&str> = fences(&guide, "sh").into_iter().flatten().collect();
    assert!(commands.len() > 20, "{commands:?}");
    for command in commands {
        let space = reviewed();
        if command.contains("--staged") {
            git(space.root(), &["add", "-A"]);
        }
        let done = run(&space, command);
        assert!(
            matches!(done.code, Some(0 | 1 | 3)),
            "{command}\n{}{}",
            done.stdout,
            done.stderr
        );
        // Every comparison with an earlier version finds the change of the sample.
        if command.starts_with("runi diff ") && !command.contains("..") && !command.contains("old/")
        {
            assert_eq!(done.code, Some(1), "{command}");
            done.stdout_has(&["C001"]);
        }
    }
}

/// Commit IDs and durations differ from run to run.
fn stable(text: &str) -> Vec<String> {
    let text = regex::Regex::new(r"\b[0-9a-f]{12}\b")
        .unwrap()
        .replace_all(text, "[SHORT]")
        .into_owned();
    crate::support::stable(&text)
        .lines()
        .map(|line| line.trim_end().to_owned())
        .collect()
}

/// Runs the command on the first line of a session, which must print the other lines in order.
#[track_caller]
fn assert_session(space: &Space, session: &[&str], code: i32) {
    let (command, shown) = session.split_first().unwrap();
    let done = run(space, command.strip_prefix("$ ").unwrap()).exits(code);
    let real = stable(&format!("{}{}", done.stdout, done.stderr));
    let mut rest = real.iter();
    for line in stable(&shown.join("\n"))
        .iter()
        .filter(|line| line.trim() != "…")
    {
        assert!(
            rest.any(|real| real == line),
            "README.md shows {line:?}, which is missing or at another place in\n{}",
            real.join("\n")
        );
    }
}

#[test]
fn the_example_in_the_readme_is_current() {
    let readme = document("README.md");
    let contract = "contracts/order.contract";
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    for (language, path) in [
        ("csv", "orders.csv"),
        ("contract", contract),
        ("dsl", "features/orders.dsl"),
    ] {
        let lines = fences(&readme, language)[0].join("\n");
        space.write(path, format!("{lines}\n"));
    }
    let space = space.committed();
    let sessions = fences(&readme, "console");
    assert_eq!(sessions.len(), 4);
    assert_session(&space, &sessions[0], 0);
    assert_session(&space, &sessions[1], 0);

    space.replace(contract, " @mask(hash)", "");
    assert_session(&space, &sessions[2], 1);

    space.replace(contract, "@pii(email)", "@pii(email) @mask(hash)");
    space.replace(contract, "min=0", "min=10");
    assert_session(&space, &sessions[3], 1);
}

/// Blocks without a language contain shell commands or their output.
#[cfg(unix)]
#[test]
fn every_command_of_the_readme_works() {
    let readme = document("README.md");
    let ci = document("xtask/src/checks.rs");
    let binary = Path::new(env!("CARGO_BIN_EXE_runi"))
        .parent()
        .unwrap()
        .to_owned();
    let paths = std::env::join_paths(
        [binary]
            .into_iter()
            .chain(std::env::split_paths(&std::env::var_os("PATH").unwrap())),
    )
    .unwrap();
    let (mut built, mut ran) = (0, 0);
    for command in fences(&readme, "")
        .into_iter()
        .flatten()
        .filter(|line| line.starts_with("cargo ") || line.starts_with("runi "))
    {
        if command.starts_with("cargo install ") {
            let path = command.rsplit(' ').next().unwrap();
            assert!(
                document(&format!("{path}/Cargo.toml")).contains("name = \"runi\""),
                "{command}: there is no such binary"
            );
        } else if command.starts_with("cargo ") {
            assert!(
                ci.contains(&format!("\"{command}\"")),
                "{command}: CI does not run it"
            );
            built += 1;
        } else {
            let space = Space::empty();
            let done = std::process::Command::new("sh")
                .args(["-c", command])
                .current_dir(space.root())
                .env("PATH", &paths)
                .output()
                .unwrap();
            assert!(
                done.status.success(),
                "{command}: {}",
                String::from_utf8_lossy(&done.stderr)
            );
            ran += 1;
        }
    }
    assert!(built >= 2 && ran >= 1, "{built} {ran}");
}

#[test]
fn a_change_accepted_as_in_the_guide_passes() {
    let guide = document("docs/guides/review.md");
    let accept = guide
        .lines()
        .find(|line| line.starts_with("@accept("))
        .unwrap();
    let space = reviewed();
    space.runi(&["diff"]).exits(1);
    space.replace(
        "contracts/orders.contract",
        "  @owner(shop, contact=\"shop@example.com\")\n\n  order_id    int64           @required\n  customer",
        &format!("  @owner(shop, contact=\"shop@example.com\")\n  {accept}\n\n  order_id    int64           @required\n  customer"),
    );
    space.runi(&["diff", "--exit-on", "denied"]).exits(0);
}

#[test]
fn the_workflow_in_the_guide_matches_the_template() {
    let guide = document("docs/guides/review.md");
    let template = document("templates/default/.github/workflows/runi.yml");
    let template: Vec<&str> = template.lines().collect();
    for line in fences(&guide, "yaml").into_iter().flatten() {
        assert!(template.contains(&line), "{line}");
    }
}

#[test]
fn the_pictures_of_a_terminal_are_current() {
    let picture = |name: &str, space: &Space, command: &str| {
        let output = space
            .command(&["--color", "always", command])
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        let changing = [
            (
                r"\b[0-9a-f]{8}-[0-9a-f-]{27}\b",
                "01a201ae-2a84-775a-b7e9-98169c33bf95",
            ),
            (r"\b[0-9a-f]{12}\b", "2c59baeb1184"),
            (r" in [\d.]+ m?s\b", " in 28 ms"),
        ];
        let text = changing.iter().fold(text, |text, (pattern, fixed)| {
            regex::Regex::new(pattern)
                .unwrap()
                .replace_all(&text, *fixed)
                .into_owned()
        });
        let svg = anstyle_svg::Term::new().render_svg(&format!(
            "\x1b[1m$ runi {command}\x1b[0m\n{}",
            text.trim_end()
        ));
        assert_current(&format!("docs/images/{name}.svg"), &svg);
    };
    picture("run", &Space::orders(), "run");
    picture("diff", &reviewed(), "diff");
    let space = Space::orders();
    space.replace("features/orders.dsl", "amount >= 100", "amuont >= 100");
    picture("check", &space, "check");
}

#[test]
fn the_documentation_is_in_the_program() {
    let space = Space::empty();
    space
        .runi(&["docs", "backups"])
        .exits(0)
        .stdout_has(&["Clusters › Backups", "runi docs guides/cluster.md#backups"]);
    space
        .runi(&["docs", "guides/cluster.md#backups"])
        .exits(0)
        .stdout_has(&["runi cluster restore"]);
    space.runi(&["docs", "xylophone"]).exits(1);
    space.runi(&["docs", "guides/cluster.md#backup"]).exits(2);
    space
        .runi(&["help", "docs"])
        .exits(0)
        .stdout_has(&["runi docs late rows"]);
    space.runi(&["docs", "--out", "site"]).exits(0);
    assert!(
        space
            .text("site/errors/E0102.html")
            .contains("unknown column")
    );
    space
        .runi(&["docs", "--out", "site"])
        .exits(2)
        .stderr_has(&["not empty"]);
}
