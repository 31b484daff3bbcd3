//! Snowflake, as far as it needs no server. `tests/oracles/snowflake` has the tests with an
//! emulator.

use crate::support::Space;

const ROWS: &str = "id,name\n1,Ann\n";
const FILE: &str = r#"type=csv, path="out/rows.csv""#;

fn space(sink: &str, url: &str) -> Space {
    let space = Space::rows_with(ROWS, &[(FILE, sink)]);
    space.write(
        "Runi.toml",
        format!(
            "{}\n[env.dev.connections.dwh]\nurl = \"{url}\"\n",
            space.text("Runi.toml")
        ),
    );
    space
}

#[test]
fn check_rejects_what_snowflake_cannot_hold() {
    let cases = [
        (
            "type=snowflake, connection=dwh, table=t, mode=history",
            "`mode=history` is not available for Snowflake",
        ),
        (
            "type=snowflake, connection=dwh, table=t, partition=id",
            "`partition=` needs files or a Delta table",
        ),
        (
            "type=snowflake, connection=dwh, table=RUNI_versions",
            "is not a valid table name",
        ),
        (
            "type=mysql, connection=dwh, table=t",
            "write `type=snowflake`",
        ),
    ];
    for (sink, message) in cases {
        space(
            sink,
            "snowflake://ann@example.com@acme-main/shop?role=loader",
        )
        .runi(&["check"])
        .exits(1)
        .stderr_has(&[message]);
    }
}

#[test]
fn an_address_names_one_account_and_cannot_turn_encryption_off() {
    for url in [
        "acme-main/shop",
        "ann@acme-main/shop?sslmode=disable",
        "ann@example.com#/shop",
        "ann@acme-main/shop/sales",
    ] {
        let space = space(FILE, &format!("snowflake://{url}"));
        space
            .runi(&["check"])
            .exits(1)
            .stderr_has(&["snowflake://user@myorg-myaccount/database"]);
    }
}

#[test]
fn all_spellings_of_a_table_are_one_dataset() {
    let space = space(
        "type=snowflake, connection=dwh, table=People",
        "snowflake://ann@acme-main/shop",
    );
    let other = "[env.dev.connections.same]\nurl = \"snowflake://bob@ACME-main.snowflakecomputing.com/SHOP\"\n";
    space.write("Runi.toml", format!("{}\n{other}", space.text("Runi.toml")));
    let source = "@source(type=csv, path=\"data/rows.csv\", contract=Row) as rows";
    let sink = "@sink(type=snowflake, connection=same, table=\"PUBLIC.people\", contract=Row)";
    space.write(
        "features/other.dsl",
        format!("Feature: Other\n\nScenario: Write too\n  {source}\n  {sink}\n"),
    );
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["snowflake://acme-main/shop/public.people"]);
}
