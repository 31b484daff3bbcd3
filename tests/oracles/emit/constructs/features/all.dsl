Feature: Every construct that can be emitted

Scenario: Totals
  @source(type=parquet, path="out/cells.parquet", contract=Cells) as cells
  @step(name=Groups)
    @then "not three": rows <> 3
    @do   select kind, count(*) as rows, avg(price) as mean, min(note) as "it's ""first"" :x", max(note) as last from cells group by kind
    @min_group(2, of=id)
  @step(name=Shares)
    @do   share = 10 / (rows - 2)
  @sink(type=json, path="out/totals.jsonl")
  @step(name=Counted)
    @do   select kind, count(*) as rows from cells group by kind
    @contract(Total)
  @sink(type=json, path="out/counted.jsonl")

Scenario: Cells '; \! touch injected
  @source(type=csv, path="data/cells.csv", contract=Cells) as cells
  @source(type=csv, path="data/kinds.csv", contract=Kind, header=false) as kinds
  @sink(type=parquet, path="out/cells.parquet", contract=Cells)
  @step(name=Swap)
    @when "priced": price is not null
    @when "safe": small is null or 100 / small < 90
    @then "not 7'": id <> 7
    @do   small = cast(count as tinyint), count = cast(small as uint16), third = price / 3, whole = cast(price as int32)
    @do   drop where id = 6
  @step(name=Texts)
    @then "a number": cast(note as int64) > 0
    @do   "Big :y" = upper(note), little = lower(note), number = try_cast(note as int16), attack = $attack || trim(note)
    @do   later = day + interval '1 month', month = date_trunc('month', at), rounded = round(ratio, 1), money = cast(ratio as decimal(6, 1))
    @do   rename note to text
    @do   rename text to note
    @do   drop clock
    @on_fail(warn)
  Then the rows are routed
  And nothing is nine: `id <> 9`
  @sink(type=json, path="out/dear.jsonl") when price > $least
  @sink(type=json, path="out/it's flagged.jsonl") when flag
  @sink(type=json, path="out/others.jsonl") otherwise
  @sink(type=json, path="out/rejected.jsonl", on=invalid)

Scenario: Floats
  @source(type=parquet, path="out/cells.parquet", contract=Cells) as cells
  @step(name=Ratios)
    @do   keep id, ratio
  @sink(type=json, path="out/floats.jsonl")

Scenario: Formats
  @source(type=csv, path="data/formats.csv", contract=Formats, delimiter=";", nulls="NA") as formats
  @sink(type=json, path="out/formats.jsonl")

Scenario: People
  @source(type=json, path="data/people.jsonl", contract=Person) as people
  @step(name=Plain)
    @do   select id, amount, home, legs, seen, ok from people
  @sink(type=parquet, path="out/people.parquet")

Scenario: Masks
  @source(type=json, path="data/people.jsonl", contract=Person) as people
  @step(name=Parts)
    @do   token = email, hidden = name, gone = name, city = home['city'], zip = cast(home['zip'] as string), size = legs[1]['size']
  @sink(type=parquet, path="out/masked.parquet", contract=Masked)

Scenario: Days
  @source(type=csv, path="data/cells.csv", contract=Cells) as cells
  @source(type=csv, path="data/kinds.csv", contract=Kind, header=false) as kinds
  @interval(day)
  @step(name=OfTheDay)
    @do   select id, day from cells where day >= $start and day < $end
  @sink(type=delta, path="out/days", mode=append)

Scenario: Listings
  @source(type=csv, path="data/changes.csv", contract=Change) as changes
  @sink(type=delta, path="out/listings", contract=Listing, mode=merge, delete="operation = 'delete'")
  @step(name=Versions)
    @do   rename changed_at to valid_from
  @sink(type=delta, path="out/versions", contract=ListingVersion, mode=history, delete="operation = 'delete'")
  @quality(max_invalid=50%, min_rows=1)
  @assert "few changes": valid(changes) < 12 and read(changes) = rows(Versions) + invalid(changes)
