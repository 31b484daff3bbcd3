//! Variables in paths and SQL, and environments with a base.

use crate::support::Space;

const MANIFEST: &str = r#"[workspace]
name = "shop"

[vars]
day = 2026-01-05
place = "data"
least = { type = "decimal(10, 2)", value = "0.50" }

[env.prod]
base = "dev"

[env.prod.vars]
least = "2"

[env.alice]
base = "prod"

[env.alice.sinks.paid]
path = "out/alice.csv"
"#;

const FEATURE: &str = r#"Feature: Shop

Scenario: Load a day
  @source(type=csv, path="${place}/orders.csv", contract=Order) as orders
  @step(name=Day)
    @do keep where day = $day
    @then "paid": amount >= $least
  @sink(type=csv, path="out/${day}.csv", contract=Order, name=paid) when amount > $least
  @sink(type=csv, path="out/rest.csv", contract=Order, name=rest) otherwise
"#;

fn space() -> Space {
    let space = Space::empty();
    space.write("Runi.toml", MANIFEST);
    space.write(
        "contracts/order.contract",
        "Contract: Order\n  @version(1.0.0)\n  @owner(shop)\n\n  id      int64          @required\n  day     date           @required\n  amount  decimal(10,2)  @required\n",
    );
    space.write("features/shop.dsl", FEATURE);
    space.write("data/orders.csv", "id,day,amount\n1,2026-01-05,0.50\n2,2026-01-05,3.00\n3,2026-01-06,1.00\n4,2026-01-06,0.10\n");
    space
}

#[test]
fn a_command_can_set_variables() {
    let space = space();
    assert_eq!(space.runi(&["run"]).code, Some(0));
    assert_eq!(
        space.text("out/2026-01-05.csv"),
        "id,day,amount\n2,2026-01-05,3.00\n"
    );
    assert_eq!(
        space.text("out/rest.csv"),
        "id,day,amount\n1,2026-01-05,0.50\n"
    );
    let done = space.runi(&["run", "--var", "day=2026-01-06"]);
    assert_eq!(done.code, Some(0), "{}", done.stderr);
    assert_eq!(
        space.text("out/2026-01-06.csv"),
        "id,day,amount\n3,2026-01-06,1.00\n"
    );
}

#[test]
fn an_environment_starts_from_its_base() {
    let space = space();
    let done = space.runi(&["run", "--env", "alice"]);
    assert_eq!(done.code, Some(0), "{}", done.stderr);
    assert_eq!(
        space.text("out/alice.csv"),
        "id,day,amount\n2,2026-01-05,3.00\n"
    );
    space.replace("Runi.toml", "base = \"dev\"", "base = \"alice\"");
    let done = space.runi(&["check"]);
    assert_eq!(done.code, Some(1));
    assert!(
        done.stderr
            .contains("an environment that exists and is not based on this one"),
        "{}",
        done.stderr
    );
}

#[test]
fn a_wrong_variable_is_a_usage_error() {
    let space = space();
    for (variable, message) in [
        ("dya=2026-01-06", "did you mean `--var day=…`?"),
        (
            "day=tomorrow",
            "`tomorrow` is not a value of the variable `day`, which has the type `date`",
        ),
        ("day", "expected NAME=VALUE"),
    ] {
        let done = space.runi(&["run", "--var", variable]);
        assert_eq!(done.code, Some(2), "{variable}");
        assert!(done.stderr.contains(message), "{variable}: {}", done.stderr);
    }
    space.replace("features/shop.dsl", "= $day", "= $dya");
    let done = space.runi(&["check"]);
    assert!(
        done.stderr.contains("unknown parameter `$dya`"),
        "{}",
        done.stderr
    );
}

/// A day that is loaded from the same file is not a second attempt of the day before.
#[test]
fn the_value_of_a_variable_is_part_of_the_batch() {
    let space = space();
    let sinks = "  @sink(type=delta, path=\"out/all\", contract=Order, mode=append)\n";
    let feature = FEATURE
        .split("  @sink")
        .next()
        .unwrap()
        .replace("    @then \"paid\": amount >= $least\n", "");
    space.write("features/shop.dsl", format!("{feature}{sinks}"));
    let rows = |args: &[&str]| {
        space.touch("data/orders.csv");
        let done = space.runi(&[&["run", "--format", "json"], args].concat());
        assert_eq!(done.code, Some(0), "{}", done.stderr);
        done.json()["runs"][0]["outputs"][0]["rows"]
            .as_u64()
            .unwrap_or_default()
    };
    assert_eq!(rows(&[]), 2);
    assert_eq!(rows(&[]), 0);
    assert_eq!(rows(&["--var", "day=2026-01-06"]), 2);
    assert_eq!(rows(&["--var", "day=2026-01-06"]), 0);
}
