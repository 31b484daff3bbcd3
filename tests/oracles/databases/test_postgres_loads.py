"""PostgreSQL loads that are rejected, killed or completed late."""

import os
import random
import signal
import time

import pytest
from orders import COPY, ORDERS

from support.workspace import (
    Workspace,
    loaded_rows,
    sql,
)


@pytest.fixture
def workspace(pg_workspace):
    return pg_workspace


def machine(workspace, name, files):
    """Another checkout with the same connections and its own local state."""
    files = {"Runi.toml": workspace.read("Runi.toml")} | files
    return Workspace(workspace.runi, workspace.root / name, files, workspace.env)


def staged(workspace):
    """The files with unpublished rows."""
    return list(workspace.root.glob(".runi/tmp/.runi-tmp/*/rows"))


@pytest.mark.fast
def test_rejected_loads(workspace):
    """What the database refuses is reported early, and publishes nothing if that is possible."""
    sql(
        "create table tests.orders (id int primary key, amount int check (amount < 100), note text)"
    )
    workspace.write_all(
        {
            "contracts/order.contract": ORDERS,
            "features/copy.dsl": COPY,
            "in.csv": "id,amount\n1,5\n",
        }
    )
    workspace.run("run")

    # A sink with another name still knows its rows.
    workspace.write(
        "features/copy.dsl", COPY.replace("mode=append", "mode=append, name=renamed")
    )
    workspace.run("run")

    workspace.write("in.csv", "id,amount\n2,500\n")
    assert "violates a check constraint" in workspace.run("run", exit=1)
    workspace.write("in.csv", f"id,amount\n{10**12},5\n")
    output = workspace.run("run", exit=1)
    assert "column `id`: a number is out of range" in output, output
    assert (
        workspace.read("out.csv") == "id,amount\n1,5\n"
        and sql("select count(*) from tests.orders") == "1"
    )

    workspace.write("in.csv", "id,amount\n3,5\n1,6\n")
    output = workspace.run("run", exit=1)
    assert (
        "the same key (SQLSTATE 23505, constraint `orders_pkey`" in output
        and "add them to this constraint" in output
    ), output
    assert (
        workspace.read("out.csv") == "id,amount\n1,5\n"
        and sql("select count(*) from tests.orders") == "1"
    )

    sql("alter table tests.orders alter column amount type numeric(3, -1)")
    workspace.write("in.csv", "id,amount\n4,15\n")
    assert "column `amount`: the table would round" in workspace.run("run", exit=1)

    sql(
        "alter table tests.orders add column due date not null default now(); alter table tests.orders alter column due drop default"
    )
    assert "needs a value in the column `due`" in workspace.run("run", exit=1)
    assert "authentication failed" in workspace.run(
        "run", exit=4, SHOP_PASSWORD="wrong"
    )

    workspace.write("features/copy.dsl", COPY.replace("tests.orders", "nowhere.orders"))
    assert "create schema" in workspace.run("run", exit=1)
    workspace.write(
        "features/copy.dsl", COPY.replace("connection=shop", "connection=shops")
    )
    assert "did you mean `shop`?" in workspace.run("check", exit=1)
    assert not staged(workspace)

    sql(
        "drop table tests.orders; create table tests.orders (id bigint, amount timestamp)"
    )
    workspace.write("features/copy.dsl", COPY)
    workspace.write(
        "contracts/order.contract",
        ORDERS.replace("amount  int64", "amount  timestamp(Europe/Paris)"),
    )
    assert "the column `amount` has no time zone" in workspace.run("run", exit=1)

    sql(
        "alter table tests.orders drop column id; insert into tests.orders values (null); delete from runi.datasets"
    )
    assert "E0841" in workspace.run("run", exit=1)
    assert "`id` must not be null" in workspace.run("run", "--adopt", exit=1)


def test_killed_runs_append_once(workspace):
    """A run that is killed and tried again adds its rows once."""
    workspace.write_all({"contracts/order.contract": ORDERS, "features/copy.dsl": COPY})
    draw, total = random.Random(3), 0
    for batch in range(12):
        rows = 20_000
        workspace.write(
            "in.csv",
            "id,amount\n"
            + "".join(f"{batch * rows + row},{row}\n" for row in range(rows)),
        )
        total += rows
        process = workspace.start("run")
        time.sleep(draw.uniform(0.1, 1.2))
        process.send_signal(signal.SIGKILL)
        process.wait()
        workspace.run("run")
        assert (
            sql("select count(*), count(distinct id) from tests.orders")
            == f"{total}|{total}"
        ), f"batch {batch}"
    assert not staged(workspace)


@pytest.mark.fast
def test_first_loads(workspace):
    """A new table gets the privileges of its schema, and the next run can replace its rows."""
    for is_shared in (False, True):
        grant = (
            "; alter default privileges in schema tests grant select on tables to public"
            if is_shared
            else ""
        )
        sql(f"drop schema if exists tests cascade; create schema tests{grant}")
        files = {
            "contracts/order.contract": ORDERS,
            "features/copy.dsl": COPY,
            "in.csv": "id,amount\n1,5\n2,6\n",
        }
        workspace.write_all(files)
        workspace.run("run", "--force")
        facts = "relacl is not null, obj_description(oid) is null, (select count(*) from pg_attribute where attrelid = oid and attnum > 0)"
        assert (
            sql(f"select {facts} from pg_class where oid = 'tests.orders'::regclass")
            == ("t" if is_shared else "f") + "|t|3"
        )
        workspace.write(
            "features/copy.dsl",
            COPY.replace(
                "  @sink(type=postgres",
                "  @step(name=More)\n    @do  amount = amount + 1\n  @sink(type=postgres",
            ),
        )
        workspace.run("run")
        assert loaded_rows("tests.orders") == "1|6\n2|7"


@pytest.mark.fast
def test_views_rules_triggers_and_policies(workspace, postgres):
    """Rows arrive as if `insert` had added them, also where `copy` would do something else."""
    plain, copied = (
        "create table tests.orders (id bigint, amount bigint)",
        "create table tests.other (id bigint, amount bigint)",
    )
    double = "create function tests.double() returns trigger language plpgsql as 'begin new.amount = 2 * new.amount; return new; end'"
    cases = [
        (f"{copied}; create view tests.orders as table tests.other", "other", "1|5"),
        (
            f"{plain}; {copied}; create rule r as on insert to tests.orders do also insert into tests.other values (new.*)",
            "other",
            "1|5",
        ),
        (
            f"{plain}; {double}; create trigger t before insert on tests.orders for each row execute function tests.double()",
            "orders",
            "1|10",
        ),
        (
            f"{plain} partition by range (id); create table tests.other partition of tests.orders default",
            "other",
            "1|5",
        ),
        (
            "create table tests.orders (n serial, amount bigint, id bigint generated always as identity (start 7))",
            "orders",
            "1|5|1",
        ),
        ("create table tests.orders (id bigint, amount float8)", "orders", "1|5"),
    ]
    workspace.write_all(
        {
            "contracts/order.contract": ORDERS,
            "features/copy.dsl": COPY,
            "in.csv": "id,amount\n1,5\n",
        }
    )

    for definition, table, expected in cases:
        sql(f"drop schema if exists tests cascade; create schema tests; {definition}")
        workspace.run("run", "--force")
        assert loaded_rows(f"tests.{table}") == expected, definition

    sql(
        f"drop schema tests cascade; create schema tests; {plain}; create role limited login password '{postgres.password}'; "
        "grant usage on schema tests, runi to limited; grant select, insert on tests.orders to limited; "
        "grant select, insert, update, delete on runi.datasets to limited; "
        "alter table tests.orders enable row level security; create policy small on tests.orders using (amount < 10)"
    )
    workspace.write(
        "Runi.toml",
        workspace.read("Runi.toml").replace(f"//{os.environ['PGUSER']}@", "//limited@"),
    )
    workspace.run("run", "--force")
    workspace.write("in.csv", "id,amount\n2,50\n")
    assert "row-level security" in workspace.run("run", exit=4)
    assert loaded_rows("tests.orders") == "1|5"


# The load of `first` ends the transaction for `orders`. After its commit, `orders` accepts no rows for now.
LOSE_TRANSACTION = """
    create function tests.break() returns trigger language plpgsql as $$ begin
      perform pg_terminate_backend(pid, 10000) from pg_locks where relation = 'tests.orders'::regclass; return null; end $$;
    create function tests.wait() returns trigger language plpgsql as $$ begin
      if exists (table tests.first) then raise 'not now' using errcode = '40001'; end if; return null; end $$;
    create trigger t after insert on tests.first execute function tests.break();
    create trigger t before insert on tests.orders execute function tests.wait()"""
FIRST = '[env.dev.connections.first]\nurl = "{}"\npassword = "secret://shop/password"\n'


@pytest.mark.fast
@pytest.mark.parametrize(
    "change, rejection",
    [
        ("select", None),
        ("alter table tests.orders alter column amount type float8", None),
        (
            "alter table tests.orders add check (amount < 6)",
            "violates a check constraint",
        ),
        ("drop table tests.orders", "another writer removed it"),
        (None, "its rows are gone"),
    ],
)
def test_lost_transactions(workspace, postgres, tmp_path, change, rejection):
    """If a transaction is lost after the decision, the next run copies the staged rows again, to the table as it is then."""
    scenario = (
        COPY
        + '  @sink(type=postgres, connection=first, table="tests.first", contract=Order, name=first)\n'
    )
    # The trigger on `orders` reads `first`, which would block the load from adding its column.
    sql(
        "create table tests.orders (id bigint, amount bigint); "
        f"create table tests.first (like tests.orders, _runi_load bigint); {LOSE_TRANSACTION}"
    )
    files = {
        "contracts/order.contract": ORDERS,
        "features/copy.dsl": scenario,
        "in.csv": "id,amount\n1,5\n2,6\n",
    }
    workspace = machine(workspace, "original", files)
    workspace.write(
        "Runi.toml", workspace.read("Runi.toml") + FIRST.format(postgres.url)
    )

    assert "SQLSTATE 40001" in workspace.run("run", exit=4)
    workspace.root = workspace.root.rename(tmp_path / "moved")
    assert staged(workspace) and all(
        file.stat().st_mode & 0o077 == 0 for file in staged(workspace)
    )

    sql(f"drop function tests.break, tests.wait cascade; {change or ''}")
    for file in [] if change else staged(workspace):
        file.write_bytes(file.read_bytes().replace(b"\x05", b"\x07"))

    output = workspace.run("run", exit=5 if rejection else 0)
    assert not staged(workspace) and (rejection or "") in output, output
    if not rejection:
        assert loaded_rows("tests.orders") == "1|5\n2|6"
        # The rows are still known as those of their run.
        workspace.write(
            "features/copy.dsl",
            scenario.replace(
                "  @sink",
                "  @step(name=More)\n    @do  amount = amount + 1\n  @sink",
                1,
            ),
        )
        workspace.run("run")
        assert loaded_rows("tests.orders") == "1|6\n2|7"


@pytest.mark.fast
def test_late_recovery_adds_no_duplicates(workspace, postgres):
    """A run that is completed late adds nothing if another machine has loaded its files in the meantime."""
    scenario = COPY.replace('path="in.csv"', 'path="in/*.csv", since=last').split(
        "  @sink(type=csv"
    )[0]
    # The trigger on `orders` reads `first`, which would block the load from adding its column.
    sql(
        "create table tests.orders (id bigint, amount bigint); "
        f"create table tests.first (like tests.orders, _runi_load bigint); {LOSE_TRANSACTION}"
    )
    scenario += '  @sink(type=postgres, connection=first, table="tests.first", contract=Order, name=first, mode=append)\n'
    files = {
        "contracts/order.contract": ORDERS,
        "features/copy.dsl": scenario,
        "in/a.csv": "id,amount\n1,5\n",
    }
    one, other = (machine(workspace, name, files) for name in ("one", "other"))
    for checkout in (one, other):
        checkout.write(
            "Runi.toml", workspace.read("Runi.toml") + FIRST.format(postgres.url)
        )

    assert "SQLSTATE 40001" in one.run("run", exit=4)
    sql("drop function tests.break, tests.wait cascade")
    for checkout in (one, other):
        checkout.write("in/b.csv", "id,amount\n2,6\n")

    other.run("run")
    one.run("run", exit=5)
    one.run("run")
    assert loaded_rows("tests.orders") == loaded_rows("tests.first") == "1|5\n2|6"


@pytest.mark.fast
def test_hashed_keys(workspace):
    """A table with hashed keys refuses rows that were hashed with another key."""
    contract = "Contract: Order\n  @version(1.0.0)\n  @owner(tests)\n  @key(id)\n\n  id  string  @required @mask(hash)\n  amount  int64\n"
    files = {
        "contracts/order.contract": contract,
        "features/copy.dsl": COPY.replace("mode=append", "mode=merge"),
    }
    one, other = (machine(workspace, name, files) for name in ("one", "other"))
    for checkout, amount, exit in [(one, 1, 0), (one, 2, 0), (other, 3, 1)]:
        checkout.write("in.csv", f"id,amount\nann,{amount}\n")
        output = checkout.run("run", exit=exit)
    assert (
        "masked with a different key" in output
        and sql("select amount from tests.orders") == "2"
    ), output
