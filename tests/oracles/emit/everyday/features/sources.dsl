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
  @step(name=Dated)
    @do   valid_from = make_date(2026, 1, cast(amount as int32))
    @then valid_from is not null
  @step(name=Low)
    @do   keep where amount < 6
  @sink(type=delta, path="out/low", contract=Stock, mode=merge, name=low)
  @sink(type=delta, path="out/low-versions", mode=history, key=item, name=low_versions)
  @step(name=Flagged)
    @do   label = nullif(item, 'nut')
  @sink(type=delta, path="out/labeled", contract=Label, mode=merge, delete="label is null", name=labeled)

Scenario: Sums
  @source(type=csv, path="data/stock.csv", contract=Stock) as changes
  @source(type=previous, sink=stock, contract=Stock) as before
  @step(name=Added)
    @do   select item, c.version, cast(c.amount + coalesce(b.amount, 0) as tinyint) as amount from changes c left join before b using (item)
  @sink(type=delta, path="out/sums", contract=Stock, mode=overwrite)
