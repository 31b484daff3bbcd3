//! Two teams with separate repositories: who owns a dataset, who may read it, and where it is.

use super::{Cluster, SERVER, TIMEOUT, errors};
use crate::support::Space;
use std::path::Path;
use std::time::{Duration, Instant};
use tempfile::TempDir;

pub(super) const ROWS: &str = "id,note\n1,a\n2,b\n";

/// A scenario that copies CSV rows.
pub(super) fn copy(name: &str, from: &str, to: &str) -> String {
    format!(
        "Scenario: {name}\n  @source(type=csv, path=\"{from}\", contract=Row) as rows\n  \
         @sink(type=csv, path=\"{to}\", contract=Row)\n"
    )
}

fn follow(name: &str, from: &str, to: &str) -> String {
    copy(name, from, to).replace("  @sink", "  @schedule(after=inputs)\n  @sink")
}

/// A repository with one herd, which `@HERD-owner` controls.
pub(super) struct Team {
    pub space: Space,
    herd: &'static str,
}

impl Team {
    pub(super) fn new(workspace: &str, herd: &'static str, scenarios: &[String]) -> Self {
        let space = Space::empty();
        space.write(
            "Runi.toml",
            format!("[workspace]\nname = \"{workspace}\"\nversion = \"1.0.0\"\n\n[env.prod]\n"),
        );
        space.write(
            "contracts/row.contract",
            "Contract: Row\n  id    int64  @required\n  note  string\n",
        );

        let team = Self { space, herd };
        team.declare("");
        team.write(scenarios);
        team
    }

    pub(super) fn root(&self) -> &Path {
        self.space.root()
    }

    pub(super) fn owner(&self) -> String {
        format!("{}-owner", self.herd)
    }

    /// Writes the herd's file. `more` continues its `[roles]`.
    pub(super) fn declare(&self, more: &str) {
        let (herd, owner) = (self.herd, self.owner());
        self.space.write(
            "herds/own.herd",
            format!(
                "name = \"{herd}\"\n[roles]\nowner = {{ members = [\"@{owner}\"], can = [\"run\", \
                 \"approve\", \"secrets\"] }}\n{more}\n"
            ),
        );
    }

    pub(super) fn write(&self, scenarios: &[String]) {
        let tag = format!("\n@herd({})\n", self.herd);
        let text = format!("Feature: All\n{tag}{}", scenarios.join(&tag));
        self.space.write("features/all.dsl", text);
    }

    /// Sets locations for `prod`, where they can be absolute. Keys are like `sources.rows`.
    pub(super) fn relocate(&self, locations: &[(&str, &str)]) {
        let manifest = self.space.text("Runi.toml");
        let (start, _) = manifest.split_once("[env.prod]").unwrap();
        let table = |(key, path): &(&str, &str)| format!("[env.prod.{key}]\npath = \"{path}\"\n");
        let tables: String = locations.iter().map(table).collect();
        self.space
            .write("Runi.toml", format!("{start}[env.prod]\n{tables}"));
    }

    /// Runs a command for `prod` as the owner.
    fn expect(&self, cluster: &Cluster, arguments: &[&str], code: i32, part: &str) {
        let arguments = [arguments, &["--env", "prod"]].concat();
        cluster.expect(&self.owner(), self.root(), &arguments, code, part);
    }
}

pub(super) fn put(path: &Path, text: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, text).unwrap();
}

pub(super) fn wait_for_file(path: &Path, expected: &str) {
    let start = Instant::now();
    while std::fs::read_to_string(path).ok().as_deref() != Some(expected) {
        assert!(start.elapsed() < TIMEOUT, "{}", path.display());
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// `finance` writes `pay.csv` and `bonus.csv`, and `web` writes `visits.csv`.
struct TwoTeams {
    cluster: Cluster,
    data: TempDir,
    ledger: Team,
    site: Team,
}

impl TwoTeams {
    /// With `--data-root`, each team uses the same relative paths.
    fn isolated() -> Self {
        Self::start("--data-root", |_| String::new())
    }

    /// With `--data`, each team's paths start with its name.
    fn sharing_a_directory() -> Self {
        Self::start("--data", |herd| format!("{herd}/"))
    }

    fn start(option: &str, prefix: fn(&str) -> String) -> Self {
        let data = tempfile::tempdir().unwrap();
        let team = |workspace, herd, names: &[&str]| {
            put(&data.path().join(herd).join("in/rows.csv"), ROWS);
            let prefix = prefix(herd);
            let input = format!("{prefix}in/rows.csv");
            let scenario = |name: &&str| copy(name, &input, &format!("{prefix}out/{name}.csv"));
            Team::new(workspace, herd, &Vec::from_iter(names.iter().map(scenario)))
        };
        let ledger = team("ledger", "finance", &["pay", "bonus"]);
        let site = team("site", "web", &["visits"]);

        let mut cluster = Cluster::new();
        let arguments = [SERVER, &[option, data.path().to_str().unwrap()]].concat();
        cluster.add("one", data.path(), &arguments);
        cluster.limits_memory(data.path());
        for team in [&ledger, &site] {
            cluster.text(team.root(), &["apply", "--env", "prod", "--wait"]);
            cluster.add_account(team.root(), &team.owner());
        }

        Self {
            cluster,
            data,
            ledger,
            site,
        }
    }

    fn path(&self, relative: &str) -> String {
        self.data.path().join(relative).to_str().unwrap().to_owned()
    }

    fn grant(&self, readers: &str) {
        self.ledger.declare(&format!("[readers]\n{readers}"));
        self.ledger.expect(
            &self.cluster,
            &["apply", "--allow-breaking"],
            0,
            "herd finance",
        );
    }
}

#[test]
fn herds_do_not_reach_each_others_files_in_a_data_root() {
    let teams = TwoTeams::isolated();
    let TwoTeams { cluster, site, .. } = &teams;

    // The same relative path is another dataset.
    put(Path::new(&teams.path("web/in/rows.csv")), "id,note\n3,c\n");
    site.write(&[copy("visits", "in/rows.csv", "out/pay.csv")]);
    site.expect(cluster, &["apply", "--wait"], 0, "");
    wait_for_file(Path::new(&teams.path("finance/out/pay.csv")), ROWS);

    teams.grant("web = [\"out/pay.csv\"]");
    for (from, to, error) in [
        ("finance/out/bonus.csv", "web/a.csv", "can allow it with"),
        (
            "finance/in/rows.csv",
            "web/a.csv",
            "in the data directory of",
        ),
        ("finance/*/p*.csv", "web/a.csv", "in the data directory of"),
        ("web/in/rows.csv", "finance/out/pay.csv", "cannot write"),
        ("web/in/rows.csv", "finance/in/new.csv", "cannot write"),
        (
            "web/in/rows.csv",
            "hr/a.csv",
            "outside the data directories",
        ),
        ("finance/out[!a]bonus.csv", "web/a.csv", "can allow it with"),
    ] {
        let (from, to) = (teams.path(from), teams.path(to));
        site.relocate(&[("sources.rows", &from), ("sinks.row", &to)]);
        site.expect(cluster, &["apply"], 1, error);
    }

    site.write(&[copy("visits", "in/rows.csv", "out/copy.csv")]);
    site.relocate(&[("sources.rows", &teams.path("finance/out/pay.csv"))]);
    site.expect(cluster, &["apply", "--wait"], 0, "");
    wait_for_file(Path::new(&teams.path("web/out/copy.csv")), ROWS);
}

#[test]
fn a_dataset_has_one_writer_and_its_readers_need_a_grant() {
    let teams = TwoTeams::sharing_a_directory();
    let TwoTeams {
        cluster,
        site,
        ledger,
        ..
    } = &teams;

    for (from, to, error) in [
        (
            "finance/out/pay.csv",
            "web/a.csv",
            "`web = [\"finance/out/pay.csv\"]`",
        ),
        ("*/out/p*.csv", "web/a.csv", "belongs to the herd `finance`"),
        (
            "finance/./out",
            "web/a.csv",
            "belongs to the herd `finance`",
        ),
        ("web/in/rows.csv", "finance/out/pay.csv", "cannot write"),
        ("web/in/rows.csv", "finance/in/rows.csv", "already reads"),
        (
            "web/in/rows.csv",
            "finance/out/_runi/pay.csv.state",
            "holds the state",
        ),
    ] {
        site.write(&[copy("visits", from, to)]);
        site.expect(cluster, &["apply"], 1, error);
    }
    cluster.expect(
        "finance-owner",
        ledger.root(),
        &["cluster", "audit", "--herd", "finance"],
        0,
        "web-owner",
    );

    teams.grant("web = [\"finance/out/pay.csv\"]");
    site.write(&[copy("visits", "finance/out/pay.csv", "web/copy.csv")]);
    site.expect(cluster, &["apply", "--wait"], 0, "");
    wait_for_file(Path::new(&teams.path("web/copy.csv")), ROWS);

    // A revocation applies to what is already deployed, and a rollback does not undo it.
    ledger.declare("");
    ledger.expect(
        cluster,
        &["apply", "--allow-breaking"],
        0,
        "its read grant is removed",
    );
    site.expect(
        cluster,
        &["runs", "trigger", "--wait"],
        1,
        "ask its owners for a grant",
    );
    ledger.expect(cluster, &["cluster", "rollback"], 0, "stays revoked");
    site.expect(
        cluster,
        &["runs", "trigger", "--wait"],
        1,
        "ask its owners for a grant",
    );

    ledger.expect(
        cluster,
        &["cluster", "auth", "restore", "web", "finance"],
        0,
        "",
    );
    site.expect(cluster, &["runs", "trigger", "--wait"], 0, "");
}

#[test]
fn an_override_cannot_redirect_a_run_to_a_foreign_dataset() {
    let teams = TwoTeams::sharing_a_directory();
    let TwoTeams { cluster, site, .. } = &teams;
    let variables = "[vars]\nfrom = \"web/in/rows\"\nto = \"web/copy\"\n\n[env.prod]";
    site.space.replace("Runi.toml", "[env.prod]", variables);
    site.write(&[copy("visits", "${from}.csv", "${to}.csv")]);
    site.expect(cluster, &["apply", "--wait"], 0, "");

    for (name, error) in [("from", "cannot read"), ("to", "cannot write")] {
        let until = (chrono::Utc::now() + chrono::Duration::hours(1)).to_rfc3339();
        let set = [
            "cluster",
            "config",
            "set",
            name,
            "finance/out/pay",
            "--until",
            &until,
        ];
        site.expect(cluster, &set, 0, "");
        site.expect(cluster, &["runs", "trigger", "--wait"], 1, error);
        site.expect(cluster, &["cluster", "config", "unset", name], 0, "");
    }
}

#[test]
fn another_environment_is_another_owner() {
    let teams = TwoTeams::isolated();
    let TwoTeams {
        cluster, ledger, ..
    } = &teams;
    let rejected = cluster.run(ledger.root(), &["apply"]);
    assert!(super::errors(&rejected).contains("with `outputs` in `[env.dev]`"));

    let manifest = "[env.dev]\noutputs = \"dev\"\n\n[env.prod]";
    ledger.space.replace("Runi.toml", "[env.prod]", manifest);
    cluster.text(ledger.root(), &["apply", "--wait"]);
    wait_for_file(Path::new(&teams.path("finance/dev/out/pay.csv")), ROWS);

    // The grant must be deployed to the environment of the dataset.
    ledger.write(&[copy("peek", "out/pay.csv", "out/peek.csv")]);
    ledger.declare("[readers]\n\"finance@dev\" = [\"*\"]");
    let rejected = cluster.run(ledger.root(), &["apply"]);
    assert!(super::errors(&rejected).contains("belongs to the herd `finance` in `prod`"));
}

#[test]
fn an_alert_or_a_fallback_does_not_open_the_files_of_another_environment() {
    let teams = TwoTeams::isolated();
    let TwoTeams {
        cluster, ledger, ..
    } = &teams;
    let (root, daily) = (ledger.root(), "daily/${start}.csv");
    let pay = copy("pay", "in/rows.csv", daily).replace("  @sink", "  @interval(day)\n  @sink");
    ledger.write(std::slice::from_ref(&pay));
    cluster.text(root, &["apply", "--env", "prod", "--remove", "--wait"]);

    // The sink of `pay` makes the source look like the environment's own copy.
    let manifest = "[env.dev]\noutputs = \"dev\"\n\n[env.prod]";
    ledger.space.replace("Runi.toml", "[env.prod]", manifest);
    let alert = |target: &str| {
        format!(
            "  @alert(on=failure, to=\"{target}\")
"
        )
    };
    let peek = copy("peek", "daily/2*.csv", "out/peek.csv");
    ledger.write(&[pay, peek + &alert("daily/a.jsonl")]);
    cluster.rejects(root, &["apply", "--wait"], "cannot read");

    ledger.write(&[copy("peek", "missing.csv", "out/peek.csv") + &alert("in/rows.csv")]);
    cluster.rejects(root, &["apply", "--remove", "--wait"], "cannot write");
    wait_for_file(Path::new(&teams.path("finance/in/rows.csv")), ROWS);
}

#[test]
fn a_run_reads_the_outputs_of_its_base_only_with_a_grant() {
    let teams = TwoTeams::isolated();
    let TwoTeams {
        cluster, ledger, ..
    } = &teams;
    let root = ledger.root();
    let manifest =
        "[env.dev]\nbase = \"prod\"\noutputs = \"dev\"\n\n[env.prod]\noutputs = \"prod\"";
    ledger.space.replace("Runi.toml", "[env.prod]", manifest);

    let pay = copy("pay", "in/rows.csv", "new/pay.csv");
    ledger.write(&[pay, copy("peek", "new/pay.csv", "new/peek.csv")]);
    cluster.text(root, &["apply", "--env", "prod", "--remove", "--wait"]);

    // Without its input, `dev` cannot build its own copy.
    std::fs::remove_file(teams.path("finance/in/rows.csv")).unwrap();
    cluster.rejects(root, &["apply"], "belongs to the herd `finance` in `prod`");

    teams.grant("\"finance@dev\" = [\"*\"]");
    cluster.rejects(root, &["apply", "--wait"], "in/rows.csv");
    cluster.text(root, &["runs", "trigger", "peek", "--wait"]);
    wait_for_file(Path::new(&teams.path("finance/dev/new/peek.csv")), ROWS);
}

#[test]
fn a_revoked_grant_stops_a_stream() {
    let teams = TwoTeams::sharing_a_directory();
    let TwoTeams {
        cluster,
        site,
        ledger,
        ..
    } = &teams;
    teams.grant("web = [\"*\"]");

    let stream = copy("visits", "finance/out/p*.csv", "web/all")
        .replace("@source(", "@source(stream=true, ")
        .replace("@sink(type=csv", "@sink(mode=append, type=delta");
    site.write(&[stream]);
    site.expect(cluster, &["apply", "--wait"], 0, "");

    ledger.declare("");
    ledger.expect(cluster, &["apply", "--allow-breaking"], 0, "");
    cluster.wait_for(site.root(), &["runs", "ps"], |text| {
        text.contains("waiting, because it reads")
    });
}

#[test]
fn a_publish_triggers_another_repository_and_a_plan_names_what_it_breaks_there() {
    let teams = TwoTeams::isolated();
    let TwoTeams {
        cluster,
        site,
        ledger,
        ..
    } = &teams;
    let (pay, report) = (
        teams.path("finance/out/pay.csv"),
        teams.path("web/out/report.csv"),
    );

    site.write(&[follow("report", "in/rows.csv", "out/report.csv")]);
    site.expect(
        cluster,
        &["apply", "--remove", "--wait"],
        0,
        "no scenario in the cluster writes",
    );

    teams.grant("web = [\"out\"]");
    site.relocate(&[("sources.rows", &pay)]);
    site.declare("[readers]\nfinance = [\"*\"]");
    site.expect(cluster, &["apply", "--wait"], 0, "");

    for rows in ["id,note\n7,x\n", "id,note\n8,y\n"] {
        put(Path::new(&teams.path("finance/in/rows.csv")), rows);
        ledger.expect(
            cluster,
            &["runs", "trigger", "bonus", "pay", "--wait"],
            0,
            "",
        );
        wait_for_file(Path::new(&report), rows);
    }
    let runs = [
        "runs",
        "--cluster",
        "report",
        "--env",
        "prod",
        "--format",
        "json",
    ];
    let runs: Vec<serde_json::Value> =
        serde_json::from_str(&cluster.text(site.root(), &runs)).unwrap();
    let scheduled = runs.iter().filter(|run| run["startedBy"] == "its schedule");
    assert_eq!(scheduled.count(), 2);

    let contract = "contracts/row.contract";
    for (old, new, reason) in [
        (
            "  note  string\n",
            "",
            "the column `note` is no longer written",
        ),
        (
            "int64 ",
            "string",
            "`id` is now `string`, but `Row` expects `int64`",
        ),
        ("@required", "", "`id` can now be null"),
    ] {
        let original = ledger.space.text(contract);
        ledger.space.replace(contract, old, new);
        ledger.expect(cluster, &["plan"], 0, reason);
        ledger.expect(cluster, &["plan"], 0, "breaks `report` of `site` in `prod`");
        ledger.expect(cluster, &["apply"], 1, "--allow-breaking");
        ledger.space.write(contract, original);
    }

    ledger
        .space
        .replace(contract, "string\n", "string\n  more  string\n");
    let plan = cluster.text(ledger.root(), &["plan", "--env", "prod"]);
    assert!(plan.contains("~ pay") && !plan.contains("breaks"), "{plan}");

    ledger.write(&[copy("bonus", "in/rows.csv", "out/bonus.csv")]);
    ledger.expect(cluster, &["plan"], 0, "it is no longer written");
    ledger.write(&[follow("pay", "in/rows.csv", "out/pay.csv")]);
    ledger.relocate(&[("sources.rows", &report)]);
    ledger.expect(cluster, &["plan"], 1, "would trigger each other forever");
}

#[test]
fn runs_wait_for_the_disk_that_has_their_datasets() {
    let load = "Scenario: load\n  @source(type=csv, path=\"in/${start}.csv\", contract=Row) as rows\n  \
                @interval(day)\n  @sink(type=delta, path=\"out/all\", contract=Row, mode=append)\n";
    let export = copy("export", "out/all", "out/all.csv").replacen("type=csv", "type=delta", 1);
    let ledger = Team::new("ledger", "finance", &[load.to_owned(), export]);
    let root = ledger.root();

    let disks = [(); 2].map(|()| tempfile::tempdir().unwrap());
    for (disk, day) in disks.iter().flat_map(|disk| [(disk, 1), (disk, 2)]) {
        let file = disk.path().join(format!("finance/in/2025-01-0{day}.csv"));
        put(&file, &format!("id,note\n{day},a\n"));
    }
    let [first, second] = disks.each_ref().map(|disk| disk.path().to_str().unwrap());

    let mut cluster = Cluster::new();
    cluster.add("one", root, &[SERVER, &["--data-root", first]].concat());
    cluster.run(root, &["apply", "--wait"]);
    let trigger = |day| ["runs", "trigger", "load+", "--start", day, "--end", day];
    cluster.text(root, &[&trigger("2025-01-01")[..], &["--wait"]].concat());

    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    let agent = [
        "cluster",
        "agent",
        "--join",
        token.trim(),
        "--data-root",
        second,
    ];
    cluster.add("two", root, &agent);
    cluster.text(root, &["cluster", "drain", "one", "--wait"]);
    cluster.text(root, &trigger("2025-01-02"));
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains(&format!("`{first}/finance` on `one`"))
    });

    let copied = std::process::Command::new("cp")
        .args(["-a", &format!("{first}/."), second])
        .status();
    assert!(copied.unwrap().success());

    let export = disks[1].path().join("finance/out/all.csv");
    let start = Instant::now();
    while std::fs::read_to_string(&export).unwrap().lines().count() < 3 {
        assert!(
            start.elapsed() < TIMEOUT,
            "{}",
            cluster.text(root, &["runs", "ps"])
        );
        std::thread::sleep(Duration::from_millis(50));
    }
}

/// `finance` has loaded one day on the data root of the agent `old`. The agent `new` has another disk.
fn cluster_with_two_disks(ledger: &Team, old: &Path, new: &Path) -> Cluster {
    let root = ledger.root();
    let mut cluster = Cluster::start(root);
    cluster.text(root, &["cluster", "drain", "one"]);

    let token = cluster.text(root, &["cluster", "join-token", "--agent"]);
    let agent = ["cluster", "agent", "--join", token.trim()];
    let data_root = ["--data-root", old.to_str().unwrap()];
    put(&old.join("finance/in/rows.csv"), ROWS);
    cluster.add("old", root, &[&agent[..], &data_root].concat());
    cluster.text(root, &["apply", "--wait"]);

    let dedicated = format!("finance={}", new.display());
    put(&new.join("in/rows.csv"), "id,note\n3,c\n");
    cluster.add("new", root, &[&agent[..], &["--data", &dedicated]].concat());
    cluster.text(root, &["cluster", "drain", "old", "--wait"]);
    cluster.text(root, &["runs", "trigger", "pay"]);
    cluster.wait_for(root, &["runs", "ps"], |text| {
        text.contains("runi cluster storage forget")
    });
    cluster
}

#[test]
fn a_herd_can_be_moved_out_of_a_data_root() {
    let ledger = Team::new(
        "ledger",
        "finance",
        &[copy("pay", "in/rows.csv", "out/pay.csv")],
    );
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let cluster = cluster_with_two_disks(&ledger, old.path(), new.path());

    for name in ["out", ".runi"] {
        let target = new.path().join(name);
        let _ = std::fs::remove_dir_all(&target);
        std::fs::rename(old.path().join("finance").join(name), target).unwrap();
    }

    wait_for_file(&new.path().join("out/pay.csv"), "id,note\n3,c\n");
    let listed = cluster.text(ledger.root(), &["cluster", "storage", "list"]);
    assert!(
        listed.contains("finance") && listed.contains("new"),
        "{listed}"
    );
}

#[test]
fn a_table_that_a_move_leaves_behind_does_not_start_empty() {
    let append = copy("pay", "in/rows.csv", "out/pay").replace(
        "type=csv, path=\"out",
        "type=delta, mode=append, path=\"out",
    );
    let ledger = Team::new("ledger", "finance", &[append]);
    let root = ledger.root();
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let cluster = cluster_with_two_disks(&ledger, old.path(), new.path());
    let move_over = |name: &str| {
        let target = new.path().join(name);
        let _ = std::fs::remove_dir_all(&target);
        std::fs::rename(old.path().join("finance").join(name), target).unwrap();
    };
    let has_version = |version: u8| {
        let commit = format!("out/pay/_delta_log/{version:020}.json");
        new.path().join(commit).exists()
    };
    let trigger = ["runs", "trigger", "pay", "--wait"];

    move_over(".runi");
    let refused = errors(&cluster.run(root, &trigger));
    assert!(refused.contains("`out/pay` is missing"), "{refused}");
    assert!(!has_version(0));

    move_over("out");
    cluster.text(root, &trigger);
    assert!(has_version(1));

    std::fs::remove_dir_all(new.path().join("out")).unwrap();
    assert!(!cluster.run(root, &trigger).status.success());
    cluster.text(root, &[&trigger[..], &["--adopt"]].concat());
    assert!(has_version(0));
}

#[test]
fn a_broken_consumer_does_not_run_until_it_accepts_the_changes() {
    let teams = TwoTeams::isolated();
    let (cluster, ledger, site) = (&teams.cluster, &teams.ledger, &teams.site);
    let release = |old: &str, new: &str| {
        ledger.space.replace("contracts/row.contract", old, new);
        ledger.expect(cluster, &["apply", "--allow-breaking", "--wait"], 0, "");
    };
    let trigger = ["runs", "trigger", "report", "--wait"];
    let report = teams.path("web/out/report.csv");

    release("@required", "@required @unit(s)");
    teams.grant("web = [\"out\"]");
    site.write(&[follow("report", "in/rows.csv", "out/report.csv")]);
    site.relocate(&[("sources.rows", &teams.path("finance/out/pay.csv"))]);
    site.expect(cluster, &["apply", "--remove", "--wait"], 0, "");

    let rows = "id,note\n7000,x\n";
    put(Path::new(&teams.path("finance/in/rows.csv")), rows);
    release("@unit(s)", "@unit(ms)");
    cluster.wait_for(site.root(), &["runs", "ps"], |it| it.contains("now in ms"));

    // Neither a rollback, nor a new version of the consumer, nor another flag ends it.
    release("@unit(ms)", "@unit(s)");
    site.space
        .replace("contracts/row.contract", "string", "string @length(max=9)");
    site.expect(cluster, &["apply", "--wait"], 1, "now in ms");
    let adopt = [&trigger[..], &["--adopt"]].concat();
    site.expect(cluster, &adopt, 1, "report --accept-changes --env prod");
    assert_eq!(std::fs::read_to_string(&report).unwrap(), ROWS);

    let accept = [&trigger[..], &["--accept-changes"]].concat();
    site.expect(cluster, &accept, 0, "");
    wait_for_file(Path::new(&report), rows);
    site.expect(cluster, &trigger, 0, "");
}

#[test]
fn only_an_administrator_can_forget_a_directory_and_only_if_it_is_lost() {
    let ledger = Team::new(
        "ledger",
        "finance",
        &[copy("pay", "in/rows.csv", "out/pay.csv")],
    );
    let root = ledger.root();
    let [old, new] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let mut cluster = cluster_with_two_disks(&ledger, old.path(), new.path());
    cluster.add_account(root, "finance-owner");

    let list = ["cluster", "storage", "list", "--format", "json"];
    let listed: serde_json::Value = serde_json::from_str(&cluster.text(root, &list)).unwrap();
    assert_eq!(listed[0]["agents"], serde_json::json!(["old"]));
    let (data_root, _) = listed[0]["id"].as_str().unwrap().split_once('.').unwrap();
    let forget = ["cluster", "storage", "forget", data_root, "--yes"];

    let refused = errors(&cluster.run(root, &forget));
    assert!(refused.contains("is not lost"), "{refused}");

    cluster.kill("old");
    cluster.wait_for(root, &list[..3], |text| text.contains("none (was on old)"));
    let (code, denied) = cluster.run_as("finance-owner", root, &forget);
    assert!(code != 0 && denied.contains("administrator"), "{denied}");
    assert_eq!(cluster.run(root, &forget[..4]).status.code(), Some(2));
    assert!(cluster.text(root, &list).contains(data_root));
    assert!(!new.path().join("out").exists());

    cluster.text(root, &forget);
    wait_for_file(&new.path().join("out/pay.csv"), "id,note\n3,c\n");
    assert!(!cluster.text(root, &list).contains(data_root));
    let audit = cluster.text(root, &["cluster", "audit"]);
    assert!(audit.contains(&format!("{data_root} lost")), "{audit}");
}

#[test]
fn a_publish_without_a_grant_reaches_the_consumer_when_the_grant_is_restored() {
    let teams = TwoTeams::isolated();
    let (cluster, ledger, site) = (&teams.cluster, &teams.ledger, &teams.site);

    teams.grant("web = [\"out\"]");
    site.write(&[follow("report", "in/rows.csv", "out/report.csv")]);
    site.relocate(&[("sources.rows", &teams.path("finance/out/pay.csv"))]);
    site.expect(cluster, &["apply", "--remove", "--wait"], 0, "");

    teams.grant("");
    let rows = "id,note\n7,x\n";
    put(Path::new(&teams.path("finance/in/rows.csv")), rows);
    ledger.expect(cluster, &["runs", "trigger", "pay", "--wait"], 0, "");
    cluster.wait_for(site.root(), &["runs", "ps"], |text| text.contains("grant"));

    teams.grant("web = [\"out\"]");
    let restore = [
        "cluster", "auth", "restore", "web", "finance", "--env", "prod",
    ];
    cluster.text(ledger.root(), &restore);
    wait_for_file(Path::new(&teams.path("web/out/report.csv")), rows);
}

#[test]
fn a_saved_plan_is_stale_if_it_breaks_a_new_consumer() {
    let teams = TwoTeams::isolated();
    let (cluster, ledger, site) = (&teams.cluster, &teams.ledger, &teams.site);
    teams.grant("web = [\"out\"]");
    ledger
        .space
        .replace("contracts/row.contract", "@required", "");
    ledger.expect(cluster, &["plan", "--out", "saved"], 0, "");

    site.relocate(&[("sources.rows", &teams.path("finance/out/pay.csv"))]);
    site.expect(cluster, &["apply", "--wait"], 0, "");

    let (owner, apply) = (ledger.owner(), ["apply", "saved"]);
    cluster.expect(&owner, ledger.root(), &apply, 1, "create a new plan");
}

/// The producer's fields and format, the consumer's fields, an edit of the producer (old and new text),
/// and the reason that a plan gives. Without a reason, the edit is safe.
#[rustfmt::skip]
const CONSUMER_CASES: &[[&str; 6]] = &[
    ["a int64", "type=csv", "a int64", "csv,", "csv, nulls=\"NA\",", "`nulls`"],
    ["a int64", "type=csv", "a int64", "type=csv", "type=parquet", "`type`"],
    ["a int64;b int64", "type=csv, header=false", "a int64;b int64", "a int64\n  b", "b int64\n  a", "by position"],
    ["a int64;b int64", "type=csv", "a int64;b int64", "a int64\n  b", "b int64\n  a", ""],
    ["a int64;b int64", "type=csv", "a int64;b int64;@drift(reordered=fail)", "a int64\n  b", "b int64\n  a", "column order"],
    ["a int32", "type=csv", "a string", "int32", "int64", ""],
    ["a int32", "type=parquet", "a int32", "int32", "int64", "is now `int64`"],
    ["a string @required", "type=csv", "a date @required", " @required", "", "can now be null"],
    ["a int64 @required", "type=csv", "a int64;@key(a)", " @required", "", "can now be null"],
    ["a int64 @range(min=0)", "type=csv", "a int64 @range(min=0)", "min=0", "min=-1", "`@range`"],
    ["a int64 @range(min=0)", "type=csv", "a int64 @range(min=5)", "min=0", "min=3", ""],
    ["a string @length(max=20)", "type=csv", "a string @length(max=20)", "20", "100", "`@length`"],
    ["a string @length(max=20)", "type=csv", "a string", "20", "100", ""],
    ["a string @format(uuid)", "type=csv", "a string @format(uuid)", " @format(uuid)", "", "`@format`"],
    ["a int64;@rule \"even\": a % 2 = 0", "type=csv", "a int64;@rule \"even\": a % 2 = 0", "% 2", "% 3", "\"even\""],
    ["a enum(x, y)", "type=parquet", "a enum(x, y)", "y)", "y, z)", "can now be `z`"],
    ["a int64;b int64;@key(a)", "type=csv", "a int64;@key(a)", "key(a)", "key(a, b)", "no longer unique"],
    ["a int64", "type=delta", "a int64", "delta,", "delta, mode=append,", "all loads"],
    ["a string", "type=csv", "a string", "string", "string @mask(redact)", "mask"],
    ["a int64 @unit(s)", "type=csv", "a int64", "(s)", "(ms)", "now in ms"],
    ["a struct<x: int64, y: int64>", "type=parquet", "a struct<x: int64, y: int64>", "x: int64, y: int64", "y: int64, z: int64, x: int64", ""],
    ["a struct<x: int64, y: int64>", "type=parquet", "a struct<x: int64, y: int64>", ", y: int64", "", "`a.y`"],
    ["a struct<x: int64>", "type=parquet", "a struct<x: int64>;@drift(extra=fail)", "int64>", "int64, y: int64>", "new field `a.y`"],
    ["b int64", "type=csv", "b int64;@renamed_from(a, to=b, until=2020-01-01)", "b int", "a int", "no longer written"],
    ["b int64", "type=csv", "b int64;@renamed_from(a, to=b, until=2999-01-01)", "b int", "a int", ""],
];

#[test]
fn a_plan_reports_each_guarantee_that_a_consumer_loses() {
    let data = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::new();
    let data_root = ["--data-root", data.path().to_str().unwrap()];
    cluster.add("one", data.path(), &[SERVER, &data_root].concat());
    cluster.text(data.path(), &["cluster", "drain", "one"]);

    let (ledger, site) = (
        Team::new("ledger", "finance", &[]),
        Team::new("site", "web", &[]),
    );
    ledger.declare("[readers]\nweb = [\"*\"]");
    let contract =
        |name: &str, fields: &str| format!("Contract: {name}\n  {}\n", fields.replace(';', "\n  "));

    let (mut before, mut after, mut readers, mut inputs) = (vec![], vec![], vec![], vec![]);
    for (number, [fields, options, read, old, new, _]) in CONSUMER_CASES.iter().enumerate() {
        let name = format!("C{number}");
        let sink = format!("  @sink({options}, path=\"out/d{number}\", contract={name})\n");
        let scenario = format!(
            "Scenario: p{number}\n  @source(type=json, path=\"in\", contract={name}) as rows\n"
        );
        before.push((contract(&name, fields), format!("{scenario}{sink}")));
        after.push((
            contract(&name, fields).replace(old, new),
            format!("{scenario}{}", sink.replace(old, new)),
        ));

        let scenario = format!(
            "Scenario: r{number}\n  @source({options}, path=\"in\", contract={name}) as s{number}\n  \
             @sink(type=json, path=\"out/r{number}.jsonl\")\n"
        );
        readers.push((contract(&name, read), scenario));
        let path = data.path().join(format!("finance/out/d{number}"));
        inputs.push((format!("sources.s{number}"), path.display().to_string()));
    }

    let run = |team: &Team, cases: Vec<(String, String)>, command| {
        let (contracts, scenarios): (Vec<String>, Vec<String>) = cases.into_iter().unzip();
        team.space
            .write("contracts/row.contract", contracts.join("\n"));
        team.write(&scenarios);
        cluster.text(team.root(), &[command, "--env", "prod"])
    };
    run(&ledger, before, "apply");
    site.relocate(&Vec::from_iter(
        inputs.iter().map(|(key, path)| (&**key, &**path)),
    ));
    run(&site, readers, "apply");
    let plan = run(&ledger, after, "plan");

    for (number, [.., reason]) in CONSUMER_CASES.iter().enumerate() {
        let prefix = format!("x breaks `r{number}`");
        let lines: Vec<&str> = plan.lines().filter(|it| it.starts_with(&prefix)).collect();
        let is_right = match lines[..] {
            [] => reason.is_empty(),
            [line] => !reason.is_empty() && line.contains(reason),
            _ => false,
        };
        assert!(is_right, "{:?}: {lines:#?}", CONSUMER_CASES[number]);
    }
}

#[test]
fn a_pattern_in_another_herd_neither_blocks_nor_follows_a_private_dataset() {
    let teams = TwoTeams::isolated();
    let (cluster, ledger, site) = (&teams.cluster, &teams.ledger, &teams.site);
    site.write(&[follow("visits", "in/rows.csv", "out/visits.csv")]);
    site.relocate(&[("sources.rows", &teams.path("*/merger*.csv"))]);
    site.expect(cluster, &["apply"], 0, "");

    ledger.write(&[copy("merger", "in/rows.csv", "merger.csv")]);
    ledger.expect(cluster, &["apply", "--remove", "--wait"], 0, "");
    ledger.expect(cluster, &["runs", "trigger", "--force", "--wait"], 0, "");

    let runs = ["runs", "--cluster", "--env", "prod", "--format", "json"];
    assert!(!cluster.text(site.root(), &runs).contains("its schedule"));
}

#[test]
fn an_agent_cannot_claim_the_directory_of_a_herd_that_it_is_not_trusted_with() {
    let mut teams = TwoTeams::isolated();
    let root = teams.ledger.root();
    let list = ["cluster", "storage", "list"];
    let listed = teams.cluster.text(root, &list);
    let id = listed
        .split_whitespace()
        .find(|it| it.ends_with(".finance"));

    let fake = tempfile::tempdir().unwrap();
    put(&fake.path().join(".runi/directories").join(id.unwrap()), "");
    let token = ["cluster", "join-token", "--agent", "--herd", "web"];
    let token = teams.cluster.text(root, &token);
    let agent = ["cluster", "agent", "--join", token.trim(), "--data"];
    let agent = [&agent[..], &[fake.path().to_str().unwrap()]].concat();
    teams.cluster.add("rogue", root, &agent);
    teams
        .cluster
        .wait_for(root, &["cluster", "status"], |text| text.contains("rogue"));

    assert_eq!(teams.cluster.text(root, &list), listed);
}
