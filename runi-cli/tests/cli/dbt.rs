//! `runi import dbt`. `tests/oracles/dbt` compares the rows of `fixtures/dbt` with those of dbt
//! itself.

use crate::support::Space;
use serde_json::{Value, json};

fn project(files: &[(&str, &str)]) -> Space {
    let space = Space::empty();
    space.write("p/dbt_project.yml", "name: p\n");
    files
        .iter()
        .for_each(|(path, text)| space.write(&format!("p/{path}"), text));
    space
}

/// The lines of the report.
fn import(space: &Space, more: &[&str], exit: i32) -> String {
    space
        .runi(&[&["import", "dbt", "p"], more].concat())
        .exits(exit)
        .stdout
}

fn assert_lines(report: &str, wanted: &[(&str, &str)]) {
    for (start, part) in wanted {
        assert!(
            report
                .lines()
                .any(|line| line.starts_with(start) && line.contains(part)),
            "{start} … {part}\n{report}"
        );
    }
}

#[test]
fn a_project_becomes_a_formatted_workspace() {
    let space = Space::fixture("dbt");
    let done = space
        .runi(&["import", "dbt", "."])
        .exits(0)
        .stderr_has(&["7 models, 2 seeds, 1 snapshot, 8 tests, 1 unit test"]);
    let files = [
        "contracts/staging/stg_sales.contract",
        "features/staging/stg_sales.dsl",
        "contracts/buyers.contract",
        "features/buyers.dsl",
        "features/order.dsl",
    ];
    test_support::assert_snapshot!(
        done.stdout + "\n" + &files.map(|file| space.text(file)).join("\n")
    );
    assert!(
        space
            .text("features/tests/no_sale_before_joining.dsl")
            .starts_with("# Imported from tests/no_sale_before_joining.sql")
    );
    space.runi(&["fmt", "--check"]).exits(0);
    space.runi(&["test"]).exits(0).stderr_has(&["1 passed"]);
}

#[test]
fn each_dialect_keeps_its_meaning() {
    let common = "select n / 2 as half, cast(n / 2.8 as bigint) as whole, concat('a', t) as joined, greatest(n, m) as most, \
                  row_number() over (order by m desc) as down, row_number() over (order by m) as up, \
                  {{ dbt.dateadd('month', 1, 'day') }} as later from {{ ref('s') }} order by n limit 1";
    let (day, time) = ("2024-02-29", "2024-02-29T00:00:00");
    for (dialect, expected) in [
        ("duckdb", json!([3.5, 2, "a", 7, 2, 2, time])),
        ("postgres", json!([3, 3, "a", 7, 1, 2, time])),
        ("snowflake", json!([3.5, 3, null, null, 1, 2, day])),
        ("bigquery", json!([3.5, 3, null, null, 2, 1, time])),
    ] {
        let space = project(&[
            (
                "seeds/s.csv",
                "n,m,t,day\n7,,,2024-01-31\n8,1,x,2024-01-01\n",
            ),
            ("models/m.sql", common),
        ]);
        import(&space, &["--dialect", dialect], 0);
        space.replace("features/m.dsl", "@sink", "@sink(m, type=csv)");
        space.runi(&["run"]).exits(0);
        let cell = |text: &str| {
            text.parse::<f64>()
                .map_or_else(|_| text.replace("null", ""), |number| number.to_string())
        };
        let found: Vec<String> = space
            .text("out/m.csv")
            .lines()
            .nth(1)
            .unwrap()
            .split(',')
            .map(cell)
            .collect();
        let expected: Vec<String> = expected
            .as_array()
            .unwrap()
            .iter()
            .map(|value| cell(value.to_string().trim_matches('"')))
            .collect();
        assert_eq!(found, expected, "{dialect}");
    }
}

#[test]
fn a_failed_test_fails_the_run() {
    let tests = "seeds:\n- name: s\n  columns:\n  - name: n\n    tests:\n    - dbt_utils.accepted_range: {max_value: 5}\n";
    let space = project(&[
        ("seeds/s.csv", "n\n1\n9\n"),
        ("seeds/s.yml", tests),
        (
            "tests/odd.sql",
            "select * from {{ ref('s') }} where n % 2 = 1",
        ),
    ]);
    import(&space, &[], 0);
    space.runi(&["run"]).exits(1);
    assert!(!space.exists("out/s.parquet"));
    space.write("data/s.csv", "n\n1\n");
    space
        .runi(&["run"])
        .exits(1)
        .stdout_has(&["the test finds no rows"]);
    space.write("data/s.csv", "n\n2\n");
    space.runi(&["run"]).exits(0);
}

#[test]
fn the_macros_of_packages_are_used() {
    let model = "select {{ dbt_utils.star(ref('s'), except=['B']) }}, {{ dbt_utils.generate_surrogate_key(['a', 'b']) }} as id,\n\
                 {{ dbt_utils.safe_divide('a', 0) }} as share, {{ own.twice(var('n')) }} as twice from {{ ref('s') }}";
    let space = project(&[
        ("seeds/s.csv", "a,b\n1,x\n"),
        ("models/m.sql", model),
        ("dbt_packages/any/dbt_project.yml", "name: own\n"),
        (
            "dbt_packages/any/macros/m.sql",
            "{% macro twice(n) %}{{ return(n * 2) }}{% endmacro %}",
        ),
    ]);
    import(&space, &["--var", "n=21"], 0);
    space.runi(&["run"]).exits(0);
    space
        .runi(&["show", "m", "--output"])
        .exits(0)
        .stdout_has(&["951ebf3d84016150c6241fb72a055f79", "42"]);
    space.runi(&["contract", "gen", "--sink", "m"]).exits(0);
    assert!(!space.text("contracts/m.contract").contains("  b "));
}

#[test]
fn a_model_has_a_contract_only_if_dbt_declares_something_about_it() {
    let properties = "models:
- {name: enforced, config: {contract: {enforced: true}}}
- {name: described, columns: [{name: n, description: A number.}]}
- {name: tested, columns: [{name: n, tests: [relationships: {to: ref('referred'), field: n}]}]}
";
    let copy = "select * from {{ ref('plain_copy') }}";
    let space = project(&[
        ("seeds/s.csv", "n\n1\n"),
        ("models/properties.yml", properties),
        ("models/plain_copy.sql", "select * from {{ ref('s') }}"),
        ("models/enforced.sql", copy),
        ("models/described.sql", copy),
        ("models/tested.sql", copy),
        ("models/referred.sql", copy),
    ]);

    import(&space, &[], 0);

    for model in ["enforced", "described", "tested", "referred"] {
        let path = format!("contracts/{model}.contract");
        assert!(space.exists(&path), "{path}");
    }
    assert!(!space.exists("contracts/plain_copy.contract"));
    assert!(
        space
            .text("features/plain_copy.dsl")
            .ends_with("Scenario: plain_copy\n  @do   select * from s\n  @sink\n")
    );
    space.runi(&["run"]).exits(0);
}

#[test]
fn models_named_like_keywords_can_be_read() {
    let space = project(&[
        ("models/input.sql", "select 1 as n"),
        ("models/query.sql", "select * from {{ ref('input') }}"),
        ("models/m.sql", "select * from {{ ref('query') }}"),
    ]);

    import(&space, &[], 0);

    space.runi(&["run"]).exits(0);
}

#[test]
fn everything_that_is_left_out_has_a_line_and_a_reason() {
    let macros = "{% macro again(n) %}\n{{ again(n) }}{% endmacro %}\n\
                  {% macro wide(n) %}{% if n > 0 %}{{ wide(n - 1) }}{{ wide(n - 1) }}{% endif %}{% endmacro %}";
    let space = project(&[
        ("macros/m.sql", macros),
        ("models/deep.sql", "select\n{{ again(1) }}"),
        ("models/wide.sql", "select 1 as a {{ wide(30) }}"),
        (
            "models/itself.sql",
            "{% set ns = namespace() %}{% for i in range(99) %}{% set ns.x = ns %}{% endfor %}{{ ns }}",
        ),
        (
            "models/chain.sql",
            &format!("select {}1 as a", "1+".repeat(5000)),
        ),
        ("models/a.sql", "select *\nfrom {{ ref('b') }}"),
        ("models/b.sql", "select * from {{ ref('a') }}"),
        ("models/secret.sql", "select '{{ env_var(\"PATH\") }}' as a"),
        (
            "models/asks.sql",
            "\n\n{% set rows = run_query('select 1') %}select 1 as a",
        ),
        ("models/unknown.sql", "select 1 as a,\n  levitate(2) as b"),
        ("models/after.sql", "select *\n\nfrom {{ ref('unknown') }}"),
        ("models/two.sql", "select 1 as a; drop table b"),
        ("models/direct.sql", "select *\nfrom raw.orders"),
        ("models/snake.py", "def model(dbt, session): pass"),
        (
            "models/select.sql",
            "{{ config(post_hook='grant') }} select 1 as \"from\", '{{ env_var(\"PATH\", \"none\") }}' as a",
        ),
        ("models/broken.yml", "models:\n  - name: a\n   x: ["),
        (
            "models/more.yml",
            "models:\n- name: after\n  columns:\n  - name: a\n    tests: [unique]\nmetrics:\n- name: sales\n",
        ),
    ]);
    space.write("outside/leak.sql", "select 1 as leak");
    space.write(
        "p/dbt_project.yml",
        "name: p\nmodel-paths: [models, ../outside]\n",
    );
    let report = import(&space, &[], 1);
    assert_lines(
        &report,
        &[
            (
                "p/models/deep.sql:2: not imported",
                "levels deep (in `again`, macros/m.sql:2)",
            ),
            ("p/models/wide.sql:1: not imported", "too much work"),
            ("p/models/itself.sql:1: not imported", "nested too deeply"),
            ("p/models/chain.sql:1: not imported", "too large"),
            (
                "p/models/b.sql:1: not imported",
                "in a cycle with the model `a`",
            ),
            ("p/models/a.sql:2: not imported", "needs the model `b`"),
            (
                "p/models/secret.sql:1: not imported",
                "does not read the environment",
            ),
            ("p/models/asks.sql:3: not imported", "needs the warehouse"),
            ("p/models/unknown.sql:2: not imported", "levitate"),
            (
                "p/models/after.sql:3: not imported",
                "needs the model `unknown`",
            ),
            ("p/models/more.yml:5: not imported", "test `unique_after_a`"),
            ("p/models/two.sql:1: not imported", "not a single `select`"),
            (
                "p/models/direct.sql:2: not imported",
                "`raw.orders` directly",
            ),
            ("p/models/snake.py:1: not imported", "Python"),
            ("p/models/broken.yml:3: not imported", ""),
            ("p/dbt_project.yml:2: not imported", "outside the project"),
            ("p/models/select.sql:1: changed", "post_hook"),
            ("p/models/more.yml:7: ignored", "`sales` in `metrics`"),
        ],
    );
    assert_eq!(space.files("features").len(), 1);
    assert!(space.text("features/select.dsl").contains("'none'"));
    space.runi(&["run"]).exits(0);
}

#[test]
fn what_the_import_decides_is_listed() {
    let space = project(&[
        (
            "profiles.yml",
            "p:\n  target: \"{{ env_var('T', 'prod') }}\"\n  outputs: {dev: {type: duckdb}, prod: {type: duckdb}}\n",
        ),
        (
            "macros/m.sql",
            "{% macro default__hash(x) %}1{% endmacro %}\n{% macro duckdb__pick() %}'ours'{% endmacro %}",
        ),
        ("dbt_packages/any/dbt_project.yml", "name: own\n"),
        (
            "dbt_packages/any/macros/m.sql",
            "{% macro pick() %}{{ adapter.dispatch('pick', 'own')() }}{% endmacro %}{% macro default__pick() %}'theirs'{% endmacro %}",
        ),
        (
            "models/m.sql",
            "select {{ own.pick() }} as a,\n'{{ this }}' as b,\n'{{ target.name }}' as c",
        ),
        ("models/other.sql", "select * from {{ ref('own', 'm') }}"),
        (
            "models/times.sql",
            "select cast('2024-01-01 10:00:00+02' as timestamp) as a",
        ),
        ("seeds/s.csv", "n,at\n2.0,2024-01-01T10:00:00+02:00\n"),
    ]);
    space.write(
        "p/dbt_project.yml",
        "name: p\nprofile: p\nmodels:\n  pre-hook: {sql: x}\n",
    );
    assert_lines(
        &import(&space, &[], 1),
        &[
            ("p/macros/m.sql:1: changed", "`default__hash`"),
            ("p/models/m.sql:2: changed", "the name of a table"),
            ("p/models/m.sql:3: changed", "always `prod`"),
            ("p/models/other.sql:1: not imported", "a model of `own`"),
            ("p/models/times.sql:1: changed", "ignores the offset"),
            ("p/seeds/s.csv:1: changed", "`at` is a string"),
            ("p/dbt_project.yml:4: changed", "`pre-hook`"),
        ],
    );
    assert!(space.text("features/m.dsl").contains("'ours'"));
    assert!(space.text("data/s.csv").contains("\n2,"));
}

#[test]
fn secrets_stay_in_the_project() {
    let sources = "sources:\n- name: r\n  tables:\n  - {name: t, columns: [{name: a, data_type: int}]}\n  \
                   - {name: u, meta: {external_location: 'https://me:hunter2@host/u.csv'}}\n";
    let space = project(&[
        (
            "profiles.yml",
            "p:\n  outputs:\n    dev: {type: duckdb, path: 'a.duckdb?token=hunter2'}\n",
        ),
        ("models/sources.yml", sources),
        ("models/m.sql", "select * from {{ source('r', 't') }}"),
        (
            "models/key.sql",
            "select '{{ env_var('DBT_ENV_SECRET_KEY', 'hunter2') }}' as a",
        ),
        ("seeds/s.csv", "n\n1\n"),
    ]);
    space.write("p/dbt_project.yml", "name: p\nprofile: p\n");
    #[cfg(unix)]
    {
        space.write("p/.env", "KEY=hunter2\n");
        std::os::unix::fs::symlink(space.path("p/.env"), space.path("p/seeds/env.csv")).unwrap();
    }
    assert!(!(import(&space, &[], 1) + &space.text("features/m.dsl")).contains("hunter2"));
    assert!(!space.exists("features/key.dsl") && !space.exists("data/env.csv"));
}

#[test]
fn sources_get_their_columns_from_the_catalog() {
    let catalog = json!({"sources": {"source.p.shop.orders": {"columns": {"ID": {"name": "ID", "type": "integer", "index": 1}}}}});
    let space = project(&[
        (
            "models/sources.yml",
            "sources:\n- name: shop\n  schema: raw\n  tables:\n  - name: orders\n  - name: vague\n",
        ),
        (
            "models/m.sql",
            "select * from {{ source('shop', 'orders') }}",
        ),
        ("target/catalog.json", &catalog.to_string()),
    ]);
    let report: Value = serde_json::from_str(&import(
        &space,
        &["--dialect", "postgres", "--format", "json"],
        1,
    ))
    .unwrap();
    let last = report["findings"].as_array().unwrap().last().unwrap();
    assert_eq!(
        (&last["effect"], &last["subject"], &last["line"]),
        (
            &json!("not_imported"),
            &json!("source `shop.vague`"),
            &json!(6)
        )
    );
    assert!(
        space
            .text("features/m.dsl")
            .contains("type=postgres, connection=warehouse, table=\"raw.orders\"")
    );
    space.runi(&["check"]).exits(0);
}

#[test]
fn a_reference_finds_its_version() {
    let space = project(&[
        ("models/m.sql", "select 1 as old"),
        ("models/m_v2.sql", "select 2 as new"),
        (
            "models/m.yml",
            "models:\n- name: m\n  versions: [{v: 1}, {v: 2}]\n",
        ),
        (
            "models/both.sql",
            "select a.old, b.new from {{ ref('m', v=1) }} as a, {{ ref('m') }} as b",
        ),
    ]);
    import(&space, &[], 0);
}

#[test]
fn an_empty_unique_key_is_no_key() {
    for key in ["[]", "''", "none"] {
        let model = format!(
            "{{{{ config(materialized='incremental', unique_key={key}) }}}}\nselect 1 as id\n"
        );
        let space = project(&[("models/m.sql", &model)]);
        let report = import(&space, &[], 0);
        assert!(report.contains("each run replaces all rows"), "{report}");
    }
}

#[test]
fn a_snapshot_reports_how_its_history_differs() {
    let snapshot = "{% snapshot s %}\n{{ config(unique_key='id', strategy='check', \
                    check_cols=['v'], invalidate_hard_deletes=true) }}\n\
                    select 1 as id, 2 as v\n{% endsnapshot %}\n";
    let report = import(&project(&[("snapshots/s.sql", snapshot)]), &[], 0);

    assert!(report.contains("`check_cols` is ignored"), "{report}");
    assert!(report.contains("`type=previous`"), "{report}");
    assert!(!report.contains("overwrites its current"), "{report}");
}

#[test]
fn the_documented_snapshot_ends_a_deleted_row_and_reopens_it() {
    let page = include_str!("../../../docs/dbt.md");
    let mut blocks = page.split("```");
    let scenario = blocks.find(|block| block.contains("Scenario: customer_history"));
    let fields = "  id int64 @required\n  city string\n  updated_at timestamp @required\n";

    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n");
    space.write(
        "contracts/all.contract",
        format!(
            "Contract: Customer\n  @key(id)\n{fields}\n\
             Contract: CustomerVersion\n  @key(id, valid_from)\n{fields}  \
             valid_from timestamp\n  valid_to timestamp\n"
        ),
    );
    space.write(
        "features/all.dsl",
        format!(
            "Feature: All\n{}\nScenario: cities\n  \
             @do select city from customer_history where valid_to is null order by id\n  \
             @sink(type=csv, path=\"out/cities.csv\")\n",
            scenario.unwrap()
        ),
    );

    for (second, cities) in [
        ("2,Oslo,2020-01-02T00:00:00\n", "Rome\nOslo\n"),
        ("", "Rome\n"),
        ("2,Oslo,2020-01-02T00:00:00\n", "Rome\nOslo\n"),
        ("2,Bern,2020-01-03T00:00:00\n", "Rome\nBern\n"),
    ] {
        let rows = format!("id,city,updated_at\n1,Rome,2020-01-01T00:00:00\n{second}");
        space.write("customers.csv", rows);
        space.runi(&["run"]).exits(0);
        assert_eq!(space.text("out/cities.csv"), format!("city\n{cities}"));
    }
}

#[test]
fn an_external_location_can_be_a_call() {
    let sources = "sources:\n- name: s\n  tables:\n  \
        - {name: a, meta: {external_location: \"read_csv_auto('./{name}.csv', header=1, sep=';')\"}}\n  \
        - {name: b, meta: {external_location: \"read_json('b.jsonl')\"}}\n";
    let model = "select x, y from {{ source('s', 'a') }} join {{ source('s', 'b') }} using (id)";
    let json = "{\"id\": 1, \"y\": 30}\n";
    let space = project(&[
        ("models/sources.yml", sources),
        ("models/m.sql", model),
        ("a.csv", "id;x\n1;20\n"),
        ("b.jsonl", json),
    ]);

    let report = import(&space, &[], 0);
    assert!(report.contains("expect `b.jsonl`"), "{report}");

    space.write("b.jsonl", json);
    space.runi(&["run"]).exits(0).stdout_has(&["m: 1 inserted"]);
}

#[test]
fn nothing_is_overwritten() {
    let space = project(&[("seeds/s.csv", "n\n1\n")]);
    import(&space, &["--dry-run"], 0);
    space.write("data/s.csv", "mine");
    space
        .runi(&["import", "dbt", "p"])
        .exits(2)
        .stderr_has(&["data/s.csv", "nothing was written"]);
    assert_eq!(
        (space.text("data/s.csv").as_str(), space.exists("Runi.toml")),
        ("mine", false)
    );
    space
        .runi(&["import", "dbt", "data"])
        .exits(2)
        .stderr_has(&["dbt_project.yml"]);
}

#[cfg(unix)]
#[test]
fn links_do_not_lead_outside() {
    let space = project(&[("seeds/s.csv", "n\n1\n")]);
    space.write("outside/private.csv", "password\nhunter2\n");
    std::os::unix::fs::symlink(
        space.path("outside/private.csv"),
        space.path("p/seeds/private.csv"),
    )
    .unwrap();
    assert_lines(
        &import(&space, &[], 1),
        &[("p/seeds/private.csv:1: not imported", "outside the project")],
    );
    assert!(!space.exists("data/private.csv"));
    std::os::unix::fs::symlink(space.path("outside"), space.path("p/features")).unwrap();
    space
        .runi(&["import", "dbt", "p", "--out", "p"])
        .exits(2)
        .stderr_has(&["features"]);
}
