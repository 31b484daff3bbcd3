Feature: Common functions, with values at their edges

Scenario: Casts
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @step(name=Tried)
    @then "a date": cast(text as date) is not null
    @then "a decimal": cast(text as decimal(6, 2)) is not null
    @do   day = try_cast(text as date), instant = try_cast(text as timestamp), money = try_cast(text as decimal(6, 2))
    @do   float = try_cast(text as double), flag = try_cast(text as boolean), shown = cast(at as string)
    @do   keep id, text, day, instant, money, float, flag, shown
    @on_fail(warn)
  @sink(type=parquet, path="out/casts.parquet")

Scenario: Dates
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @step(name=Parsed)
    @do   day = case when id % 2 = 0 then to_date(text) else to_date(text, '%d.%m.%Y') end
    @do   later = day + id, first = make_date(2024, id + 1, 1)
  @sink(type=parquet, path="out/dates.parquet")

Scenario: Texts
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @step(name=Changed)
    @do   long = to_char(at, '%F %T, %a %A %b %B ''%y %j %G-%V 100%%'), epoch = extract(epoch from at), weekday = extract(isodow from at)
    @do   a = lpad(text, 5, 'xy'), b = rpad(text, 3), c = repeat(text, 2), d = text ~* '^on', e = left(text, id - 20), f = right(text, 30 - id)
    @do   g = regexp_replace(text, '\D+', '', 'g'), h = regexp_replace(text, '^(\d+)-0?(\d*)', '\2/$1/\1'), i = regexp_replace(text, 'A', '_', 'gi')
    @do   j = substr(text, strpos(text, '@') - 1), k = substr(text, id % 5 - 2, id % 7 - 1)
  @sink(type=parquet, path="out/texts.parquet")

Scenario: Numbers
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @step(name=Computed)
    @do   a = ln(ratio), b = log10(ratio), c = log(ratio), d = exp(ratio), e = exp(-ratio), f = signum(ratio), g = round(id)
    @do   h = power(ratio, case when id < 8 then 0.5 else -2 end), i = sqrt(ratio + 1)
  @sink(type=parquet, path="out/numbers.parquet")

Scenario: Groups
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @step(name=Middles)
    @do   select id % 6 as part, median(id) as a, median(price) as b, median(ratio) filter (where id > 9) as c,
            percentile_cont(0.25) within group (order by id desc) as d, lag(count(*), 1, 0) over (order by id % 6) as e
          from rows group by id % 6
          qualify row_number() over (order by id % 6) < 6
  @sink(type=parquet, path="out/groups.parquet")

Scenario: Tumbling
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @window(7m, on=at)
  @sink(type=parquet, path="out/tumbling.parquet")

Scenario: Sessions
  @source(type=csv, path="data/values.csv", contract=Value) as rows
  @window(session=5m, on=at, by=price)
  @sink(type=parquet, path="out/sessions.parquet")
