"""`type=adbc` with the official PostgreSQL driver and a real server."""

import json
import os
import signal
import subprocess
import time
from pathlib import Path

import pytest

from support.databases import contract, scenario
from support.workspace import COMMAND_TIMEOUT_SECONDS, Workspace, delta, manifest, sql

ORDER = contract("Order", "id int64 @required; amount int64")
SOURCE = 'type=adbc, connection=shop, table="tests.orders", contract=Order'
OUT = '  @sink(type=json, path="out.jsonl")\n'
BAD = '  @sink(type=json, path="bad.jsonl", on=invalid)\n'


class Warehouse(Workspace):
    def define(self, contracts, source=SOURCE, steps=OUT):
        self.write("contracts/all.contract", contracts)
        self.write(
            "features/all.dsl", "Feature: All\n" + scenario("Read", source, steps)
        )

    def lines(self, name="out.jsonl"):
        return [json.loads(it, parse_float=str) for it in self.read(name).splitlines()]

    def fails(self, *parts, exit=4, **env):
        output = " ".join(self.run("run", exit=exit, **env).replace("│", " ").split())
        assert all(part in output for part in parts), output
        return output


@pytest.fixture
def warehouse(runi, tmp_path, postgres, adbc_drivers):
    sql("create schema tests")
    sql("create table tests.orders (id bigint primary key, amount int)")
    sql("insert into tests.orders values (1, 5), (2, 6)")

    url = postgres.url.replace("postgres://", "postgresql://").split("?")[0]
    files = {"Runi.toml": manifest("tests", f"adbc+{url}")}
    warehouse = Warehouse(runi, tmp_path, files, {"SHOP_PASSWORD": postgres.password})
    warehouse.url = f"adbc+{url}"
    warehouse.define(ORDER)
    return warehouse


def test_values_equal_those_of_the_native_connector(warehouse, postgres):
    sql("""create table tests.every (id int primary key, flag bool not null, ratio float8,
           price numeric(20, 4), "Full Name" text, raw bytea, day date, clock time,
           local timestamp, instant timestamptz, tags text[], extra jsonb, token uuid default gen_random_uuid())""")
    sql("""insert into tests.every values (1, true, 0.1::float8 + 0.2, -1234567890123456.7891,
           'Ann''s 😀', '\\x00ff', '0001-01-01', '23:59:59.999999', '1969-12-31 23:59:59.000001',
           '2040-10-28 02:30+01', '{a,NULL}', '{"a": [1]}')""")
    sql("insert into tests.every (id, flag) values (2, false)")
    fields = (
        'id int32; flag boolean; ratio float64; price decimal(20, 4); "Full Name" string; '
        "raw binary; day date; clock time; local timestamp; instant timestamp(UTC); "
        "tags list<string>; extra json; token string"
    )
    source = 'connection=shop, table="tests.every", contract=Every'

    warehouse.define(contract("Every", fields), f"type=adbc, {source}")
    warehouse.run("run")
    through_driver = warehouse.lines()
    warehouse.write("Runi.toml", manifest("tests", postgres.url))
    warehouse.define(contract("Every", fields), f"type=postgres, {source}")
    warehouse.run("run", "--force")

    assert len(through_driver) == 2
    assert through_driver == warehouse.lines()


def test_a_generated_workspace_runs(warehouse, runi, tmp_path_factory, postgres):
    new = Workspace(
        runi, tmp_path_factory.mktemp("new"), env={"PGPASSWORD": postgres.password}
    )

    new.run("init", "--from", warehouse.url)

    written = " ".join(new.read("contracts/orders.contract").split())
    for part in [
        "@key(id)",
        "id int64 @required",
        "amount int32",
    ]:
        assert part in written, written
    new.run("run")


def test_generated_contracts_detect_drift(warehouse):
    command = ["contract", "gen", "--connection", "shop", "tests.orders"]
    warehouse.run(*command)
    warehouse.run(*command, "--check")

    sql("alter table tests.orders add note text")

    assert "note" in warehouse.run(*command, "--check", exit=3)


def test_filters_are_pushed_down_without_hiding_invalid_rows(warehouse):
    # The view fails if the server computes the note of a row.
    sql(
        "create view tests.noted as select *, (1 / (id - id))::text as note from tests.orders"
    )
    noted = contract("Order", "id int64 @required; amount int64; note string")
    step = "  @step(name=Large)\n    @do select id from rows where amount > 5\n"
    source = SOURCE.replace("tests.orders", "tests.noted")
    warehouse.define(noted, source, step + OUT)
    warehouse.run("run")
    assert warehouse.lines() == [{"id": 2}]

    sql("alter table tests.orders drop constraint orders_pkey, alter id drop not null")
    sql("insert into tests.orders values (null, 1)")
    warehouse.define(ORDER, SOURCE, step + OUT + BAD)
    warehouse.run("run")
    assert warehouse.lines() == [{"id": 2}]
    assert len(warehouse.lines("bad.jsonl")) == 1


def test_a_cursor_delivers_each_row_once(warehouse):
    sink = '  @sink(type=delta, path="out", mode=append)\n'
    warehouse.define(ORDER, f"{SOURCE}, since=id", sink)

    warehouse.run("run")
    sql("insert into tests.orders values (3, 7)")
    warehouse.run("run")
    warehouse.run("run")

    assert sorted(delta(warehouse.root / "out")["id"].to_pylist()) == [1, 2, 3]


def test_errors_name_their_cause_and_hide_the_password(warehouse, tmp_path_factory):
    assert "hunter2" not in warehouse.fails("password", SHOP_PASSWORD="hunter2")

    drivers = tmp_path_factory.mktemp("drivers")
    warehouse.fails("E2002", ADBC_DRIVER_PATH=str(drivers))
    (drivers / "libadbc_driver_postgresql.so").write_text("not a library")
    warehouse.fails("E2002", ADBC_DRIVER_PATH=str(drivers))

    sql("drop table tests.orders")
    warehouse.fails("E0802", "tests.orders")


def test_a_workspace_cannot_supply_a_driver(warehouse):
    installed = map(Path, os.environ["ADBC_DRIVER_PATH"].split(os.pathsep))
    [library] = [it for path in installed for it in path.glob("lib*postgresql.so")]
    (warehouse.root / library.name).symlink_to(library)

    warehouse.fails("E2002", ADBC_DRIVER_PATH=".")


def test_a_token_in_the_url_is_rejected(warehouse):
    url = "adbc+flightsql://db?adbc.flight.sql.authorization_header=Bearer%20abc"
    warehouse.write("Runi.toml", manifest("tests", url))

    assert "E0617" in warehouse.run("check", exit=1)


@pytest.mark.parametrize(
    ("value", "type", "message"),
    [
        ("12.34::money", "decimal(12, 2)", "`money`"),
        ("array[[1, 2], [3, 4]]", "list<int32>", "`v` has a multidimensional array"),
        ("'infinity'::date", "date", "`infinity`"),
        ("'infinity'::timestamptz", "timestamp(UTC)", "`infinity`"),
        ("1, 2 as _runi_load, 3", "int64", "Runi has loaded this table"),
    ],
)
def test_what_the_driver_would_misrepresent_fails(warehouse, value, type, message):
    sql(f"create view tests.odd as select {value} as v")
    warehouse.define(contract("Order", f"v {type}"), SOURCE.replace("orders", "odd"))

    warehouse.fails(message)


def test_labels_apply_through_any_connector(warehouse, postgres):
    native = f'[env.dev.connections.native]\nurl = "{postgres.url}"\n'
    warehouse.write("Runi.toml", warehouse.read("Runi.toml") + native)
    labeled = contract("Secret", "id int64; amount int64 @pii(other) @mask(redact)")
    source = 'type=postgres, connection=native, table="public.orders", contract=Secret'
    other = scenario("Native", source, OUT.replace("out", "masked"))
    warehouse.define(ORDER + labeled, SOURCE.replace("tests.", ""), OUT + other)

    assert "E0504" in warehouse.run("check", exit=1)


def start_slow_query(warehouse):
    sql("alter table tests.orders rename to fast")
    sql(
        "create view tests.orders as select * from tests.fast where pg_sleep(600) is not null"
    )
    process = warehouse.start("run")

    deadline = time.monotonic() + COMMAND_TIMEOUT_SECONDS
    while not sleeping_queries():
        assert process.poll() is None and time.monotonic() < deadline
        time.sleep(0.05)
    return process


def sleeping_queries():
    return sql("select pid from pg_stat_activity where wait_event = 'PgSleep'")


def test_a_crashing_driver_leaves_the_output_unchanged(warehouse):
    warehouse.run("run")
    before = warehouse.lines()
    process = start_slow_query(warehouse)

    subprocess.run(["pkill", "-ABRT", "-P", str(process.pid)], check=True)

    output = warehouse.finish(process, exit=4)
    assert "driver" in output and "E0" in output, output
    assert warehouse.lines() == before


def test_an_interrupt_stops_a_query(warehouse):
    process = start_slow_query(warehouse)

    process.send_signal(signal.SIGINT)

    warehouse.finish(process, exit=130)


def test_a_slice_loads_the_driver_of_its_agent(warehouse, postgres):
    server = warehouse.url.split("@")[1].split("/")[0]
    warehouse.write(
        "herds/shop.herd", f'name = "shop"\n[isolation]\nnetwork = ["{server}"]\n'
    )
    sink = '  @sink(type=delta, path="out")\n'
    warehouse.write(
        "features/all.dsl",
        "Feature: All\n\n@herd(shop)\n" + scenario("Read", SOURCE, sink).lstrip(),
    )

    with warehouse.cluster():
        secret = [warehouse.runi, "cluster", "secret", "set", "shop/password"]
        subprocess.run(
            secret, cwd=warehouse.root, input=postgres.password.encode(), check=True
        )
        warehouse.run("apply", "--wait")

    assert sorted(delta(warehouse.root / "out")["id"].to_pylist()) == [1, 2]
