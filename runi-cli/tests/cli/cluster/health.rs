//! Missing intervals and their root cause in a cluster, live counters, and the dashboard's actions.

use super::runs::endless;
use super::tokens::two_herds;
use super::usage::sum;
use super::{Cluster, SERVER};
use crate::health::{chain, day, eventually, write_day};
use crate::support::Space;
use serde_json::{Value, json};
use std::path::Path;

/// The status of each dataset, by its location.
fn statuses(cluster: &Cluster, root: &Path) -> Value {
    let datasets = cluster.json(root, &["cluster", "catalog"]);
    let entry = |it: &Value| {
        (
            it["location"].as_str().unwrap().to_owned(),
            it["status"].clone(),
        )
    };
    Value::Object(datasets.as_array().unwrap().iter().map(entry).collect())
}

#[test]
fn a_failed_day_stays_visible_until_the_dashboard_backfills_it() {
    let space = chain();
    let roles = "oncall = { members = [\"@bob\"], can = [\"run\"] }\nviewer = [\"@dan\"]";
    space.write(
        "herds/chain.herd",
        format!("name = \"chain\"\n[roles]\n{roles}\n"),
    );
    space.replace(
        "features/chain.dsl",
        "of the day\n",
        "of the day\n  @schedule(\"0 0 29 2 *\")\n",
    );

    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.run(root, &["apply", "--wait"]);
    cluster.add_account(root, "bob");
    cluster.add_account(root, "dan");
    for day in &[2, 1, 0].map(day) {
        cluster.run(
            root,
            &[
                "runs", "trigger", "load+", "--start", day, "--end", day, "--wait",
            ],
        );
    }

    let found = statuses(&cluster, root);
    let failed = day(1);
    let day = json!([{"first": failed, "last": failed}]);
    assert_eq!(
        (
            &found["out/load"]["health"],
            &found["out/load"]["missingIntervals"]
        ),
        (&json!("failed"), &day)
    );
    assert_eq!(
        (
            &found["out/daily"]["health"],
            &found["out/daily"]["missingIntervals"]
        ),
        (&json!("upstream"), &day)
    );
    assert!(
        cluster
            .text(root, &["runs", "ps"])
            .contains(&format!("missing: {failed}"))
    );

    let metrics = cluster.metrics();
    assert_eq!(sum(&metrics, &["runi_last_run_failed"]), 0.0);
    assert_eq!(sum(&metrics, &["runi_dataset_missing_intervals"]), 3.0);
    assert_eq!(
        sum(
            &metrics,
            &["runi_dataset_status", "root_cause=\"out/load\""]
        ),
        3.0
    );

    let page = format!(
        "dataset-{}.html",
        found["out/report.csv"]["rootCause"].as_str().unwrap()
    );
    let offered = cluster.page("bob", &page).1;
    assert!(
        offered.contains(&format!("name=\"start\" value=\"{failed}\""))
            && offered.contains("Given the file of the day")
    );
    assert!(!cluster.page("dan", &page).1.contains("<form"));
    assert!(offered.contains("last checked its storage"));
    assert!(found["out/load"]["observed"].is_string());

    write_day(&space, 1, 1, 1);
    let scenario = format!("back={page}&workspace=chain&environment=dev&scenario=load");
    let backfill = format!("action=start&{scenario}&start={failed}&end={failed}&downstream=on");
    check_who_may_submit(&cluster, &backfill);
    eventually("the backfill", || {
        let found = statuses(&cluster, root);
        found
            .as_object()?
            .values()
            .all(|it| it["health"] == "good")
            .then_some(())
    });
    assert_eq!(space.text("out/report.csv"), "days\n3\n");
    assert_eq!(
        sum(&cluster.metrics(), &["runi_dataset_missing_intervals"]),
        0.0
    );

    check_correction(&cluster, &space, &failed);

    assert_eq!(
        cluster.submit("bob", &format!("action=pause&{scenario}")).0,
        303
    );
    assert!(cluster.page("bob", &page).1.contains("Resume the schedule"));
    let audit = cluster.text(root, &["cluster", "audit"]);
    for action in [&format!("from {failed} to {failed}"), "paused load"] {
        assert!(
            audit
                .lines()
                .any(|line| line.contains("bob") && line.contains(action)),
            "{audit}"
        );
    }
}

#[test]
fn an_inspection_notices_deleted_outputs_between_runs() {
    let space = chain();
    let root = space.root();
    let mut cluster = Cluster::new();
    cluster.add("one", root, &[SERVER, &["--inspect-every", "1s"]].concat());
    cluster.text(root, &["apply", "--wait"]);
    cluster.text(root, &["runs", "trigger", "load+", "--wait"]);
    let runs = || cluster.json(root, &["runs", "--cluster"]);
    let runs_before = runs();

    let published = statuses(&cluster, root)["out/daily"]["observed"].clone();
    let intact = eventually("an inspection", || {
        let status = statuses(&cluster, root)["out/daily"].clone();
        (status["observed"] != published).then_some(status)
    });
    assert_eq!(intact["health"], "good", "{intact}");

    std::fs::remove_file(root.join("out/report.csv")).unwrap();
    eventually("the deleted file", || {
        (statuses(&cluster, root)["out/report.csv"]["health"] == "missing").then_some(())
    });

    std::fs::remove_dir_all(root.join("out/daily")).unwrap();
    let deleted = eventually("the deleted table", || {
        let status = statuses(&cluster, root)["out/daily"].clone();
        (status["health"] == "missing").then_some(status)
    });
    assert_eq!(
        deleted["missingIntervals"],
        json!([{"first": day(0), "last": day(0)}])
    );
    let listed = cluster.text(root, &["runs", "ps"]);
    assert!(listed.contains(&format!("missing: {}", day(0))), "{listed}");
    assert!(!root.join("out/daily").exists());
    assert_eq!(runs(), runs_before);

    cluster.text(root, &["runs", "trigger", "daily", "--adopt", "--wait"]);
    assert_eq!(statuses(&cluster, root)["out/daily"]["health"], "good");
}

#[test]
fn an_inspection_notices_a_modified_output_whose_input_has_changed_too() {
    let space = Space::empty();
    let root = space.root();
    space.write("Runi.toml", "[workspace]\nname = \"copy\"\n");
    space.write("contracts/row.contract", "Contract: Row\n  n  int64\n");
    space.write(
        "features/copy.dsl",
        "Feature: Copy\n\nScenario: copy\n  @source(type=csv, path=\"data/rows.csv\", contract=Row) as rows\n  \
         @sink(type=csv, path=\"out/rows.csv\")\n",
    );
    space.write("data/rows.csv", "n\n1\n");

    let mut cluster = Cluster::new();
    cluster.add("one", root, &[SERVER, &["--inspect-every", "1s"]].concat());
    cluster.text(root, &["apply", "--wait"]);
    cluster.text(root, &["runs", "trigger", "copy", "--wait"]);

    space.write("data/rows.csv", "n\n1\n2\n");
    space.write("out/rows.csv", "n\n7\n8\n9\n");
    let status = eventually("the modified file", || {
        let status = statuses(&cluster, root)["out/rows.csv"].clone();
        (status["health"] == "stale").then_some(status)
    });
    assert!(status.to_string().contains("was modified"), "{status}");
}

#[test]
fn a_local_run_of_undeployed_code_needs_force_and_makes_the_output_stale() {
    let space = Space::empty();
    let root = space.root();
    space.write("Runi.toml", "[workspace]\nname = \"copy\"\n\n[env.prod]\n");
    space.write("contracts/row.contract", "Contract: Row\n  n  int64\n");
    let write_query = |sql: &str| {
        let source = "@source(type=csv, path=\"data/rows.csv\", contract=Row) as rows";
        let sink = "@sink(type=csv, path=\"out/total.csv\")";
        let feature = format!("Feature: F\n\nScenario: total\n  {source}\n  @do {sql}\n  {sink}\n");
        space.write("features/total.dsl", feature);
    };
    write_query("select sum(n) as n from rows");
    space.write("data/rows.csv", "n\n1\n2\n");

    let mut cluster = Cluster::new();
    cluster.add("one", root, &[SERVER, &["--inspect-every", "1s"]].concat());
    cluster.text(root, &["apply", "--env", "prod", "--wait"]);
    cluster.text(
        root,
        &["runs", "trigger", "total", "--env", "prod", "--wait"],
    );
    space.runi(&["run", "--env", "prod"]).exits(0);

    write_query("select max(n) as n from rows");
    space
        .runi(&["run", "--env", "prod"])
        .exits(1)
        .stderr_has(&["E1304"]);
    // Another environment and another name lead to the same file.
    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["E1304", "`total` in `dev`"]);
    space.replace("features/total.dsl", "Scenario: total", "Scenario: highest");
    space
        .runi(&["run", "--env", "prod"])
        .exits(1)
        .stderr_has(&["E1304", "`highest` in `prod`"]);
    write_query("select max(n) as n from rows");
    assert_eq!(space.text("out/total.csv"), "n\n3\n");

    space.runi(&["run", "--env", "prod", "--force"]).exits(0);
    eventually("the undeployed code", || {
        let catalog = ["cluster", "catalog", "--env", "prod", "--format", "json"];
        let catalog = cluster.text(root, &catalog);
        catalog.contains("code that is not deployed").then_some(())
    });
}

/// A corrected `day` makes its readers stale until they have run.
fn check_correction(cluster: &Cluster, space: &Space, day: &str) {
    let root = space.root();
    write_day(space, 1, 2, 1);
    let range = ["--start", day, "--end", day, "--wait"];
    cluster.text(root, &[&["runs", "trigger", "load"], &range[..]].concat());
    let reason = format!("the inputs of {day} have changed");
    assert_eq!(statuses(cluster, root)["out/clean"]["reason"], reason);
    cluster.text(root, &[&["runs", "trigger", "clean+"], &range[..]].concat());
    assert_eq!(statuses(cluster, root)["out/report.csv"]["health"], "good");
}

fn check_who_may_submit(cluster: &Cluster, form: &str) {
    for origin in [None, Some("https://example.com"), Some("null")] {
        assert_eq!(
            cluster.submit_from(origin, "bob", form).0,
            403,
            "{origin:?}"
        );
    }

    let (status, page) = cluster.submit("dan", form);
    assert!(status == 403 && page.contains("start:runs"), "{page}");
    assert_eq!(
        cluster
            .submit("bob", &form.replace("&start=", "&start=x"))
            .0,
        400
    );
    assert_eq!(cluster.submit("bob", form).0, 303);
}

#[test]
fn an_active_run_has_live_counters_and_can_be_cancelled() {
    let space = endless();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply"]);
    cluster.add_admin(root, "ada");

    let metrics = eventually("live counters", || {
        let metrics = cluster.metrics();
        let has_rows = metrics.contains("runi_active_stage_rows")
            && sum(
                &metrics,
                &["runi_active_stage_rows", "stage=\"rows\"", "passed"],
            ) == 3000.0;
        has_rows.then_some(metrics)
    });
    assert_eq!(sum(&metrics, &["runi_active_read_rows"]), 3000.0);

    let run = cluster.json(root, &["runs", "ps"])[0]["lastRun"]["id"].clone();
    let (id, page) = (
        run.as_str().unwrap(),
        format!("run-{}.html", run.as_str().unwrap()),
    );
    let html = cluster.page("ada", &page).1;
    for part in [
        "<dt>Rows read</dt><dd>3,000",
        "Timeline",
        "Cancel the run",
        "the artifact",
    ] {
        assert!(html.contains(part), "{part}: {html}");
    }
    assert!(
        cluster
            .page("ada", "runs.html?state=running")
            .1
            .contains(id)
    );
    assert!(!cluster.page("ada", "runs.html?state=failed").1.contains(id));

    assert_eq!(
        cluster
            .submit("ada", &format!("action=cancel&id={id}&back={page}"))
            .0,
        303
    );
    eventually("the end of the run", || {
        cluster
            .page("ada", &page)
            .1
            .contains(">Retry<")
            .then_some(())
    });
    assert!(!cluster.metrics().contains("runi_active_read_rows"));
}

#[test]
fn a_pending_plan_shows_the_diff_of_visible_herds_and_can_be_approved() {
    let roles = "owner = { members = [\"@bob\"], can = [\"approve\"] }\nviewer = [\"@dan\"]\n[approvals]\nrequired = 1";
    let space = two_herds(roles);
    let alert = "Scenario: ours\n  @alert(on=failure, to=\"https://example.com/0LD\")\n";
    space.replace("features/all.dsl", "Scenario: ours\n", alert);
    let space = space.committed();
    let root = space.root();
    let cluster = Cluster::start(root);
    cluster.text(root, &["apply", "--wait"]);
    cluster.add_account(root, "bob");
    cluster.add_account(root, "dan");

    space.replace("features/all.dsl", "out/ours.csv", "out/new.csv");
    space.replace("features/all.dsl", "out/theirs.csv", "out/private.csv");
    space.replace("features/all.dsl", "0LD", "T0KEN");
    let id = super::approvals::id(&cluster.says(root, &["apply"], 1, "has 0 of 1"));

    let page = cluster.page("bob", "plans.html").1;
    let line = |tag: &str, path: &str| {
        page.split('<')
            .any(|it| it.starts_with(tag) && it.contains(path))
    };
    assert!(
        line("del ", "out/ours.csv") && line("ins ", "out/new.csv"),
        "{page}"
    );
    assert!(
        !page.contains("private") && !page.contains("theirs"),
        "{page}"
    );

    assert!(page.contains("redacted URL has changed") && !page.contains("T0KEN"));

    let form = format!("action=approve&id={id}&back=plans.html");
    assert_eq!(
        [
            cluster.submit("dan", &form).0,
            cluster.submit("bob", &form).0
        ],
        [403, 303]
    );
    cluster.text(root, &["apply"]);
}
