Feature: Sources that are not one text file

Scenario: Glob
  @source(type=csv, path="data/parts/**/*.csv", contract=Stock) as parts
  @sink(type=json, path="out/parts.jsonl")

Scenario: Parquet
  @source(type=parquet, path="data/stock.parquet", contract=Stock) as stock
  @sink(type=json, path="out/stock.jsonl")

Scenario: Merge
  @source(type=csv, path="data/stock.csv", contract=Stock) as changes
  @sink(type=delta, path="out/merged", contract=Stock, mode=merge)

Scenario: Sums
  @source(type=csv, path="data/stock.csv", contract=Stock) as changes
  @source(type=previous, sink=stock, contract=Stock) as before
  @step(name=Added)
    @do   select item, c.version, cast(c.amount + coalesce(b.amount, 0) as int8) as amount from changes c left join before b using (item)
  @sink(type=delta, path="out/sums", contract=Stock, mode=overwrite)
