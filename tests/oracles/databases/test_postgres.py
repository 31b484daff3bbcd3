"""PostgreSQL sources and sinks, checked with `psql` and against Delta tables."""

import json
import random
import shutil
import subprocess

import pytest
from orders import COPY, ORDERS

from support.workspace import (
    loaded_rows,
    sql,
)

TYPES = """Contract: Every
  @version(1.0.0)
  @owner(tests)
  @key(id)

  id      int64 @required
  flag    boolean
  small   int16
  ratio   float64
  amount  decimal(18, 4)
  name    string
  raw     binary
  day     date
  at      time
  local   timestamp
  utc     timestamp(UTC)
  side    enum(buy, sell)
  tags    list<string>
  place   struct<city: string, zip: int64>
"""

LISTINGS = """Contract: Change
  @version(1.0.0)
  @owner(tests)

  symbol      string          @required
  tier        int64           @required
  changed_at  timestamp(UTC)  @required
  gone        boolean

Contract: Listing
  @version(1.0.0)
  @owner(tests)
  @key(symbol, duplicates=keep_last, order=changed_at)

  symbol      string          @required
  tier        int64
  changed_at  timestamp(UTC)  @required

Contract: Added
  @version(1.0.0)
  @owner(tests)

  symbol      string          @required
  tier        int64           @required
  changed_at  timestamp(UTC)  @required

Contract: Version
  @version(1.0.0)
  @owner(tests)
  @key(symbol, valid_from)

  symbol      string          @required
  tier        int64
  valid_from  timestamp(UTC)
  valid_to    timestamp(UTC)
"""

MODES = {
    "overwrite": ("Added", "changes", ""),
    "append": ("Added", "changes", ", mode=append"),
    "replace": ("Added", "changes", ', mode=replace, by="tier"'),
    "merge": ("Listing", "changes", ', mode=merge, delete="gone"'),
    "history": ("Version", "Versions", ', mode=history, delete="gone"'),
}


@pytest.fixture
def workspace(pg_workspace):
    return pg_workspace


def feature():
    lines = [
        "Feature: Modes",
        "",
        "Scenario: Load",
        '  @source(type=csv, path="in/*.csv", contract=Change) as changes',
    ]
    for mode, (contract, view, settings) in MODES.items():
        if view == "Versions":
            lines += [
                "  @step(name=Versions)",
                "    @do  rename changed_at to valid_from",
            ]
        lines += [
            f'  @sink(type=delta, path="out/{mode}", contract={contract}, name={mode}_delta{settings})',
            f'  @sink(type=postgres, connection=shop, table="tests.{mode}", contract={contract}, name={mode}{settings})',
        ]
    for mode, (contract, _, _) in MODES.items():
        order = (
            "symbol, valid_from" if mode == "history" else "symbol, changed_at, tier"
        )
        for location, source in [
            ("delta", f'type=delta, path="out/{mode}"'),
            ("postgres", f'type=postgres, connection=shop, table="tests.{mode}"'),
        ]:
            lines += [
                "",
                f"Scenario: Show {mode} of {location}",
                f"  @source({source}, contract=Any{contract}) as rows",
                "  @step(name=Sorted)",
                f"    @do  select * from rows order by {order}",
                f'  @sink(type=csv, path="shown/{mode}-{location}.csv")',
            ]
    return "\n".join(lines) + "\n"


@pytest.mark.fast
def test_every_type(workspace):
    scenario = """Feature: Types

Scenario: Up
  @source(type=json, path="in.jsonl", contract=Every) as rows
  @sink(type=postgres, connection=shop, table="tests.every", contract=Every)

Scenario: Down
  @source(type=postgres, connection=shop, table="tests.every", contract=Every) as rows
  @sink(type=json, path="out.jsonl", contract=Every)
"""
    workspace.write_all(
        {"contracts/every.contract": TYPES, "features/every.dsl": scenario}
    )

    full = {
        "id": 1,
        "flag": True,
        "small": -3,
        "ratio": 0.1,
        "amount": 12.5,
        "name": 'Ann, "x"\nline',
        "raw": "00ff10",
        "day": "2026-01-05",
        "at": "10:11:12.500",
        "local": "2026-01-05T10:11:12",
        "utc": "2026-01-05T10:11:12Z",
        "side": "buy",
        "tags": ["a", 'b"c', None],
        "place": {"city": "Bonn", "zip": 53111},
    }
    rows = [
        full,
        dict.fromkeys(full) | {"id": 2, "name": ""},
        dict.fromkeys(full) | {"id": 3, "name": "\\N", "raw": "", "tags": []},
    ]
    workspace.write("in.jsonl", "".join(json.dumps(row) + "\n" for row in rows))

    workspace.run("run")
    assert [
        json.loads(line) for line in workspace.read("out.jsonl").splitlines()
    ] == rows

    # The columns of an existing table keep their types.
    sql(
        "drop table tests.every; create table tests.every (id int primary key, name varchar(50) not null, tags text[], raw bytea, side char(5), "
        "flag bool, small int8, ratio float4, amount numeric, day date, at time, local timestamp, utc timestamptz, place json, own int default 7)"
    )
    workspace.run("run", "up")
    assert (
        sql("select id, tags, raw, own, place->>'city' from tests.every order by id")
        == '1|{a,"b\\"c",NULL}|\\x00ff10|7|Bonn\n2|||7|\n3|{}|\\x|7|'
    )
    workspace.run("run", "down")
    assert [
        json.loads(line) for line in workspace.read("out.jsonl").splitlines()
    ] == rows


VALUES = """Contract: Value
  @version(1.0.0)
  @owner(tests)

  number   int64
  small    int16
  big      decimal(38, 10)
  amount   decimal(12, 2)
  flag     boolean
  day      date
  local    timestamp
  utc      timestamp(UTC)
  paris    timestamp(Europe/Paris)
  ratio    float64
  name     string
  id       string
  address  string
  rule     int64  {rule}
"""

# For each column its type, and an expression for random values.
COLUMNS = {
    "number": ("bigint", "(random() * 2 - 1) * 9e18"),
    "small": ("int", "(random() * 2 - 1) * 32767"),
    "big": (
        "numeric",
        "round(((random() * 2 - 1) * 10 ^ (random() * 30 - 8))::numeric, 10)",
    ),
    "amount": ("numeric(12, 2)", "(random() * 2 - 1) * 10 ^ (random() * 10)"),
    "flag": ("boolean", "random() < 0.5"),
    "day": ("date", "date '0001-01-01' + (random() * 3652058)::int"),
    "local": ("timestamp", "timestamp '0001-01-01' + random() * interval '9998 years'"),
    "utc": (
        "timestamptz",
        "date_trunc('second', timestamptz '0001-01-01Z' + random() * interval '9998 years')",
    ),
    "paris": (
        "timestamptz(3)",
        "timestamptz '1990-01-01Z' + random() * interval '50 years'",
    ),
    "ratio": ("float8", "random() * 10 ^ (random() * 40 - 20)"),
    "name": ("text", "case when random() < 0.1 then '' else random()::text end"),
    "id": ("uuid", "gen_random_uuid()"),
    "address": ("inet", "'10.0.0.1'::inet + (random() * 1000)::int"),
    "rule": ("int", "0"),
}

# Values that PostgreSQL has, and the contract has not.
STRANGE = {
    "number": ["0", "-9223372036854775808"],
    "small": ["32768", "-1"],
    "big": [
        "NaN",
        "Infinity",
        "-Infinity",
        "0",
        "0.000",
        "1e30",
        "12345678901234567890123456789.12345678901",
        "-0.00000000001",
        "10000",
        "0.0001000",
    ],
    "day": [
        "infinity",
        "-infinity",
        "0044-03-15 BC",
        "10000-01-01",
        "5874897-12-31",
        "4713-01-01 BC",
        "2000-02-29",
    ],
    "local": [
        "infinity",
        "-infinity",
        "0044-03-15 12:30:00.5 BC",
        "10000-01-01 00:00:00.000001",
        "294276-12-31 23:59:59.999999",
        "1999-12-31 23:59:50",
    ],
    "utc": [
        "infinity",
        "-infinity",
        "0001-12-31 12:30:00Z BC",
        "10000-01-01 00:00:10Z",
        "1969-12-31 23:59:59.999999Z",
    ],
    "ratio": ["NaN", "-Infinity", "1e300", "-0"],
}


def test_every_value(workspace):
    """Values stay the same on their way from a table to another one, and those that do not fit a contract keep their text in the quarantine."""
    names = ", ".join(COLUMNS)
    definition = ", ".join(f"{name} {ty}" for name, (ty, _) in COLUMNS.items())
    random_values = ", ".join(
        f"case when random() < 0.9 then {value} end" for _, value in COLUMNS.values()
    )
    sql(
        f"drop schema if exists tests cascade; create schema tests; create table tests.given ({definition}); "
        f"insert into tests.given select {random_values} from generate_series(1, 20000)"
    )

    scenario = """Feature: Values

Scenario: Copy
  @source(type=postgres, connection=shop, table="tests.given", contract=Value) as rows
  @sink(type=postgres, connection=shop, table="tests.copied", contract=Value, allow_empty=true)
  @sink(type=json, path="invalid.jsonl", on=invalid)
"""
    workspace.write_all(
        {
            "contracts/value.contract": VALUES.format(rule=""),
            "features/values.dsl": scenario,
        }
    )

    workspace.run("run")
    given = ", ".join(
        {"small": "small::smallint", "id": "id::text", "address": "host(address)"}.get(
            name, name
        )
        for name in COLUMNS
    )
    both = [f"select {given} from tests.given", f"select {names} from tests.copied"]
    for one, other in [both, both[::-1]]:
        assert sql(f"select count(*) from (({one}) except all ({other})) d") == "0"

    # Each row breaks a rule.
    workspace.write("contracts/value.contract", VALUES.format(rule="@required"))
    sql(
        "delete from tests.given where ctid > '(20,0)'; update tests.given set rule = null"
    )
    for name, values in STRANGE.items():
        sql(
            f"insert into tests.given ({name}) values "
            + ", ".join(f"('{value}')" for value in values)
        )

    workspace.run("run")
    found = [
        json.loads(json.loads(line)["record"])
        for line in workspace.read("invalid.jsonl").splitlines()
    ]
    texts = ", ".join(
        f"'{name}', case when {name} is not null then concat({name}) end"
        for name in COLUMNS
    )
    expected = [
        json.loads(line)
        for line in sql(
            f"select json_build_object({texts}) from tests.given"
        ).splitlines()
    ]
    assert len(found) > 100 and found == expected, next(
        (pair for pair in zip(found, expected) if pair[0] != pair[1]), len(found)
    )


def test_every_mode(workspace):
    readers = LISTINGS.replace("Contract: ", "Contract: Any").split("Contract: ")
    readers = "".join(
        "Contract: "
        + "\n".join(line for line in text.splitlines() if "@key" not in line)
        + "\n\n"
        for text in readers[2:]
    )
    workspace.write_all(
        {
            "contracts/all.contract": LISTINGS + "\n" + readers,
            "features/modes.dsl": feature(),
        }
    )

    draw = random.Random(7)
    for batch in range(6):
        rows = {}
        for _ in range(40):
            symbol, hour = f"S{draw.randrange(15)}", draw.randrange(24)
            rows[symbol, hour] = (
                f"{symbol},{draw.randrange(4)},2026-01-0{draw.randrange(1, 4)}T{hour:02}:00:00Z,{draw.random() < 0.2}\n"
            )
        workspace.write(
            "in/rows.csv", "symbol,tier,changed_at,gone\n" + "".join(rows.values())
        )
        for again in range(2):
            workspace.touch("in/rows.csv")
            output = workspace.run("run")
            assert again == 0 or output.count("nothing new for postgres") == 4, output
            for mode in MODES:
                in_delta, in_postgres = (
                    workspace.read(f"shown/{mode}-delta.csv"),
                    workspace.read(f"shown/{mode}-postgres.csv"),
                )
                assert in_delta == in_postgres, f"batch {batch}, {mode}"
    assert len(workspace.read("shown/append-postgres.csv").splitlines()) > 150

    # Another version of the scenario replaces the rows of the last run.
    workspace.write(
        "features/modes.dsl",
        feature().replace(
            "  @sink(type=delta",
            "  @step(name=Less)\n    @do  tier = tier + 1\n  @sink(type=delta",
            1,
        ),
    )
    assert "E0842" in workspace.run("run", exit=1)
    workspace.run("run", "--force")
    assert workspace.read("shown/append-delta.csv") == workspace.read(
        "shown/append-postgres.csv"
    )


@pytest.mark.fast
def test_unrepresentable_values_are_quarantined(workspace):
    """A row is quarantined if PostgreSQL cannot store one of its values, or if a contract cannot."""
    sql("create table tests.times (id int, day date, local timestamp, utc timestamptz)")
    times = [
        "0001-01-01",
        "9999-12-31",
        "infinity",
        "-infinity",
        "0001-12-31 BC",
        "10000-01-01",
    ]
    for column in ["day", "local", "utc"]:
        sql(
            f"insert into tests.times (id, {column}) values "
            + ", ".join(f"({at}, '{value}')" for at, value in enumerate(times))
        )

    scenario = """Feature: Strange

Scenario: Up
  @source(type=json, path="in.jsonl", contract=Every) as rows
  @sink(type=postgres, connection=shop, table="tests.every", contract=Every)
  @sink(type=postgres, connection=shop, table="tests.invalid", on=invalid)

Scenario: Down
  @source(type=postgres, connection=shop, table="tests.times", contract=Times) as rows
  @sink(type=csv, path="times.csv", contract=Times)
  @sink(type=json, path="invalid.jsonl", on=invalid)
"""
    contract = ORDERS.replace("Order", "Times").replace(
        "amount  int64", "day  date\n  local  timestamp\n  utc  timestamp(UTC)"
    )

    rows = [
        {"name": "a"},
        {"name": "a\0"},
        {"tags": ["a", "\0"]},
        {"place": {"city": "\0", "zip": 1}},
        {"small": "1\0"},
        {"raw": "00"},
    ]
    empty = dict.fromkeys(
        line.split()[0] for line in TYPES.split("\n\n")[1].splitlines()
    )
    text = "".join(
        json.dumps(empty | row | {"id": at}) + "\n" for at, row in enumerate(rows)
    )
    workspace.write_all(
        {
            "contracts/all.contract": f"{TYPES}\n{contract}",
            "features/strange.dsl": scenario,
            "in.jsonl": text,
        }
    )

    workspace.run("run")
    assert sql("select id from tests.every").split() == ["0", "5"]
    assert sql("select rules->>0 from tests.invalid order by row").split() == [
        "zero_byte:name",
        "zero_byte:tags",
        "zero_byte:place",
        "type:small",
    ]
    assert [line[0] for line in workspace.read("times.csv").splitlines()[1:]] == [
        "0",
        "1",
    ] * 3
    rules = [
        json.loads(line)["rules"]
        for line in workspace.read("invalid.jsonl").splitlines()
    ]
    assert rules == [
        [f"type:{column}"] for column in ["day", "local", "utc"] for _ in times[2:]
    ], rules


@pytest.mark.fast
def test_quoted_table_names(workspace, postgres):
    """Each table has a name in a scenario, and a contract of its own."""
    tables = {
        "tests.orders": "tests_orders",
        '"te.sts".orders': "te_sts_orders",
        'tests."v1.it\'s ""50%2E"""': "v1_it_s502_e",
        "tests.items": "items",
    }
    sql(
        'create schema "te.sts"; create schema dev_tests; create table dev_tests.items (n int); '
        + "".join(
            f"create table {table} as select {at} as c{at};"
            for at, table in enumerate(tables)
        )
    )

    for at, (table, file) in enumerate(tables.items()):
        workspace.run("contract", "gen", "--connection", "shop", table)
        assert f"c{at}" in workspace.read(f"contracts/{file}.contract")
    workspace.run(
        "contract", "gen", "--connection", "shop", "tests", "te.sts", "--check"
    )

    workspace.run("init", "made", "--from", postgres.url, PGPASSWORD=postgres.password)
    workspace.run("-C", "made", "run", PGPASSWORD=postgres.password)
    assert {file.stem for file in workspace.root.glob("made/out/*.parquet")} == {
        *tables.values(),
        "dev_tests_items",
    }

    table = '"te.sts"."it\'s ""a/b"""'
    workspace.write("contracts/order.contract", ORDERS)
    workspace.write(
        "features/copy.dsl", COPY.replace('"tests.orders"', json.dumps(table))
    )
    for row in ["1,5", "2,6"]:
        workspace.write("in.csv", f"id,amount\n{row}\n")
        workspace.run("run")
    assert loaded_rows(table) == "1|5\n2|6"


def test_parallel_reads_share_a_snapshot(workspace):
    """Several connections read a large table as it was at one time, and in its order."""
    sql(
        "create table tests.orders (id bigint, amount bigint, filler text); "
        "insert into tests.orders select n, 1, repeat('x', 100) from generate_series(1, 200000) n"
    )
    scenario = """Feature: Read

Scenario: Twice
  @source(type=postgres, connection=shop, table="tests.orders", contract=Order) as orders
  @source(type=postgres, connection=shop, table="tests.orders", contract=Again) as again
  @step(name=Differences)
    @do  select o.id, o.amount from orders o left join again a on a.id = o.id and a.amount = o.amount where a.id is null
  @sink(type=csv, path="differences.csv", contract=Order)

Scenario: Once
  @source(type=postgres, connection=shop, table="tests.orders", contract=Again) as orders
  @sink(type=csv, path="rows.csv", contract=Order)
"""
    again = ORDERS.replace("Contract: Order", "Contract: Again").replace(
        "int64  @required", "int64  @required @unique"
    )
    workspace.write_all(
        {
            "contracts/order.contract": ORDERS + "\n" + again,
            "features/read.dsl": scenario,
        }
    )

    workspace.run("run", "once")
    ids = [
        int(line.split(",")[0]) for line in workspace.read("rows.csv").splitlines()[1:]
    ]
    assert ids == list(range(1, 200_001)), "the order has changed"

    writer = subprocess.Popen(
        [
            "psql",
            "--quiet",
            "--command",
            "do $$ begin for i in 1..1000 loop update tests.orders set amount = amount + 1 "
            "where id % 1000 = i; commit; end loop; end $$",
        ]
    )
    try:
        workspace.run("run")
    finally:
        writer.kill()
        writer.wait()
    assert workspace.read("differences.csv") == "id,amount\n"


@pytest.mark.fast
def test_unique_keys(workspace):
    """Nobody looks for duplicate keys if the table has a unique index. It counts only if different values stay different, and for its own rows."""
    sql(
        "create table tests.codes (id text primary key, amount int); "
        "insert into tests.codes values ('1', 5), ('01', 6), ('2', 7); create table tests.own (id bigint primary key, amount int); "
        "insert into tests.own values (1, 5), (2, 7); create table tests.parent (id bigint primary key, amount int); "
        "create table tests.child () inherits (tests.parent); insert into tests.parent values (1, 5); insert into tests.child values (1, 6), (2, 7)"
    )
    for table, expected in [
        ("codes", "2,7\n"),
        ("own", "1,5\n2,7\n"),
        ("parent", "2,7\n"),
    ]:
        source = f'@source(type=postgres, connection=shop, table="tests.{table}", contract=Order)'
        scenario = f'Feature: Read\n\nScenario: Read\n  {source} as orders\n  @sink(type=csv, path="{table}.csv", contract=Order)\n'
        contract = ORDERS.replace("@owner(tests)\n", "@owner(tests)\n  @key(id)\n", 1)
        workspace.write_all(
            {"contracts/order.contract": contract, "features/read.dsl": scenario}
        )
        workspace.run("run")
        assert workspace.read(f"{table}.csv") == f"id,amount\n{expected}", (
            workspace.read(f"{table}.csv")
        )


@pytest.mark.fast
def test_foreign_keys(workspace):
    """No sink makes a foreign key delete the rows of another table."""
    sql(
        "create table tests.orders (id bigint primary key, amount bigint); "
        "create table tests.items (id bigint references tests.orders on delete cascade); insert into tests.orders values (1, 5); "
        "insert into tests.items values (1)"
    )
    contract = ORDERS.replace("@owner(tests)\n", "@owner(tests)\n  @key(id)\n", 1)
    for mode, row, amount in [
        ("overwrite", "2,6", "5"),
        ("overwrite", "1,6", "6"),
        ("merge", "1,7", "7"),
    ]:
        sink = f'@sink(type=postgres, connection=shop, table="tests.orders", contract=Order, mode={mode})'
        scenario = f'Feature: Load\n\nScenario: Load\n  @source(type=csv, path="in.csv", contract=Order) as orders\n  {sink}\n'
        workspace.write_all(
            {
                "contracts/order.contract": contract,
                "features/load.dsl": scenario,
                "in.csv": f"id,amount\n{row}\n",
            }
        )
        if row == "2,6":
            assert "items`; write `mode=merge`" in workspace.run("run", exit=1)
        else:
            workspace.run("run")
        assert (
            sql("select amount from tests.orders join tests.items using (id)") == amount
        )


def test_backfills(workspace):
    """Days are loaded from one table into another, in any order and repeatedly, after changes. Only their rows are read."""
    sql(
        "create table tests.orders (id int primary key, amount int, at timestamptz); "
        "insert into tests.orders select n, n % 7, '2026-01-01Z'::timestamptz + n * interval '1 hour' from generate_series(0, 239) n"
    )
    contract = ORDERS + "  at      timestamp(UTC)  @required\n\n  @key(id)\n"
    scenario = """Feature: Days

Scenario: Load a day
  @source(type=postgres, connection=shop, table="tests.orders", contract=Order) as orders
  @interval(day)
  @step(name=OfTheDay)
    @do  keep where at >= $start and at < $end
  @sink(type=postgres, connection=shop, table="tests.copy", contract=Order, mode=append)
"""
    workspace.write_all(
        {"contracts/order.contract": contract, "features/days.dsl": scenario}
    )

    draw = random.Random(5)
    loaded = set()
    for _ in range(15):
        day = draw.randrange(1, 11)
        sql(
            f"update tests.orders set amount = amount + 1 where id % 5 = {draw.randrange(5)}; delete from tests.orders where id = {draw.randrange(240)}"
        )
        count = sql(
            f"select count(*) from tests.orders where at::date = '2026-01-{day:02}'"
        )
        output = workspace.run(
            "run",
            "--start",
            f"2026-01-{day:02}",
            "--end",
            f"2026-01-{day:02}",
            "--force",
            "--format",
            "json",
        )
        stages = json.loads(output[output.index("{") : output.rindex("}") + 1])["runs"][
            0
        ]["stages"]
        assert [stage["in"] for stage in stages if stage["name"] == "orders"] == [
            int(count)
        ], stages
        sql(
            f"drop table if exists tests.day{day}; create table tests.day{day} as select * from tests.orders where at::date = '2026-01-{day:02}'"
        )
        loaded.add(day)
        expected = " union all ".join(
            f"select id, amount, at from tests.day{day}" for day in loaded
        )
        assert (
            sql(
                f"select count(*) from (({expected}) except all select id, amount, at from tests.copy) d"
            )
            == "0"
        )
        assert (
            sql(
                f"select count(*) from (select id, amount, at from tests.copy except all ({expected})) d"
            )
            == "0"
        )

    # The database knows its days, and several of them can be computed at a time.
    shutil.rmtree(workspace.root / ".runi")
    run_all = lambda: workspace.run(
        "run", "--start", "2026-01-01", "--end", "2026-01-10", "--jobs", "4"
    ).count(" Ran ")
    assert (run_all(), run_all()) == (10 - len(loaded), 0)
    sql("drop table tests.copy")
    assert run_all() == 10
    assert loaded_rows("tests.copy") == loaded_rows("tests.orders")

    # A table with a new name gets no day twice, and loses none.
    sql(
        "alter table tests.copy rename to renamed; create view tests.copy as table tests.renamed"
    )
    workspace.write(
        "features/days.dsl", scenario.replace("tests.copy", "tests.renamed")
    )
    workspace.run("run", "--start", "2026-01-01", "--end", "2026-01-10", "--force")
    sql("insert into tests.orders values (999, 1, '2026-01-11Z')")
    workspace.run("run", "--start", "2026-01-11", "--end", "2026-01-11")
    assert loaded_rows("tests.renamed") == loaded_rows("tests.orders")


@pytest.mark.fast
def test_moved_server(workspace, postgres):
    """The checkpoint of `since=COLUMN` stays with its table when the server gets another name."""
    sql("create table tests.source as select 1 as id, 5 as amount")
    scenario = """Feature: New

Scenario: Load
  @source(type=postgres, connection=shop, table="tests.source", contract=Order, since=id) as orders
  @sink(type=postgres, connection=shop, table="tests.copy", contract=Order, mode=append)
"""
    workspace.write_all(
        {"contracts/order.contract": ORDERS, "features/new.dsl": scenario}
    )
    workspace.run("run")
    assert "localhost" in postgres.url
    workspace.write(
        "Runi.toml", workspace.read("Runi.toml").replace("localhost", "127.0.0.1")
    )
    sql("insert into tests.source values (2, 6)")
    workspace.run("run")
    assert loaded_rows("tests.copy") == loaded_rows("tests.source")


@pytest.mark.fast
def test_generated_contracts(workspace, postgres):
    sql(
        "create table tests.orders (id int primary key, amount numeric(10, 2) not null); "
        "comment on table tests.orders is 'What people buy.'; insert into tests.orders values (1, 2); "
        "create table tests.items (id int references tests.orders)"
    )

    workspace.run("contract", "gen", "--connection", "shop", "tests")
    text = workspace.read("contracts/orders.contract")
    assert all(
        part in text for part in ["What people buy.", "@key(id)", "decimal(10, 2)"]
    ), text
    assert "1       1" in workspace.run(
        "contract",
        "validate",
        "Orders",
        "--connection",
        "shop",
        "--data",
        "tests.orders",
    )

    workspace.run("init", "made", "--from", postgres.url, PGPASSWORD=postgres.password)
    workspace.run("-C", "made", "run", PGPASSWORD=postgres.password)
    assert (workspace.root / "made/out/orders.parquet").exists()
    check = ["contract", "gen", "--connection", "postgres", "--check"]
    workspace.run("-C", "made", *check, PGPASSWORD=postgres.password)

    sql("alter table tests.orders add column note text")
    assert "note" in workspace.run(
        "contract", "gen", "--connection", "shop", "tests", "--check", exit=3
    )


@pytest.mark.fast
def test_tls_verification(workspace, postgres):
    """The certificate of the server is checked."""
    sql("create table tests.orders (id int, amount int)")
    workspace.write_all({"contracts/order.contract": ORDERS})
    settings = workspace.read("Runi.toml")
    read = [
        "contract",
        "validate",
        "Order",
        "--connection",
        "shop",
        "--data",
        "tests.orders",
    ]

    workspace.write(
        "Runi.toml",
        settings.replace(postgres.url, f"{postgres.url}?sslmode=verify-full"),
    )
    output = workspace.run(*read, exit=4)
    assert "certificate" in output and "sslrootcert" in output, output

    workspace.write(
        "Runi.toml",
        settings.replace(
            postgres.url, f"{postgres.url}?sslrootcert={postgres.certificate}"
        ),
    )
    workspace.run(*read)


def test_changes_may_arrive_in_any_order(workspace):
    scenario = """Feature: Late

Scenario: Load
  @source(type=csv, path="in/rows.csv", contract=Change) as changes
  @sink(type=postgres, connection=shop, table="tests.latest", contract=Listing, mode=merge, delete="gone")
  @step(name=Versions)
    @do  rename changed_at to valid_from
  @sink(type=postgres, connection=shop, table="tests.versions", contract=Version, mode=history, delete="gone")
"""
    workspace.write_all(
        {"contracts/all.contract": LISTINGS, "features/late.dsl": scenario}
    )
    histories = {
        "back": [(1, False), (2, False), (2, True), (1, False)],
        "gone": [(1, False), (1, True), (2, False), (2, True)],
    }

    # Each symbol gets its changes in other runs, which covers every order and every split.
    for run in range(4):
        rows = [
            f"{name}{number},{tier},2026-01-0{index + 1}T00:00:00Z,{gone}\n"
            for name, changes in histories.items()
            for number in range(256)
            for index, (tier, gone) in enumerate(changes)
            if (number >> 2 * index) % 4 == run
        ]
        workspace.write("in/rows.csv", "symbol,tier,changed_at,gone\n" + "".join(rows))
        workspace.run("run")

    def summary(table, *times):
        days = ", ".join(
            f"extract(day from {time} at time zone 'UTC')" for time in times
        )
        groups = ", ".join(str(column + 1) for column in range(len(times) + 2))
        return sql(
            f"select left(symbol, 4), tier, {days}, count(*) from tests.{table} "
            f"group by {groups} order by 1, 3"
        ).splitlines()

    assert summary("latest", "changed_at") == ["back|1|4|256"]
    assert summary("versions", "valid_from", "valid_to") == [
        "back|1|1|2|256",
        "back|2|2|3|256",
        "back|1|4||256",
        "gone|1|1|2|256",
        "gone|2|3|4|256",
    ]
