"""dbt builds a project in DuckDB, and Runi runs its import. All tables must match."""

import json
import os
import shutil
import subprocess
from collections import Counter
from decimal import Decimal
from pathlib import Path

import duckdb
import pyarrow.parquet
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


def test_imported_project_builds_the_same_tables(runi, monkeypatch, tmp_path):
    # Another project's profile must name a DuckDB file inside its directory.
    project = REPOSITORY / os.environ.get("RUNI_DBT_PROJECT", "fixtures/dbt")
    shutil.copytree(project, tmp_path / "project")
    monkeypatch.chdir(tmp_path / "project")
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
    running = workspace.start("run")
    # dbt does not know that sources need the seeds.
    for command in (
        ["seed"],
        ["build", "--resource-type", "model", "--resource-type", "snapshot"],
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
    workspace.finish(running)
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
