"""JSON functions against DuckDB's, and JSON columns in DuckDB, Arrow and PostgreSQL."""

import json
import random
from urllib.parse import quote

import duckdb
import pyarrow
import pytest
from pyarrow import parquet

from support.workspace import (
    sql,
)

KEYS = ["a", "b", "a b", "a.b", "é", "0", 'q"', "x/y"]
SCALARS = [
    None,
    True,
    False,
    0,
    -1,
    2**63,
    2**64,
    -(2**63) - 1,
    1.5,
    "",
    "1",
    'a "b"\n\\',
    "😀",
    "null",
]
PATHS = [
    "$",
    "$.a",
    "$.a.b",
    "$.a[0]",
    "$[1]",
    "$[-1]",
    "$[#-2].b",
    '$."a.b"',
    "$.a b",
    '$."q\\""',
    "a",
    "a.b",
    "é",
    "0",
    "",
    "/a/0",
    "/0",
    "/x~1y",
    0,
    -1,
]
# Each is the same in both, or has the form of Runi and that of DuckDB.
CALLS = [
    "json_extract(value, {})",
    "value -> {}",
    "json_exists(value, {})",
    "json_type(value, {})",
    "json_keys(value, {})",
    "json_array_length(value, {})",
    # As an argument, it returns a list.
    (
        "coalesce(json_array_elements(value, {}))",
        "json_extract(json_extract(value, {}), '$[*]')",
    ),
    # Only the texts of strings are the same, because DuckDB writes other values again.
    "case when json_type(value, {0}) not in ('OBJECT', 'ARRAY') then value ->> {0} end",
]


def draw(generator, depth=0):
    kind = generator.randrange(5) if depth < 3 else 4
    if kind < 2:
        return {
            key: draw(generator, depth + 1)
            for key in generator.sample(KEYS, generator.randrange(6))
        }
    return (
        [draw(generator, depth + 1) for _ in range(generator.randrange(4))]
        if kind < 4
        else generator.choice(SCALARS)
    )


def prepare(workspace, scenarios, rows, manifest=""):
    contract = "Contract: Event\n  @version(1.0.0)\n  @owner(tests)\n  @key(id)\n\n  id int64 @required\n  value json\n"
    files = {
        "Runi.toml": f'[workspace]\nname = "json"\n{manifest}',
        "contracts/event.contract": contract,
    }
    files["features/all.dsl"] = "Feature: All\n" + "".join(
        f"\nScenario: Number {at}\n{text}" for at, text in enumerate(scenarios)
    )
    files["in.jsonl"] = "".join(
        json.dumps({"id": at, "value": value}) + "\n" for at, value in enumerate(rows)
    )
    workspace.write_all(files)


def copy(source, *sinks):
    return f"  @source({source}, contract=Event) as events\n" + "".join(
        f"  @sink({sink}, name=sink{at})\n" for at, sink in enumerate(sinks)
    )


def values(workspace, name):
    rows = [json.loads(line) for line in workspace.read(name).splitlines()]
    return [row["value"] for row in sorted(rows, key=lambda row: row["id"])]


def test_functions(workspace, tmp_path):
    generator = random.Random(1)
    rows = SCALARS + [draw(generator) for _ in range(200)]
    calls = [call if isinstance(call, tuple) else (call, call) for call in CALLS]
    # DuckDB has no overloads of all functions for an index.
    pairs = [
        [form.format(f"'{path}'") for form in call]
        for path in PATHS
        if isinstance(path, str)
        for call in calls
    ]
    pairs += [[f"value -> {path}"] * 2 for path in PATHS if isinstance(path, int)]
    pairs += [
        [f"{name}(value)"] * 2
        for name in ("json_type", "json_keys", "json_array_length", "to_json")
    ]

    select = (
        "select id, "
        + ", ".join(f"{ours} as c{at}" for at, (ours, _) in enumerate(pairs))
        + " from events order by id"
    )
    step = (
        f'  @step(name=Parts)\n    @do {select}\n  @sink(type=json, path="out.jsonl")\n'
    )
    prepare(workspace, [copy('type=json, path="in.jsonl"') + step], rows)
    workspace.run("run")
    found = [json.loads(line) for line in workspace.read("out.jsonl").splitlines()]

    database = duckdb.connect()
    database.execute(
        f"create table events as from read_json('{tmp_path}/in.jsonl', columns = {{id: 'bigint', value: 'json'}})"
    )
    for at, (ours, theirs) in enumerate(pairs):
        expected = database.execute(
            f"select coalesce(to_json({theirs}), 'null')::varchar from events order by id"
        ).fetchall()
        for value, row, (text,) in zip(rows, found, expected, strict=True):
            assert row[f"c{at}"] == json.loads(text), (
                f"{ours} of {value}: {row[f'c{at}']}, but DuckDB has {text}"
            )


@pytest.mark.fast
def test_files(workspace, tmp_path):
    """Other programs see the type, and Runi sees theirs."""
    scenarios = [
        copy(
            'type=json, path="in.jsonl"',
            'type=parquet, path="a.parquet"',
            'type=arrow, path="a.arrow"',
        )
    ]
    prepare(
        workspace,
        scenarios
        + [copy('type=parquet, path="b.parquet"', 'type=json, path="b.jsonl"')],
        SCALARS,
    )
    database = duckdb.connect()
    rows = f"from read_json('{tmp_path}/in.jsonl', columns = {{id: 'bigint', value: 'json'}})"
    database.execute(f"copy ({rows}) to '{tmp_path}/b.parquet'")

    workspace.run("run")
    assert values(workspace, "b.jsonl") == SCALARS
    assert database.execute(
        f"select distinct typeof(value) from '{tmp_path}/a.parquet'"
    ).fetchall() == [("JSON",)]
    for table in (
        parquet.read_table(f"{tmp_path}/a.parquet"),
        pyarrow.ipc.open_file(f"{tmp_path}/a.arrow").read_all(),
    ):
        assert table.schema.field("value").type == pyarrow.json_(), table.schema
        assert [
            text and json.loads(text) for text in table["value"].to_pylist()
        ] == SCALARS

    workspace.run("contract", "gen", "b.parquet")
    assert ["value", "json"] in [
        line.split()[:2] for line in workspace.read("contracts/b.contract").splitlines()
    ]


@pytest.mark.fast
def test_postgres(workspace, postgres):
    sql(
        "create schema json_values; create table json_values.plain (id bigint, value json)"
    )
    tables = [
        f'type=postgres, connection=db, table="json_values.{name}"'
        for name in ("created", "plain")
    ]
    scenarios = [
        copy(
            'type=json, path="in.jsonl"',
            *(f"{table}, contract=Event" for table in tables),
        )
    ]
    scenarios += [
        copy(table, f'type=json, path="{at}.jsonl"') for at, table in enumerate(tables)
    ]
    rows = SCALARS + [{"a": [1, None, {"b": "\\u0000"}]}]

    # This also covers Unix sockets.
    url = f"postgres://tests@{quote(str(postgres.directory), safe='')}:{postgres.port}/postgres"
    prepare(
        workspace,
        scenarios,
        rows + ["\0"],
        f'[env.dev.connections.db]\nurl = "{url}"\n',
    )

    workspace.run("run")
    assert values(workspace, "0.jsonl") == values(workspace, "1.jsonl") == rows
    assert (
        sql(
            f"select pg_typeof(value), value #> '{{a,0}}' from json_values.created where id = {len(SCALARS)}"
        )
        == "jsonb|1"
    )
