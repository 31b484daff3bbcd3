"""`since=COLUMN` loses no row of a PostgreSQL or MariaDB table, whenever it is committed."""

import contextlib
import random
import subprocess
import threading
import uuid

import pytest

from support.workspace import PSQL, Workspace, delta, manifest, sql

pytestmark = pytest.mark.fast

CONTRACT = """Contract: Item
  @key(id)
  id int64 @required
  at timestamp(UTC)
"""


class Source(Workspace):
    """A workspace that loads the table `src`. `client` runs the statements on its input."""

    def __init__(self, runi, root, url, client, system):
        files = {
            "Runi.toml": manifest("tests", url),
            "contracts/item.contract": CONTRACT,
        }
        super().__init__(runi, root, files, {"SHOP_PASSWORD": "secret"})
        self.client, self.system = client, system

    def define(self, since, mode="append"):
        self.write(
            "features/load.dsl",
            f"""Feature: Load

Scenario: Load
  @source(type={self.system}, connection=shop, table=src, contract=Item, since={since}) as src
  @sink(type=delta, path="out/dst", contract=Item, mode={mode})
""",
        )

    def create(self):
        time = "timestamptz" if self.system == "postgres" else "timestamp null"
        self.sql(f"create table src (id serial primary key, at {time})")

    def sql(self, statements):
        return subprocess.check_output(self.client, input=f"{statements};", text=True)

    @contextlib.contextmanager
    def transaction(self, statement):
        """Commits `statement` after the block."""
        with subprocess.Popen(
            self.client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as session:
            print(
                f"begin; {statement}; select 'ready';", file=session.stdin, flush=True
            )
            assert "ready\n" in session.stdout
            yield
            session.communicate("commit;")

    def load(self, *flags):
        self.run("run", *flags)
        return sorted(delta(self.root / "out/dst")["id"].to_pylist())


@pytest.fixture
def pg_source(runi, tmp_path, postgres):
    source = Source(runi, tmp_path, postgres.url, PSQL, "postgres")
    source.create()
    return source


@pytest.fixture
def mysql_source(runi, tmp_path, mariadb):
    name = f"cursors_{uuid.uuid4().hex}"
    client = f"mariadb --no-defaults -h 127.0.0.1 -P {mariadb.port} -u tests -psecret -N --unbuffered".split()
    subprocess.run([*client, "-e", f"create database {name}"], check=True)
    url = f"mysql://tests@localhost:{mariadb.port}/{name}"
    source = Source(runi, tmp_path, url, [*client, name], "mysql")
    source.create()
    return source


@pytest.fixture(params=["pg_source", "mysql_source"])
def source(request):
    return request.getfixturevalue(request.param)


def test_boundary_null_and_future_rows(source):
    source.define("at")
    noon = "'2026-01-05 12:00:00'"
    source.sql(
        f"insert into src values (1, {noon}), (2, null), (3, now() + interval '8' hour)"
    )
    assert source.load() == [1, 2, 3]

    source.sql(f"insert into src values (4, {noon}), (5, null), (6, now())")
    assert source.load() == [1, 2, 3, 4, 5, 6]
    assert source.load() == [1, 2, 3, 4, 5, 6]


@pytest.mark.parametrize("since", ["id, lookback=0", "at, lookback=1ms"])
def test_an_open_transaction_holds_the_mark_back(source, since):
    source.define(since)
    sleep = "pg_sleep" if source.system == "postgres" else "sleep"
    with source.transaction("insert into src values (1, now())"):
        source.sql(f"select {sleep}(1.1); insert into src values (2, now())")
        assert source.load() == [2]
    assert source.load() == [1, 2]


def test_a_role_without_privileges_sees_open_transactions(pg_source):
    sql("create role reader login password 'secret'; grant select on src to reader")
    pg_source.write(
        "Runi.toml", pg_source.read("Runi.toml").replace("tests@", "reader@")
    )
    pg_source.define("at")

    with pg_source.transaction("insert into src values (1, now() - interval '1 hour')"):
        sql("insert into src values (2, now())")
        assert pg_source.load() == [2]
    assert pg_source.load() == [1, 2]


def test_a_reader_needs_no_access_to_the_states_of_other_tables(pg_source):
    sql("insert into src values (1, now())")
    pg_source.write(
        "features/load.dsl",
        """Feature: Copy

Scenario: Copy
  @source(type=postgres, connection=shop, table=src, contract=Item) as src
  @sink(type=postgres, connection=shop, table=copied, contract=Item, mode=overwrite)
""",
    )
    pg_source.run("run")

    sql("create role guest login password 'secret'; grant select on src to guest")
    pg_source.write(
        "Runi.toml", pg_source.read("Runi.toml").replace("tests@", "guest@")
    )
    pg_source.define("id")
    assert pg_source.load() == [1]

    sql("insert into src values (2, now())")
    assert pg_source.load() == [1, 2]


@pytest.mark.parametrize("since", ["id, lookback=0", "at"])
def test_a_user_without_privileges_sees_uncommitted_rows(mysql_source, since):
    source = mysql_source
    source.write("Runi.toml", source.read("Runi.toml").replace("tests@", "read_only@"))
    source.define(since)
    source.sql("insert into src values (1, now() - interval 2 hour)")
    source.load()

    with source.transaction("insert into src values (2, now() - interval 1 hour)"):
        source.sql("insert into src values (3, now())")
        assert source.load() == [1, 3]
    assert source.load() == [1, 2, 3]


@pytest.mark.parametrize("since", ["id", "at"])
def test_concurrent_writers_lose_no_row(source, since):
    source.define(since)
    sleep = "pg_sleep" if source.system == "postgres" else "sleep"
    is_done = threading.Event()

    def write():
        while not is_done.is_set():
            source.sql(
                "begin; insert into src (at) values (now()); "
                f"select {sleep}({random.random() / 10}); commit"
            )

    source.sql("insert into src (at) values (now())")
    writers = [threading.Thread(target=write) for _ in range(4)]
    for writer in writers:
        writer.start()
    try:
        for _ in range(4):
            source.run("run")
    finally:
        is_done.set()
        for writer in writers:
            writer.join()

    expected = source.sql("select id from src order by id").split()
    assert source.load() == list(map(int, expected))


def test_an_unsigned_serial_is_a_cursor(mysql_source):
    mysql_source.write(
        "contracts/item.contract", CONTRACT.replace("int64", "uint64", 1)
    )
    mysql_source.define("id, lookback=0", "merge")
    for expected in [[1], [1, 2]]:
        mysql_source.sql("insert into src (at) values (null)")
        assert mysql_source.load() == expected


@pytest.mark.parametrize("mode", ["merge", "append"])
def test_another_table_does_not_get_the_checkpoint(pg_source, mode):
    pg_source.define("at", mode)
    sql("insert into src values (1, '2026-01-09')")
    pg_source.load()

    sql("drop table src")
    pg_source.create()
    sql("insert into src values (2, '2026-01-05'), (3, '2026-01-10')")

    if mode == "merge":
        assert pg_source.load() == [1, 2, 3]
    else:
        assert "E0846" in pg_source.run("run", exit=1)
        assert pg_source.load("--accept-gaps") == [1, 3]


def test_a_truncated_table_with_a_restarted_sequence(source):
    source.define("id, lookback=0")
    source.sql("insert into src values (100, now())")
    source.load()

    source.sql("truncate table src")
    assert source.load() == [100]
    source.sql("insert into src values (1, now())")
    assert "E0846" in source.run("run", exit=1)
