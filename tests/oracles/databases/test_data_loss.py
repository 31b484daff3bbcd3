"""Concurrent DDL, restores, foreign keys and implicit casts must never lose data silently."""

import contextlib
import sqlite3
import subprocess
import time

import pytest

from support.workspace import PSQL, loaded_rows, manifest, sql

pytestmark = pytest.mark.fast

POSTGRES = "type=postgres, connection=shop"
TARGET = f'{POSTGRES}, table="tests.dst"'
CASCADE_ERROR = "a foreign key with `on delete`"


def define(workspace, *lines, fields="id int64 @required"):
    workspace.write("contracts/item.contract", f"Contract: Item\n  {fields}\n")
    workspace.write(
        "features/load.dsl",
        "Feature: load\nScenario: load\n  " + "\n  ".join(lines) + "\n",
    )


def source(table):
    return f'@source({POSTGRES}, table="tests.{table}", contract=Item) as {table}'


def ids(table="dst"):
    return sql(f"select string_agg(id::text, ' ' order by id) from {table}")


def wait_until(condition):
    deadline = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < deadline, "timed out"
        time.sleep(0.05)


@contextlib.contextmanager
def other_session(before, after="commit", client=PSQL):
    """Runs `before` and `after` the block on one connection."""
    with subprocess.Popen(
        client, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as session:
        print(f"{before}; select 'ready';", file=session.stdin, flush=True)
        assert "ready\n" in session.stdout
        yield
        session.communicate(f"{after};")
        assert session.returncode == 0


def run_during(workspace, statements, exit=0):
    """Commits `statements` once the run has taken its snapshot and waits for their locks."""
    with other_session(f"begin; {statements}"):
        process = workspace.start("run")
        wait_until(lambda: sql("select 1 from pg_locks where not granted"))
    return workspace.finish(process, exit)


def create(table):
    return f"create table {table} as select generate_series(1, 3) as id"


def reload(table):
    return f"truncate {table}; insert into {table} values (1), (2), (3)"


VIEW = f"{create('base')}; create view src as table base"
PARTITIONED = f"{create('base')}; create table src (id int) partition by list (id); alter table src attach partition base default"
SPARE = "create table spare (id int)"
FILL_SPARE = "insert into spare values (1), (2), (3)"
REWRITES = {
    "truncate": (create("src"), reload("src")),
    "alter type": (create("src"), "alter table src alter id type bigint"),
    "recreate": (create("src"), f"drop table src; {create('src')}"),
    "swap": (
        f"{create('src')}; {SPARE}",
        f"{FILL_SPARE}; alter table src rename to old; alter table spare rename to src",
    ),
    "view": (VIEW, reload("base")),
    "replaced view": (
        f"{VIEW}; {SPARE}",
        f"{FILL_SPARE}; create or replace view src as table spare",
    ),
    "materialized view": (
        f"{create('base')}; create materialized view src as table base",
        "refresh materialized view src",
    ),
    "partition": (PARTITIONED, reload("base")),
    "swapped partition": (
        f"{PARTITIONED}; {SPARE}",
        f"{FILL_SPARE}; alter table src detach partition base; alter table src attach partition spare default",
    ),
    "inheritance": (
        f"{create('base')}; create table src (id int); alter table base inherit src",
        reload("base"),
    ),
}


@pytest.mark.parametrize(("setup", "rewrite"), REWRITES.values(), ids=REWRITES)
def test_a_concurrently_rewritten_source_is_read_in_full(pg_workspace, setup, rewrite):
    sql(setup)
    define(pg_workspace, source("src"), f"@sink({TARGET}, contract=Item)")

    run_during(pg_workspace, rewrite)

    assert ids() == "1 2 3"


def test_rolled_back_ddl_does_not_invalidate_a_snapshot(pg_workspace):
    sql(VIEW)
    define(pg_workspace, source("src"), f"@sink({TARGET}, contract=Item)")

    with other_session("begin; select pg_current_xact_id()"):
        sql("begin; drop table base cascade; rollback")
        pg_workspace.run("run")

    assert ids() == "1 2 3"


def test_all_sources_move_to_the_new_snapshot(pg_workspace):
    sql(f"{create('a')}; {create('b')}")
    join = "@step(name=Joined)\n    @do select a.id from a join b on a.id = b.id"
    define(
        pg_workspace, source("a"), source("b"), join, f"@sink({TARGET}, contract=Item)"
    )

    run_during(
        pg_workspace, "insert into a values (4); truncate b; insert into b values (4)"
    )

    assert ids() == "4"


def test_a_rewrite_behind_a_function_fails_the_run(pg_workspace):
    sql(
        f"{create('base')}; {create('dst')};"
        "create function f() returns setof base language plpgsql as 'begin return query table base; end';"
        "create view src as select * from f()"
    )
    define(pg_workspace, source("src"), f"@sink({TARGET}, contract=Item)")

    assert "after the run took its snapshot" in run_during(
        pg_workspace, reload("base"), exit=4
    )
    assert ids() == "1 2 3"


def test_a_downstream_run_does_not_join_the_snapshot_of_a_parallel_run(pg_workspace):
    sql(f"{create('slow')}; {create('src')}; create table mid (id bigint)")
    scenarios = [
        f'Scenario: {name}\n  {source(read)}\n  @sink({POSTGRES}, table="tests.{written}", contract=Item)\n'
        for name, read, written in [
            ("a", "src", "mid"),
            ("b", "mid", "dst"),
            ("c", "slow", "other"),
        ]
    ]
    define(pg_workspace)
    pg_workspace.write("features/load.dsl", "Feature: load\n" + "".join(scenarios))
    # Behind a view, the lock blocks only the connection that reads the rows.
    sql("alter table slow rename to base; create view slow as table base")

    with other_session("begin; lock table base"):
        process = pg_workspace.start("run", "--jobs", "3")
        wait_until(
            lambda: sql("select to_regclass('dst')") or process.poll() is not None
        )
    pg_workspace.finish(process)

    assert ids() == "1 2 3"


def run_days(workspace, first, last, *flags, exit=0):
    return workspace.run(
        "run",
        "--start",
        f"2026-01-0{first}",
        "--end",
        f"2026-01-0{last}",
        *flags,
        exit=exit,
    )


def load_days(workspace, last=3, target=TARGET):
    """Appends one row per day, whose ID is the number of the day."""
    define(
        workspace,
        '@source(type=csv, path="in/${start}.csv", contract=Item) as src',
        "@interval(day)",
        f"@sink({target}, contract=Item, mode=append, name=dst)",
    )
    workspace.write_all(
        {f"in/2026-01-0{day}.csv": f"id\n{day}\n" for day in range(1, last + 1)}
    )
    run_days(workspace, 1, last)


@pytest.mark.parametrize(("days", "expected"), [(3, "1 2 3 9"), (1, "1 9")])
def test_a_backfill_after_a_restore_keeps_other_rows(pg_workspace, days, expected):
    load_days(pg_workspace, days)
    sql("insert into dst values (9)")
    restore(dump(), "--clean")

    run_days(pg_workspace, 1, 1, "--force")
    assert ids() == expected


def test_a_backfill_keeps_rows_that_a_trigger_updated(pg_workspace):
    sql(
        "create table dst (id bigint, is_latest boolean default true);"
        "create function f() returns trigger language plpgsql as 'begin update dst set is_latest = false; return null; end';"
        "create trigger t before insert on dst execute function f()"
    )
    load_days(pg_workspace, 2)

    run_days(pg_workspace, 2, 2, "--force")

    assert ids() == "1 2"


@pytest.mark.parametrize("action", ["cascade", "set null", "set default"])
def test_a_backfill_does_not_cascade(pg_workspace, action):
    sql(
        f"create table dst (id bigint primary key); create table child (id bigint references dst on delete {action})"
    )
    load_days(pg_workspace, 1)
    sql("insert into child values (1)")

    assert CASCADE_ERROR in run_days(pg_workspace, 1, 1, "--force", exit=1)
    assert ids("child") == "1"


def test_a_cascade_that_reaches_no_row_is_allowed(pg_workspace):
    sql(
        "create table dst (id bigint primary key); create table child (id bigint references dst on delete cascade)"
    )
    load_days(pg_workspace, 2)
    sql("insert into child values (1)")
    run_days(pg_workspace, 2, 2, "--force")

    load_json(pg_workspace, '{"id": 1}', "id int64")
    assert (ids(), ids("child")) == ("1", "1")


def test_an_array_keeps_nan_and_infinity(pg_workspace):
    sql(
        "create table src (v float8[]); create table dst (like src);"
        "insert into src values ('{NaN,Infinity,-Infinity,0.1,NULL}')"
    )
    sink = f"@sink({TARGET}, contract=Item)"
    define(pg_workspace, source("src"), sink, fields="v list<float64>")
    pg_workspace.run("run")

    assert sql("select v from dst") == "{NaN,Infinity,-Infinity,0.1,NULL}"


def load_json(workspace, row, fields, mode="overwrite", exit=0):
    read = '@source(type=json, path="in.jsonl", contract=Item) as src'
    define(
        workspace, read, f"@sink({TARGET}, contract=Item, mode={mode})", fields=fields
    )
    workspace.write("in.jsonl", row)
    return workspace.run("run", exit=exit)


@pytest.mark.parametrize(
    "target",
    [
        "create view dst as table base",
        "create table dst (id bigint); alter table base inherit dst",
        "create table dst (id bigint) partition by list (id); alter table dst attach partition base default",
    ],
    ids=["view", "inheritance", "partition"],
)
def test_an_overwrite_does_not_cascade_from_an_underlying_table(pg_workspace, target):
    sql(
        "create table base (id bigint primary key); create table child (id bigint references base on delete cascade);"
        f"insert into base values (1); insert into child values (1); {target}"
    )

    assert CASCADE_ERROR in load_json(pg_workspace, '{"id": 1}', "id int64", exit=1)
    assert ids("child") == "1"


def test_a_self_reference_allows_only_a_full_overwrite(pg_workspace):
    sql(
        "create table dst (id bigint primary key, team bigint, boss bigint references dst on delete cascade);"
        "insert into dst values (1, 1, null), (2, 2, 1)"
    )
    row, fields = '{"id": 1, "team": 1}', "id int64\n  team int64 @required"

    assert CASCADE_ERROR in load_json(
        pg_workspace, row, fields, "replace, by=team", exit=1
    )
    assert ids() == "1 2"

    load_json(pg_workspace, row, fields)
    assert ids() == "1"


def test_a_sqlite_backfill_does_not_cascade(workspace):
    with contextlib.closing(
        sqlite3.connect(workspace.root / "shop.db", isolation_level=None)
    ) as database:
        database.execute("create table dst (id integer primary key)")
        database.execute(
            "create table child (id integer references dst on delete cascade)"
        )
        load_days(workspace, 1, 'type=sqlite, path="shop.db", table=dst')
        database.execute("insert into child values (1)")

        assert CASCADE_ERROR in run_days(workspace, 1, 1, "--force", exit=1)
        assert database.execute("select id from child").fetchall() == [(1,)]

        database.execute("update child set id = null")
        run_days(workspace, 1, 1, "--force")


@pytest.fixture
def mysql(workspace, mariadb):
    """Points the connection `shop` at an empty database, and returns the command of its client."""
    client = f"mariadb --no-defaults -h 127.0.0.1 -P {mariadb.port} -u tests -psecret -N --unbuffered".split()
    query(client, "create database loss; create database loss_other")
    workspace.write(
        "Runi.toml", manifest("tests", f"mysql://tests@localhost:{mariadb.port}/loss")
    )
    workspace.env["SHOP_PASSWORD"] = "secret"
    yield [*client, "loss"]
    query(client, "drop database loss_other; drop database loss")


def query(client, statements):
    return subprocess.check_output(client, input=statements, text=True).strip()


@pytest.mark.parametrize("child", ["child", "loss_other.child"])
def test_a_mysql_backfill_does_not_cascade(workspace, mysql, child):
    query(mysql, "create table dst (id bigint primary key)")
    query(
        mysql,
        f"create table {child} (id bigint, foreign key (id) references loss.dst (id) on delete cascade)",
    )
    load_days(workspace, 1, "type=mysql, connection=shop, table=dst")
    query(mysql, f"insert into {child} values (1)")

    assert CASCADE_ERROR in run_days(workspace, 1, 1, "--force", exit=1)
    assert query(mysql, f"select id from {child}") == "1"

    query(mysql, f"update {child} set id = null")
    run_days(workspace, 1, 1, "--force")


@pytest.mark.parametrize(
    "rewrite",
    [
        reload("src"),
        "alter table src modify id bigint",
        "insert into staging select * from src; rename table src to old, staging to src",
    ],
    ids=["truncate", "alter type", "swap"],
)
def test_a_concurrently_rewritten_mysql_source_is_read_in_full(
    workspace, mysql, rewrite
):
    query(
        mysql, f"create table gate (id int); create table src (id int); {reload('src')}"
    )
    query(mysql, "create table staging like src")
    define(
        workspace,
        *(
            f"@source(type=mysql, connection=shop, table={table}, contract=Item) as {table}"
            for table in ["gate", "src"]
        ),
        "@step(name=Joined)\n    @do select id from gate union all select id from src",
        '@sink(type=csv, path="out.csv")',
    )

    with other_session("lock tables gate write", "unlock tables", mysql):
        process = workspace.start("run")
        wait_until(lambda: "Waiting for table" in query(mysql, "show processlist"))
        query(mysql, rewrite)
    workspace.finish(process)

    assert workspace.read("out.csv").split() == ["id", "1", "2", "3"]


DOMAINS = "create domain code as varchar(3); create domain codes as code[]; create domain ratio as real; create domain share as ratio"


@pytest.mark.parametrize(
    ("field", "column", "exact", "stored", "lossy"),
    [
        ("list<string>", "varchar(3)[]", '["abc", null]', "{abc,NULL}", '["abcdef"]'),
        ("list<string>", "codes", "[]", "{}", '["abcdef"]'),
        ("list<decimal(6, 3)>", "numeric(6, 1)[]", "[1.5]", "{1.5}", "[1.25]"),
        ("list<float64>", "real[]", "[1.5]", "{1.5}", "[20000001.25]"),
        (
            "list<timestamp>",
            "date[]",
            '["2026-01-01T00:00:00"]',
            "{2026-01-01}",
            '["2026-01-01T10:00:00"]',
        ),
        ("json", "varchar(3)[]", '["abc"]', "{abc}", '["abcdef"]'),
        ("float64", "real", "0.1", "0.1", "20000001.25"),
        ("int64", "double precision", "7", "7", "9007199254740993"),
        ("decimal(20, 2)", "double precision", "0.1", "0.1", "123456789012345678.91"),
        ("decimal(12, 2)", "share", "12345.25", "12345.25", "20000001.25"),
    ],
)
def test_a_lossy_cast_is_rejected(pg_workspace, field, column, exact, stored, lossy):
    sql(f"{DOMAINS}; create table dst (v {column})")
    load_json(pg_workspace, f'{{"v": {exact}}}', f"v {field}")

    assert "would round or shorten" in load_json(
        pg_workspace, f'{{"v": {lossy}}}', f"v {field}", exit=1
    )
    assert loaded_rows("dst") == stored


def test_binary_elements_are_stored_as_bytes(pg_workspace):
    sql("create table dst (v bytea[])")

    load_json(pg_workspace, '{"v": ["01ff"]}', "v list<binary>")

    assert sql("select v[1] from dst") == r"\x01ff"


JSON_ELEMENTS = """'"12"', '"true"', 'null', null, '[1]', '{}'"""


@pytest.mark.parametrize(
    ("field", "element", "values"),
    [
        ("json", "jsonb", JSON_ELEMENTS),
        ("json", "json", JSON_ELEMENTS),
        ("string", "inet", "'10.0.0.1'"),
        ("string", "char(3)", "'a'"),
        ("float32", "real", "0.1"),
    ],
    ids=["jsonb", "json", "inet", "char", "real"],
)
def test_arrays_are_copied_unchanged(pg_workspace, field, element, values):
    sql(
        f"create table src (id int primary key, v {element}[]); create table dst (like src including all);"
        f"insert into src values (1, array[{values}]::{element}[]), (2, null), (3, '{{}}')"
    )
    fields = f"@key(id)\n  id int32 @required\n  v list<{field}>"
    define(
        pg_workspace,
        source("src"),
        f"@sink({TARGET}, contract=Item, mode=merge)",
        fields=fields,
    )

    pg_workspace.run("run")

    assert loaded_rows("dst") == sql("table src order by id")


def test_binary_arrays_and_quotients_fit_their_generated_contract(pg_workspace):
    sql(
        "create table src (id int primary key, raw bytea[], ratio numeric); create table dst (like src);"
        r"insert into src values (1, array['\x01ff'::bytea, null], 10 / 3.0), (2, null, 1 / 3.0)"
    )
    pg_workspace.run(
        "contract", "gen", "--connection", "shop", "tests.src", "--name=Item"
    )
    pg_workspace.write(
        "features/load.dsl",
        f"Feature: load\nScenario: load\n  {source('src')}\n  @sink({TARGET}, contract=Item)\n",
    )

    pg_workspace.run("run")

    same = "table src intersect select id, raw, ratio from dst"
    assert sql(f"select count(*) from ({same}) same") == "2"


def load_new_files(workspace, mode, ids, *flags, table="dst", exit=0):
    """Delivers a file with these IDs, and loads all new files."""
    define(
        workspace,
        '@source(type=csv, path="in/*.csv", contract=Item, since=last) as src',
        f'@sink({POSTGRES}, table="tests.{table}", contract=Item, mode={mode})',
        fields="@key(id)\n  id int64 @required",
    )
    workspace.write(f"in/{ids[0]}.csv", "id\n" + "".join(f"{id}\n" for id in ids))
    return workspace.run("run", *flags, exit=exit)


def dump(*options):
    return subprocess.check_output(["pg_dump", "--format=custom", *options])


def restore(archive, *options):
    command = ["pg_restore", "--dbname=postgres", "--single-transaction", *options]
    subprocess.run(command, input=archive, check=True)


@pytest.mark.parametrize("mode", ["append", "merge"])
@pytest.mark.parametrize("change", ["truncate dst", "drop table dst"])
def test_an_emptied_table_is_loaded_again(pg_workspace, mode, change):
    load_new_files(pg_workspace, mode, [1, 2])
    sql(change)

    load_new_files(pg_workspace, mode, [3])

    assert ids() == "1 2 3"


@pytest.mark.parametrize("mode", ["append", "merge"])
def test_a_table_survives_maintenance(pg_workspace, mode):
    # Most rows of this load are not in the index of the tags.
    load_new_files(pg_workspace, mode, range(1, 30_001))

    sql("vacuum full dst")
    sql(
        "alter table dst alter id type numeric, add seen int; update dst set seen = 1;"
        "insert into dst values (0); delete from dst where id between 1 and 20000"
    )
    restore(dump(), "--clean")
    restore(dump("--table=tests.dst"), "--clean")
    load_new_files(pg_workspace, mode, [30_001])

    assert sql("select count(*), count(distinct id) from dst") == "10002|10002"


def test_a_large_load_is_replaced_as_a_whole(pg_workspace):
    rows = "".join(f'{{"id": {id}}}\n' for id in range(20_000))
    load_json(pg_workspace, rows, "id int64", "append")

    pg_workspace.run("run", "--force")

    assert sql("select count(*) from dst") == "20000"


def test_a_renamed_table_keeps_its_checkpoint(pg_workspace):
    load_new_files(pg_workspace, "append", [1])
    sql("alter table dst rename to renamed")

    load_new_files(pg_workspace, "append", [2], table="renamed")

    assert ids("renamed") == "1 2"


def test_a_reused_oid_does_not_inherit_a_state(pg_workspace):
    load_new_files(pg_workspace, "merge", [1])
    sql(
        "drop table dst; create table other as select 9::bigint as id;"
        "update runi.datasets set target = 'other'"
    )

    load_new_files(pg_workspace, "merge", [2], table="other")

    assert ids("other") == "1 2 9"


@pytest.mark.parametrize("option", ["--clean", "--data-only"])
@pytest.mark.parametrize("mode", ["append", "merge"])
def test_a_table_that_is_restored_alone_loses_no_rows(pg_workspace, mode, option):
    load_new_files(pg_workspace, mode, [1])
    backup = dump("--table=tests.dst")
    load_new_files(pg_workspace, mode, [2])
    sql("truncate dst")
    restore(backup, option)

    if mode == "append":
        assert "E0841" in load_new_files(pg_workspace, mode, [3], exit=1)
        pg_workspace.run("run", "--full-refresh", "--yes")
    else:
        load_new_files(pg_workspace, mode, [3])

    assert ids() == "1 2 3"


@pytest.mark.parametrize("mode", ["append", "merge"])
def test_deleting_the_last_load_does_not_look_like_a_restore(pg_workspace, mode):
    for id in (1, 2):
        load_new_files(pg_workspace, mode, [id])
    sql("delete from dst where id = 2")

    load_new_files(pg_workspace, mode, [3])

    assert ids() == "1 3"


def test_a_small_load_fires_no_trigger_for_other_rows(pg_workspace):
    sql(
        "create table dst (id bigint, updates int default 0);"
        "create function f() returns trigger language plpgsql as 'begin new.updates = old.updates + 1; return new; end';"
        "create trigger t before update on dst for each row execute function f()"
    )
    for id in (1, 2):
        load_new_files(pg_workspace, "append", [id])

    assert loaded_rows("dst") == "1|0\n2|0"


def load_changes(workspace, name, rows, target=TARGET):
    """Delivers a file with changes, and merges all new files."""
    define(
        workspace,
        '@source(type=csv, path="in/*.csv", contract=Item, since=last) as src',
        f'@sink({target}, contract=Item, mode=merge, delete="v < 0")',
        fields="@key(id)\n  id int64 @required\n  v int64",
    )
    workspace.write(f"in/{name}.csv", f"id,v\n{rows}\n")
    workspace.run("run")


def test_a_restore_that_undoes_a_delete_is_noticed(pg_workspace):
    load_changes(pg_workspace, "a", "1,0\n2,0")
    sql("create table backup as table dst")
    load_changes(pg_workspace, "b", "1,-1")
    sql("delete from dst; insert into dst table backup")
    (pg_workspace.root / "in/a.csv").unlink()

    load_changes(pg_workspace, "c", "3,0")

    assert ids() == "2 3"


def test_a_merge_leaves_unchanged_rows_alone(pg_workspace):
    load_changes(pg_workspace, "a", "1,0\n2,0")
    versions = "select xmin, _runi_load from dst order by id"
    before = sql(versions)

    load_changes(pg_workspace, "b", "1,0")

    assert sql(versions) == before


def test_a_mysql_merge_only_touches_changed_rows(workspace, mysql):
    target = "type=mysql, connection=shop, table=dst"
    query(
        mysql,
        "create table dst (id bigint primary key, v bigint, "
        "changed timestamp null default null on update current_timestamp)",
    )
    load_changes(workspace, "a", "1,0\n2,0\n3,0\n4,0", target)
    query(mysql, "delete from dst where id = 4; optimize table dst")

    load_changes(workspace, "b", "1,0\n2,1", target)

    changed = query(mysql, "select id, changed is not null from dst order by id")
    assert changed.splitlines() == ["1\t0", "2\t1", "3\t0"]


def test_a_view_takes_new_days_but_no_day_twice(pg_workspace):
    sql("create table base (id bigint); create view dst as table base")
    load_days(pg_workspace, 2)

    assert "E0841" in run_days(pg_workspace, 1, 1, "--force", exit=1)
    assert ids() == "1 2"


@pytest.mark.parametrize("mode", ["append", "merge"])
def test_a_restore_behind_a_view_loses_no_rows(pg_workspace, mode):
    sql("create table base (id bigint); create view dst as table base")
    for id in (1, 2):
        load_new_files(pg_workspace, mode, [id])
    sql("truncate base; insert into base values (1)")

    if mode == "append":
        assert "E0841" in load_new_files(pg_workspace, mode, [3], exit=1)
        pg_workspace.run("run", "--full-refresh", "--yes")
    else:
        load_new_files(pg_workspace, mode, [3])

    assert ids() == "1 2 3"


def test_adopting_a_change_behind_a_view_adds_no_day_twice(pg_workspace):
    sql("create table base (id bigint); create view dst as table base")
    load_days(pg_workspace, 2)
    sql("insert into base values (9)")
    assert "E0841" in run_days(pg_workspace, 1, 2, exit=1)

    run_days(pg_workspace, 1, 2, "--adopt")
    run_days(pg_workspace, 1, 2)

    assert ids() == "1 2 9"


def test_an_edited_table_is_overwritten_again(pg_workspace):
    load_json(pg_workspace, '{"id": 1}\n{"id": 2}', "id int64")
    assert "Fresh" in pg_workspace.run("run")
    sql("update dst set id = 9 where id = 1")

    pg_workspace.run("run")

    assert ids() == "1 2"
    assert "Fresh" in pg_workspace.run("run")


@pytest.mark.parametrize("mode", ["overwrite", "merge"])
def test_a_large_table_is_fresh_until_it_is_edited(pg_workspace, mode):
    rows = "".join(f'{{"id": {id}}}\n' for id in range(200))
    load_json(pg_workspace, rows, "@key(id)\n  id int64 @required", mode)
    sql("vacuum (full, freeze) dst")
    assert "Fresh" in pg_workspace.run("run")
    sql("delete from dst where id = 7")

    pg_workspace.run("run")

    assert sql("select count(*) from dst") == "200"
    assert "Fresh" in pg_workspace.run("run")


INHERITED = (
    "create table dst (id bigint, _runi_load bigint); "
    "create table child () inherits (dst)"
)
TRIGGER = (
    "create function f() returns trigger language plpgsql as 'begin {}; end'; "
    "create trigger t before insert on dst for each row execute function f()"
)


@pytest.mark.parametrize("mode", ["append", "merge"])
@pytest.mark.parametrize(
    "diversion",
    [
        "create rule r as on insert to dst where new.id > 1 do instead insert into child values (new.id + 100)",
        TRIGGER.format("if new.id > 1 then return null; end if; return new"),
    ],
    ids=["rule", "trigger"],
)
def test_diverted_rows_fail_the_load(pg_workspace, diversion, mode):
    sql(f"{INHERITED}; {diversion}")

    output = load_new_files(pg_workspace, mode, [1, 2], exit=1)

    assert "E0822" in output and "a rule or a trigger" in output, output
    assert ids() == ""


@pytest.mark.parametrize("mode", ["append", "merge"])
def test_a_trigger_may_move_rows_to_a_child_table(pg_workspace, mode):
    move = TRIGGER.format("insert into child values (new.*); return null")
    sql(f"{INHERITED}; {move}")

    for id in (1, 2):
        load_new_files(pg_workspace, mode, [id])

    assert ids("child") == "1 2"


def test_a_rule_that_keeps_deleted_rows_fails_an_overwrite(pg_workspace):
    load_json(pg_workspace, '{"id": 1}', "id int64")
    sql("create rule r as on delete to dst do instead nothing")

    assert "E0822" in load_json(pg_workspace, '{"id": 2}', "id int64", exit=1)
    assert ids() == "1"


def test_an_edited_mysql_table_is_merged_again(workspace, mysql):
    define(
        workspace,
        '@source(type=csv, path="in.csv", contract=Item) as src',
        "@sink(type=mysql, connection=shop, table=dst, contract=Item, mode=merge)",
        fields="@key(id)\n  id int64 @required\n  v int64",
    )
    workspace.write("in.csv", "id,v\n1,5\n")
    workspace.run("run")
    assert "Fresh" in workspace.run("run")
    query(mysql, "update dst set v = null")

    workspace.run("run")

    assert query(mysql, "select v from dst").strip() == "5"


def test_a_sqlite_key_in_another_time_format_is_not_stored_twice(workspace):
    define(
        workspace,
        '@source(type=csv, path="in.csv", contract=Item) as src',
        '@sink(type=sqlite, path="shop.db", table=dst, contract=Item, mode=merge)',
        fields="@key(at)\n  at timestamp @required",
    )
    workspace.write("in.csv", "at\n2026-01-05 10:00:00\n")
    with contextlib.closing(
        sqlite3.connect(workspace.root / "shop.db", isolation_level=None)
    ) as database:
        database.execute("create table dst (at datetime primary key)")
        database.execute("insert into dst values ('2026-01-05T10:00:00')")
        assert "another format" in workspace.run("run", exit=1)

        database.execute("update dst set at = datetime(at)")
        workspace.run("run")

        assert database.execute("select count(*) from dst").fetchall() == [(1,)]


def test_the_emptied_table_of_a_day_is_loaded_again(pg_workspace):
    load_days(pg_workspace, 2, f'{POSTGRES}, table="tests.dst_${{start}}"')
    sql('truncate "dst_2026-01-01"')

    run_days(pg_workspace, 1, 2)

    assert (ids('"dst_2026-01-01"'), ids('"dst_2026-01-02"')) == ("1", "2")


def test_the_dropped_table_of_a_day_is_loaded_again(pg_workspace):
    load_days(pg_workspace, 2, f'{POSTGRES}, table="tests.dst_${{start}}"')
    sql('drop table "dst_2026-01-01"')

    run_days(pg_workspace, 1, 2)

    assert (ids('"dst_2026-01-01"'), ids('"dst_2026-01-02"')) == ("1", "2")


def test_the_tags_are_not_part_of_a_generated_contract(pg_workspace):
    load_days(pg_workspace, 1)

    text = pg_workspace.stdout("contract", "gen", "--connection", "shop", "--out=-")

    assert "Contract: Dst" in text and "_runi_load" not in text


def test_an_overwrite_keeps_referenced_rows(pg_workspace):
    sql(
        "create table dst (id bigint primary key); create table child (id bigint references dst);"
        "insert into dst values (1), (9); insert into child values (1)"
    )

    load_json(pg_workspace, '{"id": 1}\n{"id": 2}', "id int64")

    assert ids() == "1 2"


def test_versions_keep_their_surrogate_keys(pg_workspace):
    sql(
        "create table dst (sk bigint generated always as identity primary key, id bigint, v text,"
        " valid_from date, valid_to date, reviewed boolean default false)"
    )
    fields = "id int64 @required\n  v string\n  valid_from date"
    pg_workspace.write(
        "contracts/version.contract",
        f"Contract: Version\n  @key(id, valid_from)\n  {fields}\n  valid_to date\n",
    )
    define(
        pg_workspace,
        '@source(type=csv, path="in/*.csv", contract=Item, since=last) as src',
        f"@sink({TARGET}, contract=Version, mode=history)",
        fields=f"{fields} @required",
    )

    for value, day in [("a", 1), ("b", 3)]:
        pg_workspace.write(
            f"in/{day}.csv", f"id,v,valid_from\n1,{value},2026-01-0{day}\n"
        )
        pg_workspace.run("run")

    assert loaded_rows("dst").split() == [
        "1|1|a|2026-01-01|2026-01-03|f",
        "2|1|b|2026-01-03||f",
    ]


def test_a_filtered_update_ends_its_version(pg_workspace):
    define(
        pg_workspace,
        '@source(type=csv, path="in/*.csv", contract=Item, since=last) as src',
        "@step(name=Open)\n    @do keep where v <> 'closed'",
        f"@sink({TARGET}, mode=history, key=id, retract=true)",
        fields="id int64 @required\n  v string\n  valid_from date @required",
    )

    for value, day in [("a", 1), ("a", 5), ("closed", 3)]:
        pg_workspace.write(
            f"in/{day}.csv", f"id,v,valid_from\n1,{value},2026-01-0{day}\n"
        )
        pg_workspace.run("run")

    assert sql("select v, valid_from, valid_to from dst order by 2").split() == [
        "a|2026-01-01|2026-01-03",
        "a|2026-01-05|",
    ]


def raising_trigger(options=""):
    return (
        "create table dst (v text); create function f() returns trigger language plpgsql as "
        f"$$ begin raise '% has opted out', new.v {options}; end $$;"
        "create trigger t before insert on dst for each row execute function f()"
    )


@pytest.mark.parametrize(
    ("table", "expected"),
    [
        ("create table dst (v smallint)", "column `v`: a number is out of range"),
        (raising_trigger(), "a trigger or a function raised an error"),
        (raising_trigger("using errcode = '42501'"), "lacks a privilege"),
        (
            "create table dst (v text constraint short check (v = ''))",
            "constraint `short`",
        ),
    ],
    ids=["cast", "trigger", "trigger with a code", "check"],
)
def test_a_rejection_has_no_value(pg_workspace, table, expected):
    sql(table)

    output = load_json(
        pg_workspace, '{"v": "7346119"}', "v string", "append", exit=None
    )

    assert expected in output and "7346119" not in output, output


def test_a_full_refresh_names_the_statement_for_a_new_type(pg_workspace):
    sql("create table dst (id bigint)")
    define(
        pg_workspace,
        '@source(type=csv, path="in.csv", contract=Item) as src',
        f"@sink({TARGET}, contract=Item, mode=append)",
        fields="id string @required",
    )
    pg_workspace.write("in.csv", "id\nA7\n")
    refresh = ["run", "--full-refresh", "--yes"]
    output = pg_workspace.run(*refresh, exit=1)

    sql(output[output.index("`alter table ") :].split("`")[1])
    pg_workspace.run(*refresh)
    assert ids() == "A7"


def test_a_merge_moves_a_unique_value_to_a_new_row(pg_workspace):
    sql("create table dst (id bigint primary key, v text unique)")
    define(
        pg_workspace,
        '@source(type=csv, path="in.csv", contract=Item) as src',
        f"@sink({TARGET}, contract=Item, mode=merge)",
        fields="@key(id)\n  id int64 @required\n  v string",
    )
    pg_workspace.write("in.csv", "id,v\n1,a\n")
    pg_workspace.run("run")

    pg_workspace.write("in.csv", "id,v\n2,a\n")
    assert "any other unique column" in pg_workspace.run("run", exit=1)

    pg_workspace.write("in.csv", "id,v\n2,a\n1,b\n")
    pg_workspace.run("run")
    assert sql("select id, v from dst order by id").split() == ["1|b", "2|a"]


def upsert_without_lineage(workspace, target):
    """Loads the IDs 1 and 2 with record-level lineage, and then changes the first without it."""
    define(
        workspace,
        '@source(type=csv, path="in.csv", contract=Item) as items',
        f"@sink({target}, contract=Item, mode=merge)",
        fields="id int64 @required\n  amount int64\n  @key(id)",
    )
    settings = workspace.read("Runi.toml")
    for records, rows in [("true", "1,1\n2,1\n"), ("false", "1,2\n2,1\n")]:
        workspace.write("Runi.toml", f"{settings}\n[lineage]\nrecords = {records}\n")
        workspace.write("in.csv", f"id,amount\n{rows}")
        workspace.run("run")


WITH_LINEAGE = "select id from dst where _runi_run is not null or _runi_source_row > 0"


def test_a_postgres_upsert_clears_outdated_lineage(pg_workspace):
    upsert_without_lineage(pg_workspace, TARGET)
    assert sql(WITH_LINEAGE) == "2"


def test_a_mysql_upsert_clears_outdated_lineage(workspace, mysql):
    upsert_without_lineage(workspace, "type=mysql, connection=shop, table=dst")
    assert query(mysql, WITH_LINEAGE) == "2"


def test_a_sqlite_upsert_clears_outdated_lineage(workspace):
    workspace.write("Runi.toml", '[workspace]\nname = "tests"\n')
    upsert_without_lineage(workspace, 'type=sqlite, path="shop.db", table=dst')
    with contextlib.closing(sqlite3.connect(workspace.root / "shop.db")) as database:
        assert database.execute(WITH_LINEAGE).fetchall() == [(2,)]
