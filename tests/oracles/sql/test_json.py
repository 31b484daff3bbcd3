"""Compares the functions for JSON with those of DuckDB, and exchanges JSON columns with DuckDB, Arrow and PostgreSQL. Called by `.ci/oracles`."""

import argparse
import json
import os
import random
import subprocess
from urllib.parse import quote

import duckdb
import pyarrow
from pyarrow import parquet

from workspace import Workspace, run_together

KEYS = ["a", "b", "a b", "a.b", "é", "0", 'q"', "x/y"]
SCALARS = [None, True, False, 0, -1, 2**63, 2**64, -(2**63) - 1, 1.5, "", "1", 'a "b"\n\\', "😀", "null"]
PATHS = ["$", "$.a", "$.a.b", "$.a[0]", "$[1]", "$[-1]", "$[#-2].b", '$."a.b"', "$.a b", '$."q\\""', "a", "a.b", "é", "0", "", "/a/0", "/0", "/x~1y", 0, -1]
# Each is the same in both, or has the form of Runi and that of DuckDB.
CALLS = [
    "json_extract(value, {})", "value -> {}", "json_exists(value, {})", "json_type(value, {})", "json_keys(value, {})", "json_array_length(value, {})",
    ("json_array_elements(value, {})", "json_extract(json_extract(value, {}), '$[*]')"),
    # Only the texts of strings are the same, because DuckDB writes other values again.
    "case when json_type(value, {0}) not in ('OBJECT', 'ARRAY') then value ->> {0} end",
]


def draw(generator, depth=0):
    kind = generator.randrange(5) if depth < 3 else 4
    if kind < 2:
        return {key: draw(generator, depth + 1) for key in generator.sample(KEYS, generator.randrange(6))}
    return [draw(generator, depth + 1) for _ in range(generator.randrange(4))] if kind < 4 else generator.choice(SCALARS)


def workspace(args, root, scenarios, rows, manifest=""):
    contract = "Contract: Event\n  @version(1.0.0)\n  @owner(tests)\n  @key(id)\n\n  id int64 @required\n  value json\n"
    files = {"Runi.toml": f'[workspace]\nname = "json"\n{manifest}', "contracts/event.contract": contract}
    files["features/all.dsl"] = "Feature: All\n" + "".join(f"\nScenario: Number {at}\n{text}" for at, text in enumerate(scenarios))
    files["in.jsonl"] = "".join(json.dumps({"id": at, "value": value}) + "\n" for at, value in enumerate(rows))
    return Workspace(args.runi, root, files)


def copy(source, *sinks):
    return f"  @source({source}, contract=Event) as events\n" + "".join(f"  @sink({sink}, name=sink{at})\n" for at, sink in enumerate(sinks))


def values(space, name):
    rows = [json.loads(line) for line in space.read(name).splitlines()]
    return [row["value"] for row in sorted(rows, key=lambda row: row["id"])]


def functions(args, root):
    generator = random.Random(1)
    rows = SCALARS + [draw(generator) for _ in range(200)]
    calls = [call if isinstance(call, tuple) else (call, call) for call in CALLS]
    # DuckDB has no overloads of all functions for an index.
    pairs = [[form.format(f"'{path}'") for form in call] for path in PATHS if isinstance(path, str) for call in calls]
    pairs += [[f"value -> {path}"] * 2 for path in PATHS if isinstance(path, int)]
    pairs += [[f"{name}(value)"] * 2 for name in ("json_type", "json_keys", "json_array_length", "to_json")]
    select = "select id, " + ", ".join(f"{ours} as c{at}" for at, (ours, _) in enumerate(pairs)) + " from events order by id"
    step = f'  @step(name=Parts)\n    @do {select}\n  @sink(type=json, path="out.jsonl")\n'
    space = workspace(args, root, [copy('type=json, path="in.jsonl"') + step], rows)
    space.run("run")
    found = [json.loads(line) for line in space.read("out.jsonl").splitlines()]
    database = duckdb.connect()
    database.execute(f"create table events as from read_json('{root}/in.jsonl', columns = {{id: 'bigint', value: 'json'}})")
    for at, (ours, theirs) in enumerate(pairs):
        expected = database.execute(f"select coalesce(to_json({theirs}), 'null')::varchar from events order by id").fetchall()
        for value, row, (text,) in zip(rows, found, expected, strict=True):
            assert row[f"c{at}"] == json.loads(text), f"{ours} of {value}: {row[f'c{at}']}, but DuckDB has {text}"


def files(args, root):
    """Other programs see the type, and Runi sees theirs."""
    scenarios = [copy('type=json, path="in.jsonl"', 'type=parquet, path="a.parquet"', 'type=arrow, path="a.arrow"')]
    space = workspace(args, root, scenarios + [copy('type=parquet, path="b.parquet"', 'type=json, path="b.jsonl"')], SCALARS)
    database = duckdb.connect()
    rows = f"from read_json('{root}/in.jsonl', columns = {{id: 'bigint', value: 'json'}})"
    database.execute(f"copy ({rows}) to '{root}/b.parquet'")
    space.run("run")
    assert values(space, "b.jsonl") == SCALARS
    assert database.execute(f"select distinct typeof(value) from '{root}/a.parquet'").fetchall() == [("JSON",)]
    for table in (parquet.read_table(f"{root}/a.parquet"), pyarrow.ipc.open_file(f"{root}/a.arrow").read_all()):
        assert table.schema.field("value").type == pyarrow.json_(), table.schema
        assert [text and json.loads(text) for text in table["value"].to_pylist()] == SCALARS
    space.run("contract", "gen", "b.parquet")
    assert ["value", "json"] in [line.split()[:2] for line in space.read("contracts/b.contract").splitlines()]


def postgres(args, root):
    def sql(statement):
        return subprocess.run(["psql", "-XAtq", "-c", statement], check=True, capture_output=True, text=True).stdout.split()

    sql("create schema json_values; create table json_values.plain (id bigint, value json)")
    tables = [f'type=postgres, connection=db, table="json_values.{name}"' for name in ("created", "plain")]
    scenarios = [copy('type=json, path="in.jsonl"', *(f"{table}, contract=Event" for table in tables))]
    scenarios += [copy(table, f'type=json, path="{at}.jsonl"') for at, table in enumerate(tables)]
    rows = SCALARS + [{"a": [1, None, {"b": "\\u0000"}]}]
    url = f"postgres://{os.environ['PGUSER']}@{quote(os.environ['PGHOST'], safe='')}/postgres"
    space = workspace(args, root, scenarios, rows + ["\0"], f'[env.dev.connections.db]\nurl = "{url}"\n')
    space.run("run")
    assert values(space, "0.jsonl") == values(space, "1.jsonl") == rows
    assert sql(f"select pg_typeof(value), value #> '{{a,0}}' from json_values.created where id = {len(SCALARS)}") == ["jsonb|1"]
    sql("drop schema json_values cascade")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True)
    parser.add_argument("tests", nargs="*")
    run_together("JSON values", [functions, files, postgres], parser.parse_args())
