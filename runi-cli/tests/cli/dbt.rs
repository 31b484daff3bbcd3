//! `runi import dbt`, on manifests that the tests write. `tests/oracles/dbt` imports what dbt itself
//! compiles, and compares the rows.

use crate::support::Space;
use serde_json::{Map, Value, json};

/// A compiled dbt project in the directory `p`. Its tables are in `wh.main`.
struct DbtProject {
    space: Space,
    adapter: &'static str,
    nodes: Map<String, Value>,
    sources: Map<String, Value>,
    catalog: Map<String, Value>,
    unit_tests: Map<String, Value>,
}

impl DbtProject {
    fn new() -> Self {
        let space = Space::empty();
        space.write("p/dbt_project.yml", "name: p\nprofile: p\n");
        Self {
            space,
            adapter: "duckdb",
            nodes: Map::new(),
            sources: Map::new(),
            catalog: Map::new(),
            unit_tests: Map::new(),
        }
    }

    /// Adds a node for the file at `path`. The keys of `more` replace the defaults.
    fn node(&mut self, kind: &str, path: &str, more: Value) -> &mut Self {
        let (stem, _) = path.rsplit_once('.').unwrap();
        let mut fqn: Vec<&str> = stem.split('/').collect();
        fqn[0] = "p";
        let name = more["name"].as_str().unwrap_or(fqn.last().unwrap());

        let mut node = json!({
            "unique_id": format!("{kind}.p.{name}"), "resource_type": kind, "package_name": "p",
            "name": name, "alias": name, "fqn": fqn, "original_file_path": path,
            "database": "wh", "schema": "main", "relation_name": format!("wh.main.{name}"),
        });
        let fields = node.as_object_mut().unwrap();
        fields.extend(more.as_object().unwrap().clone());

        let section = if kind == "source" {
            &mut self.sources
        } else {
            &mut self.nodes
        };
        section.insert(node["unique_id"].as_str().unwrap().to_owned(), node);
        self
    }

    fn seed(&mut self, name: &str, csv: &str) -> &mut Self {
        let path = format!("seeds/{name}.csv");
        self.space.write(&format!("p/{path}"), csv);
        self.node("seed", &path, json!({}))
    }

    fn model(&mut self, name: &str, sql: &str) -> &mut Self {
        self.model_with(name, sql, json!({}))
    }

    fn model_with(&mut self, name: &str, sql: &str, mut more: Value) -> &mut Self {
        let path = format!("models/{name}.sql");
        let fields = more.as_object_mut().unwrap();
        fields.entry("raw_code").or_insert(sql.into());
        fields.entry("compiled_code").or_insert(sql.into());

        self.space
            .write(&format!("p/{path}"), more["raw_code"].as_str().unwrap());
        self.node("model", &path, more)
    }

    fn source(&mut self, name: &str, mut more: Value) -> &mut Self {
        more["name"] = name.into();
        more["source_name"] = "raw".into();
        more["unique_id"] = format!("source.p.raw.{name}").into();
        self.node("source", "models/sources.yml", more)
    }

    /// Adds one of dbt's generic tests on the column `n` of the seed `s`.
    fn test(&mut self, name: &str, sql: &str, config: Value) -> &mut Self {
        let kwargs = json!({"column_name": "n", "model": "{{ get_where_subquery(ref('s')) }}"});
        let test = json!({
            "name": format!("{name}_s_n"), "compiled_code": sql, "config": config,
            "test_metadata": {"name": name, "kwargs": kwargs},
            "depends_on": {"macros": [format!("macro.dbt.test_{name}")], "nodes": ["seed.p.s"]},
        });
        self.node("test", "seeds/s.yml", test)
    }

    /// Records the columns that the table of a node has in the warehouse.
    fn table(&mut self, unique_id: &str, columns: &[(&str, &str)]) -> &mut Self {
        let column = |(index, (name, ty)): (usize, &(&str, &str))| {
            (
                (*name).to_owned(),
                json!({"name": name, "type": ty, "index": index}),
            )
        };
        let columns: Map<String, Value> = columns.iter().enumerate().map(column).collect();
        self.catalog
            .insert(unique_id.to_owned(), json!({"columns": columns}));
        self
    }

    fn compile(&self) -> &Space {
        let manifest = json!({
            "metadata": {
                "dbt_schema_version": "https://schemas.getdbt.com/dbt/manifest/v12.json",
                "project_name": "p", "adapter_type": self.adapter, "invocation_id": "1",
            },
            "nodes": self.nodes, "sources": self.sources, "unit_tests": self.unit_tests,
        });
        self.space
            .write("p/target/manifest.json", manifest.to_string());
        self.space.write(
            "p/target/catalog.json",
            json!({"nodes": self.catalog}).to_string(),
        );
        &self.space
    }

    /// Imports the project into the root of its space, and returns the report.
    fn import(&self, exit: i32) -> String {
        self.compile()
            .runi(&["import", "dbt", "p"])
            .exits(exit)
            .stdout
    }

    /// Runs the workspace, and returns the rows of a dataset.
    fn rows(&self, dataset: &str) -> Value {
        self.space.runi(&["run"]).exits(0);
        let args = ["show", dataset, "--output", "--format", "json"];
        self.space.runi(&args).exits(0).json()
    }
}

fn assert_lines(report: &str, wanted: &[(&str, &str)]) {
    for (start, part) in wanted {
        let is_found = report
            .lines()
            .any(|line| line.starts_with(start) && line.contains(part));
        assert!(is_found, "{start} … {part}\n{report}");
    }
}

#[test]
fn models_keep_their_names_folders_and_comments() {
    let mut project = DbtProject::new();
    project
        .seed("s", "n\n1\n")
        .model(
            "shop_raw/stg_shop__items",
            "select n -- the count\nfrom \"wh\".\"main\".\"s\"",
        )
        .model(
            "input",
            "select wh.main.stg_shop__items.n from wh.main.stg_shop__items",
        )
        .model_with(
            "orders",
            "select input.* from main.input",
            json!({"alias": "fct"}),
        )
        .model("last", "select fct.n, null as nothing from wh.main.fct");

    project.import(0);

    let feature = project.space.text("features/shop_raw/stg_shop__items.dsl");
    assert!(feature.contains("select n -- the count\n"), "{feature}");
    assert!(feature.ends_with("from s\n  @sink\n"), "{feature}");
    assert_eq!(project.rows("last"), json!([{"n": 1, "nothing": null}]));
    assert!(project.space.exists("out/stg_shop__items.parquet"));
    project.space.runi(&["fmt", "--check"]).exits(0);
}

#[test]
fn models_of_packages_and_ephemeral_models_are_read_by_name() {
    let cte = " __dbt__cte__shared as (\nselect 1 as id\n)";
    let injected = json!({"extra_ctes": [{"sql": cte}]});
    let mut project = DbtProject::new();
    project
        .node(
            "model",
            "models/shared.sql",
            json!({
                "package_name": "lib", "fqn": ["lib", "shared"], "compiled_code": "select 1 as id",
                "config": {"materialized": "ephemeral"},
            }),
        )
        .model_with(
            "a",
            &format!("with{cte} select * from __dbt__cte__shared"),
            injected.clone(),
        )
        .model_with(
            "b",
            &format!("with {cte}, own as (select * from __dbt__cte__shared) select * from own"),
            injected,
        );

    project.import(0);

    assert!(project.space.exists("features/lib/shared.dsl"));
    for model in ["a", "b"] {
        let feature = project.space.text(&format!("features/{model}.dsl"));
        assert!(!feature.contains("select 1"), "{feature}");
        assert_eq!(project.rows(model), json!([{"id": 1}]));
    }
}

#[test]
fn each_dialect_keeps_its_meaning() {
    let (day, time) = ("2024-02-29", "2024-02-29T00:00:00");
    for (adapter, later, expected) in [
        (
            "duckdb",
            "day + n * interval 1 month",
            json!([3.5, 2, "a", 7, 2, 2, "2024-08-31T00:00:00"]),
        ),
        (
            "postgres",
            "day + interval '1 month'",
            json!([3, 3, "a", 7, 1, 2, time]),
        ),
        (
            "snowflake",
            "dateadd(month, 1, day)",
            json!([3.5, 3, null, null, 1, 2, day]),
        ),
        (
            "bigquery",
            "date_add(day, interval 1 month)",
            json!([3.5, 3, null, null, 2, 1, day]),
        ),
    ] {
        let sql = format!(
            "select n / 2 as half, cast(n / 2.8 as bigint) as whole, concat('a', t) as joined, \
             greatest(n, m) as most, row_number() over (order by m desc) as down, \
             row_number() over (order by m) as up, {later} as later from wh.main.s order by n limit 1"
        );
        let mut project = DbtProject::new();
        project.adapter = adapter;
        project
            .seed("s", "n,m,t,day\n7,,,2024-01-31\n8,1,x,2024-01-01\n")
            .model("m", &sql);

        project.import(0);

        let cell = |value: &Value| {
            let text = value.to_string().replace('"', "");
            text.parse::<f64>()
                .map_or(text, |number| number.to_string())
        };
        let rows = project.rows("m");
        let found: Vec<String> = rows[0].as_object().unwrap().values().map(cell).collect();
        let expected: Vec<String> = expected.as_array().unwrap().iter().map(cell).collect();
        assert_eq!(found, expected, "{adapter}");
    }
}

#[test]
fn recursion_and_table_functions_are_translated() {
    let mut project = DbtProject::new();
    project.model(
        "m",
        "with recursive r(n) as (select 8 union all select n - 3 from r where n > 3)\n\
         select sum(n / k) as total from r cross join generate_series(2, 2) as g(k)",
    );

    project.import(0);

    assert_eq!(project.rows("m"), json!([{"total": 7.5}]));
}

#[test]
fn a_seed_has_the_values_that_the_warehouse_stores() {
    let mut project = DbtProject::new();
    project
        .seed("s", "ID,price,paid,code\n2.0,1.2346,t,007\n")
        .table(
            "seed.p.s",
            &[
                ("ID", "INTEGER"),
                ("price", "DECIMAL(18,3)"),
                ("paid", "BOOLEAN"),
                ("code", "VARCHAR"),
            ],
        );

    project.import(0);

    assert_eq!(
        project.space.text("data/s.csv"),
        "id,price,paid,code\n2,1.235,true,007\n"
    );
    project.space.runi(&["run"]).exits(0);
}

#[test]
fn tests_become_rules_or_scenarios() {
    let odd = "select * from wh.main.s where n % 2 = 1";
    let mut project = DbtProject::new();
    project
        .seed("s", "n\n1\n")
        .test("unique", "", json!({}))
        .test(
            "not_null",
            odd,
            json!({"where": "n > 0", "error_if": "> 1"}),
        );

    project.import(0);

    let space = &project.space;
    assert!(space.text("contracts/seeds/s.contract").contains("@unique"));
    for (rows, exit) in [("2\n2\n", 1), ("1\n2\n", 0), ("1\n3\n", 1)] {
        space.write("data/s.csv", format!("n\n{rows}"));
        space.runi(&["run"]).exits(exit);
    }
}

#[test]
fn a_unit_test_becomes_an_example() {
    let mut project = DbtProject::new();
    let depends_on = json!({"depends_on": {"nodes": ["seed.p.s"]}});
    project
        .seed("s", "n\n1\n")
        .model_with("m", "select n * 2 as twice from wh.main.s", depends_on);
    let unit = json!({
        "name": "doubles", "package_name": "p", "depends_on": {"nodes": ["model.p.m"]},
        "given": [{"input": "ref('s')", "rows": [{"n": 4}]}], "expect": {"rows": [{"twice": 8}]},
    });
    project
        .unit_tests
        .insert("unit_test.p.m.doubles".to_owned(), unit);

    project.import(0);

    project
        .space
        .runi(&["test"])
        .exits(0)
        .stderr_has(&["1 passed"]);
    project.space.replace("features/m.dsl", "n * 2", "n * 3");
    project.space.runi(&["test"]).exits(1);
}

#[test]
fn a_model_has_a_contract_only_if_dbt_declares_something_about_it() {
    let copy = "select * from wh.main.s";
    let mut project = DbtProject::new();
    project
        .seed("s", "n\n1\n")
        .model("plain_copy", copy)
        .model_with(
            "enforced",
            copy,
            json!({"config": {"contract": {"enforced": true}}}),
        )
        .model_with(
            "described",
            copy,
            json!({"columns": {"n": {"name": "n", "description": "A count."}}}),
        );

    project.import(0);

    assert!(project.space.exists("contracts/enforced.contract"));
    assert!(
        project
            .space
            .text("contracts/described.contract")
            .contains("A count.")
    );
    assert!(!project.space.exists("contracts/plain_copy.contract"));
}

#[test]
fn an_incremental_model_computes_all_rows() {
    let incremental = |block: &str| {
        json!({
            "raw_code": format!("select n from {{{{ ref('s') }}}}\n{{% if is_incremental() %}}{block}{{% endif %}}"),
            "config": {"materialized": "incremental", "unique_key": "n"},
            "depends_on": {"nodes": ["seed.p.s"]},
        })
    };
    let mut project = DbtProject::new();
    project.seed("s", "n\n1\n").model_with(
        "m",
        "select n from wh.main.s\nwhere n > (select max(n) from wh.main.m)",
        incremental("where n > (select max(n) from {{ this }})"),
    );
    project.import(0);
    assert_eq!(project.rows("m"), json!([{"n": 1}]));
    assert!(
        project
            .space
            .text("features/m.dsl")
            .contains("mode=replace")
    );

    let mut unclear = DbtProject::new();
    unclear.seed("s", "n\n1\n").model_with(
        "m",
        "select n from wh.main.s\nwhere n > 0",
        incremental("where n > 5{% else %}where n > 0"),
    );
    let space = unclear.compile();
    let dry_run = || space.runi(&["import", "dbt", "p", "--dry-run"]);
    dry_run()
        .exits(1)
        .stdout_has(&["p/models/m.sql:2", "dbt compile --full-refresh"]);

    for (invocation, exit) in [("0", 1), ("1", 0)] {
        let results =
            json!({"metadata": {"invocation_id": invocation}, "args": {"full_refresh": true}});
        space.write("p/target/run_results.json", results.to_string());
        dry_run().exits(exit);
    }
}

#[test]
fn a_model_that_cannot_be_translated_becomes_a_source() {
    let after = |upstream: &str| json!({"depends_on": {"nodes": [format!("model.p.{upstream}")]}});
    let mut project = DbtProject::new();
    project.adapter = "postgres";
    project
        .model_with(
            "snake",
            "def model(dbt, session): pass",
            json!({"language": "python"}),
        )
        .table("model.p.snake", &[("n", "integer")])
        .model_with("a", "select n + 1 as n from wh.main.snake", after("snake"))
        .model_with("b", "select * from wh.main.a", after("a"))
        .model("odd", "select 1 as a,\n  levitate(2) as b")
        .model_with("lost", "select *\n\nfrom wh.main.odd", after("odd"));

    let report = project.import(1);

    assert_lines(
        &report,
        &[
            (
                "p/models/snake.sql:1: not imported",
                "read the table that dbt builds",
            ),
            ("p/models/odd.sql:2: not imported", "levitate"),
            ("p/models/lost.sql:3: not imported", "needs the model `odd`"),
        ],
    );
    let (_, causes) = report.split_once("What blocks the most models:\n").unwrap();
    let causes: Vec<&str> = causes.lines().map(str::trim).collect();
    assert!(
        causes[0].starts_with("3 models  it is written in Python"),
        "{report}"
    );
    assert!(
        causes[1].starts_with("2 models") && causes.len() == 2,
        "{report}"
    );

    let feature = project.space.text("features/a.dsl");
    assert!(feature.contains("type=postgres, connection=warehouse, table=\"main.snake\""));
    assert!(project.space.exists("features/b.dsl"));
    project.space.runi(&["check"]).exits(0);
}

#[test]
fn everything_that_is_left_out_has_a_line_and_a_reason() {
    let mut project = DbtProject::new();
    project
        .model("chain", &format!("select {}1 as a", "1+".repeat(5000)))
        .model("a", "select *\nfrom wh.main.b")
        .model("b", "select * from wh.main.a")
        .model("two", "select 1 as a; drop table b")
        .model("direct", "select *\nfrom raw.orders")
        .model_with("skipped", "select 1 as a", json!({"compiled_code": null}))
        .model_with(
            "select",
            "select 1 as \"from\"",
            json!({"unrendered_config": {"post-hook": ["grant"]}}),
        )
        .model_with(
            "dated",
            "select '2026' as a",
            json!({"raw_code": "select\n'{{ run_started_at }}' as a"}),
        )
        .model("edited", "select 1 as a")
        .seed("twins", "id,ID\n1,2\n")
        .source("vague", json!({}))
        .model("reader", "select * from wh.main.vague");
    project.space.write("p/models/edited.sql", "select 2 as a");
    project.space.write("p/models/added.sql", "select 2 as a");

    assert_lines(
        &project.import(1),
        &[
            ("p/models/chain.sql:1: not imported", "too large"),
            (
                "p/models/b.sql:1: not imported",
                "in a cycle with the model `a`",
            ),
            ("p/models/two.sql:1: not imported", "not a single `select`"),
            (
                "p/models/direct.sql:2: not imported",
                "`raw.orders` is not in the project",
            ),
            (
                "p/models/skipped.sql:1: not imported",
                "has not compiled it",
            ),
            (
                "p/models/edited.sql:1: not imported",
                "outdated: the file has changed",
            ),
            (
                "p/models/added.sql:1: not imported",
                "outdated: the file is new",
            ),
            ("p/seeds/twins.csv:1: not imported", "apart from case"),
            (
                "p/models/sources.yml:1: not imported",
                "types of its columns are unknown",
            ),
            ("p/dbt_project.yml:1: changed", "post-hook"),
            ("p/models/dated.sql:2: changed", "now a constant"),
        ],
    );
    project.space.runi(&["run"]).exits(0);
}

#[test]
fn an_unusable_manifest_is_an_error_with_the_next_step() {
    let mut project = DbtProject::new();
    let import = |space: &Space, problem: &str| {
        space
            .runi(&["import", "dbt", "p"])
            .exits(1)
            .stderr_has(&["E1007", problem]);
        assert!(!space.exists("Runi.toml"));
    };
    import(&project.space, "dbt docs generate");

    project.model_with("m", "select 1 as a", json!({"compiled_code": null}));
    import(project.compile(), "has no compiled SQL");

    project.model("m", "select 1 as a").compile();
    for (from, to, problem) in [
        ("duckdb", "oracle", "--dialect"),
        ("v12", "v4", "schema version 4"),
        ("/manifest/", "/catalog/", "is not a dbt manifest"),
        ("\"nodes\"", "nodes", "is invalid at line 1"),
    ] {
        project.space.replace("p/target/manifest.json", from, to);
        import(&project.space, problem);
    }
}

#[test]
fn sources_are_seeds_files_or_tables() {
    let external = |location: &str| json!({"relation_name": location, "meta": {"external_location": location}});
    let (csv, json) = ("read_csv('in/*.csv', sep=';')", "'b.jsonl'");
    let ids = ["source.p.raw.a", "source.p.raw.b", "source.p.raw.renamed"];

    let mut project = DbtProject::new();
    project
        .seed("s", "id,z\n1,40\n")
        .source("a", external(csv))
        .source("b", external(json))
        .source("renamed", json!({"identifier": "s"}))
        .model_with(
            "m",
            &format!("select sum(x + y + z) as total from {csv} join {json} using (id) join wh.main.s using (id)"),
            json!({"depends_on": {"nodes": ids}}),
        );
    project.space.write("p/in/1.csv", "id;x\n1;10\n");
    project.space.write("p/in/2.csv", "id;x\n1;20\n");
    project.space.write("p/b.jsonl", "{\"id\": 1, \"Y\": 30}\n");

    project.import(0);

    assert_eq!(project.rows("m"), json!([{"total": 170}]));
}

/// Imports a snapshot of a seed. Returns the cities of its versions after each state of the seed, with
/// a `*` after the current ones.
fn snapshot_versions(config: Value, states: &[&str]) -> Vec<String> {
    let header = "id,city,note,updated_at\n";
    let versions = "select string_agg(city || if(dbt_valid_to is null, '*', ''), ' ' \
                    order by id, dbt_valid_from) as v from wh.main.h";
    let snapshot = json!({"compiled_code": "select * from wh.main.s", "config": config});

    let mut project = DbtProject::new();
    project
        .seed("s", &format!("{header}0,x,x,2020-01-01 00:00:00\n"))
        .node("snapshot", "snapshots/h.sql", snapshot)
        .model("m", versions);
    project.import(0);

    let run = |rows: &&str| {
        let rows = rows.replace('@', "2020-01-0").replace(';', " 00:00:00\n");
        project.space.write("data/s.csv", format!("{header}{rows}"));
        project.rows("m")[0]["v"].as_str().unwrap().to_owned()
    };
    states.iter().map(run).collect()
}

#[test]
fn a_snapshot_ignores_a_change_without_a_newer_timestamp() {
    let config = json!({"unique_key": "id", "strategy": "timestamp", "updated_at": "updated_at"});
    let states = ["1,Rome,a,@1;2,Oslo,a,@1;", "1,Bern,a,@1;", "1,Riga,a,@2;"];

    let versions = snapshot_versions(config, &states);

    assert_eq!(versions, ["Rome* Oslo*", "Rome* Oslo*", "Rome Riga* Oslo*"]);
}

#[test]
fn a_snapshot_compares_only_its_check_cols() {
    let config =
        json!({"unique_key": "id || '-' || note", "strategy": "check", "check_cols": ["city"]});
    let states = ["1,Rome,a,@1;", "1,Rome,a,@2;", "1,Bern,a,@2;"];

    let versions = snapshot_versions(config, &states);

    assert_eq!(versions, ["Rome*", "Rome*", "Rome Bern*"]);
}

#[test]
fn a_check_snapshot_keeps_a_change_whose_time_has_not_increased() {
    let config = json!({"unique_key": "id", "strategy": "check", "check_cols": "all", "updated_at": "updated_at"});
    let states = ["1,Rome,a,@2;2,Oslo,a,@2;", "1,Bern,a,@2;2,Riga,a,@1;"];

    let versions = snapshot_versions(config, &states);

    assert_eq!(versions, ["Rome* Oslo*", "Rome Bern* Oslo Riga*"]);
}

#[test]
fn a_snapshot_ends_a_deleted_row_and_reopens_it() {
    let config = json!({
        "unique_key": "id", "strategy": "timestamp", "updated_at": "updated_at", "hard_deletes": "invalidate",
    });
    let both = "1,Rome,a,@1;2,Oslo,a,@2;";
    let states = [both, "1,Rome,a,@1;", both, "1,Rome,a,@1;2,Bern,a,@3;"];

    let versions = snapshot_versions(config, &states);

    let expected = [
        "Rome* Oslo*",
        "Rome* Oslo",
        "Rome* Oslo Oslo*",
        "Rome* Oslo Oslo Bern*",
    ];
    assert_eq!(versions, expected);
}

#[test]
fn nothing_is_overwritten() {
    let mut project = DbtProject::new();
    let space = project.seed("s", "n\n1\n").compile();
    space
        .runi(&["import", "dbt", "p/target/manifest.json", "--dry-run"])
        .exits(0);
    space.write("data/s.csv", "mine");

    space
        .runi(&["import", "dbt", "p"])
        .exits(2)
        .stderr_has(&["data/s.csv", "nothing was written"]);

    assert_eq!(space.text("data/s.csv"), "mine");
    assert!(!space.exists("Runi.toml"));
}

#[cfg(unix)]
#[test]
fn secrets_and_other_files_stay_where_they_are() {
    use std::os::unix::fs::symlink;

    let url = "'https://me:hunter2@host/u.csv'";
    let mut project = DbtProject::new();
    project
        .seed("s", "n\n1\n")
        .node("seed", "seeds/env.csv", json!({}))
        .node("seed", "seeds/private.csv", json!({}))
        .node("seed", "../outside/other.csv", json!({}))
        .source(
            "u",
            json!({"relation_name": url, "meta": {"external_location": url}}),
        )
        .model_with(
            "m",
            &format!("select * from {url}"),
            json!({"depends_on": {"nodes": ["source.p.raw.u"]}}),
        );
    let space = &project.space;
    for secret in ["p/.env", "outside/private.csv", "outside/other.csv"] {
        space.write(secret, "password\nhunter2\n");
    }
    symlink(space.path("p/.env"), space.path("p/seeds/env.csv")).unwrap();
    symlink(
        space.path("outside/private.csv"),
        space.path("p/seeds/private.csv"),
    )
    .unwrap();

    let report = project.import(1);

    assert_lines(
        &report,
        &[("p/seeds/private.csv:1: not imported", "outside the project")],
    );
    assert!(!report.contains("hunter2"), "{report}");
    assert_eq!(space.files("data").len(), 1);

    symlink(space.path("outside"), space.path("p/features")).unwrap();
    space
        .runi(&["import", "dbt", "p", "--out", "p"])
        .exits(2)
        .stderr_has(&["features"]);
}

#[test]
fn an_incremental_model_replaces_all_rows_of_a_key() {
    let model = |strategy: &str| {
        json!({"config": {
            "materialized": "incremental", "unique_key": "day", "incremental_strategy": strategy,
        }})
    };
    let mut project = DbtProject::new();
    project
        .seed("s", "day,n\n1,10\n1,11\n2,20\n")
        .model_with("m", "select * from wh.main.s", model("delete+insert"))
        .model_with("u", "select * from wh.main.s", model("merge"))
        .model("total", "select sum(n) as n from wh.main.m")
        .model("merged", "select sum(n) as n from wh.main.u");
    project.import(0);
    assert_eq!(project.rows("total"), json!([{"n": 41}]));
    assert_eq!(project.rows("merged"), json!([{"n": 41}]));

    project.space.write("data/s.csv", "day,n\n1,1\n");

    assert_eq!(project.rows("total"), json!([{"n": 21}]));
}

#[test]
fn duckdb_idioms_keep_their_meaning() {
    for (sql, expected) in [
        (
            "select count(*) as v from wh.main.s where k similar to 'b.*' and k not similar to 'b%'",
            json!(1),
        ),
        (
            "select k as v from wh.main.s order by all desc limit 1",
            json!("bb"),
        ),
        (
            "select sum(i.generate_series) as v from generate_series(1, 3) as i",
            json!(6),
        ),
        ("select generate_series(1, 2) as v", json!([1, 2])),
        ("select left(sha256('a'), 4) as v", json!("ca97")),
        (
            "select count_if(id > 1) as v from wh.main.s where id > 9",
            json!(null),
        ),
        (
            "select count(*) as v from wh.main.s where regexp_matches(k, 'b') > 0",
            json!(1),
        ),
        (
            "select hour(timestamp '2026-01-05 10:00:00+02') as v",
            json!(10),
        ),
        (
            "select list_transform([id], lambda n: n * 2) as v from wh.main.s where id = 2",
            json!([4]),
        ),
        (
            "with c as (select *, id * 10 as id from wh.main.s) select max(id + id_1) as v from c",
            json!(33),
        ),
        (
            "with c as materialized (from wh.main.s) select count(*) as v from c",
            json!(3),
        ),
        (
            "select last_value(k ignore nulls) over (order by id) as v from wh.main.s order by id desc limit 1",
            json!("bb"),
        ),
        (
            "select sum(b.id / 2) as v from wh.main.s a asof left join wh.main.s b on a.id > b.id",
            json!(1.5),
        ),
        (
            "select sum(id ** 2 between symmetric 9 and 2) filter ([id, 1] @> [1]) as v from wh.main.s",
            json!(2),
        ),
        (
            "select cast(cast(cast(89.1 as real) as decimal(9, 6)) as text) as v",
            json!("89.099998"),
        ),
        (
            "select hour(cast(t as timestamp) + interval (1.9) hour) as v from (select '2026-01-05 4:30:00' as t)",
            json!(5),
        ),
    ] {
        let mut project = DbtProject::new();
        project.seed("s", "id,k\n1,a\n2,bb\n3,\n").model("m", sql);
        project.import(0);

        assert_eq!(project.rows("m"), json!([{"v": expected}]), "{sql}");
    }
}

#[test]
fn a_seed_accepts_the_timestamps_that_a_cast_does() {
    let mut project = DbtProject::new();
    project
        .seed("s", "t\n2026-01-05 4:30:42\n")
        .table("seed.p.s", &[("t", "TIMESTAMP")])
        .model("m", "select hour(t) as v from wh.main.s");

    project.import(0);

    assert_eq!(project.rows("m"), json!([{"v": 4}]));
}

#[test]
fn models_that_would_have_other_rows_are_not_imported() {
    let mut project = DbtProject::new();
    project
        .seed("s", "n\n1\n")
        .model_with(
            "filtered",
            "select n from wh.main.s where n > 1",
            json!({
                "raw_code": "select n from s {% if load_relation(this) %} where n > 1 {% endif %}",
                "config": {"materialized": "incremental"},
            }),
        )
        .model_with(
            "renamed",
            "select n from wh.main.s",
            json!({"config": {"contract": {"enforced": true}}, "columns": {"id": {"name": "id"}}}),
        )
        .model("span", "select interval '1 day' as length")
        .table("model.p.span", &[("length", "INTERVAL")])
        .model("plain", "select n from wh.main.s");

    let report = project.import(1);

    for reason in [
        "whether its table exists",
        "the columns of its enforced contract",
        "cannot store an interval",
    ] {
        assert!(report.contains(reason), "{report}");
    }
    assert!(project.space.exists("features/plain.dsl"));
}

#[test]
fn the_readers_of_a_snapshot_have_the_metadata_of_dbt() {
    let mut project = DbtProject::new();
    project
        .node("snapshot", "snapshots/s.sql", json!({
            "compiled_code": "select 1 as id, cast('2026-01-05 10:00:00' as timestamp) as changed",
            "config": {"unique_key": "id", "strategy": "timestamp", "updated_at": "changed"},
        }))
        .model("m", "select dbt_scd_id = md5('1|2026-01-05 10:00:00') as a, dbt_updated_at = changed as b from wh.main.s");

    project.import(0);

    assert_eq!(project.rows("m"), json!([{"a": true, "b": true}]));
}

#[test]
fn a_model_that_opts_out_of_a_full_refresh_is_still_incremental() {
    let mut project = DbtProject::new();
    project.seed("s", "n\n1\n2\n").model_with(
        "m",
        "select n from wh.main.s where n > 1",
        json!({
            "raw_code": "select n from wh.main.s {% if is_incremental() %} where n > 1 {% endif %}",
            "config": {"materialized": "incremental", "full_refresh": false},
        }),
    );
    let results = json!({"metadata": {"invocation_id": "1"}, "args": {"full_refresh": true}});
    project
        .space
        .write("p/target/run_results.json", results.to_string());

    project.import(0);

    assert_eq!(project.rows("m"), json!([{"n": 1}, {"n": 2}]));
}

#[test]
fn a_source_keeps_its_structs_and_maps() {
    let mut project = DbtProject::new();
    project.space.write("p/wh.duckdb", "");
    project
        .source("t", json!({}))
        .table(
            "source.p.raw.t",
            &[
                ("a", "STRUCT(zip VARCHAR, \"unit price\" DECIMAL(9,2))[]"),
                ("m", "MAP(VARCHAR, INTEGER)"),
            ],
        )
        .model("m", "select a[1].zip as \"ZipCode\", m from wh.main.t")
        .table("model.p.m", &[("ZipCode", "VARCHAR")]);

    let report = project.import(0);

    assert!(!report.contains("lacks the type"), "{report}");
    assert_lines(
        &report,
        &[("p/models/m.sql", "`ZipCode`, are now in lower case")],
    );
}

#[test]
fn a_difference_of_dates_filters_another_model() {
    let mut project = DbtProject::new();
    project
        .seed(
            "s",
            "n,a,b\n1,2026-01-01,2026-03-01\n2,2026-01-05,2026-01-06\n",
        )
        .model("m", "select n from wh.main.s where b - a > 30");

    project.import(0);

    assert_eq!(project.rows("m"), json!([{"n": 1}]));
}
