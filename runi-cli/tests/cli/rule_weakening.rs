//! A change cannot weaken the rules that apply to it.

use crate::support::{COPY, ROW, Space, git};
use serde_json::Value;
use std::fs;

const LABELED: &str = r#"Contract: Row
  """One row."""
  @version(1.0.0)
  @owner(tests, contact="tests@example.com")

  id    int64   @required
  name  string  @pii(name)  @mask(redact)
"#;

fn rules(diff: &Value) -> Vec<String> {
    let items = diff["items"].as_array().unwrap();
    let findings = items
        .iter()
        .flat_map(|item| item["findings"].as_array().unwrap());
    findings
        .map(|finding| {
            format!(
                "{} {}",
                finding["rule"].as_str().unwrap(),
                finding["decision"].as_str().unwrap()
            )
        })
        .collect()
}

fn manifest(table: &str) -> String {
    format!("[workspace]\nname = \"rows\"\n\n{table}")
}

fn labeled() -> Space {
    let space = Space::rows("id,name\n1,a\n");
    space.write("contracts/row.contract", LABELED);
    space.write(
        "features/copy.dsl",
        COPY.replace("out/rows.csv\"", "out/rows.csv\", contract=Row"),
    );
    space.committed()
}

#[test]
fn the_old_manifest_sets_the_rules() {
    let space = labeled();
    space.write(
        "contracts/row.contract",
        LABELED.replace("  @pii(name)  @mask(redact)", ""),
    );
    space.write(
        "Runi.toml",
        manifest("[compatibility]\ndefault = \"none\"\nrules = { G002 = \"allow\", G007 = \"allow\", X006 = \"allow\" }\n"),
    );
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    let found = rules(&diff);
    for rule in ["G002 denied", "G007 denied"] {
        assert!(
            found.iter().any(|finding| finding == rule),
            "{rule}: {found:?}"
        );
    }
    // Each looser level is a finding.
    assert_eq!(
        found
            .iter()
            .filter(|finding| *finding == "X002 denied")
            .count(),
        3,
        "{found:?}"
    );
    assert_eq!(
        found
            .iter()
            .filter(|finding| *finding == "X002 warned")
            .count(),
        1,
        "{found:?}"
    );
    assert_eq!(
        (
            diff["items"][0]["kind"].as_str(),
            diff["items"][0]["path"].as_str()
        ),
        (Some("workspace"), Some("Runi.toml"))
    );
    assert_eq!(diff["items"][0]["findings"][0]["line"], 4);
    space.runi(&["diff"]).exits(1).stdout_has(&[
        "rows › G002",
        "the level of `G002` is now `allow`, was `deny`",
    ]);
    space.runi(&["ci"]).exits(1);
}

#[test]
fn stricter_rules_apply_from_the_next_change() {
    let space = labeled();
    space.write(
        "Runi.toml",
        manifest("[compatibility]\nhistory = \"transitive\"\nrules = { F001 = \"deny\" }\n"),
    );
    space.write(
        "contracts/row.contract",
        LABELED
            .replace("1.0.0", "1.1.0")
            .replace("  id  ", "  more  string\n  id  "),
    );
    let found = rules(&space.runi(&["diff", "--format", "json"]).exits(3).json());
    assert_eq!(
        found
            .iter()
            .filter(|finding| *finding == "X003 allowed")
            .count(),
        2,
        "{found:?}"
    );
    assert!(found.contains(&"F001 warned".to_owned()), "{found:?}");
    space.commit("stricter");
    space.write(
        "contracts/row.contract",
        space
            .text("contracts/row.contract")
            .replace("1.1.0", "1.2.0")
            .replace("  id  ", "  yet  string\n  id  "),
    );
    space.runi(&["diff"]).exits(1).stdout_has(&["F001"]);
}

#[test]
fn a_first_manifest_applies_immediately() {
    let space = Space::rows("id,name\n1,a\n");
    space.write(
        "Runi.toml",
        manifest("[compatibility.rules]\nX004 = \"deny\"\n"),
    );
    let toml = space.text("Runi.toml");
    fs::remove_file(space.path("Runi.toml")).unwrap();
    let space = space.committed();
    space.write("Runi.toml", toml);
    space.write("contracts/more.contract", ROW.replace("Row", "More"));
    let found = rules(&space.runi(&["diff", "--format", "json"]).exits(1).json());
    assert!(found.contains(&"X004 denied".to_owned()), "{found:?}");
}

#[test]
fn looser_rules_need_an_owner_and_a_date() {
    let space = labeled();
    let table = |by: &str| {
        let accept = format!(
            "rule = \"X002\"\non = \"F001\"\nuntil = \"2027-01-31\"\nbecause = \"new fields are welcome\"\nby = \"{by}\"\n"
        );
        manifest(&format!("[[compatibility.accept]]\n{accept}"))
    };
    space.write(
        "Runi.toml",
        manifest("[compatibility.rules]\nF001 = \"deny\"\n"),
    );
    space.write("CODEOWNERS", "Runi.toml @lead\n");
    space.commit("strict");
    space.write("Runi.toml", manifest(""));
    space
        .runi(&["diff", "--today", "2026-12-01"])
        .exits(1)
        .stdout_has(&["[[compatibility.accept]]"]);
    space.write("Runi.toml", table("@lead"));
    space.runi(&["check"]).exits(0);
    let found = rules(
        &space
            .runi(&["diff", "--today", "2026-12-01", "--format", "json"])
            .exits(3)
            .json(),
    );
    assert_eq!(found, ["X002 accepted"]);
    space.runi(&["diff", "--today", "2027-02-01"]).exits(1);
    space.write("Runi.toml", table("@anybody"));
    space
        .runi(&["diff", "--today", "2026-12-01"])
        .exits(1)
        .stdout_has(&["@anybody"]);
    space.write("Runi.toml", table("@lead").replace("2027-01-31", "soon"));
    space.runi(&["check"]).exits(1).stderr_has(&["until"]);
}

#[test]
fn removing_a_compatibility_tag_is_denied() {
    let space = Space::rows("id,name\n1,a\n");
    space.write(
        "Runi.toml",
        manifest("[compatibility]\ndefault = \"none\"\n"),
    );
    space.write(
        "contracts/row.contract",
        ROW.replace("  @owner", "  @compatibility(full)\n  @owner"),
    );
    let space = space.committed();
    space.write("contracts/row.contract", ROW);
    let found = rules(&space.runi(&["diff", "--format", "json"]).exits(1).json());
    assert!(found.contains(&"X002 denied".to_owned()), "{found:?}");
}

#[test]
fn a_file_that_moves_keeps_its_owners() {
    let space = labeled();
    space.write("CODEOWNERS", "contracts/row.contract @lead\n");
    space.commit("owners");
    let accepted = |by: &str| {
        let accept = |rule: &str| {
            format!("  @accept({rule}, on=name, until=2099-01-31, because=\"so\", by=\"{by}\")\n")
        };
        let text = LABELED
            .replace("1.0.0", "2.0.0")
            .replace("  @pii(name)  @mask(redact)", "");
        text.replace(
            "\n  id",
            &format!("{}{}\n  id", accept("G002"), accept("G007")),
        )
    };
    fs::remove_file(space.path("contracts/row.contract")).unwrap();
    space.write("contracts/away/row.contract", accepted("@anybody"));
    space.runi(&["diff"]).exits(1).stdout_has(&["@anybody"]);
    space.write("contracts/away/row.contract", accepted("@lead"));
    space.runi(&["diff"]).exits(3);
}

/// A repository to clone, with a change on the branch `feat`, and its URL.
fn remote() -> (Space, String) {
    let space = labeled();
    git(space.root(), &["config", "uploadpack.allowFilter", "true"]);
    git(space.root(), &["tag", "v1.0.0"]);
    git(space.root(), &["checkout", "-q", "-b", "feat"]);
    space.write(
        "contracts/row.contract",
        LABELED.replace("  @pii(name)  @mask(redact)", ""),
    );
    space.commit("unmask");
    git(space.root(), &["checkout", "-q", "main"]);
    let url = format!("file://{}", space.root().display());
    (space, url)
}

#[test]
fn missing_objects_of_a_partial_clone_are_an_error() {
    let (_space, url) = remote();
    for filter in ["blob:none", "tree:0"] {
        let clones = Space::empty();
        git(
            clones.root(),
            &[
                "clone", "-q", "--filter", filter, "--branch", "feat", &url, "clone",
            ],
        );
        for args in [
            &["-C", "clone", "diff"][..],
            &["-C", "clone", "diff", "origin/main...HEAD"],
            &["-C", "clone", "ci"],
        ] {
            clones
                .runi(args)
                .exits(4)
                .stderr_has(&["error[E0912]", "git fetch --refetch --no-filter"]);
        }
        git(
            &clones.path("clone"),
            &["fetch", "-q", "--refetch", "--no-filter"],
        );
        clones
            .runi(&["-C", "clone", "diff"])
            .exits(1)
            .stdout_has(&["G002"]);
    }
}

#[test]
fn missing_history_of_a_partial_clone_is_an_error() {
    let (space, url) = remote();
    // Only the tag has this version.
    space.write(
        "contracts/row.contract",
        LABELED.replace("One row", "A row"),
    );
    space.write(
        "Runi.toml",
        manifest("[compatibility]\nhistory = \"transitive\"\n"),
    );
    space.commit("words");
    let clones = Space::empty();
    git(
        clones.root(),
        &["clone", "-q", "--filter", "blob:none", &url, "clone"],
    );
    clones.write(
        "clone/contracts/row.contract",
        LABELED.replace("One row", "The row"),
    );
    clones
        .runi(&["-C", "clone", "diff"])
        .exits(4)
        .stderr_has(&["error[E0912]"]);
}

#[test]
fn a_clone_of_one_branch_is_not_compared_with_itself() {
    let (_space, url) = remote();
    for options in [&["--depth", "1"][..], &["--single-branch"]] {
        let clones = Space::empty();
        git(
            clones.root(),
            &[
                &["clone", "-q", "--branch", "feat"],
                options,
                &[url.as_str(), "clone"],
            ]
            .concat(),
        );
        clones.runi(&["-C", "clone", "diff"]).exits(4).stderr_has(&[
            "error[E0910]",
            "git fetch origin main:refs/remotes/origin/main",
        ]);
        git(
            &clones.path("clone"),
            &["fetch", "-q", "origin", "main:refs/remotes/origin/main"],
        );
        clones
            .runi(&["-C", "clone", "diff"])
            .exits(1)
            .stdout_has(&["G002"]);
    }
}

#[test]
fn files_that_cannot_be_compared_are_reported() {
    let space = labeled();
    space.write(
        "contracts/row.contract",
        LABELED.replace("  id  ", "  stray<\n  id  "),
    );
    let never = "changed in meaning";
    let done = space
        .runi(&["diff"])
        .exits(1)
        .stderr_has(&["1 file could not be compared"]);
    assert!(!done.stderr.contains(never), "{}", done.stderr);
    let done = space
        .runi(&["diff", "--format", "markdown"])
        .exits(1)
        .stdout_has(&[
            "### Runi: ❌ 1 file could not be compared",
            "contracts/row.contract",
        ]);
    assert!(!done.stdout.contains(never), "{}", done.stdout);
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    assert_eq!(
        (
            diff["summary"]["uncompared"].as_u64(),
            diff["summary"]["headline"].as_str()
        ),
        (Some(1), Some("1 file could not be compared"))
    );
    space.runi(&["ci"]).exits(1);
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("### Runi: ❌ check failed: 1 error; 1 file could not be compared")
            && comment.contains("row.contract:6"),
        "{comment}"
    );

    // The old version is invalid, the new one valid.
    space.commit("broken");
    space.write("contracts/row.contract", LABELED);
    space
        .runi(&["diff"])
        .exits(3)
        .stderr_has(&["1 file could not be compared"]);
    space.runi(&["diff", "--exit-on", "denied"]).exits(0);
    space
        .runi(&["diff", "--format", "markdown"])
        .stdout_has(&["### Runi: ⚠️ 1 file could not be compared"]);
}

#[test]
fn valid_contracts_beside_an_invalid_one_are_compared() {
    let space = labeled();
    let broken = format!(
        "{LABELED}\nContract: Other\n  @version(1.0.0)\n  @owner(tests)\n\n  a  nonsense<\n"
    );
    space.write("contracts/row.contract", &broken);
    space.commit("one of two is broken");
    space.write(
        "contracts/row.contract",
        broken
            .replace("  @pii(name)  @mask(redact)", "")
            .replace("nonsense<", "string"),
    );
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    assert!(rules(&diff).contains(&"G002 denied".to_owned()), "{diff:#}");
    assert!(
        diff["items"]
            .as_array()
            .unwrap()
            .iter()
            .all(|item| item["name"] != "Other"),
        "{diff:#}"
    );
    space
        .runi(&["diff", "--format", "markdown"])
        .stdout_has(&["changes denied, and 1 file could not be compared"]);
}

#[test]
fn failed_tests_are_first_in_the_comment() {
    let space = labeled();
    let example = "\n  Examples: as they are\n    Given rows\n      | id | name |\n      | 1  | a    |\n    become\n    Then row\n      | id |\n      | 2  |\n";
    space.write(
        "features/copy.dsl",
        format!("{}{example}", space.text("features/copy.dsl")),
    );
    space.runi(&["ci"]).exits(1);
    let comment = space.text(".runi/ci/comment.md");
    assert!(
        comment.contains("### Runi: ❌ 1 test failed\n") && comment.contains("#### 1 test failed"),
        "{comment}"
    );
    assert!(
        comment.contains("features/copy.dsl:11") && !comment.contains("✅"),
        "{comment}"
    );
}

#[test]
fn an_unknown_contract_name_cannot_be_accepted() {
    let sink = "  @sink(type=csv, path=\"out/rows.csv\")";
    let promised = COPY.replace(
        sink,
        "  @sink(type=csv, path=\"out/rows.csv\", contract=Row)",
    );
    let space = Space::rows("id,name\n1,a\n");
    space.write("features/copy.dsl", &promised);
    let space = space.committed();
    space.write(
        "features/copy.dsl",
        promised.replace(
            "rows.csv\", contract=Row)\n  @sink",
            "rows.csv\", contract=Rwo)\n  @sink",
        ),
    );
    let done = space
        .runi(&["diff"])
        .exits(1)
        .stdout_has(&["E0101", "fix the file first"]);
    assert!(!done.stdout.contains("@accept(R006"), "{}", done.stdout);
}

#[test]
fn every_sarif_result_has_a_location() {
    let space = labeled();
    space.write(
        "contracts/row.contract",
        LABELED.replace("int64 ", "string"),
    );
    let log = space.runi(&["diff", "--format", "sarif"]).exits(1).json();
    let results = log["runs"][0]["results"].as_array().unwrap();
    let version = results
        .iter()
        .find(|result| result["ruleId"] == "X006")
        .unwrap();
    assert_eq!(
        version["locations"][0]["physicalLocation"]["region"]["startLine"], 3,
        "{version:#}"
    );
    assert!(
        results
            .iter()
            .all(|result| !result["locations"].as_array().unwrap().is_empty()),
        "{results:#?}"
    );
    space
        .runi(&["diff", "--format", "github"])
        .stdout_has(&["file=contracts/row.contract,line=3,title=X006"]);
}

#[test]
fn a_contract_that_is_declared_twice_is_not_new() {
    let space = labeled();
    space.write("contracts/more.contract", LABELED);
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    assert!(diff["items"].as_array().unwrap().is_empty(), "{diff:#}");
    assert_eq!(
        (
            diff["problems"][0]["severity"].as_str(),
            diff["summary"]["uncompared"].as_u64()
        ),
        (Some("error"), Some(1)),
        "{diff:#}"
    );
}

#[cfg(unix)]
#[test]
fn links_and_invalid_file_names_are_reported() {
    use std::os::unix::ffi::OsStrExt as _;
    let space = labeled();
    let outside = Space::empty();
    outside.write("row.contract", LABELED);
    fs::remove_file(space.path("contracts/row.contract")).unwrap();
    std::os::unix::fs::symlink(
        outside.path("row.contract"),
        space.path("contracts/row.contract"),
    )
    .unwrap();
    space.runi(&["check"]).exits(1).stderr_has(&["W0915"]);
    space
        .runi(&["diff"])
        .exits(1)
        .stdout_has(&["W0915", "X001"]);

    let space = labeled();
    let odd = std::ffi::OsStr::from_bytes(b"odd\xff.contract");
    fs::write(space.path("contracts").join(odd), ROW.replace("Row", "Odd")).unwrap();
    space.write("contracts/bell\u{7}.contract", ROW.replace("Row", "Bell"));
    for command in ["check", "diff"] {
        let done = space.runi(&[command]).exits(0);
        let output = format!("{}{}", done.stdout, done.stderr);
        assert_eq!(output.matches("W0915").count(), 2, "{output}");
        assert!(
            output.contains("bell\\u{7}.contract") && !output.contains('\u{7}'),
            "{output}"
        );
    }
}

#[test]
fn long_version_lists_are_shortened() {
    let space = Space::rows("id,name\n1,a\n");
    for n in 0..30 {
        space.write(
            &format!("contracts/c{n}.contract"),
            ROW.replace("Row", &format!("C{n}")),
        );
    }
    let space = space.committed();
    for n in 0..30 {
        space.write(
            &format!("contracts/c{n}.contract"),
            ROW.replace("Row", &format!("C{n}"))
                .replace("  name  string\n", "")
                .replace("1.0.0", "2.0.0"),
        );
    }
    let done = space
        .runi(&["diff", "--format", "markdown"])
        .exits(1)
        .stdout_has(&["and 22 more, below", "More versions (22)"]);
    let line = done
        .stdout
        .lines()
        .find(|line| line.starts_with("Versions:"))
        .unwrap()
        .to_owned();
    assert_eq!(line.matches("1.0.0 → 2.0.0").count(), 8, "{line}");
}

#[test]
fn ci_compares_what_it_checks_with_and_without_a_base() {
    let space = labeled();
    git(space.root(), &["checkout", "-q", "-b", "work"]);
    space.write(
        "contracts/row.contract",
        LABELED.replace("  @pii(name)  @mask(redact)", ""),
    );
    for args in [&["ci"][..], &["ci", "--base", "main"]] {
        space.runi(args).exits(1);
        let diff: Value = serde_json::from_str(&space.text(".runi/ci/diff.json")).unwrap();
        assert_eq!(diff["head"]["name"], "working copy");
        assert!(rules(&diff).contains(&"G002 denied".to_owned()), "{diff:#}");
    }
}

#[test]
fn a_sparse_index_removes_no_contract() {
    let space = Space::rows("id,name\n1,a\n");
    for team in ["a", "b"] {
        space.write(
            &format!("contracts/{team}/{team}.contract"),
            ROW.replace("Row", &format!("Of{team}")),
        );
    }
    let space = space.committed();
    git(
        space.root(),
        &["sparse-checkout", "init", "--cone", "--sparse-index"],
    );
    git(
        space.root(),
        &["sparse-checkout", "set", "contracts/a", "features", "data"],
    );
    assert!(!space.exists("contracts/b/b.contract"));
    space
        .runi(&["diff"])
        .exits(0)
        .stderr_has(&["no contract or feature changed in meaning"]);
    space.write(
        "contracts/a/a.contract",
        ROW.replace("Row", "Ofa").replace("  name  string\n", ""),
    );
    let found = rules(&space.runi(&["diff", "--format", "json"]).exits(1).json());
    assert!(
        !found.iter().any(|finding| finding.starts_with("X001")),
        "{found:?}"
    );
}

#[test]
fn files_outside_a_sparse_checkout_come_from_the_index() {
    let space = Space::rows("id,name\n1,a\n");
    let of = |name: &str| ROW.replace("Row", name);
    space.write("contracts/a/a.contract", of("Ofa"));
    space.write("contracts/b/b.contract", of("Ofb"));
    let space = space.committed();
    git(space.root(), &["checkout", "-q", "-b", "work"]);
    space.write(
        "contracts/b/b.contract",
        of("Ofb").replace("  name  string\n", ""),
    );
    space.commit("drop a column of b");
    git(
        space.root(),
        &["sparse-checkout", "init", "--cone", "--sparse-index"],
    );
    git(
        space.root(),
        &["sparse-checkout", "set", "contracts/a", "features", "data"],
    );
    assert!(!space.exists("contracts/b/b.contract"));
    let found = rules(&space.runi(&["diff", "--format", "json"]).exits(1).json());
    assert!(
        found.contains(&"F003 denied".to_owned())
            && !found.iter().any(|finding| finding.starts_with("X001")),
        "{found:?}"
    );
}

#[test]
fn a_moved_workspace_is_compared_with_its_old_path() {
    let space = labeled();
    space.write("README.md", "words\n");
    space.commit("words");
    for path in ["Runi.toml", "contracts", "features", "data"] {
        fs::create_dir_all(space.path("shop")).unwrap();
        git(space.root(), &["mv", path, &format!("shop/{path}")]);
    }
    space
        .runi(&["-C", "shop", "diff"])
        .exits(0)
        .stderr_has(&["(in the repository root)"]);
    space.write(
        "shop/contracts/row.contract",
        LABELED.replace("  @pii(name)  @mask(redact)", ""),
    );
    space.write(
        "shop/Runi.toml",
        manifest("[compatibility.rules]\nG002 = \"allow\"\n"),
    );
    let found = rules(
        &space
            .runi(&["-C", "shop", "diff", "--format", "json"])
            .exits(1)
            .json(),
    );
    for rule in ["G002 denied", "G007 denied", "X002 denied"] {
        assert!(
            found.iter().any(|finding| finding == rule),
            "{rule}: {found:?}"
        );
    }
}

#[test]
fn the_comment_names_affected_scenarios_and_begins_with_the_worst() {
    let space = labeled();
    let out = LABELED
        .replace("Contract: Row", "Contract: Out")
        .replace("redact", "hash");
    space.write("contracts/out.contract", &out);
    space.write(
        "features/copy.dsl",
        COPY.replace("out/rows.csv\"", "out/rows.csv\", contract=Out"),
    );
    space.commit("another contract for the output");
    // The scenario is affected although nothing reads its output.
    space.write(
        "contracts/out.contract",
        out.replace("@mask(hash)", "@mask(partial, keep=4)"),
    );
    space.write(
        "features/copy.dsl",
        space
            .text("features/copy.dsl")
            .replace("out/rows.csv", "out/moved.csv"),
    );
    let comment = space
        .runi(&["diff", "--against", "HEAD", "--format", "markdown"])
        .exits(1)
        .stdout;
    let row = |text: &str| {
        comment
            .lines()
            .position(|line| line.starts_with('|') && line.contains(text))
            .unwrap()
    };
    for rule in ["`G005`", "`R003`"] {
        assert!(
            comment
                .lines()
                .nth(row(rule))
                .unwrap()
                .ends_with("| 1 scenario |"),
            "{rule}: {comment}"
        );
    }
    // A version that is too low is named once, below what breaks.
    assert_eq!(
        (
            comment.matches("needs 2.0.0").count(),
            row("`R003`") < row("`X006`")
        ),
        (1, true),
        "{comment}"
    );
    let (_, affected) = comment.split_once("Affected scenarios").unwrap();
    let rows: Vec<&str> = affected
        .lines()
        .filter(|line| line.starts_with("| `"))
        .collect();
    assert_eq!(
        rows.iter().collect::<std::collections::BTreeSet<_>>().len(),
        rows.len(),
        "{comment}"
    );
}
