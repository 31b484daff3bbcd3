"""Unused rows and columns stay in the database, unless that would change the quarantine."""

import re

import pytest

from support.databases import Databases, contract, scenario
from support.workspace import sql

CONTRACT = contract(
    "Order",
    "id int64; note string @required; day date; price decimal(6, 2)",
)
STEPS = """  @sink(type=json, path="invalid.jsonl", on=invalid)
  @step(name=Recent)
    @do  select id from rows where id > 1 order by id
  @sink(type=csv, path="out.csv")
"""
TABLE = (
    "create table orders (id int, note text, day date, price decimal(6, 2)); "
    "insert into orders values (1, 'a', '2026-01-01', 1.5), (2, 'b', null, null)"
)


def write_scenario(workspace, source):
    recent = scenario("Recent", f"{source}, contract=Order", STEPS)
    feature = f"Feature: Orders\n{recent}"
    workspace.write_all(
        {"contracts/order.contract": CONTRACT, "features/orders.dsl": feature}
    )


def run(workspace):
    """Checks the output, and returns the quarantined rows as one string each."""
    workspace.run("run")
    assert workspace.read("out.csv").split() == ["id", "2"]
    return workspace.read("invalid.jsonl").splitlines()


def test_postgres(pg_workspace, postgres):
    postgres.restart(log_statement="all")
    sql(f"set search_path = tests; {TABLE}")
    write_scenario(pg_workspace, 'type=postgres, connection=shop, table="tests.orders"')

    def last_copy():
        log = (postgres.directory / "data/server.log").read_text()
        return re.findall(r"copy \((select .*)\) to stdout", log)[-1]

    assert run(pg_workspace) == []
    assert last_copy().startswith('select "id", null, null, null from')
    assert 'where "id" >' in last_copy()

    for invalid in ["'kept', 'infinity', 1", "'kept', null, 'NaN'"]:
        sql(
            "delete from tests.orders where id = 0; "
            f"insert into tests.orders values (0, {invalid})"
        )
        [row] = run(pg_workspace)
        assert "kept" in row
        assert last_copy().startswith('select "id", "note", "day", "price" from')


@pytest.mark.parametrize(
    ("system", "day"),
    [
        ("mysql", "0000-00-00"),
        ("mysql", "2026-01-00"),
        ("duckdb", "infinity"),
    ],
)
def test_invalid_unused_values_are_quarantined(
    runi, tmp_path, mariadb, duckdb_cli, system, day
):
    workspace = Databases(runi, tmp_path, mariadb.port)
    workspace.sql(system, TABLE)
    write_scenario(workspace, f"{system.upper()}, table=orders")
    assert run(workspace) == []

    workspace.sql(system, f"insert into orders values (0, 'kept', '{day}', 1)")

    [row] = run(workspace)
    assert "kept" in row and day in row
