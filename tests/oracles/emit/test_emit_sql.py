"""Scripts from `runi compile --emit sql` must match `runi run` in DuckDB and PostgreSQL."""

import csv
import json
import os
import re
import shutil
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from datetime import date, time
from decimal import Decimal
from functools import lru_cache

import duckdb
import pyarrow.parquet
import pytest
from workspaces import HERE, KEY, SETTINGS, copy_workspace, write_queries

from support.answers import Failure, from_text, plain, same, to_text
from support.workspace import (
    PSQL,
    REPOSITORY,
    delta,
    sql,
)

pytestmark = pytest.mark.usefixtures("postgres", "duckdb_cli")


class Database:
    def __init__(self, dialect, runi, root):
        self.dialect, self.runi, self.root = dialect, runi, root
        self.name = root.name if dialect == "postgres" else str(root / "emitted.duckdb")
        if dialect == "postgres":
            # A collation that differs from Runi's.
            sql(
                f"create database \"{self.name}\" template template0 locale_provider icu icu_locale 'en'"
            )

    def emit(self, *selectors, exit=0):
        command = [
            self.runi,
            "compile",
            "--emit",
            "sql",
            "--dialect",
            self.dialect,
            *selectors,
        ]
        done = subprocess.run(
            command,
            cwd=self.root,
            env=os.environ | SETTINGS,
            capture_output=True,
            text=True,
        )
        assert done.returncode == exit, done.stderr
        assert KEY[:10] not in done.stdout
        return done.stdout

    def run(self, script, **settings):
        path = self.root / f"{self.dialect}.sql"
        path.write_text(script)
        # The script has to set the zone itself.
        settings = (
            os.environ
            | SETTINGS
            | {"TZ": "Asia/Tokyo", "PGTZ": "Asia/Tokyo"}
            | settings
        )
        client = (
            ["psql", "--no-psqlrc", "--quiet"]
            if self.dialect == "postgres"
            else ["duckdb"]
        )
        return subprocess.run(
            [*client, self.name, "-f", path],
            cwd=self.root,
            env=settings,
            capture_output=True,
            text=True,
        )

    def tables(self):
        """The rows of all outputs, by their paths."""
        names = "select table_name from information_schema.tables where table_schema = 'runi_data'"
        table = lambda name: 'runi_data."' + name.replace('"', '""') + '"'
        if self.dialect == "duckdb":
            with duckdb.connect(self.name, read_only=True) as database:
                rows = lambda name: (
                    database.sql(f"from {table(name)}").to_arrow_table().to_pylist()
                )
                return {name: rows(name) for (name,) in database.sql(names).fetchall()}
        ask = lambda query: (
            subprocess.run(
                [*PSQL, self.name],
                input=query,
                capture_output=True,
                text=True,
                check=True,
            ).stdout
        )
        names = ask(names).splitlines()
        lines = ask(
            "".join(
                f"select coalesce(json_agg(whole_row), '[]') from {table(name)} whole_row;\n\\echo ----\n"
                for name in names
            )
        )
        return dict(zip(names, map(read_json, lines.split("----\n"))))


def read_json(text):
    return json.loads(text, parse_float=Decimal)


def comparable(value):
    if isinstance(value, dict):
        return [
            [name, comparable(part)]
            for name, part in sorted(value.items())
            if part is not None
        ]
    if isinstance(value, list):
        return [comparable(item) for item in value]
    if isinstance(value, float):
        return (
            comparable(repr(value))
            if value != value or abs(value) == float("inf")
            else Decimal(repr(value))
        )
    if isinstance(value, (date, time)):
        return value.isoformat()
    return {"NaN": "nan", "Infinity": "inf", "-Infinity": "-inf"}.get(value, value)


def entry(row):
    """A row of the quarantine. The script does not show columns outside of the contract, and also hides sensitive ones that are missing."""
    record = row["record"] if "malformed" in row["rules"] else read_json(row["record"])
    if isinstance(record, dict):
        record = {
            name: value
            for name, value in record.items()
            if name != "extra" and value != "***"
        }
    return {
        **{name: row.get(name) for name in ("scenario", "stage", "source", "row")},
        "rules": sorted(set(row["rules"])),
        "record": record,
    }


def written(root, path):
    """The rows that Runi has written."""
    if path.startswith(".runi/quarantine/"):
        return [
            row
            for file in (root / path).glob("*.jsonl")
            for row in written(file.parent, file.name)
        ]
    if path.endswith(".jsonl"):
        return [
            read_json(line) for line in (root / path).read_text().split("\n") if line
        ]
    if path.endswith(".csv"):
        cell = lambda text: (
            Decimal(text) if re.fullmatch(r"-?[\d.]+", text) else text or None
        )
        return [
            {name: cell(text) for name, text in row.items()}
            for row in csv.DictReader((root / path).open())
        ]
    return (
        pyarrow.parquet.read_table(root / path)
        if path.endswith(".parquet")
        else delta(root / path)
    ).to_pylist()


@lru_cache(maxsize=None, typed=True)
def cell_text(value):
    return plain(comparable(value))


def row_texts(rows):
    text = lambda value: (
        plain(comparable(value))
        if isinstance(value, (dict, list))
        else cell_text(value)
    )
    rows = (entry(row) if "rules" in row else row for row in rows)
    return Counter(
        ", ".join(
            f"{name}: {text(value)}"
            for name, value in sorted(row.items())
            if value is not None
        )
        for row in rows
    )


def differences(database, paths, expected, inputs):
    tables = {
        path: rows for path, rows in database.tables().items() if path not in inputs
    }
    assert paths <= tables.keys(), f"{database.dialect} lacks {paths - tables.keys()}"
    for path, rows in tables.items():
        ours, theirs = expected(path), row_texts(rows)
        if ours != theirs:
            only = lambda left, right: "\n    ".join(sorted(left - right)[:4])
            yield f"{database.dialect}: {path}\n  Runi:\n    {only(ours, theirs)}\n  script:\n    {only(theirs, ours)}"


def compare(workspace, databases, *, run=(), emit=(), only=(), inputs=()):
    """Runs Runi and both scripts, and compares all outputs."""
    for scenario in only or [""]:
        shutil.rmtree(
            workspace.root / ".runi/quarantine" / scenario, ignore_errors=True
        )
    workspace.run("run", "--force", *only, *run)
    pipelines = json.loads(
        subprocess.run(
            [workspace.runi, "compile", "--emit", "json"],
            cwd=workspace.root,
            capture_output=True,
        ).stdout
    )
    paths = {
        sink["location"]["path"] for pipeline in pipelines for sink in pipeline["sinks"]
    }
    expected = lru_cache(lambda path: row_texts(written(workspace.root, path)))

    def check(database):
        done = database.run(database.emit(*only, *emit))
        return (
            [f"{database.dialect}: {done.stderr[:1500]}"]
            if done.returncode
            else list(differences(database, paths, expected, inputs))
        )

    with ThreadPoolExecutor() as threads:
        found = sum(threads.map(check, databases), [])
    assert not found, "\n".join(found)


def prepare(runi, root, original):
    workspace = copy_workspace(runi, root, original)
    return workspace, [
        Database(dialect, runi, root) for dialect in ("duckdb", "postgres")
    ]


@pytest.mark.parametrize("name", ["flights", "trades"])
def test_sample_workspace(runi, tmp_path, name):
    compare(*prepare(runi, tmp_path, REPOSITORY / "fixtures" / name))


def test_every_construct(runi, tmp_path):
    workspace, databases = prepare(runi, tmp_path, HERE / "constructs")
    compare(
        workspace,
        databases,
        run=["--start", "2026-01-05", "--end", "2026-01-05"],
        emit=["--interval", "2026-01-05"],
    )
    shutil.copy(tmp_path / "later/changes.csv", tmp_path / "data/changes.csv")
    compare(
        workspace,
        databases,
        run=["--start", "2026-01-06", "--end", "2026-01-06"],
        emit=["--interval", "2026-01-06"],
    )
    assert not (tmp_path / "injected").exists()

    # Each of these ends the script, and leaves all outputs as they were.
    changes = workspace.read("data/changes.csv")
    for database in databases:
        script, before = (
            database.emit("--interval", "2026-01-07"),
            repr(database.tables()),
        )
        for rows, settings, message in [
            (changes + "a,,,,\n" * 9, {}, "is quarantined"),
            (
                changes
                + "".join(f"n{n},x,1,2026-01-07T00:00:00Z,insert\n" for n in range(9)),
                {},
                "few changes",
            ),
            (changes + "z,x,1,2026-01-07T00:00:00Z,upsert\n", {}, "enum:operation"),
            (
                changes,
                {"RUNI_KEY_FINANCE_MASK_KEY": "short"},
                "RUNI_KEY_FINANCE_MASK_KEY",
            ),
        ]:
            workspace.write("data/changes.csv", rows)
            done = database.run(script, **settings)
            assert done.returncode and message in done.stderr, (
                f"{database.dialect}: {message}: {done.stderr}"
            )

        workspace.write("data/changes.csv", changes)
        done = database.run(database.emit("--interval", "2026-01-06"))
        assert done.returncode and "already has the rows of" in done.stderr, done.stderr
        assert repr(database.tables()) == before


def test_everyday(runi, tmp_path):
    workspace, databases = prepare(runi, tmp_path, HERE / "everyday")
    stock = {
        "item": ["nut", "nut", "bolt", None],
        "version": [2, 1, None, 1],
        "amount": pyarrow.array([1, 2, -3, 4], "int8"),
    }
    pyarrow.parquet.write_table(pyarrow.table(stock), tmp_path / "data/stock.parquet")
    # The rows of the tables that the user of PostgreSQL has to fill.
    filled = {
        "data/stock.parquet": "('nut', 2, 1), ('nut', 1, 2), ('bolt', null, -3), (null, 1, 4)",
        "data/parts/**/*.csv": "('nut', 1, 1), ('bolt', 1, -2), ('nut', 1, 3), ('gear', 1, 4)",
    }
    duck, postgres = databases
    tables = dict(
        re.findall(r"load `(.*)` into this table first: (.*)", postgres.emit())
    )
    fill = "".join(
        f'{tables[path]}; insert into runi_data."{path}" values {rows};'
        for path, rows in filled.items()
    )
    assert postgres.run(fill).returncode == 0
    compare(workspace, databases, inputs=filled)
    shutil.copy(tmp_path / "later/stock.csv", tmp_path / "data/stock.csv")
    compare(workspace, databases, only=["merge", "sums"], inputs=filled)
    assert (
        ":raw"
        not in duck.run("select table_name from information_schema.tables;").stdout
    )

    # The script must not round a value, or miss one that is in a path.
    pyarrow.parquet.write_table(
        pyarrow.table(stock | {"amount": [1.5] * 4}), tmp_path / "data/stock.parquet"
    )
    assert "has values that are not `int8`" in duck.run(duck.emit("parquet")).stderr
    workspace.write("data/parts/version=2/5.csv", "item,amount\npin,1\n")
    assert "named after a column" in duck.run(duck.emit("glob")).stderr

    # Runi parses these dates, so null would be a wrong result.
    for text in ("2024/01/05", "05Jan2024", "January 5, 2024", "2024-01-05 4:30:00"):
        workspace.write("data/values.csv", f'id,text,ratio,price,at\n0,"{text}",0,1,\n')
        for database in databases:
            done = database.run(database.emit("casts"))
            assert done.returncode and "invalid" in done.stderr, (text, done.stderr)


@pytest.mark.parametrize("dialect", ["duckdb", "postgres"])
def test_queries(runi, pytestconfig, tmp_path, dialect):
    """Each query of the oracles has Runi's answer, or is refused."""
    known = write_queries(runi, tmp_path, pytestconfig.option.soak)
    answers = [from_text(case.expected("runi")) for case in known]

    # Most everyday cases call functions that only Runi's engine has.
    answered = sum(
        not isinstance(answer, Failure) and not case.name.startswith("everyday")
        for case, answer in zip(known, answers)
    )

    database = Database(dialect, runi, tmp_path)
    head, *scenarios = re.split(
        r"\n(?=-- ={50})", database.emit(exit=1).removesuffix("commit;\n")
    )
    # Each case gets a transaction of its own, and may fail.
    head = (
        head.replace(".bail on", ".bail off")
        .replace("ON_ERROR_STOP on", "ON_ERROR_STOP off")
        .replace("set local", "set")
    )
    errors = database.run(
        "commit;\n".join([head, *(f"begin;\n{text}\n" for text in scenarios), ""])
    ).stderr
    outputs, wrong = database.tables(), []
    for index in (int(re.search(r"Scenario: S(\d+)", text)[1]) for text in scenarios):
        rows = outputs.get(f"out/{index}.jsonl")
        answer = (
            Failure("no table")
            if rows is None
            else [[values(value) for value in row.values()] for row in rows]
        )
        if not same(answers[index], answer, known[index].ordered):
            wrong.append(
                f"{dialect}: S{index}: {known[index].sql}\n  Runi: {to_text(answers[index])[:200]!r}\n  script: {answer!r:.200}"
            )
    assert len(scenarios) >= LEAST_SHARE * answered, (
        f"{dialect}: only {len(scenarios)} queries are translated"
    )
    assert not wrong, "\n".join(
        [*wrong, *re.findall(r".*(?:ERROR|Error): (?!.*aborted).*", errors)[:30]]
    )


# To refuse everything would pass otherwise.
LEAST_SHARE = 0.8


def values(value):
    """A value without the names of its fields, as in the answers of Runi."""
    return (
        [values(part) for part in value.values()]
        if isinstance(value, dict)
        else comparable(value)
    )
