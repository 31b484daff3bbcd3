//! Scenarios that read each other by name, in `fixtures/shop`.

use crate::support::Space;

#[test]
fn models_run_in_the_order_of_their_references() {
    let space = Space::fixture("shop");
    space.runi(&["fmt", "--check"]).exits(0);
    space.runi(&["run"]).exits(0);
    assert_eq!(
        space.text("out/revenue_by_country.csv"),
        "country,buyers,cents\nGB,2,2000\nUS,1,4200\n"
    );
    assert_eq!(space.table("out/orders").len(), 3);
}

#[test]
fn a_reader_is_tested_with_rows_of_the_inferred_columns() {
    let space = Space::fixture("shop");
    space.write(
        "features/buyers.dsl",
        "Feature: Buyers

Scenario: buyers
  @do   select customer_id from customers where order_count > 0
  @sink
  @synthetic(rows=20)

  Examples: only customers with orders
    Given customers
      | customer_id | order_count |
      | 1           | 2           |
      | 2           | 0           |
    become
    Then buyers
      | customer_id |
      | 1           |
",
    );
    space.runi(&["test"]).exits(0);
}

#[test]
fn an_unused_common_table_expression_may_name_a_source() {
    let space = Space::fixture("shop");
    space.write(
        "features/spare.dsl",
        "Feature: Spare

Scenario: spare
  @do   with unused as (select * from stg_payments) select order_id from stg_orders
  @sink
",
    );
    space.runi(&["run", "+spare"]).exits(0);
    assert_eq!(space.table("out/spare.parquet").len(), 3);
}

#[test]
fn a_contract_is_generated_from_a_sink_without_a_run() {
    let space = Space::fixture("shop");
    space
        .runi(&["contract", "gen", "--sink", "customers"])
        .exits(0);
    space.replace(
        "features/marts.dsl",
        "@sink(key=customer_id)",
        "@sink(contract=Customers)",
    );
    space.runi(&["run"]).exits(0);

    space
        .runi(&["contract", "gen", "--sink", "custmers"])
        .exits(2)
        .stderr_has(&["did you mean `customers`?"]);
}
