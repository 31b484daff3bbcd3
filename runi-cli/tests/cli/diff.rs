//! `runi diff` in git repositories.

use crate::support::{COPY, ROW, Space, git};
use serde_json::Value;
use std::fs;

/// A workspace with one contract, one scenario and a commit.
fn space() -> Space {
    Space::rows("id,name\n1,a\n2,\n").committed()
}

/// Replaces commit hashes.
fn stable(text: &str) -> String {
    let text = regex::Regex::new("[0-9a-f]{40}")
        .unwrap()
        .replace_all(text, "[COMMIT]")
        .into_owned();
    regex::Regex::new(r"\b[0-9a-f]{12}\b")
        .unwrap()
        .replace_all(&text, "[SHORT]")
        .into_owned()
}

fn findings(diff: &Value) -> Vec<(String, String, String)> {
    let items = diff["items"].as_array().unwrap();
    let of = |item: &Value| {
        let name = item["name"].as_str().unwrap().to_owned();
        let found = item["findings"].as_array().unwrap().clone();
        found.into_iter().map(move |finding| {
            let text = |key: &str| finding[key].as_str().unwrap().to_owned();
            (
                format!("{name}.{}", text("part")),
                text("rule"),
                text("decision"),
            )
        })
    };
    items.iter().flat_map(of).collect()
}

#[test]
fn nothing_changed() {
    space().runi(&["diff"]).exits(0).stderr_has(&[
        "no contract or feature changed in meaning",
        "merge-base with main",
        "working copy",
    ]);
}

#[test]
fn layout_comments_line_ends_and_moves_change_nothing() {
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace(
            "  id    int64   @required",
            "  # the key\n  id int64   @required",
        )
        .replace('\n', "\r\n"),
    );
    space.write(
        "features/copy.dsl",
        COPY.replace("  @source", "      @source"),
    );
    space.runi(&["diff"]).exits(0);
    let text = space.text("contracts/row.contract");
    fs::remove_file(space.path("contracts/row.contract")).unwrap();
    space.write("contracts/deep/er/Row.contract", text);
    space
        .runi(&["diff"])
        .exits(0)
        .stdout_has(&["moved from contracts/row.contract"]);
}

#[test]
fn a_removed_column_lists_affected_scenarios() {
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", ""),
    );
    let done = space.runi(&["diff"]).exits(1);
    test_support::assert_snapshot!(stable(&done.stdout));
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    let finding = &diff["items"][0]["findings"][0];
    assert_eq!(
        (finding["rule"].as_str(), finding["consumer"].as_str()),
        (Some("F003"), Some("breaking"))
    );
    let hit = &finding["impact"][0];
    assert_eq!(
        (
            hit["scenario"].as_str(),
            hit["path"].as_str(),
            hit["output"].as_str()
        ),
        (Some("Copy rows"), Some("features/copy.dsl"), Some("name"))
    );
}

#[test]
fn a_change_that_is_not_denied_is_a_difference() {
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace("1.0.0", "1.1.0")
            .replace("  name  string\n", "  name  string\n  more  string\n"),
    );
    let diff = space.runi(&["diff", "--format", "json"]).exits(3).json();
    assert_eq!(
        findings(&diff),
        [(
            "Row.more".to_owned(),
            "F001".to_owned(),
            "warned".to_owned()
        )]
    );
    space.runi(&["diff", "--exit-on", "denied"]).exits(0);
}

#[test]
fn the_terminal_view_fits_a_screen() {
    let space = Space::rows("id,name\n1,a\n");
    let write = |n: usize, fields: &str| {
        space.write(
            &format!("contracts/c{n}.contract"),
            ROW.replace("Row", &format!("C{n}"))
                .replace("  name  string\n", fields),
        );
    };
    (0..30).for_each(|n| write(n, &format!("  name{n}  string\n")));
    let space = space.committed();
    for n in 0..30 {
        let changed = if n % 3 == 0 {
            format!("  name{n}  int64\n")
        } else {
            format!("  name{n}  string\n  more{n}  string\n")
        };
        space.replace(
            &format!("contracts/c{n}.contract"),
            &format!("  name{n}  string\n"),
            &changed,
        );
    }
    let done = space.runi(&["diff"]).exits(1).stdout_has(&[
        "× T008 C0.name0",
        "help: ",
        "more: ",
        "`runi diff -v` shows everything",
    ]);
    // A small terminal has 24 lines, and the last one is the next prompt.
    let lines: usize = done
        .stdout
        .lines()
        .chain(done.stderr.lines())
        .map(|line| line.chars().count().div_ceil(80))
        .sum();
    assert!(
        (15..=23).contains(&lines),
        "{lines} lines:\n{}",
        done.stdout
    );
    let all = space.runi(&["diff", "-v"]).exits(1).stdout;
    assert!(
        (0..30).all(|n| all.contains(&format!("Contract C{n} "))),
        "{all}"
    );
    // The output is longer than a screen, so the end has what is denied.
    assert!(
        all.find("Contract C0 ") > all.find("Contract C29 "),
        "{all}"
    );
}

#[test]
fn changes_that_need_attention_come_before_the_details_of_others() {
    let fields = |ty: &str| -> String { (0..10).map(|n| format!("  f{n}  {ty}\n")).collect() };
    let contract = |ty: &str| format!("Contract: Wide\n\n{}", fields(ty));
    let space = Space::rows("id,name\n1,a\n");
    space.write("contracts/wide.contract", contract("string"));
    let space = space.committed();

    space.write("contracts/wide.contract", contract("int64"));
    let shown = space.runi(&["diff"]).exits(1).stdout;

    assert_eq!(shown.matches("× T008").count(), 10, "{shown}");
}

#[test]
fn the_same_change_of_several_contracts_is_shown_once() {
    let space = Space::rows("id,name\n1,a\n");
    for name in ["A", "B", "C", "D"] {
        space.write(
            &format!("contracts/{name}.contract"),
            ROW.replace("Row", name),
        );
    }
    let space = space.committed();
    for name in ["A", "B", "C", "D"] {
        space.replace(
            &format!("contracts/{name}.contract"),
            "name  string",
            "name  string\n  more  string",
        );
    }
    let done = space.runi(&["diff"]).exits(3).stdout_has(&[
        "! F001 A.more, B.more, C.more and 1 more: `more` was added: optional `string`",
        "! X006 A, B, C and 1 more: the version is still 1.0.0, but a minor change needs 1.1.0",
        "help: run `runi contract bump`",
    ]);
    assert_eq!(done.stdout.matches("X006").count(), 1, "{}", done.stdout);
    space.runi(&["contract", "bump"]).exits(0);
    assert!(!space.runi(&["diff"]).stdout.contains("X006"));
}

#[test]
fn the_json_is_valid_against_its_published_schema() {
    let schema: Value = serde_json::from_str(
        &fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/schemas/diff-v1.json"
        ))
        .unwrap(),
    )
    .unwrap();
    jsonschema::meta::validate(&schema).unwrap();
    let validator = jsonschema::options()
        .should_validate_formats(true)
        .build(&schema)
        .unwrap();
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", "  more  int32 @required\n")
            .replace("int64", "int32"),
    );
    space.write(
        "features/copy.dsl",
        COPY.replace("out/rows.csv", "out/other.csv"),
    );
    space.write("features/bad.dsl", "Scenario\n");
    for args in [
        &["diff", "--format", "json"][..],
        &["diff", "--format", "json", "--with-data", "--live"],
    ] {
        let diff = space.runi(args).exits(1).json();
        let problems: Vec<String> = validator
            .iter_errors(&diff)
            .map(|error| format!("{}: {error}", error.instance_path()))
            .collect();
        assert!(problems.is_empty(), "{problems:#?}\n{diff:#}");
        assert!(findings(&diff).len() > 3, "{diff:#}");
    }
}

#[test]
fn a_pull_request_gets_one_comment() {
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace(
            "  name  string\n",
            "  name  string @required\n  more  string\n",
        ),
    );
    let done = space
        .runi(&[
            "diff",
            "--format",
            "markdown",
            "--with-data",
            "--blob-url",
            "https://example.com/blob/abc/",
        ])
        .exits(1);
    assert!(
        done.stdout.starts_with("<!-- runi-diff: rows -->\n"),
        "{}",
        done.stdout
    );
    test_support::assert_snapshot!(stable(&done.stdout));
}

#[test]
fn sarif_and_annotations_point_at_the_new_text() {
    let space = space();
    space.write("contracts/row.contract", ROW.replace("int64", "string"));
    let log = space.runi(&["diff", "--format", "sarif"]).exits(1).json();
    let result = &log["runs"][0]["results"][0];
    assert_eq!(result["ruleId"], "T008");
    assert_eq!(
        result["locations"][0]["physicalLocation"]["artifactLocation"]["uri"],
        "contracts/row.contract"
    );
    assert_eq!(
        result["locations"][0]["physicalLocation"]["region"]["startLine"],
        7
    );
    assert_eq!(log["runs"][0]["tool"]["driver"]["rules"][0]["id"], "T008");
    space
        .runi(&["diff", "--format", "github"])
        .exits(1)
        .stdout_has(&["::error file=contracts/row.contract,line=7,title=T008"]);
}

#[test]
fn sides_are_chosen_by_revision_range_index_and_path() {
    let space = space();
    git(space.root(), &["tag", "v1.0.0"]);
    let wide = ROW.replace("  name  string\n", "  name  string\n  more  string\n");
    space.write("contracts/row.contract", &wide);
    space.commit("add a column");
    space.runi(&["diff"]).exits(0);
    space
        .runi(&["diff", "v1.0.0"])
        .exits(3)
        .stdout_has(&["F001"]);
    space.runi(&["diff", "--against", "v1.0.0"]).exits(3);
    space.runi(&["diff", "v1.0.0..HEAD"]).exits(3);
    space.runi(&["diff", "HEAD..v1.0.0"]).exits(1);
    space.runi(&["diff", "--staged"]).exits(0);
    space.write("contracts/row.contract", ROW);
    space.runi(&["diff", "--staged"]).exits(0);
    git(space.root(), &["add", "-A"]);
    space.runi(&["diff", "--staged"]).exits(1);

    let other = Space::rows("id\n1\n");
    other.write("contracts/row.contract", &wide);
    let (here, there) = (
        space.root().to_str().unwrap(),
        other.root().to_str().unwrap(),
    );
    Space::empty()
        .runi(&["diff", here, there])
        .exits(3)
        .stdout_has(&["F001"]);
    let (old, new) = (
        space.path("contracts/row.contract"),
        other.path("contracts/row.contract"),
    );
    Space::empty()
        .runi(&["diff", old.to_str().unwrap(), new.to_str().unwrap()])
        .exits(3)
        .stdout_has(&["F001"]);
}

#[test]
fn the_base_is_the_merge_base() {
    let space = space();
    git(space.root(), &["checkout", "-q", "-b", "work"]);
    space.write(
        "features/mine.dsl",
        COPY.replace("Copies", "Mine")
            .replace("Copy rows", "Mine")
            .replace("out/", "out/mine-"),
    );
    space.commit("mine");
    git(space.root(), &["checkout", "-q", "main"]);
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", ""),
    );
    space.commit("theirs");
    git(space.root(), &["checkout", "-q", "work"]);
    let diff = space.runi(&["diff", "--format", "json"]).exits(3).json();
    assert_eq!(
        diff["items"].as_array().unwrap().len(),
        1,
        "changes on `main` do not matter: {diff:#}"
    );
}

#[test]
fn every_tagged_version_is_compared_when_history_is_transitive() {
    let space = space();
    git(space.root(), &["tag", "v1.0.0"]);
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", ""),
    );
    space.commit("drop it");
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", "")
            .replace("One row", "A row"),
    );
    space.runi(&["diff", "--against", "HEAD"]).exits(3);
    let done = space
        .runi(&[
            "diff",
            "--against",
            "HEAD",
            "--history",
            "transitive",
            "--format",
            "json",
        ])
        .exits(1);
    let diff = done.json();
    let old = diff["items"][0]["findings"]
        .as_array()
        .unwrap()
        .iter()
        .find(|finding| finding["against"] == "v1.0.0")
        .unwrap();
    assert_eq!(old["rule"], "F003");
    space.runi(&["diff", "--history", "since:none"]).exits(2);
    space.runi(&["diff", "--history", "ever"]).exits(2);
}

#[test]
fn long_types_are_shortened_to_the_change() {
    let space = space();
    let parts: Vec<String> = (0..60)
        .map(|n| format!("part_number_{n}: string"))
        .collect();
    let wide = |last: &str| {
        ROW.replace(
            "  name  string\n",
            &format!(
                "  name  struct<{}, last_of_all: {last}>\n",
                parts.join(", ")
            ),
        )
    };
    space.write("contracts/row.contract", wide("int64"));
    space.commit("wide");
    space.write("contracts/row.contract", wide("string"));
    let done = space.runi(&["diff", "--against", "HEAD", "-v"]).exits(1);
    assert!(
        done.stdout.contains("last_of_all: string>") && done.stdout.contains("last_of_all: int64>"),
        "{}",
        done.stdout
    );
    let diff = space
        .runi(&["diff", "--against", "HEAD", "--format", "sarif"])
        .exits(1)
        .json();
    for result in diff["runs"][0]["results"].as_array().unwrap() {
        assert!(
            result["locations"][0]["physicalLocation"]["artifactLocation"]["uri"].is_string(),
            "code scanning rejects it: {result:#}"
        );
    }
}

#[test]
fn a_breaking_change_can_be_accepted_until_a_date() {
    let space = space();
    let accept =
        "\n  @accept(F003, on=name, until=2027-01-31, because=\"nobody reads it\", by=\"@data\")\n";
    space.write(
        "contracts/row.contract",
        ROW.replace("1.0.0", "2.0.0")
            .replace("  name  string\n", accept),
    );
    let done = space
        .runi(&["diff", "--today", "2026-12-01", "--format", "json"])
        .exits(3);
    assert_eq!(findings(&done.json())[0].2, "accepted");
    space.runi(&["diff", "--today", "2027-02-01"]).exits(1);
}

#[test]
fn rules_have_levels_in_the_manifest() {
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace("1.0.0", "2.0.0")
            .replace("  name  string\n", ""),
    );
    space.runi(&["diff"]).exits(1);
    // The old manifest sets the levels.
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\n[compatibility.rules]\nF003 = \"allow\"\n",
    );
    space.runi(&["diff"]).exits(1).stdout_has(&["X002"]);
    git(space.root(), &["add", "Runi.toml"]);
    git(space.root(), &["commit", "-q", "-m", "levels"]);
    space.runi(&["diff"]).exits(3);
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n\n[compatibility.rules]\nF999 = \"allow\"\n",
    );
    space.runi(&["check"]).exits(1).stderr_has(&["F999"]);
}

#[test]
fn source_data_shows_how_many_rows_break() {
    let space = space();
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", "  name  string @required\n"),
    );
    let diff = space
        .runi(&["diff", "--with-data", "--format", "json"])
        .exits(1)
        .json();
    let evidence = &diff["items"][0]["findings"][0]["evidence"][0];
    assert_eq!(
        (evidence["rows"].as_u64(), evidence["violating"].as_u64()),
        (Some(2), Some(1))
    );
    assert_eq!(evidence["samples"][0]["position"], "data/rows.csv:2");
    space.runi(&["diff", "--with-data", "none"]).exits(2);
}

#[test]
fn samples_hide_columns_labeled_in_either_version() {
    let labeled = ROW.replace("  name  string\n", "  name  string @pii(name)\n");
    let space = Space::rows("id,name\n1,Ada Lovelace\n2,Bob\n");
    space.write("contracts/row.contract", &labeled);
    space.write(
        "features/copy.dsl",
        COPY.replace(
            "\n\n  Then",
            "\n  @step(name=Ids)\n    @do keep id\n\n  Then",
        ),
    );
    let space = space.committed();
    // The old version has the rows under another name, with a label.
    let renamed = ROW.replace(
        "  name  string\n",
        "  full  string @length(max=3)\n  @renamed_from(name, to=full)\n",
    );
    let dropped = ROW.replace("  name  string\n", "  name  string @length(max=3)\n");
    let secret = dropped
        .replace("classification(public)", "classification(restricted)")
        .replace("@required", "@required @classification(public)");
    for text in [renamed, dropped, secret] {
        space.write("contracts/row.contract", text);
        let diff = space
            .runi(&["diff", "--with-data", "--format", "json"])
            .json();
        let findings = diff["items"][0]["findings"].as_array().unwrap();
        let evidence = findings
            .iter()
            .find_map(|finding| finding["evidence"].get(0))
            .unwrap();
        assert_eq!(evidence["violating"].as_u64(), Some(1), "{diff:#}");
        assert!(!diff.to_string().contains("Ada"), "{diff:#}");
    }
}

#[test]
fn sources_are_compared_with_the_contract() {
    let space = space();
    space.runi(&["diff", "--live"]).exits(0);
    space.write("data/rows.csv", "id,other\n1,a\n");
    space.runi(&["diff", "--live"]).exits(1).stdout_has(&[
        "P001",
        "field `name` is missing",
        "column `other` is not in the contract",
    ]);

    // Every format contains the ID of the rule and the place of the source.
    let diff = space
        .runi(&["diff", "--live", "--format", "json"])
        .exits(1)
        .json();
    let drift = &diff["drift"][0];
    assert_eq!(
        (
            drift["rule"].as_str(),
            drift["decision"].as_str(),
            drift["consumer"].as_str()
        ),
        (Some("P001"), Some("denied"), Some("drift"))
    );
    assert_eq!(diff["summary"]["denied"], 1);
    let log = space
        .runi(&["diff", "--live", "--format", "sarif"])
        .exits(1)
        .json();
    let (result, driver) = (
        &log["runs"][0]["results"][0],
        &log["runs"][0]["tool"]["driver"],
    );
    assert_eq!(
        (result["ruleId"].as_str(), driver["rules"][0]["id"].as_str()),
        (Some("P001"), Some("P001"))
    );
    assert_eq!(
        result["locations"][0]["physicalLocation"]["artifactLocation"]["uri"],
        "features/copy.dsl"
    );
    space
        .runi(&["diff", "--live", "--format", "github"])
        .exits(1)
        .stdout_has(&["::error file=features/copy.dsl,line=", "title=P001"]);
    space
        .runi(&["diff", "--live", "--format", "markdown"])
        .exits(1)
        .stdout_has(&["❌ 1 change denied", "`P001` contract-not-fulfilled"]);

    let manifest = format!(
        "{}\n[compatibility.rules]\nP001 = \"warn\"\n",
        space.text("Runi.toml")
    );
    space.write("Runi.toml", manifest);
    git(space.root(), &["add", "Runi.toml"]);
    git(space.root(), &["commit", "-q", "-m", "levels"]);
    space
        .runi(&["diff", "--live"])
        .exits(3)
        .stdout_has(&["P001"]);
}

#[test]
fn a_sink_that_drifts_from_its_contract_is_denied_in_every_format() {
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
        promised.replacen(
            "  @sink",
            "  @step(name=Short)\n    @do keep id\n\n  @sink",
            1,
        ),
    );
    space
        .runi(&["diff"])
        .exits(1)
        .stdout_has(&["P001", "`Row` needs `name`"]);
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    assert!(
        findings(&diff).contains(&(
            "Copy rows.row".to_owned(),
            "P001".to_owned(),
            "denied".to_owned()
        )),
        "{diff:#}"
    );
    let log = space.runi(&["diff", "--format", "sarif"]).exits(1).json();
    let results = log["runs"][0]["results"].as_array().unwrap();
    let result = results
        .iter()
        .find(|result| result["ruleId"] == "P001")
        .unwrap();
    assert_eq!(
        result["locations"][0]["physicalLocation"]["region"]["startLine"], 11,
        "{result:#}"
    );
    space
        .runi(&["diff", "--format", "github"])
        .exits(1)
        .stdout_has(&["title=P001"]);
    space
        .runi(&["diff", "--format", "markdown"])
        .exits(1)
        .stdout_has(&["`P001`", "drift"]);
    space
        .runi(&["explain", "P001"])
        .exits(0)
        .stdout_has(&["contract-not-fulfilled"]);
}

#[test]
fn files_with_errors_are_reported_and_others_compared() {
    let space = space();
    space.write("contracts/bad.contract", "Contract: Bad\n  id nonsense<\n");
    space.commit("a broken base");
    space.write(
        "contracts/bad.contract",
        "Contract: Bad\n  @version(1.0.0)\n  @owner(x)\n\n  id  int64\n",
    );
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", "  name  string\n  more  string\n"),
    );
    let done = space
        .runi(&["diff", "--against", "HEAD", "--format", "json"])
        .exits(3);
    let diff = done.json();
    assert_eq!(
        findings(&diff)
            .iter()
            .map(|(_, rule, _)| rule.as_str())
            .filter(|rule| *rule == "F001")
            .count(),
        1,
        "{diff:#}"
    );
    assert!(
        diff["problems"]
            .as_array()
            .unwrap()
            .iter()
            .any(|problem| problem["span"]["path"] == "contracts/bad.contract"),
        "{diff:#}"
    );
    assert!(
        !findings(&diff)
            .iter()
            .any(|(part, ..)| part.starts_with("Bad")),
        "{diff:#}"
    );

    space.write("contracts/row.contract", "Contract: Row\n  id nonsense<\n");
    space
        .runi(&["diff", "--against", "HEAD"])
        .exits(1)
        .stdout_has(&["contracts/row.contract"]);
}

#[test]
fn removing_a_contract_in_use_is_denied() {
    let space = space();
    fs::remove_file(space.path("contracts/row.contract")).unwrap();
    let diff = space.runi(&["diff", "--format", "json"]).exits(1).json();
    let finding = &diff["items"][0]["findings"][0];
    assert_eq!(finding["rule"], "X001");
    assert_eq!(finding["impact"][0]["scenario"], "Copy rows");
}

#[test]
fn every_repository_state_gives_a_result_or_a_code() {
    // No repository.
    Space::rows("id\n1\n")
        .runi(&["diff"])
        .exits(4)
        .stderr_has(&["error[E09"]);
    // Unborn branch: everything is new.
    let unborn = Space::rows("id\n1\n");
    git(unborn.root(), &["init", "-q"]);
    unborn
        .runi(&["diff"])
        .exits(3)
        .stdout_has(&["X004 Row: contract `Row` was added"]);
    // Detached.
    let space = space();
    git(space.root(), &["checkout", "-q", "--detach"]);
    space.runi(&["diff"]).exits(0);
    space
        .runi(&["diff", "nowhere"])
        .exits(2)
        .stderr_has(&["nowhere"]);
    // Bare.
    git(space.root(), &["checkout", "-q", "main"]);
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", ""),
    );
    space.commit("drop");
    let bare = Space::empty();
    git(
        bare.root(),
        &[
            "clone",
            "-q",
            "--bare",
            space.root().to_str().unwrap(),
            "bare.git",
        ],
    );
    bare.runi(&["-C", "bare.git", "diff", "HEAD~1..HEAD"])
        .exits(1)
        .stdout_has(&["F003"]);
    // Shallow.
    let url = format!("file://{}", space.root().display());
    git(
        bare.root(),
        &["clone", "-q", "--depth", "1", &url, "shallow"],
    );
    bare.runi(&["-C", "shallow", "diff", "HEAD~1"])
        .exits(4)
        .stderr_has(&["error[E09", "fetch"]);
    // A merge in progress.
    git(space.root(), &["checkout", "-q", "-b", "other", "HEAD~1"]);
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", "  name  int64\n"),
    );
    space.commit("other");
    let merge = std::process::Command::new("git")
        .args(["-c", "user.name=Tests", "-c", "user.email=t@example.com"])
        .args(["merge", "-q", "main"])
        .current_dir(space.root())
        .output()
        .unwrap();
    assert!(!merge.status.success());
    space
        .runi(&["diff", "--staged"])
        .exits(4)
        .stderr_has(&["error[E09"]);
    space.runi(&["diff"]).exits(1);
}

#[test]
fn nothing_outside_the_workspace_is_read() {
    let outside = Space::empty();
    outside.write(
        "secret.contract",
        "Contract: Secret\n  @version(1.0.0)\n  @owner(x)\n\n  id  int64\n",
    );
    let space = space();
    #[cfg(unix)]
    std::os::unix::fs::symlink(
        outside.path("secret.contract"),
        space.path("contracts/secret.contract"),
    )
    .unwrap();
    let done = space.runi(&["diff"]);
    assert!(
        !done.stdout.contains("Secret") && !done.stderr.contains("Secret"),
        "{}{}",
        done.stdout,
        done.stderr
    );
    space.commit("a link");
    let done = space.runi(&["diff", "HEAD~1..HEAD"]);
    assert!(!done.stdout.contains("Secret"), "{}", done.stdout);
}

#[test]
fn ci_writes_a_report_and_annotations() {
    let space = space();
    git(space.root(), &["checkout", "-q", "-b", "work"]);
    space.write(
        "contracts/row.contract",
        ROW.replace("  name  string\n", ""),
    );
    space.commit("drop");
    let done = space.runi(&["ci"]).exits(1);
    done.stderr_has(&["Reviewed", "diff: 1 denied"]);
    for file in [
        "check.sarif",
        "diff.sarif",
        "diff.json",
        "tests.json",
        "comment.md",
    ] {
        assert!(space.exists(&format!(".runi/ci/{file}")), "{file}");
    }
    assert!(
        space
            .text(".runi/ci/comment.md")
            .starts_with("<!-- runi-diff: rows -->\n")
    );

    let summary = space.path("summary.md");
    let mut command = space.command(&["ci", "--base", "main", "--out", "report"]);
    let output = command
        .env("GITHUB_ACTIONS", "true")
        .env("GITHUB_STEP_SUMMARY", &summary)
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(
        String::from_utf8_lossy(&output.stdout).contains("::error file=contracts/row.contract")
    );
    assert!(fs::read_to_string(summary).unwrap().contains("F003"));
    assert!(space.exists("report/comment.md"));
}

#[test]
fn a_file_that_enters_the_workspace_is_new_although_it_was_committed_before() {
    let space = Space::rows("id,name\n");
    space.write(
        "features/more.dsl",
        COPY.replace("Copy", "More").replace("out/", "out/more/"),
    );
    space.write(
        "spare/team.herd",
        "name = \"team\"\n[isolation]\nnetwork = true\n",
    );
    let space = space.committed();
    space.write("features/.gitignore", "more.dsl\n");
    space.commit("ignored");
    space.write("features/.gitignore", "");
    space.write(
        "Runi.toml",
        "[workspace]\nname = \"rows\"\n[paths]\nherds = [\"spare\"]\n",
    );
    space.commit("in use");
    for range in ["HEAD~", "HEAD~..HEAD"] {
        space
            .runi(&["diff", "-v", range])
            .exits(3)
            .stdout_has(&["More", "the herd `team` changed: `isolation`"]);
    }
}

#[test]
fn a_history_for_two_paths_is_a_usage_error() {
    Space::empty()
        .runi(&["diff", "old", "new", "--history", "transitive"])
        .exits(2)
        .stderr_has(&["`--history` only applies to git revisions"]);
}

#[test]
fn producers_are_judged_by_the_rows_that_they_send() {
    let contract =
        "Contract: Pair\n  a int64 @required\n  b int64 @required\n  c int64\n  @key(a)\n";
    let space = space();
    space.write("contracts/pair.contract", contract);
    let space = space.committed();

    for (from, to, rule, producer) in [
        ("@key(a)", "@key(a, b)", "K001", "compatible"),
        ("@key(a)", "@key(b)", "K001", "breaking"),
        (
            "  @key",
            "  d string @required @default(\"\")\n  @key",
            "F002",
            "breaking",
        ),
    ] {
        space.write("contracts/pair.contract", contract.replace(from, to));

        let diff = space.runi(&["diff", "--format", "json"]).json();

        let finding = &diff["items"][0]["findings"][0];
        assert_eq!(
            (&finding["rule"], &finding["producer"]),
            (&rule.into(), &producer.into()),
            "{to}"
        );
    }
}

#[test]
fn a_select_that_loses_a_column_says_so() {
    let step = (
        "  Then all",
        "  @do select id, name, 1 as more from rows\n  Then all",
    );
    let space = Space::rows_with("id,name\n1,a\n", &[step]).committed();
    space.replace("features/copy.dsl", ", 1 as more", "");

    space
        .runi(&["diff"])
        .stdout_has(&["the output loses `more`"]);
}
