//! `--jobs`: runs compute their rows at the same time, and each scenario publishes in order.

use crate::support::Space;

const FEATURE: &str = r#"Feature: Stock

Scenario: Load
  @source(type=csv, path="in/${start}.csv", contract=Stock) as stock
  @interval(day)
  @sink(type=delta, path="out/latest", contract=Stock, mode=merge, name=latest)
  @sink(type=delta, path="out/all", contract=Stock, mode=append, name=all)
  @sink(type=csv, path="out/days/${start}.csv", contract=Stock, name=day)

Scenario: Sum
  @source(type=csv, path="out/days/${start}.csv", contract=Stock) as stock
  @interval(day)
  @step(name=Total)
    @do  select sum(amount) as amount from stock
  @sink(type=csv, path="out/sums/${start}.csv")

Scenario: List
  @source(type=delta, path="out/latest", contract=Stock) as stock
  @step(name=First)
    @do  select id, amount from stock where id < 3 order by id
  @sink(type=csv, path="out/list.csv")
"#;

const DAYS: [&str; 7] = [
    "run",
    "--start",
    "2026-01-01",
    "--end",
    "2026-01-08",
    "--format",
    "json",
];

/// The first day takes longest, so later ones have to wait for it.
fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/stock.contract",
        "Contract: Stock\n  @version(1.0.0)\n  @owner(shop)\n  @key(id)\n\n  id  int64  @required\n  amount  int64  @required\n",
    );
    space.write("features/stock.dsl", FEATURE);
    for day in 1..=8 {
        let rows: String = (0..if day == 1 { 20_000 } else { 2 })
            .map(|id| format!("{id},{day}\n"))
            .collect();
        space.write(
            &format!("in/2026-01-0{day}.csv"),
            format!("id,amount\n{rows}"),
        );
    }
    space
}

/// What a command has done, without its times.
fn outcome(space: &Space, more: &[&str], exit: i32) -> impl PartialEq + std::fmt::Debug + use<> {
    let done = space.runi(&[&DAYS[..], more].concat()).exits(exit);
    let run =
        |run: &serde_json::Value| format!("{} {} {}", run["slug"], run["interval"], run["status"]);
    let mut files = space.contents("out");
    files.retain(|name, _| name.ends_with(".csv"));
    assert_eq!(space.leftovers(), [""; 0]);
    let files: Vec<_> = files
        .into_iter()
        .map(|(name, bytes)| (name, blake3::hash(&bytes)))
        .collect();
    // Independent scenarios end in any order.
    let mut records = space.records();
    records.sort_by_key(|record| record["slug"].to_string());
    let logged: Vec<String> = records.iter().map(run).collect();
    (
        done.runs().iter().map(run).collect::<Vec<_>>(),
        done.json()["not_run"].clone(),
        logged,
        files,
        space.table("out/all").len(),
    )
}

#[test]
fn the_outputs_are_those_of_one_job() {
    let (one, many) = (space(), space());
    assert_eq!(outcome(&one, &[], 0), outcome(&many, &["--jobs", "5"], 0));
    assert_eq!(many.text("out/list.csv"), "id,amount\n0,8\n1,8\n2,1\n");
    let records = many.records();
    let time = |day: &str, name: &str| {
        let record = records
            .iter()
            .find(|record| record["slug"] == "load" && record["interval"] == day)
            .unwrap();
        record[name].as_str().unwrap().to_owned()
    };
    assert!(time("2026-01-02", "started_at") < time("2026-01-01", "finished_at"));
}

#[test]
fn the_default_number_of_jobs_can_be_set_by_a_variable() {
    let space = space();
    let run = |jobs: &str| {
        let output = space.command(&DAYS).env("RUNI_JOBS", jobs).output();
        output.unwrap().status.code()
    };
    assert_eq!([run("many"), run("")], [Some(2), Some(0)]);
}

#[test]
fn a_failure_stops_the_same_runs() {
    for more in [&[][..], &["--keep-going"]] {
        let (one, many) = (space(), space());
        for space in [&one, &many] {
            std::fs::remove_file(space.path("in/2026-01-03.csv")).unwrap();
        }
        assert_eq!(
            outcome(&one, more, 4),
            outcome(&many, &[more, &["--jobs", "5"]].concat(), 4)
        );
    }
}
