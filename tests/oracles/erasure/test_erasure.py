"""Erasure and replay across files, Delta tables, PostgreSQL and S3.

Afterwards, no file of any version mentions the person, and all other rows are intact.
"""

import gzip
import io
import json

import duckdb
import pyarrow.ipc
import pyarrow.parquet
import pytest
from deltalake import DeltaTable

from support.workspace import (
    delta,
    loaded_rows,
    sql,
)

# She has the lowest address and the highest number, so the statistics of Delta have both.
EMAIL, ID = "ann@example.com", 987654321

CONTRACTS = """Contract: Customer
  @version(1.0.0)
  @owner(tests)
  @key(id)

  id     int64   @required
  email  string  @pii(email) @access(support)
  note   string
  tier   int64   @range(min=0)

Contract: Order
  @version(1.0.0)
  @owner(tests)
  @references(customer, Customer.id, on_fail=warn)

  customer  int64           @required
  amount    decimal(10, 2)  @range(min=0)
  at        timestamp(UTC)
  tags      list<string>
"""

FEATURE = """Feature: Shop

Scenario: Customers
  @source(type=csv, path="in/customers.csv", contract=Customer) as customers
  @sink(type=delta, path="out/merged", contract=Customer, mode=merge, deletion_vectors=true)
  @sink(type=delta, path="out/overwritten", contract=Customer)
  @sink(type=postgres, connection=shop, table="erasure.customers", contract=Customer, mode=merge)
  @sink(type=csv, path="out/customers.csv.gz", contract=Customer)
  @sink(type=arrow, path="out/customers.arrow", contract=Customer)

Scenario: Copy
  @source(type=delta, path="out/merged", contract=Customer) as customers
  @sink(type=delta, path="s3://bucket/erasure/table", contract=Customer)
  @sink(type=parquet, path="s3://bucket/erasure/parts", contract=Customer, partition=tier)

Scenario: Orders
  @source(type=json, path="in/${start}.jsonl", contract=Order) as orders
  @interval(day)
  @sink(type=delta, path="out/orders", contract=Order, mode=append)
  @sink(type=postgres, connection=shop, table="erasure.orders", contract=Order, mode=append)
  @sink(type=json, path="out/orders-${start}.jsonl", contract=Order)
  @sink(type=csv, path="s3://bucket/erasure/orders-${start}.csv", contract=Order)
  @sink(type=postgres, connection=shop, table="erasure.invalid", on=invalid, mode=append)
  @sink(type=delta, path="out/invalid", on=invalid, mode=append)
"""

DAYS = ["--start", "2026-01-01", "--end", "2026-01-02"]


@pytest.fixture
def workspace(pg_workspace, s3):
    sql("create schema erasure; create schema replay")
    pg_workspace.write("contracts/shop.contract", CONTRACTS)
    pg_workspace.env |= s3.settings
    return pg_workspace


def orders(customers):
    rows = [
        {
            "customer": id,
            "amount": amount,
            "at": "2026-01-01T10:00:00.5Z",
            "tags": ["a", None],
        }
        for id in customers
        for amount in (1.5, -1)
    ]
    return "".join(json.dumps(row) + "\n" for row in rows)


def text_of(name, data):
    """The bytes of a file, and what its format has compressed."""
    if name.endswith(".parquet"):
        return repr(data) + repr(
            pyarrow.parquet.read_table(io.BytesIO(data)).to_pylist()
        )
    if name.endswith(".arrow"):
        return repr(data) + repr(pyarrow.ipc.open_file(data).read_all().to_pylist())
    return repr(gzip.decompress(data) if name.endswith(".gz") else data)


def is_hers(text):
    return EMAIL in text or str(ID) in text


def all_rows(s3, root):
    tables = [
        root / "out" / name for name in ("merged", "overwritten", "orders", "invalid")
    ] + ["s3://bucket/erasure/table"]
    rows = {str(table): delta(table, s3.reader).to_pylist() for table in tables}
    rows |= {
        table: loaded_rows(f"erasure.{table}").splitlines()
        for table in ("customers", "orders", "invalid")
    }

    for files in ("customers.csv.gz", "orders-*.jsonl"):
        rows[files] = (
            duckdb.connect()
            .sql(f"select columns(*)::text from '{root}/out/{files}'")
            .fetchall()
        )
    rows["arrow"] = (
        pyarrow.ipc.open_file((root / "out/customers.arrow").read_bytes())
        .read_all()
        .to_pylist()
    )

    rows["objects"] = [
        line for key in s3.keys("erasure/orders-") for line in s3.get(key).splitlines()
    ]
    parts = [
        pyarrow.parquet.read_table(io.BytesIO(s3.get(key)))
        for key in s3.keys("erasure/parts/")
    ]
    rows["parts"] = [row for part in parts for row in part.to_pylist()]
    return {name: sorted(map(repr, found)) for name, found in rows.items()}


def test_nothing_remains(workspace, s3, tmp_path):
    notes = ["", '""', "a b"]
    others = "".join(
        f"{id},user{id}@example.com,{notes[id % 3]},{id % 2}\n" for id in range(20)
    )
    files = {
        "features/shop.dsl": FEATURE,
        "in/2026-01-01.jsonl": orders([1, ID, 2]),
        "in/2026-01-02.jsonl": orders([ID]),
    }
    workspace.write_all(files)
    workspace.write(
        "in/customers.csv", f"id,email,note,tier\n{ID},{EMAIL},,7\n{others}"
    )
    workspace.run("run", *DAYS)
    # A deletion vector hides her first row, and the log gets a checkpoint.
    DeltaTable(tmp_path / "out/overwritten").create_checkpoint()
    workspace.write(
        "in/customers.csv",
        f"id,email,note,tier\n{ID},{EMAIL},moved,7\n1,user1@example.com,,1\n",
    )
    workspace.run("run", "customers", "copy")
    before = all_rows(s3, tmp_path)
    for name in ("customers.csv", "2026-01-01.jsonl", "2026-01-02.jsonl"):
        workspace.write(
            f"in/{name}",
            "".join(
                line
                for line in workspace.read(f"in/{name}").splitlines(True)
                if not is_hers(line)
            ),
        )

    workspace.run("privacy", "erase", f"Customer.email={EMAIL}", "--yes")
    after = all_rows(s3, tmp_path)
    for name, rows in before.items():
        assert any(map(is_hers, rows)) and after[name] == [
            row for row in rows if not is_hers(row)
        ], (name, rows, after[name])
    stored = {
        str(path): path.read_bytes() for path in tmp_path.rglob("*") if path.is_file()
    }
    stored |= {key: s3.get(key) for key in s3.all_keys("erasure/")}
    assert not [
        name for name, data in stored.items() if is_hers(name + text_of(name, data))
    ]

    workspace.write("in/2026-01-02.jsonl", orders([3]))
    workspace.run("run", "orders", *DAYS, "--force")
    assert sorted(delta(tmp_path / "out/orders")["customer"].to_pylist()) == [1, 2, 3]
    assert sql("select customer from erasure.orders order by 1").split() == [
        "1",
        "2",
        "3",
    ]


KEPT = """Feature: Shop

Scenario: Customers
  @source(type=csv, path="in/customers.csv", contract=Customer) as customers
  @sink(type=postgres, connection=shop, table="erasure.kept", contract=Customer)
"""


@pytest.mark.parametrize(
    "location",
    [
        'type=postgres, connection=shop, table="erasure.removed"',
        'type=csv, path="s3://bucket/erasure/removed.csv"',
        'type=delta, path="s3://bucket/erasure/removed"',
        'type=parquet, path="s3://bucket/erasure/removed", partition=tier',
    ],
)
def test_the_output_of_a_removed_sink_is_reported_until_it_is_deleted(
    workspace, s3, location
):
    header = "id,email,note,tier\n"
    erase = ["privacy", "erase", f"Customer.email={EMAIL}", "--yes"]
    workspace.write("in/customers.csv", f"{header}{ID},{EMAIL},,7\n")
    workspace.write(
        "features/shop.dsl", f"{KEPT}  @sink({location}, contract=Customer)\n"
    )
    workspace.run("run")

    workspace.write("in/customers.csv", header)
    workspace.write("features/shop.dsl", KEPT)
    assert "no sink names now" in workspace.run(*erase, exit=1)

    sql("drop table if exists erasure.removed")
    for key in s3.all_keys("erasure/"):
        s3.delete(key)
    assert "an earlier run" not in workspace.run(*erase)


def test_an_unreachable_output_of_a_removed_sink_is_not_reached(workspace):
    header, path = "id,email,note,tier\n", "s3://bucket/erasure/removed.csv"
    sink = f'  @sink(type=csv, path="{path}", contract=Customer)\n'
    workspace.write("in/customers.csv", f"{header}{ID},{EMAIL},,7\n")
    workspace.write("features/shop.dsl", KEPT + sink)
    workspace.run("run")

    workspace.write("in/customers.csv", header)
    workspace.write("features/shop.dsl", KEPT)
    workspace.env["AWS_SECRET_ACCESS_KEY"] = "revoked"
    erase = ["privacy", "erase", f"Customer.email={EMAIL}", "--yes"]
    output = workspace.run(*erase, exit=1)
    assert path in output and "cannot be checked" in " ".join(output.split())
    assert path in workspace.run(*erase, "--assume-deleted", "s3://bucket")


REPLAY = """Feature: Replay

Scenario: Orders
  @source(type=json, path="in/*.jsonl", contract=Order, since=last) as orders
  @sink(type=postgres, connection=shop, table="replay.orders", contract=Order, mode=append)
  @sink(type=delta, path="s3://bucket/replay/orders", contract=Order, mode=append)
  @sink(type=postgres, connection=shop, table="replay.invalid", on=invalid, mode=append)
"""


def test_replays_add_once(workspace, s3):
    workspace.write_all({"features/replay.dsl": REPLAY, "in/a.jsonl": orders([1])})
    workspace.run("run")
    workspace.run("replay", "orders", "--export", "corrected.jsonl")
    workspace.write(
        "corrected.jsonl", workspace.read("corrected.jsonl").replace('"-1"', '"1.5"')
    )
    for process in [
        workspace.start("replay", "orders", "--from", "corrected.jsonl")
        for _ in range(3)
    ]:
        workspace.finish(process)
    workspace.write("in/b.jsonl", orders([2]))
    workspace.run("run")
    assert sql(
        "select customer, count(*) from replay.orders group by customer, amount, at, tags order by 1"
    ).split() == ["1|2", "2|1"]
    assert sorted(
        delta("s3://bucket/replay/orders", s3.reader)["customer"].to_pylist()
    ) == [1, 1, 2]
