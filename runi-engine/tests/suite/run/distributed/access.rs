//! Executors only get the settings and the secrets that their tasks need.

use super::COPY;
use super::twins::Twins;
use crate::run::support::Executors;
use runi_engine::run::PoolOptions;
use runi_io::secret::SecretOrigin;
use std::collections::BTreeSet;

#[test]
fn executors_get_nothing_of_a_store_that_the_run_does_not_use() {
    let reference = "secret://lake/aws".to_owned();
    let mut twins = Twins::new("", COPY);
    twins.executors = Executors::with_options(PoolOptions {
        executors: 2,
        split_bytes: Some(1200),
        stores: [("AWS_SECRET_ACCESS_KEY".to_owned(), reference.clone())].into(),
        store_secrets: [(reference, SecretOrigin::Test)].into(),
        ..PoolOptions::default()
    });

    twins.assert_same();
    assert_eq!(twins.executors.received(), BTreeSet::new());
}

#[test]
fn executors_only_get_the_key_of_a_mask_that_they_apply() {
    let contracts = "
Contract: Person
  id     int64   @required
  email  string  @pii(email)

Contract: Masked
  id     int64   @required
  email  string  @pii(email) @mask(hash)
  @key(id)";

    // A key after a random function keeps the second tree on the driver.
    let scenario = r#"
  @source(type=csv, path="people.csv", contract=Person) as people
  @step(name=Selected)
    @do select id, email from people
  @step(name=Sample)
    @do keep where random() < 2
  @sink(type=csv, path="out/people.csv", contract=Masked)"#;
    let twins = Twins::new(contracts, scenario);

    let rows = (0..200).map(|id| format!("{id},person{id}@example.com\n"));
    let rows: String = rows.collect();
    twins.write("people.csv", format!("id,email\n{rows}"));

    twins.assert_same();
    assert_eq!(twins.executors.received(), BTreeSet::new());

    twins.set_scenario(&scenario.replace("random() < 2", "id < 150"));
    twins.assert_same();
    let key = twins.distributed.pipelines().remove(0).mask_key.unwrap();
    assert_eq!(twins.executors.received(), BTreeSet::from([key]));
}
