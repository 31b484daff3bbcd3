//! A new process uses the results of an earlier one, unless they are outdated.

use crate::support::{codes, contract, copy, engine};
use runi_lang::workspace::{CheckReport, Workspace};
use std::cell::Cell;
use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

/// Writes files with modification times in the past, as in a checkout.
fn write(root: &Path, files: &[(&str, &str)]) {
    for (at, (path, text)) in files.iter().enumerate() {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        let file = fs::File::options().write(true).open(&path).unwrap();
        file.set_modified(SystemTime::now() - Duration::from_secs(60 + at as u64))
            .unwrap();
    }
}

fn small(root: &Path) {
    let feature = copy("Copy trades", "Trade", "data/trades.csv", "out/trades.csv");
    let other = copy("Copy more", "Trade", "data/mroe.csv", "out/more.csv");
    write(
        root,
        &[
            ("Runi.toml", "[env.dev]\n[env.prod]\n"),
            ("contracts/trade.contract", &contract("Trade", "id")),
            ("features/a.dsl", &feature),
            ("features/b.dsl", &other),
            ("data/trades.csv", "id\n1\n"),
            ("data/more.csv", "id\n1\n"),
        ],
    );
}

/// Checks with a new workspace, like a new process. Also returns whether the engine was created.
fn check(root: &Path) -> (CheckReport, bool) {
    let made = Cell::new(false);
    let report = Workspace::open(root, None).unwrap().check(|| {
        made.set(true);
        engine()
    });
    (report.unwrap(), made.get())
}

fn ran(report: &CheckReport) -> (usize, usize, usize) {
    (
        report.stats.parsed,
        report.stats.summarised,
        report.stats.checked,
    )
}

#[test]
fn an_unchanged_workspace_is_not_checked_again() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    let (cold, made) = check(dir.path());
    assert_eq!((ran(&cold), made), ((3, 3, 3), true));
    assert_eq!(codes(&cold), ["features/b.dsl:E0608"]);
    let (warm, made) = check(dir.path());
    assert_eq!((ran(&warm), warm.stats.cached, made), ((0, 0, 0), 3, false));
    assert_eq!(warm.diagnostics, cold.diagnostics);
    assert_eq!(warm.promises, cold.promises);
}

#[test]
fn reusable_steps_are_cached_too() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    write(
        dir.path(),
        &[(
            "features/c.dsl",
            "Feature: Steps\n\nStep: Twice needs id int64 gives twice int64\n  @do twice = id * 2\n",
        )],
    );
    let (cold, _) = check(dir.path());
    assert_eq!(codes(&cold), ["features/b.dsl:E0608"]);
    let (warm, made) = check(dir.path());
    assert_eq!((warm.stats.cached, made), (4, false));
}

#[test]
fn only_the_file_of_an_edited_body_is_checked() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    check(dir.path());
    write(
        dir.path(),
        &[(
            "features/b.dsl",
            &copy("Copy more", "Trade", "data/more.csv", "out/more.csv"),
        )],
    );
    let (report, _) = check(dir.path());
    assert_eq!((ran(&report), codes(&report)), ((1, 1, 1), vec![]));
    assert_eq!(ran(&check(dir.path()).0), (0, 0, 0));
}

#[test]
fn a_changed_contract_affects_its_users() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    check(dir.path());
    write(
        dir.path(),
        &[("contracts/trade.contract", &contract("Renamed", "id"))],
    );
    let (report, _) = check(dir.path());
    assert_eq!(report.stats.checked, 3);
    assert!(
        codes(&report)
            .iter()
            .any(|code| code == "features/a.dsl:E0101"),
        "{:?}",
        codes(&report)
    );
}

#[test]
fn a_removed_data_file_is_reported_without_a_new_check() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    check(dir.path());
    fs::remove_file(dir.path().join("data/trades.csv")).unwrap();
    let (report, made) = check(dir.path());
    assert_eq!(
        (codes(&report), made),
        (
            vec![
                "features/a.dsl:E0608".to_owned(),
                "features/b.dsl:E0608".to_owned()
            ],
            false
        )
    );
}

#[test]
fn each_environment_has_its_own_cache() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    check(dir.path());
    let prod = |root: &Path| {
        Workspace::open(root, Some("prod"))
            .unwrap()
            .check(engine)
            .unwrap()
    };
    assert_eq!(ran(&prod(dir.path())), (3, 3, 3));
    assert_eq!(ran(&prod(dir.path())), (0, 0, 0));
    assert_eq!(ran(&check(dir.path()).0), (0, 0, 0));
    write(
        dir.path(),
        &[("Runi.toml", "[env.dev]\n[env.prod.vars]\nregion = \"eu\"\n")],
    );
    assert_eq!(
        ran(&check(dir.path()).0),
        (0, 0, 0),
        "another environment changed"
    );
    assert_eq!(prod(dir.path()).stats.checked, 3, "this one changed");
}

#[test]
fn a_damaged_cache_is_ignored_and_replaced() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    let (cold, _) = check(dir.path());
    let cache = dir.path().join(".runi/cache/check-v1.bin");
    let good = fs::read(&cache).unwrap();
    for cut in [0, 7, 30, good.len() / 2, good.len() - 1] {
        fs::write(&cache, &good[..cut]).unwrap();
        assert_eq!(
            check(dir.path()).0.diagnostics,
            cold.diagnostics,
            "cut at {cut}"
        );
    }
    for at in [0, 9, 40, 60, good.len() / 2, good.len() - 1] {
        let mut bad = good.clone();
        bad[at] ^= 0x55;
        fs::write(&cache, &bad).unwrap();
        let (report, _) = check(dir.path());
        assert_eq!(
            (ran(&report), &report.diagnostics),
            ((3, 3, 3), &cold.diagnostics),
            "byte {at}"
        );
    }
    assert_eq!(ran(&check(dir.path()).0), (0, 0, 0));
}

#[test]
fn the_cache_of_another_workspace_is_ignored() {
    let (theirs, ours) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    small(theirs.path());
    check(theirs.path());
    small(ours.path());
    let name = ".runi/cache/check-v1.bin";
    fs::create_dir_all(ours.path().join(".runi/cache")).unwrap();
    fs::copy(theirs.path().join(name), ours.path().join(name)).unwrap();
    assert_eq!(ran(&check(ours.path()).0), (3, 3, 3));
    assert_eq!(ran(&check(ours.path()).0), (0, 0, 0), "it was replaced");
    assert_eq!(ran(&check(theirs.path()).0), (0, 0, 0));
}

#[test]
fn files_with_unreliable_times_are_read_again() {
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    let feature = dir.path().join("features/a.dsl");
    let text = fs::read_to_string(&feature).unwrap();
    // Two edits within the resolution of the clock have the same time. So do the files of an
    // archive without times.
    for time in [
        SystemTime::now() + Duration::from_secs(5),
        SystemTime::UNIX_EPOCH,
    ] {
        let touch = |text: &str| {
            fs::write(&feature, text).unwrap();
            fs::File::options()
                .write(true)
                .open(&feature)
                .unwrap()
                .set_modified(time)
                .unwrap();
        };
        touch(&text);
        check(dir.path());
        touch(&text.replace("trades.csv\", contract", "tradse.csv\", contract"));
        assert_eq!(check(dir.path()).0.stats.checked, 1);
    }
}

#[cfg(unix)]
#[test]
fn a_read_only_directory_can_be_checked() {
    use std::os::unix::fs::PermissionsExt as _;
    let dir = tempfile::tempdir().unwrap();
    small(dir.path());
    // A file in place of the cache's directory also prevents privileged users from writing.
    fs::write(dir.path().join(".runi"), "").unwrap();
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o555)).unwrap();
    let (report, _) = check(dir.path());
    fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
    assert_eq!(
        (ran(&report), codes(&report)),
        ((3, 3, 3), vec!["features/b.dsl:E0608".to_owned()])
    );
}

#[test]
fn inferred_datasets_are_cached() {
    let dir = tempfile::tempdir().unwrap();
    let model = |name: &str, query: &str| {
        format!("Feature: {name}\n\nScenario: {name}\n  @do {query}\n  @sink\n")
    };
    let load = copy("Load", "Raw", "data/in.csv", "out/raw.csv");
    write(
        dir.path(),
        &[
            ("Runi.toml", ""),
            ("data/in.csv", "a\n"),
            ("contracts/raw.contract", &contract("Raw", "a")),
            ("features/load.dsl", &load),
            ("features/x.dsl", &model("x", "select * from raw")),
            ("features/y.dsl", &model("y", "select a from x")),
        ],
    );
    assert_eq!(check(dir.path()).0.diagnostics, []);

    let mut workspace = Workspace::open(dir.path(), None).unwrap();
    assert_eq!(ran(&workspace.check(engine).unwrap()), (0, 0, 0));
    let pipelines = workspace.pipelines(engine().as_ref(), &[]).unwrap();
    assert_eq!(pipelines.len(), 3);

    write(
        dir.path(),
        &[("contracts/raw.contract", &contract("Raw", "renamed"))],
    );
    assert_eq!(codes(&check(dir.path()).0), ["features/y.dsl:E0102"]);

    fs::remove_file(dir.path().join("features/x.dsl")).unwrap();
    assert_eq!(codes(&check(dir.path()).0), ["features/y.dsl:E0130"]);
}
