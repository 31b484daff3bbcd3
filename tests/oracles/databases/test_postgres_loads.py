"""Loads into PostgreSQL that are refused, killed or completed late. `databases.py` runs these tests."""

import os
import random
import signal
import subprocess
import time

import workspace
from workspace import manifest, sql


class Workspace(workspace.Workspace):
    """A workspace with the database `shop`."""

    def __init__(self, args, root, files):
        super().__init__(args.runi, root, {"Runi.toml": manifest("databases", args.url)} | files, {"SHOP_PASSWORD": args.password})

    def staged(self):
        """The files with rows that are not published."""
        return list(self.root.glob(".runi/tmp/.runi-tmp/*/rows"))


ORDERS = """Contract: Order
  @version(1.0.0)
  @owner(tests)

  id      int64  @required
  amount  int64
"""

COPY = """Feature: Copy

Scenario: Copy
  @source(type=csv, path="in.csv", contract=Order) as orders
  @sink(type=postgres, connection=shop, table="tests.orders", contract=Order, mode=append)
  @sink(type=csv, path="out.csv", contract=Order, name=file)
"""


def refusals(args, root):
    """What the database refuses is reported early, and publishes nothing if that is possible."""
    sql("drop schema if exists tests cascade; create schema tests; "
        "create table tests.orders (id int primary key, amount int check (amount < 100), note text)")
    space = Workspace(args, root, {"contracts/order.contract": ORDERS, "features/copy.dsl": COPY, "in.csv": "id,amount\n1,5\n"})
    space.run("run")
    # A sink with another name still knows its rows.
    space.write("features/copy.dsl", COPY.replace("mode=append", "mode=append, name=renamed"))
    space.run("run")
    space.write("in.csv", "id,amount\n2,500\n")
    assert "violates check constraint" in space.run("run", exit=1)
    space.write("in.csv", f"id,amount\n{10**12},5\n")
    said = space.run("run", exit=1)
    assert "column `id`: integer out of range" in said, said
    assert space.read("out.csv") == "id,amount\n1,5\n" and sql("select count(*) from tests.orders") == "1"
    space.write("in.csv", "id,amount\n3,5\n1,6\n")
    said = space.run("run", exit=1)
    assert "duplicate key value violates unique constraint" in said and "add them to this constraint" in said, said
    assert space.read("out.csv") == "id,amount\n1,5\n" and sql("select count(*) from tests.orders") == "1"
    sql("alter table tests.orders alter column amount type numeric(3, -1)")
    space.write("in.csv", "id,amount\n4,15\n")
    assert "column `amount`: the table would round" in space.run("run", exit=1)
    sql("alter table tests.orders add column due date not null default now(); alter table tests.orders alter column due drop default")
    assert "needs a value in the column `due`" in space.run("run", exit=1)
    assert "authentication failed" in space.run("run", exit=4, SHOP_PASSWORD="wrong")
    space.write("features/copy.dsl", COPY.replace("tests.orders", "nowhere.orders"))
    assert "create schema" in space.run("run", exit=1)
    space.write("features/copy.dsl", COPY.replace("connection=shop", "connection=shops"))
    assert "did you mean `shop`?" in space.run("check", exit=1)
    assert not space.staged()
    sql("drop table tests.orders; create table tests.orders (id bigint, amount timestamp)")
    space.write("features/copy.dsl", COPY)
    space.write("contracts/order.contract", ORDERS.replace("amount  int64", "amount  timestamp(Europe/Paris)"))
    assert "the column `amount` has no time zone" in space.run("run", exit=1)
    sql("alter table tests.orders drop column id; insert into tests.orders values (null)")
    assert "`id` must not be null" in space.run("run", exit=1)


def kills(args, root):
    """A run that is killed and tried again adds its rows once."""
    sql("drop schema if exists tests cascade; create schema tests")
    space = Workspace(args, root, {"contracts/order.contract": ORDERS, "features/copy.dsl": COPY})
    draw, total, killed = random.Random(3), 0, 0
    for batch in range(12):
        rows = 20_000
        space.write("in.csv", "id,amount\n" + "".join(f"{batch * rows + row},{row}\n" for row in range(rows)))
        total += rows
        env = os.environ | {"SHOP_PASSWORD": args.password}
        process = subprocess.Popen([args.runi, "run"], cwd=space.root, env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        time.sleep(draw.uniform(0.1, 1.2))
        process.send_signal(signal.SIGKILL)
        killed += process.wait() != 0
        space.run("run")
        assert sql("select count(*), count(distinct id) from tests.orders") == f"{total}|{total}", f"batch {batch}"
    assert not space.staged()
    return f"{killed} killed runs"


def first_loads(args, root):
    """A new table gets the privileges of its schema, and the next run can replace its rows."""
    for is_shared in (False, True):
        grant = "; alter default privileges in schema tests grant select on tables to public" if is_shared else ""
        sql(f"drop schema if exists tests cascade; create schema tests{grant}")
        files = {"contracts/order.contract": ORDERS, "features/copy.dsl": COPY, "in.csv": "id,amount\n1,5\n2,6\n"}
        space = Workspace(args, root, files)
        space.run("run", "--again")
        facts = "relacl is not null, obj_description(oid) is null, (select count(*) from pg_attribute where attrelid = oid and attnum > 0)"
        assert sql(f"select {facts} from pg_class where oid = 'tests.orders'::regclass") == ("t" if is_shared else "f") + "|t|2"
        space.write("features/copy.dsl", COPY.replace("  @sink(type=postgres", "  @step(name=More)\n    @do  amount = amount + 1\n  @sink(type=postgres"))
        space.run("run")
        assert sql("select * from tests.orders order by id") == "1|6\n2|7"


def kinds_of_tables(args, root):
    """Rows arrive as if `insert` had added them, also where `copy` would do something else."""
    plain, copied = "create table tests.orders (id bigint, amount bigint)", "create table tests.other (id bigint, amount bigint)"
    double = "create function tests.double() returns trigger language plpgsql as 'begin new.amount = 2 * new.amount; return new; end'"
    cases = [
        (f"{copied}; create view tests.orders as table tests.other", "other", "1|5"),
        (f"{plain}; {copied}; create rule r as on insert to tests.orders do instead insert into tests.other values (new.*)", "other", "1|5"),
        (f"{plain}; {double}; create trigger t before insert on tests.orders for each row execute function tests.double()", "orders", "1|10"),
        (f"{plain} partition by range (id); create table tests.other partition of tests.orders default", "other", "1|5"),
        ("create table tests.orders (n serial, amount bigint, id bigint generated always as identity (start 7))", "orders", "1|5|1"),
        ("create table tests.orders (id bigint, amount float8)", "orders", "1|5"),
    ]
    space = Workspace(args, root, {"contracts/order.contract": ORDERS, "features/copy.dsl": COPY, "in.csv": "id,amount\n1,5\n"})
    for definition, table, expected in cases:
        sql(f"drop schema if exists tests cascade; create schema tests; {definition}")
        space.run("run", "--again")
        assert sql(f"table tests.{table}") == expected, definition
    sql(f"drop schema tests cascade; create schema tests; {plain}; create role limited login password '{args.password}'; "
        "grant usage on schema tests, runi to limited; grant select, insert, delete on tests.orders, runi.loads to limited; "
        "alter table tests.orders enable row level security; create policy small on tests.orders using (amount < 10)")
    space.write("Runi.toml", space.read("Runi.toml").replace(f"//{os.environ['PGUSER']}@", "//limited@"))
    space.run("run", "--again")
    space.write("in.csv", "id,amount\n2,50\n")
    assert "row-level security" in space.run("run", exit=4)
    assert sql("table tests.orders") == "1|5"
    sql("drop owned by limited; drop role limited")


# The load of `first` ends the transaction for `orders`. After its commit, `orders` accepts no rows for now.
LOSE_TRANSACTION = """
    create function tests.break() returns trigger language plpgsql as $$ begin
      perform pg_terminate_backend(pid, 10000) from pg_locks where relation = 'tests.orders'::regclass; return null; end $$;
    create function tests.wait() returns trigger language plpgsql as $$ begin
      if exists (table tests.first) then raise 'not now' using errcode = '40001'; end if; return null; end $$;
    create trigger t after insert on tests.first execute function tests.break();
    create trigger t before insert on tests.orders execute function tests.wait()"""
FIRST = '[env.dev.connections.first]\nurl = "{}"\npassword = "secret://shop/password"\n'


def lost_transactions(args, root):
    """If a transaction is lost after the decision, the next run copies the staged rows again, to the table as it is then."""
    scenario = COPY + '  @sink(type=postgres, connection=first, table="tests.first", contract=Order, name=first)\n'
    cases = [
        ("select", None),
        ("alter table tests.orders alter column amount type float8", None),
        ("alter table tests.orders add check (amount < 6)", "violates check constraint"),
        ("drop table tests.orders", "somebody else removed it"),
        (None, "its rows are gone"),
    ]
    for number, (change, refusal) in enumerate(cases):
        sql("drop schema if exists tests cascade; create schema tests; create table tests.orders (id bigint, amount bigint); "
            f"create table tests.first (like tests.orders); {LOSE_TRANSACTION}")
        files = {"contracts/order.contract": ORDERS, "features/copy.dsl": scenario, "in.csv": "id,amount\n1,5\n2,6\n"}
        space = Workspace(args, f"{root}/{number}", files)
        space.write("Runi.toml", space.read("Runi.toml") + FIRST.format(args.url))
        assert "not now" in space.run("run", exit=4)
        space.root = space.root.rename(f"{root}/moved{number}")
        assert space.staged() and all(file.stat().st_mode & 0o077 == 0 for file in space.staged())
        sql(f"drop function tests.break, tests.wait cascade; {change or ''}")
        for file in [] if change else space.staged():
            file.write_bytes(file.read_bytes().replace(b"\x05", b"\x07"))
        said = space.run("run", exit=5 if refusal else 0)
        assert not space.staged() and (refusal or "") in said, said
        if not refusal:
            assert sql("table tests.orders") == "1|5\n2|6"
            # The rows are still known as those of their run.
            space.write("features/copy.dsl", scenario.replace("  @sink", "  @step(name=More)\n    @do  amount = amount + 1\n  @sink", 1))
            space.run("run")
            assert sql("table tests.orders") == "1|6\n2|7"


def other_machines(args, root):
    """A run that is completed late adds nothing if another machine has loaded its files in the meantime."""
    scenario = COPY.replace('path="in.csv"', 'path="in/*.csv", since=last').split("  @sink(type=csv")[0]
    sql("drop schema if exists tests cascade; create schema tests; create table tests.orders (id bigint, amount bigint); "
        f"create table tests.first (like tests.orders); {LOSE_TRANSACTION}")
    scenario += '  @sink(type=postgres, connection=first, table="tests.first", contract=Order, name=first, mode=append)\n'
    files = {"contracts/order.contract": ORDERS, "features/copy.dsl": scenario, "in/a.csv": "id,amount\n1,5\n"}
    one, other = (Workspace(args, f"{root}/{name}", files) for name in ("one", "other"))
    for space in (one, other):
        space.write("Runi.toml", space.read("Runi.toml") + FIRST.format(args.url))
    assert "not now" in one.run("run", exit=4)
    sql("drop function tests.break, tests.wait cascade")
    for space in (one, other):
        space.write("in/b.csv", "id,amount\n2,6\n")
    other.run("run")
    one.run("run", exit=5)
    one.run("run")
    assert sql("table tests.orders order by id") == sql("table tests.first order by id") == "1|5\n2|6"


def hashed_keys(args, root):
    """A table with hashed keys refuses rows that were hashed with another key."""
    sql("drop schema if exists tests cascade; create schema tests")
    contract = "Contract: Order\n  @version(1.0.0)\n  @owner(tests)\n  @key(id)\n\n  id  string  @required @mask(hash)\n  amount  int64\n"
    files = {"contracts/order.contract": contract, "features/copy.dsl": COPY.replace("mode=append", "mode=merge")}
    one, other = (Workspace(args, f"{root}/{name}", files) for name in ("one", "other"))
    for space, amount, exit in [(one, 1, 0), (one, 2, 0), (other, 3, 1)]:
        space.write("in.csv", f"id,amount\nann,{amount}\n")
        said = space.run("run", exit=exit)
    assert "another `mask_key`" in said and sql("select amount from tests.orders") == "2", said
