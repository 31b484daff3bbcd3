//! PostgreSQL CDC streams. The tests that need a server are in `tests/oracles/cdc`.

use crate::support::Space;

const SOURCE: &str = r#"@source(type=postgres, connection=shop, table="orders", contract=Change, stream=true) as orders"#;
const SINK: &str =
    r#"@sink(type=delta, path="out/orders", contract=Order, mode=merge, delete="_deleted")"#;

fn space(lines: &[&str]) -> Space {
    let space = Space::empty();
    space.write("Runi.toml", "[workspace]\nname = \"shop\"\n\n[env.dev.connections.shop]\nurl = \"postgres://runi@127.0.0.1:1/shop\"\n");
    space.write(
        "contracts/order.contract",
        "Contract: Change\n  id  int64  @required\n  at  timestamp(UTC)  @required\n  _deleted  boolean  @required\n\n\
         Contract: Order\n  @key(id, duplicates=keep_last)\n  id  int64  @required\n  at  timestamp(UTC)  @required\n",
    );
    space.write(
        "features/orders.dsl",
        format!(
            "Feature: Orders\n\nScenario: Follow\n  {}\n",
            lines.join("\n  ")
        ),
    );
    space
}

#[test]
fn what_would_differ_from_the_table_does_not_compile() {
    let rejects = |space: Space, message: &str| {
        _ = space
            .runi(&["check"])
            .exits(1)
            .stderr_has(&["E0260", message])
    };
    rejects(
        space(&[
            SOURCE,
            &SOURCE.replace(", stream=true) as orders", ") as all"),
            SINK,
        ]),
        "a second source",
    );
    rejects(space(&[SOURCE, "@window(1m, on=at)", SINK]), "a window");
    rejects(
        space(&[
            SOURCE,
            "@step(name=All)",
            "  @do select * from orders",
            SINK,
        ]),
        "a `select`",
    );
    rejects(
        space(&[
            SOURCE,
            "@step(name=Old)",
            "  @do _deleted = _deleted or id < 5",
            SINK,
        ]),
        "changes `_deleted`",
    );
    rejects(
        space(&[SOURCE, &SINK.replace(r#", delete="_deleted""#, "")]),
        "would not mirror",
    );
    rejects(
        space(&[
            SOURCE,
            "@step(name=Some)",
            "  @do keep where RANDOM () < 0.5",
            SINK,
        ]),
        "`random()`",
    );
    for (from, to, message) in [
        (
            "  _deleted ",
            "  _committed_at  timestamp(UTC)\n  _deleted ",
            "only `mode=history` can store",
        ),
        (
            "keep_last)\n",
            "keep_last)\n  @unique(at)\n",
            "whether `at` is unique",
        ),
        (
            "_deleted  boolean",
            "_deleted  string",
            "needs a boolean field",
        ),
        (
            "Change\n",
            "Change\n  @key(id)\n",
            "cannot be a key of `Change`",
        ),
        (
            "keep_last",
            "keep_last, order=at",
            "must replace the old one",
        ),
    ] {
        let space = space(&[SOURCE, SINK]);
        space.replace("contracts/order.contract", from, to);
        rejects(space, message);
    }
}

#[test]
fn a_cdc_stream_belongs_to_one_scenario() {
    let space = space(&[
        SOURCE,
        "@step(name=New)",
        "  @do keep where id > length('uuid()')",
        SINK,
    ]);
    space.runi(&["check"]).exits(0);
    space
        .runi(&["run"])
        .exits(4)
        .stderr_has(&["E0801", "postgres://127.0.0.1:1/shop/public.orders"]);
    space.write(
        "features/more.dsl",
        format!(
            "Feature: More\n\nScenario: Load\n  {}\n  {SINK}\n",
            SOURCE.replace(", stream=true", "")
        ),
    );
    space
        .runi(&["check"])
        .exits(1)
        .stderr_has(&["`out/orders` is written by two sinks"]);
}
