"""Trino reads the Delta tables that Runi writes, and maintains and changes them between loads."""

import json
import random

import pyarrow
import pytest
from deltalake import DeltaTable

from support.loads import TABLE, Loader
from support.workspace import Workspace, delta

each_load = pytest.mark.parametrize("kind", ["append", "merge", "intervals"])


@pytest.fixture
def loader(runi, s3, trino, tmp_path, kind):
    """A table with the days 1 to 4, which Trino knows as `t`."""
    loader = Loader(runi, s3, tmp_path, kind)
    loader.load(1, 2, 3, 4)
    trino.register("t", TABLE)
    return loader


def assert_ids(loader, trino, expected):
    assert [id for [id] in trino.query("select id from t order by id")] == expected
    assert loader.ids() == expected


def version(s3):
    return DeltaTable(TABLE, storage_options=s3.reader).version()


def assert_last_commit_has_checkpoint(s3):
    assert json.loads(s3.get("t/_delta_log/_last_checkpoint"))["version"] == version(s3)


def expire_log(s3):
    """Deletes the commits before the latest one, as the retention of the log does."""
    assert_last_commit_has_checkpoint(s3)
    for old in range(version(s3)):
        s3.delete(f"t/_delta_log/{old:020}.json")


@each_load
@pytest.mark.parametrize("log", ["kept", "expired"])
def test_loads_continue_after_optimize_and_vacuum(loader, trino, s3, log):
    for day in (5, 6):
        trino.query("alter table t execute optimize")
        assert_last_commit_has_checkpoint(s3)
        trino.query("call system.vacuum('s', 't', '0s')")
        if log == "expired":
            expire_log(s3)

        loader.deliver(day)
        loader.run(*loader.command(1, day))

        assert_ids(loader, trino, list(range(1, day + 1)))

    before = version(s3)
    loader.run(*loader.command(1, 6))
    assert version(s3) == before


@pytest.mark.parametrize("kind", ["intervals"])
@pytest.mark.parametrize(
    "rewrite",
    [
        "alter table t execute optimize",
        "update t set v = 'edited'",
    ],
    ids=["optimize", "update"],
)
def test_a_corrected_day_replaces_its_rewritten_rows(loader, trino, rewrite):
    trino.query(rewrite)
    trino.query("call system.vacuum('s', 't', '0s')")

    loader.deliver(2, 20, 21)
    loader.run(*loader.command(2))

    assert_ids(loader, trino, [1, 3, 4, 20, 21])


@each_load
def test_loads_keep_deletes_updates_and_inserts(loader, trino, s3):
    trino.query("delete from t where id = 2")
    trino.query("update t set v = 'edited' where id = 4")
    trino.query("insert into t (id, day, v) values (100, 100, 'foreign')")
    assert_last_commit_has_checkpoint(s3)

    loader.load(5)

    assert trino.query("select id, v from t order by id") == [
        [1, "new"],
        [3, "new"],
        [4, "edited"],
        [5, "new"],
        [100, "foreign"],
    ]


@pytest.mark.parametrize("kind", ["merge"])
def test_a_merge_finds_its_keys_in_rewritten_files(loader, trino):
    trino.query("alter table t execute optimize")
    trino.query("update t set v = 'edited' where id = 3")

    loader.deliver(5, 2, 3, 5, v="merged")
    loader.run("run")

    assert trino.query("select id, v from t order by id") == [
        [1, "new"],
        [2, "merged"],
        [3, "merged"],
        [4, "new"],
        [5, "merged"],
    ]


@each_load
@pytest.mark.parametrize("log", ["kept", "expired"])
def test_an_emptied_table_is_loaded_from_the_start(loader, trino, s3, log):
    trino.query("delete from t")
    if log == "expired":
        expire_log(s3)

    loader.deliver(5)
    loader.run(*loader.command(1, 5))

    assert_ids(loader, trino, [1, 2, 3, 4, 5])


@pytest.mark.parametrize("kind", ["append"])
def test_a_source_follows_a_table_through_its_maintenance(loader, trino):
    loader.write(
        "features/copy.dsl",
        f"""Feature: Copy

Scenario: Copy
  @source(type=delta, path="{TABLE}", contract=Row, since=last)
  @sink(type=delta, path="s3://bucket/copy", contract=Row, mode=append)
""",
    )
    loader.run("run", "copy")

    trino.query("insert into t (id, day) values (100, 100)")
    trino.query("alter table t execute optimize")
    loader.load(5)
    loader.run("run", "copy")

    trino.register("copy", "s3://bucket/copy")
    copied = trino.query("select id from copy order by id")
    assert copied == [[1], [2], [3], [4], [5], [100]]


# A column's type, its value in JSON, and the same value in Trino's SQL.
VALUES = [
    ("boolean", True, "true"),
    ("int32", -(2**31), "-2147483648"),
    ("int64", 2**63 - 1, "9223372036854775807"),
    ("float64", 0.1, "double '0.1'"),
    ("decimal(12, 2)", "-1234567890.12", "decimal '-1234567890.12'"),
    ("string", "Zoë a/b%20 " + "x" * 100, f"'Zoë a/b%20 {'x' * 100}'"),
    ("date", "1969-12-31", "date '1969-12-31'"),
    (
        "timestamp",
        "2026-01-02T03:04:05.678901",
        "timestamp '2026-01-02 03:04:05.678901'",
    ),
    (
        "timestamp(UTC)",
        "2026-01-02T03:04:05.678Z",
        "timestamp '2026-01-02 03:04:05.678 UTC'",
    ),
    ("list<int64>", [1, 2], "array[bigint '1', 2]"),
    ("struct<a: int64, b: string>", {"a": 1, "b": "x"}, "row(bigint '1', varchar 'x')"),
]


@pytest.mark.parametrize(
    "partition", ["", ', partition="c0, c1, c5, c6"'], ids=["plain", "partitioned"]
)
def test_trino_finds_each_value(runi, s3, trino, tmp_path, partition):
    """Trino skips files by their statistics and partitions, so a filter checks those, too."""
    columns = {f"c{number}": value for number, value in enumerate(VALUES)}
    fields = "".join(f"  {name}  {ty}\n" for name, (ty, _, _) in columns.items())
    row = {name: value for name, (_, value, _) in columns.items()}
    files = {
        "Runi.toml": '[workspace]\nname = "types"\n',
        "contracts/row.contract": f"Contract: Row\n  id  int64\n{fields}",
        "features/load.dsl": f"""Feature: Load

Scenario: Load
  @source(type=json, path="in.jsonl", contract=Row)
  @sink(type=delta, path="{TABLE}", contract=Row{partition})
""",
        "in.jsonl": f"{json.dumps({'id': 1} | row)}\n{json.dumps({'id': 2})}\n",
    }

    Workspace(runi, tmp_path, files, s3.settings).run("run")

    trino.register("t", TABLE)
    for name, (ty, _, literal) in columns.items():
        assert trino.query(f"select id from t where {name} = {literal}") == [[1]], ty
        assert trino.query(f"select id from t where {name} is null") == [[2]], ty


@pytest.mark.parametrize("kind", ["intervals"])
def test_trino_reads_a_table_that_runi_has_maintained(loader, trino):
    loader.run("table", "compact", TABLE, "--yes")
    compacted = version(loader.bucket)
    loader.load(5)
    loader.run("table", "restore", TABLE, "--to", str(compacted), "--yes")
    loader.run("table", "vacuum", TABLE, "--keep", "0s", "--yes")
    assert_ids(loader, trino, [1, 2, 3, 4])

    loader.run(*loader.command(1, 5))
    assert_ids(loader, trino, [1, 2, 3, 4, 5])


@pytest.mark.parametrize("kind", ["merge"])
def test_three_writers_agree_after_random_interleavings(loader, trino, s3, seed):
    rng = random.Random(seed)
    expected = dict.fromkeys([1, 2, 3, 4], "new")
    table = lambda: DeltaTable(TABLE, storage_options=s3.reader)

    for step in range(5, 35):
        id, v = rng.randrange(1, 12), f"v{step}"
        writer, action = (
            rng.choice(["runi", "trino", "delta-rs"]),
            rng.choice(["upsert", "delete", "compact"]),
        )

        match writer, action:
            case "runi", "compact":
                loader.run("table", "compact", TABLE, "--yes")
            case "runi", _:
                action = "upsert"
                loader.deliver(step, id, v=v)
                loader.run("run")
            case "trino", "upsert" if id in expected:
                trino.query(f"update t set v = '{v}' where id = {id}")
            case "trino", "upsert":
                trino.query(f"insert into t (id, day, v) values ({id}, {step}, '{v}')")
            case "trino", "delete":
                trino.query(f"delete from t where id = {id}")
            case "trino", "compact":
                trino.query("alter table t execute optimize")
            case "delta-rs", "upsert":
                row = pyarrow.table({"id": [id], "day": [step], "v": [v]})
                merge = table().merge(row, "s.id = t.id", "s", "t")
                columns = {name: f"s.{name}" for name in row.column_names}
                merge.when_matched_update(columns).when_not_matched_insert(
                    columns
                ).execute()
            case "delta-rs", "delete":
                table().delete(f"id = {id}")
            case "delta-rs", "compact":
                table().optimize.compact()

        if action == "upsert":
            expected[id] = v
        elif action == "delete":
            expected.pop(id, None)

    rows = [list(row) for row in sorted(expected.items())]
    assert trino.query("select id, v from t order by id") == rows
    read = delta(TABLE, s3.reader).to_pylist()
    assert sorted([it["id"], it["v"]] for it in read) == rows
    source = f'@source(type=delta, path="{TABLE}", contract=Row)'
    sink = '@sink(type=json, path="copy.jsonl")'
    loader.write(
        "features/copy.dsl", f"Feature: Copy\n\nScenario: Copy\n  {source}\n  {sink}\n"
    )
    loader.run("run", "copy")
    copied = map(json.loads, loader.read("copy.jsonl").splitlines())
    assert sorted([it["id"], it["v"]] for it in copied) == rows


def test_statistics_of_long_decimals_do_not_hide_rows(runi, s3, trino, tmp_path):
    values = ["-1.234567890123456789", "1.234567890123456789"]
    files = {
        "Runi.toml": '[workspace]\nname = "decimals"\n',
        "contracts/row.contract": "Contract: Row\n  d  decimal(38, 18)\n",
        "features/f.dsl": f'Feature: F\n\nScenario: S\n  @source(type=csv, path="in.csv", contract=Row)\n  @sink(type=delta, path="{TABLE}")\n',
        "in.csv": "\n".join(["d", *values]),
    }
    Workspace(runi, tmp_path, files, s3.settings).run("run")
    trino.register("t", TABLE)

    for value in values:
        assert trino.query(f"select count(*) from t where d = decimal '{value}'") == [
            [1]
        ]
