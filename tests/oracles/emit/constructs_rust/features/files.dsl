Feature: Files that only the crate writes, and names that try to inject code

Scenario: fn "#); panic!("injected"); /* ../../injected
  @source(type=json, path="data/people.jsonl", contract=Person) as people
  @step(name=Quoted)
    @then "}\"#; // \\": id > 1
    @do   select id, amount, home, legs, seen, ok, '"#, "a";b' as "r#""x" from people order by id
  @sink(type=csv, path="out/nested.csv", delimiter=";", quote="'", nulls="NULL")
  @sink(type=arrow, path="out/people.arrow")
  @sink(type=json, path="out/people.jsonl.gz")

Scenario: Match
  @source(type=arrow, path="out/people.arrow", contract=Nested) as people
  @sink(type=csv, path="out/again.csv", header=false)

Scenario: Broken
  @source(type=csv, path="data/broken.csv", contract=Total) as totals
  @sink(type=csv, path="out/mended.csv")

Scenario: Secrets
  @source(type=csv, path="data/patients.csv", contract=Patient) as patients
  @step(name=Numbers)
    @do   keep id
  @sink(type=csv, path="out/patients.csv")

Scenario: Secrets of another contract
  @source(type=csv, path="data/patients.csv", contract=KindOfCell) as patients
  @sink(type=csv, path="out/wards.csv")

Scenario: Repeated keys
  @source(type=json, path="data/repeated.jsonl", contract=Nested) as people
  @sink(type=json, path="out/repeated.jsonl")

Scenario: Partitions
  @source(type=parquet, path="out/cells.parquet", contract=Cells) as cells
  @step(name=Storable)
    @do   drop clock
  @sink(type=delta, path="out/by_kind", partition=kind)
  @sink(type=csv, path="out/cells.csv")

Scenario: Kinds
  @source(type=delta, path="out/by_kind", contract=KindOfCell) as cells
  @sink(type=json, path="out/kinds.jsonl")
