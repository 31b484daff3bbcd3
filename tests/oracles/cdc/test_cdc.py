"""Change data capture from PostgreSQL. Replicas must equal their source table."""

import functools
import os
import random
import re
import shutil
import sqlite3
import subprocess
import threading
import time

import pytest

from support.workspace import (
    COMMAND_TIMEOUT_SECONDS,
    PSQL,
    Workspace,
    delta,
    loaded_rows,
    manifest,
    sql,
)

KILLS = 5
ORDERS = (
    "create table shop.orders (id int primary key, amount int, state text, note text)"
)
FIELDS = "id int64 @required\n  amount int64 @required @range(min=0)\n  state string @required\n  note string"
FOLLOWS = 'contract=Row, mode=merge, delete="_deleted"'
DELTA = f'@sink(type=delta, path="out/orders", name=lake, {FOLLOWS})'
COPY = f'@sink(type=postgres, connection=shop, table="shop.copy", name=copy, {FOLLOWS})'
INVALID = '@sink(type=delta, path="out/invalid", on=invalid, mode=append)'


def contracts(fields):
    change = f"Contract: Change\n  {fields}\n  _deleted boolean @required\n"
    return f"{change}\nContract: Row\n  @key(id, duplicates=keep_last)\n  {fields}\n"


class Follower(Workspace):
    """A workspace that follows `shop.orders`."""

    def __init__(self, runi, postgres, root, lines=(DELTA,), fields=FIELDS, url=None):
        source = '@source(type=postgres, connection=shop, table="shop.orders", contract=Change, stream=true) as orders'
        files = {
            "Runi.toml": manifest("cdc", url or postgres.url),
            "contracts/orders.contract": contracts(fields),
            "features/follow.dsl": "Feature: Follow\n\nScenario: Follow\n"
            + "".join(f"  {line}\n" for line in [source, *lines]),
        }
        super().__init__(runi, root, files, {"SHOP_PASSWORD": postgres.password})

    def rows(self, columns="id, amount, state, note"):
        return text_of(
            [row[name] for name in columns.split(", ")]
            for row in delta(self.root / "out/orders").to_pylist()
        )

    def catch_up(
        self,
        *args,
        reloads=None,
        columns="id, amount, state, note",
        table="shop.orders where amount >= 0",
    ):
        """Runs the stream, and compares. `reloads` is the reason for a new snapshot, if there must be one."""
        output = self.run("run", *args)
        assert (
            (reloads or "read again") in output
            if reloads
            else "read again" not in output
        ), output
        assert self.rows(columns) == sql(
            f"select {columns} from {table} order by id"
        ), output
        return output


def text_of(rows):
    """Rows as `psql` prints them."""
    return "\n".join(
        "|".join("" if value is None else str(value) for value in row)
        for row in sorted(map(list, rows), key=lambda row: row[0])
    )


def until(holds):
    end = time.monotonic() + COMMAND_TIMEOUT_SECONDS
    while not holds():
        assert time.monotonic() < end, "this never happened"
        time.sleep(0.05)


def wait_for_output(process, stream, text):
    """Waits until a process prints this text."""
    timer, output = threading.Timer(COMMAND_TIMEOUT_SECONDS, process.kill), ""
    timer.start()
    while text not in output and (line := stream.readline()):
        output += line
    timer.cancel()
    assert text in output, f"`{text}` is not in:\n{output}{process.stderr.read()}"


@pytest.fixture
def follower(runi, postgres):
    """Creates workspaces that replicate `shop.orders`."""
    # Autovacuum would consume the transaction IDs that one test counts.
    postgres.restart(wal_level="logical", autovacuum="off")
    sql("create schema shop")
    return functools.partial(Follower, runi, postgres)


def publish(*statements):
    sql(
        "; ".join(
            [
                *(statements or [ORDERS]),
                "alter table shop.orders replica identity full",
                "create publication runi for table shop.orders",
            ]
        )
    )


def slot(column):
    return sql(f"select {column} from pg_replication_slots")


def kill(process):
    """The server may still work on its last statement."""
    process.kill()
    process.communicate()
    until(
        lambda: (
            sql("select count(*) from pg_stat_activity where application_name = 'runi'")
            == "0"
        )
    )


class Transaction:
    """A transaction that stays open."""

    def __init__(self, statement):
        self.psql = subprocess.Popen(
            PSQL, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        print(
            f"begin; {statement}; select pg_current_xact_id();",
            file=self.psql.stdin,
            flush=True,
        )
        self.id = int(self.psql.stdout.readline())

    def commit(self):
        self.psql.communicate("commit;")


@pytest.mark.fast
def test_errors_explain_the_server_setup(follower, postgres, tmp_path):
    """Each message names the statement that leads to the next one."""
    sql(
        f"{ORDERS}; insert into shop.orders values (1, 5, 'new', null); alter table shop.orders enable row level security"
    )
    sql(
        f'create role "Ann" login password \'{postgres.password}\'; grant usage on schema shop to "Ann"'
    )
    workspace = follower(tmp_path, url=postgres.url.replace("tests@", "Ann@"))

    def correct(code):
        output = workspace.run("run", exit=4)
        assert code in output, output
        sql(re.search(r"run `([^`]+)`", output)[1])

    postgres.restart(wal_level="replica")
    correct("E2201")
    postgres.restart()
    for code in ["E2202", "E2202", "E2204", "E2203", "E2202"]:
        correct(code)
    workspace.catch_up()
    for change in [
        "drop table shop.orders",
        "set table shop.orders where (id > 1)",
        "set (publish = 'insert')",
    ]:
        sql(
            f"alter publication runi {change}; update shop.orders set amount = amount + 1"
        )
        correct("E2203")
        workspace.catch_up(reloads="publication")


def test_random_transactions_with_crashes(follower, postgres, seed, tmp_path):
    """Random transactions, while the stream is killed and the server crashes. Each of them keeps the sum of the amounts."""
    publish(ORDERS, "alter table shop.orders alter note set storage external")
    fill = "insert into shop.orders select id, 100, 'new', repeat(md5(id::text), id % 3 * 100) from generate_series(1, 60) id"
    sql(fill)
    local = (
        f'@sink(type=sqlite, path="out/shop.db", table="orders", name=local, {FOLLOWS})'
    )
    workspace = follower(
        tmp_path,
        [COPY, local, "@step(name=Open)", "  @do keep where state <> 'closed'", DELTA],
    )
    draw, is_done = random.Random(seed), threading.Event()
    some = lambda: (
        f"(select id from shop.orders order by md5(id || '{draw.random()}') limit 1)"
    )
    free = lambda: draw.randrange(100, 10**9)
    changes = [
        lambda: (
            f"update shop.orders set amount = amount + 1 where id = {some()}; update shop.orders set amount = amount - 1 "
            "where id = (select id from shop.orders order by amount desc, id limit 1)"
        ),
        lambda: f"update shop.orders set id = {free()} where id = {some()}",
        lambda: (
            f"update shop.orders set state = '{draw.choice(['new', 'paid', 'closed'])}' where id = {some()}"
        ),
        lambda: (
            f"insert into shop.orders values ({free()}, 0, 'new', repeat('n', {draw.choice([1, 5000])}))"
        ),
        lambda: (
            "delete from shop.orders where id = (select min(id) from shop.orders where amount = 0)"
        ),
        lambda: (
            f"savepoint s; delete from shop.orders where id = {some()}; rollback to s"
        ),
    ]

    def write():
        while not is_done.wait(0.05):
            each = lambda: (
                f"truncate shop.orders; {fill}"
                if draw.random() < 0.005
                else draw.choice(changes)()
            )
            script = "".join(
                f"begin; {each()}; {each()}; {draw.choice(['commit'] * 5 + ['rollback'])};"
                for _ in range(3)
            )
            subprocess.run(PSQL, input=script, text=True, capture_output=True)

    writer, pause = threading.Thread(target=write), random.Random(seed)
    writer.start()
    try:
        for attempt in range(KILLS):
            process = workspace.start("run", "--follow")
            # The first kills hit the snapshot, and the later ones a stream that has committed.
            for _ in range(min(attempt // 2, 2)):
                wait_for_output(process, process.stdout, " batch ")
            if attempt == KILLS - 1:
                postgres.pg_ctl("restart", "--mode=immediate")
                wait_for_output(process, process.stderr, "Retry")
                loads = sql("select max(id) from runi.datasets")
                until(lambda: sql("select max(id) from runi.datasets") != loads)
            time.sleep(pause.random() * 0.5)
            assert process.poll() is None, process.communicate()
            kill(process)
            if sql("select to_regclass('shop.copy') is not null") == "t":
                assert sql("select sum(amount) from shop.copy") == "6000", (
                    "a transaction is half visible"
                )
    finally:
        is_done.set()
        writer.join()
        workspace.process.kill()
    workspace.run("run")
    rows = sql("select * from shop.orders order by id")
    assert loaded_rows("shop.copy") == rows
    assert (
        text_of(
            sqlite3.connect(tmp_path / "out/shop.db").execute(
                "select id, amount, state, note from orders order by id"
            )
        )
        == rows
    )
    assert workspace.rows() == sql(
        "select * from shop.orders where state <> 'closed' order by id"
    )
    assert (
        sql(
            "select count(*) from pg_index where indrelid = 'shop.copy'::regclass and indisprimary"
        )
        == "1"
    )
    assert not list(tmp_path.glob(".runi/quarantine/*/*.jsonl")), (
        "an update is not a duplicate"
    )


@pytest.mark.fast
def test_contracts_and_masks(follower, tmp_path):
    """An invalid row is quarantined once, and is not in the follower. A masked key still finds its row."""
    publish(
        ORDERS,
        "insert into shop.orders values (1, 5, 'new', repeat(md5('a'), 9)), (2, -1, 'new', 'secret'), (3, 7, 'new', null)",
    )
    hashed = '@sink(type=delta, path="out/hashed", contract=Hashed, mode=merge, delete="_deleted")'
    workspace = follower(
        tmp_path,
        [DELTA, INVALID, "@step(name=Text)", "  @do id = cast(id as varchar)", hashed],
    )
    workspace.write(
        "contracts/hashed.contract",
        "Contract: Hashed\n  @key(id, duplicates=keep_last)\n  id string @required @mask(hash)\n  amount int64\n",
    )

    workspace.catch_up()
    sql(
        "update shop.orders set amount = -amount where id < 3; update shop.orders set amount = 8 where id = 3"
    )
    workspace.catch_up()
    sql("delete from shop.orders where id in (1, 3)")
    workspace.catch_up()

    assert delta(tmp_path / "out/invalid").num_rows == 2
    [row] = delta(tmp_path / "out/hashed").to_pylist()
    assert row["amount"] == 1 and len(row["id"]) > 16, row
    workspace.run(
        "contract",
        "validate",
        "Change",
        "--connection",
        "shop",
        "--data",
        "shop.orders",
    )


@pytest.mark.fast
def test_a_snapshot_of_only_invalid_rows_empties_no_target(follower, tmp_path):
    publish(ORDERS, "insert into shop.orders values (1, 5, 'new', null)")
    workspace = follower(tmp_path)
    workspace.catch_up()

    sql("truncate shop.orders; insert into shop.orders values (2, -1, 'new', null)")
    output = workspace.run("run", exit=1)
    assert "E0842" in output and "`allow_empty=true`" in output, output
    assert workspace.rows() == "1|5|new|"

    feature = workspace.read("features/follow.dsl")
    workspace.write(
        "features/follow.dsl", feature.replace(FOLLOWS, f"{FOLLOWS}, allow_empty=true")
    )
    workspace.run("run")
    assert workspace.rows() == ""


def test_a_stream_follows_the_table_of_its_environment(follower, tmp_path):
    publish(ORDERS, "insert into shop.orders values (1, 5, 'declared', null)")
    workspace = follower(tmp_path)
    manifest = workspace.read("Runi.toml")
    workspace.write("Runi.toml", f'{manifest}\n[env.dev]\noutputs = "dev"\n')
    workspace.write("orders.csv", "id,amount,state,note\n2,6,own,\n")
    workspace.write(
        "features/load.dsl",
        """Feature: Load

Scenario: Load
  @source(type=csv, path="orders.csv", contract=Row) as rows
  @sink(type=postgres, connection=shop, table="shop.orders", contract=Row, mode=merge)
""",
    )
    sql("create schema dev_shop")
    workspace.run("run", "load")
    sql("alter table dev_shop.orders replica identity full")
    sql("alter publication runi add table dev_shop.orders")

    workspace.run("run", "follow")
    sql("insert into dev_shop.orders values (3, 7, 'own', null)")
    assert "read again" not in workspace.run("run", "follow")

    rows = delta(tmp_path / "dev/out/orders").to_pylist()
    assert sorted(row["id"] for row in rows) == [2, 3]


def test_open_transactions(follower, tmp_path):
    """A snapshot has a transaction that commits after its offset, and lacks one that is open. The changes have only the second."""
    publish()
    workspace = follower(tmp_path)
    workspace.catch_up()
    sql("truncate shop.orders")
    insert = lambda id: Transaction(
        f"insert into shop.orders values ({id}, 1, 'new', null)"
    )
    transaction = insert(1)
    process = workspace.start("run")
    wait_for_output(process, process.stderr, f"backend_xid = '{transaction.id}'")
    # Runi waits twice, and takes an ID for a transaction before each time.
    for id in [2, 3]:
        until(
            lambda: (
                int(sql("select pg_snapshot_xmax(pg_current_snapshot())"))
                > transaction.id + 1
            )
        )
        transaction, before = insert(id), transaction
        before.commit()
    assert "truncated" in workspace.finish(process) and workspace.rows("id") == "1\n2"
    transaction.commit()
    assert "3 read so far" in workspace.catch_up()


TYPES = {
    "flag": ("boolean", "boolean", "true"),
    "small": ("int2", "int16", "-7"),
    "ratio": ("float8", "float64", "0.1"),
    "price": ("numeric", "decimal(18, 4)", "1.500000"),
    "cash": ("money", "decimal(18, 2)", "1234.5"),
    "code": ("char(5)", "string", "'ab'"),
    "name": ("varchar(9)", "string", "'Zoë \"\\'"),
    "raw": ("bytea", "binary", "'\\x00ff'"),
    "day": ("date", "date", "'2026-02-28'"),
    "at": ("time", "string", "'23:59:59.5'"),
    "local": ("timestamp", "timestamp", "'2026-03-29 02:30:00.000001'"),
    "utc": ("timestamptz", "timestamp(UTC)", "'2026-01-01 00:30+05'"),
    "side": ("shop.side", "enum(buy, sell)", "'sell'"),
    "tags": ("text[]", "list<string>", "array['a,b', null, '{']"),
    "place": ("shop.place", "struct<city: string, zip: int64>", "row('Köln, (1)', 5)"),
    "doc": ("jsonb", "string", "'{\"a\": [1]}'"),
    "key": ("uuid", "string", "gen_random_uuid()"),
    "host": ("inet", "string", "'10.0.0.1'"),
    "span": ("interval", "string", "'1 day 2 hours'"),
    "positive": ("shop.positive", "int64", "3"),
}


@pytest.mark.fast
def test_every_type(follower, tmp_path):
    """A value is the same in a snapshot and in a change."""
    sql(
        "create type shop.side as enum ('buy', 'sell'); create type shop.place as (city text, zip int); create domain shop.positive as int"
    )
    publish(
        f"create table shop.orders (id int primary key, {', '.join(f'{name} {ty}' for name, (ty, _, _) in TYPES.items())})"
    )
    sql(
        f"insert into shop.orders values (1, {', '.join(value for _, _, value in TYPES.values())}); insert into shop.orders values (2)"
    )
    workspace = follower(
        tmp_path,
        fields="\n  ".join(
            [
                "id int64 @required",
                *(f"{name} {ty}" for name, (_, ty, _) in TYPES.items()),
            ]
        ),
    )
    rows = lambda: sorted(
        delta(tmp_path / "out/orders").to_pylist(), key=lambda row: row["id"]
    )

    workspace.run("run")
    before = rows()

    sql("update shop.orders set id = id + 10")
    assert "read again" not in workspace.run("run")
    assert len(before) == 2 and rows() == [
        row | {"id": row["id"] + 10} for row in before
    ], (before, rows())


@pytest.mark.fast
def test_the_key_of_a_target_is_a_key_of_the_table(follower, tmp_path):
    publish("create table shop.orders (id int, tenant int, primary key (tenant, id))")
    sql("insert into shop.orders values (1, 1), (1, 2)")
    fields = "id int64 @required\n  tenant int64 @required"

    output = follower(tmp_path / "all", fields=fields).run("run", exit=1)
    assert "E0849" in output and "`@key(id, tenant" in output, output
    assert slot("slot_name") == ""

    lines = ["@step(name=Own)", "  @do keep where tenant = 2", DELTA]
    workspace = follower(tmp_path / "one", lines, fields=fields)
    workspace.catch_up(columns="id, tenant", table="shop.orders where tenant = 2")


@pytest.mark.fast
def test_a_renamed_enum_value_is_followed_inside_of_an_array(follower, tmp_path):
    sql("create type shop.mood as enum ('ok')")
    publish("create table shop.orders (id int primary key, moods shop.mood[])")
    sql("insert into shop.orders values (1, '{ok}')")
    workspace = follower(tmp_path, fields="id int64 @required\n  moods list<string>")
    workspace.run("run")

    sql("alter type shop.mood rename value 'ok' to 'fine'")
    workspace.run("run")
    assert workspace.rows("id, moods") == "1|['fine']"


def test_changed_tables(follower, tmp_path):
    """What changes rows without a trace in the log leads to a new snapshot."""
    part = lambda name, values: (
        f"create table shop.{name} {values}; alter table shop.{name} replica identity full"
    )
    publish(
        f"{ORDERS} partition by range (id)",
        part("low", "partition of shop.orders for values from (0) to (10)"),
    )
    sql(part("high", "(note text, state text, amount int, id int not null)"))
    sql(
        "insert into shop.orders values (1, 5, 'new', 'a'), (2, 5, 'new', 'b'); insert into shop.high values ('c', 'new', 5, 11)"
    )
    workspace = follower(tmp_path)
    workspace.catch_up()

    sql(
        "alter table shop.orders attach partition shop.high for values from (10) to (10000)"
    )
    workspace.catch_up(reloads="partitions")

    sql(
        "update shop.orders set id = 12 where id = 1; alter table shop.orders add extra int default 7; update shop.orders set amount = 6"
    )
    assert "`extra` is not in the contract" in workspace.catch_up()
    workspace.write("contracts/orders.contract", contracts(f"{FIELDS}\n  extra int64"))
    workspace.catch_up(reloads="a contract has changed", columns="id, extra")

    for change, why in [
        ("truncate shop.low", "truncated"),
        ("alter table shop.orders alter amount type int using amount * 2", "columns"),
        (
            "alter table shop.high replica identity default; delete from shop.orders where id = 11; alter table shop.high replica identity full",
            "identity",
        ),
        (
            "insert into shop.orders select id, 1, 'new', repeat('x', 4000) from generate_series(20, 1270) id",
            "more rows than a batch",
        ),
    ]:
        sql(change)
        workspace.catch_up("--memory", "16MiB", reloads=why)

    # Together they are too large for one batch.
    for state in "abc":
        sql(f"update shop.orders set state = '{state}' where id % 5 = {ord(state) % 5}")
    assert workspace.catch_up("--memory", "16MiB").count("read so far") > 1

    sql("delete from shop.orders where id > 20; alter table shop.orders drop state")
    assert "required field `state` is missing" in workspace.run("run", exit=1)


def test_locks(follower, tmp_path):
    """A statement that waits for the first connection of a snapshot must not keep the others waiting."""
    publish()
    is_locked = "select from pg_locks join pg_stat_activity using (pid) where relation = 'shop.orders'::regclass and state = 'idle in transaction'"
    wait = f"while not exists ({is_locked}) loop perform pg_stat_clear_snapshot(), pg_sleep(0.002); end loop"
    rival = subprocess.Popen(
        [*PSQL, "--command", f"do $$ begin {wait}; lock table shop.orders; end $$"],
        stderr=subprocess.DEVNULL,
    )
    try:
        follower(tmp_path).catch_up()
    finally:
        # It may have missed the snapshot.
        while rival.poll() is None:
            sql(
                "select pg_terminate_backend(pid) from pg_stat_activity where query like 'do $$%'"
            )


def test_second_workspace_copy(follower, tmp_path):
    """A second copy of a workspace does not take the slot away. A follower can be added."""
    publish(ORDERS, "insert into shop.orders values (1, 1, 'new'), (2, 1, 'new')")
    first, second = follower(tmp_path / "first"), follower(tmp_path / "second")
    first.catch_up()
    sql("delete from shop.orders where id = 1")
    assert "another copy" in second.run("run", exit=1)
    first.catch_up()
    follower(first.root, [COPY, DELTA]).catch_up(reloads="only some outputs")
    assert loaded_rows("shop.copy") == first.rows()
    second.catch_up("--accept-gaps")


def test_replication_slots(follower, tmp_path):
    """The slot moves on when only other tables change. If it is lost or the outputs differ, a snapshot also removes rows."""
    publish(
        ORDERS,
        "create table shop.other (id int)",
        "insert into shop.orders select id, 1, 'new' from generate_series(1, 9) id",
    )
    workspace = follower(tmp_path, [DELTA, COPY])
    workspace.catch_up()
    sql("select pg_create_logical_replication_slot('runi_renamed', 'pgoutput')")

    def pass_segments(count):
        for _ in range(count):
            sql("insert into shop.other values (1); select pg_switch_wal()")
        sql("checkpoint")

    delete = lambda: sql(
        "delete from shop.orders where id = (select min(id) from shop.orders)"
    )
    sql("alter system set max_slot_wal_keep_size = '96MB'")
    sql("select pg_reload_conf()")
    pass_segments(5)
    output = workspace.run("run", "--format", "json")
    assert (
        "W2207" in output
        and int(re.search(r'"retained_bytes": ?(\d+)', output)[1]) > 60 << 20
    ), output
    assert "warning[W2207]: the replication slot `runi_renamed`" in (
        output := workspace.catch_up()
    ), output
    sql(re.search(r"run `(select pg_drop[^`]+)`", output)[1])
    assert int(slot("pg_current_wal_lsn() - restart_lsn")) < 32 << 20
    for lose in [
        lambda: pass_segments(8),
        lambda: slot("pg_drop_replication_slot(slot_name)"),
        lambda: slot("pg_replication_slot_advance(slot_name, pg_current_wal_lsn())"),
    ]:
        delete()
        lose()
        output = workspace.run("run", exit=1)
        assert "E2205" in output, output
        workspace.catch_up(
            *re.search(r"`runi run ([^`]+)`", output)[1].split(),
            reloads="replication slot",
        )
    # One output lacks the last batch, as after the loss of a machine.
    shutil.copytree(tmp_path / "out", tmp_path / "before")
    sql("insert into shop.orders values (20, 1, 'new')")
    workspace.catch_up()
    shutil.rmtree(tmp_path / "out")
    (tmp_path / "before").rename(tmp_path / "out")
    sql("delete from shop.orders where id = 20")
    workspace.catch_up(reloads="only some outputs")
    assert loaded_rows("shop.copy") == workspace.rows()
    options = [
        "--option",
        "proto_version=1",
        "--option",
        "publication_names=runi",
        "--fsync-interval",
        "0",
        "--status-interval",
        "0",
    ]
    rival = subprocess.Popen(
        [
            "pg_recvlogical",
            "--dbname",
            "postgres",
            "--slot",
            slot("slot_name"),
            "--start",
            "--file",
            os.devnull,
            "--no-loop",
            *options,
        ]
    )
    try:
        until(lambda: slot("active") == "t")
        delete()
        assert "E2206" in workspace.run("run", exit=4)
    finally:
        rival.kill()
        rival.wait()


def test_history_has_a_version_for_each_commit(follower, tmp_path):
    publish(ORDERS, "insert into shop.orders values (1, 10, 'a'), (2, 20, 'a')")
    keeps = 'contract=Version, mode=history, delete="_deleted"'
    workspace = follower(
        tmp_path,
        lines=[
            "@step(name=Versions)",
            "  @do rename _committed_at to valid_from",
            f'@sink(type=delta, path="out/versions", name=lake, {keeps})',
            f'@sink(type=postgres, connection=shop, table="shop.versions", name=copy, {keeps})',
        ],
    )
    workspace.write(
        "contracts/orders.contract",
        f"Contract: Change\n  {FIELDS}\n  _deleted boolean @required\n"
        "  _committed_at timestamp(UTC) @required\n\n"
        f"Contract: Version\n  @key(id, valid_from, duplicates=keep_last)\n  {FIELDS}\n"
        "  valid_from timestamp(UTC) @required\n  valid_to timestamp(UTC)\n",
    )

    def assert_versions(expected):
        """Each version as its ID, its amount, and whether it is open."""
        workspace.run("run")
        assert (
            expected
            == sql(
                "select id, amount, valid_to is null from shop.versions order by id, valid_from"
            ).split()
        )
        rows = delta(workspace.root / "out/versions").to_pylist()
        assert expected == [
            f"{row['id']}|{row['amount']}|{'f' if row['valid_to'] else 't'}"
            for row in sorted(rows, key=lambda row: (row["id"], row["valid_from"]))
        ]

    assert_versions(["1|10|t", "2|20|t"])

    sql("update shop.orders set amount = 11 where id = 1")
    sql("update shop.orders set amount = 10 where id = 1")
    sql("delete from shop.orders where id = 2")
    sql("insert into shop.orders values (3, 30, 'a')")
    earlier = ["1|10|f", "1|11|f", "1|10|t", "2|20|f"]
    assert_versions([*earlier, "3|30|t"])

    # A new snapshot continues the rows that still exist, and ends the others.
    sql("truncate shop.orders; insert into shop.orders values (1, 10, 'a')")
    assert_versions([*earlier, "3|30|f"])
