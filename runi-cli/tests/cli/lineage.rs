//! Lineage through several scenarios: `runi lineage --impact`, and the site of
//! `runi dashboard --out`.

use crate::support::Space;
use serde_json::Value;

/// `clean` writes partitions, `sum` reads some of them and renames a column, and `top` reads the
/// directory in which its file is.
fn chain() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    let order = "Contract: Order\n  region  string\n  amount  int64  @range(min=0)\n  note    string\n  is_paid  boolean\n";
    space.write(
        "contracts/all.contract",
        format!("{order}\nContract: Sum\n  @owner(\"Sales\")\n\n  total  int64\n"),
    );
    space.write(
        "data/orders.csv",
        "region,amount,note,is_paid\neu,3,a,true\neu,-1,b,true\nus,4,c,false\n",
    );
    space.write(
        "features/all.dsl",
        r#"Feature: All

Scenario: clean
  @source(type=csv, path="data/orders.csv", contract=Order) as orders
  @sink(type=parquet, path="out/clean", contract=Order, partition=region)
  @sink(type=json, path="out/bad.jsonl", on=invalid)

Scenario: sum
  @source(type=parquet, path="out/clean/region=eu", contract=Order) as clean
  @step(name=Add)
    @do   select cast(sum(amount) as bigint) as total from clean where is_paid
  @sink(type=csv, path="out/sums/eu.csv", contract=Sum)

Scenario: top
  @source(type=csv, path="out/sums", contract=Sum) as sums
  @step(name=Name)
    @do   rename total to best
  @sink(type=csv, path="out/top.csv")
"#,
    );
    space
}

#[test]
fn impact_follows_a_column_through_partitions_directories_and_new_names() {
    let space = chain();
    let impact = |column: &str| {
        let hits = space
            .runi(&["lineage", "--impact", column, "--format", "json"])
            .exits(0)
            .array();
        let written = hits.iter().filter_map(|hit| {
            Some(format!(
                "{}.{}",
                hit["scenario"].as_str()?,
                hit["output"].as_str()?
            ))
        });
        let mut written: Vec<String> = written.collect();
        written.dedup();
        (written.join(" "), hits)
    };
    assert_eq!(impact("orders.amount").0, "clean.amount sum.total top.best");
    assert_eq!(impact("Sum.total").0, "top.best");
    assert_eq!(impact("note").0, "clean.note");
    let (written, hits) = impact("Order.is_paid");
    assert!(
        written == "clean.is_paid"
            && hits
                .iter()
                .any(|hit| hit["stage"] == "Add" && hit["influence"] == Value::Null),
        "{hits:?}"
    );
    assert!(
        hits.iter()
            .any(|hit| hit["scenario"] == "top" && hit["sink"].is_string()),
        "{hits:?}"
    );
    space
        .runi(&["lineage", "--impact", "amount"])
        .exits(0)
        .stdout_has(&["writes Sum.total (aggregated)", "features/all.dsl:12"]);
    space
        .runi(&["lineage", "--impact", "best"])
        .exits(0)
        .stderr_has(&["no scenario of this workspace uses `best`"]);
    space
        .runi(&["lineage", "--impact", "Order.amont"])
        .exits(2)
        .stderr_has(&["did you mean `Order.amount`?"]);
}

#[test]
fn the_site_has_lineage_and_runs_and_replaces_only_its_own_pages() {
    let space = chain();
    let build = || space.runi(&["dashboard", "--out", "site"]);
    space.write("site/index.html", "mine");
    build().exits(2).stderr_has(&["of another site"]);
    std::fs::rename(
        space.path("site/index.html"),
        space.path("site/run-book.html"),
    )
    .unwrap();
    build().exits(0);
    assert!(
        space
            .text("site/index.html")
            .contains("<b>3</b> No run yet")
    );

    space.runi(&["run"]).exits(0);
    build().exits(0);
    let pages = |part: &str| -> Vec<String> {
        let texts = space
            .contents("site")
            .into_values()
            .map(|page| String::from_utf8(page).unwrap());
        texts.filter(|page| page.contains(part)).collect()
    };
    let index = space.text("site/index.html");
    assert!(
        index.contains("<b>1</b> Warning")
            && index.contains("<b>2</b> Good")
            && index.contains("Sales"),
        "{index}"
    );
    assert!(space.text("site/quarantine.html").contains("out/bad.jsonl"));
    let sums = pages("<h1>out/sums/eu.csv").remove(0);
    assert!(
        ["data/orders.csv", "out/clean", "out/top.csv"]
            .iter()
            .all(|location| sums.contains(&format!("<title>{location}: "))),
        "{sums}"
    );
    let best = pages("<h1>Columns of out/top.csv").remove(0);
    assert!(
        best.contains("<title>total: out/sums/eu.csv")
            && best.contains("<title>amount: out/clean")
            && !best.contains("note"),
        "{best}"
    );

    space.replace("features/all.dsl", "out/top.csv", "out/best.csv");
    build().exits(0);
    assert!(pages("out/top.csv").is_empty() && space.text("site/run-book.html") == "mine");
    assert!(
        space
            .text("site/index.html")
            .contains("<b>1</b> No run yet")
    );
}
