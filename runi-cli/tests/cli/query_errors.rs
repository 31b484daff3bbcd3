//! A `select` that fails on a row names its expression, its line and the value.

use crate::support::Space;

fn space(sql: &str, label: &str) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"rows\"\n");
    space.write(
        "contracts/a.contract",
        format!("Contract: A\n  id int64\n  n int64\n  s string {label}\n"),
    );
    space.write(
        "a.csv",
        "id,n,s\n1,1,2026-01-01\n2,0,soon\n3,1,2026-01-03\n",
    );
    space.write(
        "features/f.dsl",
        format!(
            "Feature: F\n\nScenario: first\n  @source(type=csv, path=\"a.csv\", contract=A) as a\n  \
             @do   {sql}\n  @sink\n"
        ),
    );
    space
}

#[test]
fn the_error_has_the_expression_its_position_and_the_value() {
    for (sql, expression, position, values) in [
        (
            "select to_timestamp(s, '%Y-%m-%d') as v from a",
            "to_timestamp(s, '%Y-%m-%d')",
            "5:16",
            "s = 'soon'",
        ),
        (
            "select id + n as a,\n          id // n as v from a",
            "id // n",
            "6:11",
            "id = 2, n = 0",
        ),
        (
            "select max(s::date) as v from a",
            "s::date",
            "5:20",
            "s = 'soon'",
        ),
        (
            "select id from a where year(cast(s as date)) > 0",
            "cast(s as date)",
            "5:37",
            "s = 'soon'",
        ),
        (
            "with b as (select n - 0 as d from a) select 1 // d as v from b",
            "1 // d",
            "5:53",
            " = 0",
        ),
    ] {
        let space = space(sql, "");

        space.runi(&["run"]).exits(1).stderr_has(&[
            "E0806",
            &format!("features/f.dsl:{position}"),
            values,
        ]);

        let message = space.records()[0]["error"]["message"].to_string();
        assert!(message.contains(&format!("in `{expression}`")), "{message}");
        assert!(!message.contains("soon"), "{message}");
    }
}

#[test]
fn an_error_in_a_lambda_has_a_location() {
    let space = space(
        "select list_transform([s], x -> cast(x as date)) as v from a",
        "",
    );

    space
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["features/f.dsl:5:41", "cast(x as date)"]);
}

#[test]
fn sensitive_values_are_not_shown() {
    for sql in [
        "select count(cast(s as date)) as v from a",
        "select count(cast(t as date)) as v from a join (select 'soon' as t) on s = t",
        "select count(cast(id as date)) as v from (select max(s) as id from a)",
        "select count(cast(t as date)) as v from (select '2026-01-01' as t union all select s from a)",
    ] {
        let result = space(sql, "@pii(other)").runi(&["run", "-v"]).exits(1);

        assert!(result.stderr.contains("E0806"), "{}", result.stderr);
        assert!(
            !(result.stdout + &result.stderr).contains("fails for"),
            "{sql}"
        );
    }

    space("select id // n as v from a", "@pii(other)")
        .runi(&["run"])
        .exits(1)
        .stderr_has(&["id = 2, n = 0"]);
}

#[test]
fn the_check_rejects_huge_constants_and_subqueries_in_values() {
    let arguments = ["repeat('x', 16000000)"; 200].join(", ");
    for (action, message) in [
        (
            format!("x = length(concat({arguments}))"),
            "64 MiB in total",
        ),
        (
            "select * from (values ((select max(s) from a))) as v(x)".to_owned(),
            "cannot contain a subquery",
        ),
    ] {
        space(&action, "")
            .runi(&["check"])
            .exits(1)
            .stderr_has(&[message]);
    }
}
