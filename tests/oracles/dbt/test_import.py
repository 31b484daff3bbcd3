"""dbt builds a project in DuckDB, and Runi runs its import. All tables must match."""

import gc
import json
import os
import re
import shutil
import subprocess
from collections import Counter
from decimal import Decimal
from pathlib import Path

import duckdb
import pyarrow.parquet
from dbt.adapters.duckdb import DuckDBConnectionManager
from dbt.cli.main import dbtRunner

from support.workspace import (
    REPOSITORY,
    Workspace,
)


def rows(table, columns):
    """Numbers are compared by their first twelve digits, whatever their type."""

    def cell(value):
        return (
            f"{float(value):.12g}"
            if isinstance(value, (int, float, Decimal)) and not isinstance(value, bool)
            else value
        )

    return Counter(
        tuple(cell(row[column]) for column in columns) for row in table.to_pylist()
    )


def build(directory, monkeypatch, *documentation):
    """Builds and compiles the project in `directory`, which becomes the current one."""
    monkeypatch.chdir(directory)
    # dbt does not know that sources need the seeds.
    for command in (
        ["seed"],
        ["build", "--exclude-resource-type", "unit_test"],
        ["docs", "generate", *documentation],
    ):
        result = dbtRunner().invoke(
            [
                *command,
                "--quiet",
                "--no-send-anonymous-usage-stats",
                "--profiles-dir",
                ".",
            ]
        )
        assert result.success, result.exception or command
    # dbt keeps the file locked.
    DuckDBConnectionManager.close_all_connections()
    gc.collect()


def test_imported_project_builds_the_same_tables(runi, monkeypatch, tmp_path):
    # Another project's profile must name a DuckDB file inside its directory.
    project = REPOSITORY / os.environ.get("RUNI_DBT_PROJECT", "fixtures/dbt")
    shutil.copytree(project, tmp_path / "project")
    build(tmp_path / "project", monkeypatch)
    imported = subprocess.run(
        [runi, "import", "dbt", ".", "--out", "../runi", "--format", "json"],
        capture_output=True,
        text=True,
    )
    report = json.loads(imported.stdout)
    problems = [
        f"{found['subject']}: {found['reason']}"
        for found in report["findings"]
        if found["effect"] == "not_imported"
    ]

    workspace = Workspace(runi, tmp_path / "runi", {})
    workspace.run("run")
    workspace.run("fmt", "--check")
    workspace.run("test")

    warehouse = duckdb.connect(str(next(Path().glob("*.duckdb"))))
    schemas = dict(
        warehouse.sql(
            "select table_name, table_schema from information_schema.tables"
        ).fetchall()
    )
    # Ephemeral models are not in the warehouse.
    names = [
        item["name"]
        for item in report["imported"]
        if item["kind"] != "test" and item["name"] in schemas
    ]
    assert names
    for name in names:
        expected = warehouse.sql(
            f'select * from "{schemas[name]}"."{name}"'
        ).to_arrow_table()
        expected = expected.drop_columns(
            [
                column
                for column in ("dbt_scd_id", "dbt_updated_at")
                if column in expected.column_names
            ]
        )
        expected = expected.rename_columns(
            [
                column.lower().replace("dbt_valid", "valid")
                for column in expected.column_names
            ]
        )
        output = workspace.root / "out" / name
        # After one run, a Delta table consists of all its files.
        found = pyarrow.parquet.read_table(
            list(output.glob("*.parquet")) if output.is_dir() else f"{output}.parquet"
        )
        if found.column_names != expected.column_names:
            problems.append(
                f"{name}: the columns are {found.column_names}, and in dbt {expected.column_names}"
            )
        elif rows(found, found.column_names) != rows(expected, found.column_names):
            ours, theirs = (
                rows(found, found.column_names),
                rows(expected, found.column_names),
            )
            problems.append(
                f"{name}: only Runi has {list(ours - theirs)[:2]}, and only dbt {list(theirs - ours)[:2]}"
            )
    assert not problems


def test_a_python_model_becomes_a_source_and_tables_are_compared(
    runi, monkeypatch, tmp_path
):
    files = {
        "dbt_project.yml": "name: p\nprofile: p\n",
        "profiles.yml": "p:\n  target: dev\n  outputs:\n    dev: {type: duckdb, path: wh.duckdb}\n",
        "seeds/items.csv": "ID,Price\n1,2.5\n2,4\n",
        "models/snake.py": "def model(dbt, session):\n    return dbt.ref('items')\n",
        "models/halves.sql": "select id, price / 2 as half from {{ ref('snake') }}",
        "models/tests.yml": "models:\n- {name: halves, columns: [{name: id, data_tests: [unique, not_null]}]}\n",
    }
    workspace = Workspace(runi, tmp_path, {})
    workspace.write_all({f"p/{path}": text for path, text in files.items()})
    build(tmp_path / "p", monkeypatch, "--no-compile")

    def compare():
        command = [
            runi,
            "import",
            "dbt",
            ".",
            "--out",
            "../w",
            "--compare",
            "--format",
            "json",
        ]
        report = json.loads(subprocess.run(command, capture_output=True).stdout)
        assert [cause["blocked_models"] for cause in report["causes"]] == [2]
        uncompared = report["comparison"]["uncompared"]
        assert [table["name"] for table in uncompared] == ["snake"]
        return {
            table["name"]: (
                table["rows_before"],
                table["added_rows"],
                table["changed_rows"],
            )
            for table in report["comparison"]["datasets"]
        }

    # `halves` is a view.
    assert compare() == {"items": (2, 0, 0), "halves": (2, 0, 0)}
    assert not (tmp_path / "w/out").exists()

    # A row that violates a test is still compared.
    feature = tmp_path / "w/features/halves.dsl"
    query = "select id, price as half from snake union all select 1, 0"
    feature.write_text(re.sub(r"select id.*from snake", query, feature.read_text()))
    items, halves = (compare()[name] for name in ("items", "halves"))
    assert items == (2, 0, 0) and halves == (2, 1, 2)

    feature.write_text(feature.read_text().replace("select 1, 0", "select null, 0"))
    assert compare()["halves"] == (2, 1, 2)


def test_functions_that_differ_in_duckdb_give_its_results(runi, monkeypatch, tmp_path):
    query = """
        select shop, reverse('e' || chr(769) || shop) as back, corr(x, y) as correlation,
            corr(x, y) filter (where x > 9) as without_rows, favg(y) as average
        from {{ ref('items') }} group by shop
    """
    files = {
        "dbt_project.yml": "name: p\nprofile: p\n",
        "profiles.yml": "p:\n  target: dev\n  outputs:\n    dev: {type: duckdb, path: wh.duckdb}\n",
        "seeds/items.csv": "shop,x,y\na,1,1\na,1,2\nb,1,1\nb,3,3\nc,1,\n",
        "models/shops.sql": query,
    }
    Workspace(runi, tmp_path, {}).write_all(
        {f"p/{path}": text for path, text in files.items()}
    )
    build(tmp_path / "p", monkeypatch, "--no-compile")

    command = [runi, "import", "dbt", ".", "--out", "../w", "--compare"]
    result = subprocess.run(command, capture_output=True, text=True)

    assert result.returncode == 0, result.stdout + result.stderr
    assert "2 of 2 tables" in result.stderr


def test_a_model_that_was_rewritten_by_hand_is_compared(runi, monkeypatch, tmp_path):
    files = {
        "dbt_project.yml": "name: p\nprofile: p\n",
        "profiles.yml": "p:\n  target: dev\n  outputs:\n    dev: {type: duckdb, path: wh.duckdb}\n",
        "seeds/items.csv": "id\n1\n2\n",
        "models/snake.py": "def model(dbt, session):\n    return dbt.ref('items')\n",
    }
    Workspace(runi, tmp_path, {}).write_all(
        {f"p/{path}": text for path, text in files.items()}
    )
    build(tmp_path / "p", monkeypatch, "--no-compile")

    def compare(*flags):
        command = [runi, "import", "dbt", ".", "--out", "../w", "--compare", *flags]
        return subprocess.run(command, capture_output=True, text=True)

    def rewrite(query):
        feature = f"Feature: snake\n\nScenario: snake\n  @do {query}\n  @sink\n"
        (tmp_path / "w/features/snake.dsl").write_text(feature)

    assert "snake: not compared" in compare().stdout
    assert compare().returncode == 1

    rewrite("select id + 1 as id from items")
    assert compare().returncode == 1

    rewrite("select id from items")
    with (tmp_path / "w/Runi.toml").open("a") as manifest:
        manifest.write("\n[env.prod]\n")
    result = compare("--env", "prod")
    assert result.returncode == 0, result.stdout + result.stderr
    assert "2 of 2 tables" in result.stderr


def test_a_view_that_changes_between_reads_is_not_called_equal(
    runi, monkeypatch, tmp_path
):
    files = {
        "dbt_project.yml": "name: p\nprofile: p\n",
        "profiles.yml": "p:\n  target: dev\n  outputs:\n    dev: {type: duckdb, path: wh.duckdb}\n",
        "seeds/items.csv": "id\n1\n2\n",
        "models/noisy.sql": "select id, random() as noise from {{ ref('items') }}",
    }
    Workspace(runi, tmp_path, {}).write_all(
        {f"p/{path}": text for path, text in files.items()}
    )
    build(tmp_path / "p", monkeypatch, "--no-compile")

    command = [runi, "import", "dbt", ".", "--out", "../w", "--compare"]
    result = subprocess.run(command, capture_output=True, text=True)

    assert result.returncode == 1
    assert "changed columns: `noise`" in result.stdout
