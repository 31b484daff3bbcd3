"""MariaDB, SQLite and DuckDB sources and sinks, checked with their own clients.

Most scenarios write the same rows to all three. MySQL itself is not tested.
"""

import json
import os
import random
import shutil
import signal
import sys
import time

import pytest

from support.databases import SYSTEMS, Databases, contract, scenario, sinks
from support.workspace import (
    Workspace,
)

ORDER = contract("Order", "id int64 @required; amount int64")
ORDERS = 'type=csv, path="in.csv", contract=Order'
MORE = "  @step(name=More)\n    @do  amount = amount + 1\n"


@pytest.fixture
def workspace(runi, tmp_path, mariadb, duckdb_cli):
    return Databases(runi, tmp_path, mariadb.port)


def files(contracts, scenarios, **others):
    return {
        "contracts/all.contract": contracts,
        "features/all.dsl": "Feature: All\n" + scenarios,
    } | others


def readers(table, name, rest=""):
    """For each system, a scenario that writes a table to `out/SYSTEM.jsonl`, and its invalid rows to `out/bad-SYSTEM.jsonl`."""
    outputs = '  @sink(type=json, path="out/{0}.jsonl")\n  @sink(type=json, path="out/bad-{0}.jsonl", on=invalid)\n'
    return "".join(
        scenario(
            f"Read {it}",
            f"{it.upper()}, table={table}, contract={name}",
            rest + outputs.format(it),
        )
        for it in SYSTEMS
    )


def lines(workspace, name):
    return [
        json.loads(line, parse_float=str)
        for line in workspace.read(f"out/{name}.jsonl").splitlines()
    ]


def test_every_type(workspace):
    """The extreme values of each type come back as they were, and other programs read the same."""
    fields = (
        "id int64 @required; flag boolean; tiny int8; big uint32; single float32; ratio float64; amount decimal(15, 4); wide decimal(38, 10); "
        "name string; raw binary; day date; at time; local timestamp; paris timestamp(Europe/Paris); side enum(buy, sell); "
        "tags list<string>; place struct<city: string, zip: int64>; extra json; extras map<string, json>"
    )
    full = {
        "id": -(2**63),
        "flag": True,
        "tiny": -128,
        "big": 2**32 - 1,
        "single": 16777216.0,
        "ratio": 0.1 + 0.2,
        "amount": "99999999999.9999",
        "wide": "-1234567890123456789012345678.0123456789",
        "name": 'Ann\'s "😀" \\n\n.print x\0 ',
        "raw": "00ff10",
        "day": "9999-12-31",
        "at": "23:59:59.999999",
        "local": "0001-01-01T00:00:00.000001",
        "paris": "2040-10-28T02:30:00+01:00",
        "side": "buy",
        "tags": ["a", 'b"c', None],
        "place": {"city": "Bonn", "zip": 53111},
        "extra": {"b": [2**70, None], "a": "1"},
        "extras": {"k": "1", "l": [1]},
    }

    draw = random.Random(1)
    rows = [full, {"id": 0}, {"id": 1, "name": "", "raw": "", "tags": [], "extra": "1"}]
    rows += [
        {
            "id": at,
            "amount": f"{draw.randrange(10**11)}.{draw.randrange(10**4)}",
            "single": draw.random(),
        }
        for at in range(2, 2000)
    ]

    write = (
        sinks("every", "contract=Every")
        + '  @sink(type=json, path="out/expected.jsonl", contract=Every)\n'
    )
    scenarios = scenario(
        "Up", 'type=json, path="in.jsonl", contract=Every', write
    ) + readers("every", "Every")
    workspace.write_all(files(contract("Every", fields, "@key(id)"), scenarios))
    workspace.write("in.jsonl", "".join(json.dumps(row) + "\n" for row in rows))

    workspace.run("run")
    assert len(lines(workspace, "expected")) == len(rows)
    for system in SYSTEMS:
        assert lines(workspace, system) == lines(workspace, "expected"), (
            system,
            lines(workspace, system)[:3],
            lines(workspace, f"bad-{system}")[:3],
        )

    query = "select id, big, wide, hex(raw), day, substr(cast(paris as char), 1, 19) from every where tiny < 0"
    workspace.expect(
        query,
        [
            f"{-(2**63)}|{2**32 - 1}|{full['wide']}|00FF10|9999-12-31|2040-10-28 01:30:00"
        ],
    )
    assert not workspace.leftovers(), workspace.leftovers()


def test_modes(workspace):
    """After each batch, the tables have what a model in Python has. Keys that differ in their case or in a space are different keys."""
    fields = (
        "symbol string @required; tier int64 @required; seen timestamp(UTC) @required"
    )
    contracts = contract("Change", fields + "; gone boolean") + contract(
        "Added", fields
    )
    contracts += contract(
        "Listing", fields, "@key(symbol, duplicates=keep_last, order=seen)"
    )
    write = sinks("whole", "contract=Added") + sinks(
        "added", "contract=Added, mode=append"
    )
    write += sinks("tiers", "contract=Added, mode=replace, by=tier") + sinks(
        "merged", 'contract=Listing, mode=merge, delete="gone"'
    )
    write += sinks("foreign_made", 'contract=Listing, mode=merge, delete="gone"')
    workspace.write_all(
        files(
            contracts,
            scenario("Load", 'type=csv, path="in.csv", contract=Change', write),
        )
    )

    loose = {
        "mysql": "varchar(9) collate latin1_swedish_ci",
        "sqlite": "text collate nocase",
        "duckdb": "varchar collate nocase",
    }
    for system in SYSTEMS:
        # MariaDB copies the check of a column to the table in which Runi tries the values.
        check = "check (tier >= 0)" if system == "mysql" else ""
        workspace.sql(
            system,
            f"create table foreign_made (symbol {loose[system]}, tier int {check})",
        )

    draw, added, tiers, merged = random.Random(2), [], [], {}
    times = draw.sample(range(10, 60), 15)
    for _ in range(3):
        batch = [
            (symbol, draw.randrange(4), times.pop(), draw.random() < 0.25)
            for symbol in draw.sample(["a", "A", "a ", "b", "é", "e"], 5)
        ]
        workspace.write(
            "in.csv",
            "symbol,tier,seen,gone\n"
            + "".join(
                f'"{s}",{t},2026-01-05T10:00:{at}Z,{gone}\n' for s, t, at, gone in batch
            ),
        )
        workspace.run("run")
        added += batch
        tiers = [
            row for row in tiers if row[1] not in {new[1] for new in batch}
        ] + batch
        merged |= {
            row[0]: row
            for row in batch
            if row[0] not in merged or merged[row[0]][2] < row[2]
        }
        merged = {symbol: row for symbol, row in merged.items() if not row[3]}
        tables = {
            "whole": batch,
            "added": added,
            "tiers": tiers,
            "merged": merged.values(),
            "foreign_made": merged.values(),
        }
        expected = sorted(
            f"{name}|{row[0]}|{row[1]}" for name, rows in tables.items() for row in rows
        )
        for system in SYSTEMS:
            found = sorted(
                workspace.sql(
                    system,
                    "; ".join(
                        f"select '{name}', symbol, tier from {name}" for name in tables
                    ),
                )
            )
            assert found == expected, (system, found, expected)


def test_checkpoints(workspace):
    """With `since=`, each row arrives once, and the database leaves out the old ones."""
    event = contract(
        "Event", "id int64 @required; seen timestamp(UTC) @required", "@key(id)"
    )
    pairs = list(zip(SYSTEMS, SYSTEMS[1:] + SYSTEMS[:1]))
    source = "{}, table=events, contract=Event, since=seen"
    scenarios = "".join(
        scenario(
            f"From {a}",
            source.format(a.upper()),
            sinks("copied", "contract=Event, mode=append", [b]),
        )
        for a, b in pairs
    )
    workspace.write_all(files(event, scenarios))

    for system, ty in zip(SYSTEMS, ["datetime", "text", "timestamptz"]):
        rows = "(1, '2026-01-01 10:00:00'), (2, '2026-01-09 10:00:00')"
        workspace.sql(
            system,
            f"create table events (id int primary key, seen {ty}); insert into events values {rows}",
        )
    workspace.run("run")

    for system in SYSTEMS:
        # As a text, it is before the last one.
        later = (
            "2026-01-09 11:00:00" if system == "mysql" else "2026-01-08 23:00:00-12:00"
        )
        workspace.sql(system, f"insert into events values (3, '{later}')")
    # The tables store the checkpoint, so another machine goes on from there.
    shutil.rmtree(workspace.root / ".runi")
    records = json.loads(
        workspace.finish(workspace.start("run", "--format", "json", "--quiet"))
    )
    workspace.expect("select id from copied order by id", ["1", "2", "3"])
    assert all(record["inputs"][0]["rows"] < 3 for record in records["runs"]), records

    for system in SYSTEMS:
        workspace.sql(system, "drop table copied")
    workspace.run("run")
    workspace.expect("select id from copied order by id", ["1", "2", "3"])

    for system in SYSTEMS:
        workspace.sql(system, "drop table copied; create table copied (id bigint)")
    workspace.run("run")
    workspace.expect("select id from copied order by id", ["1", "2", "3"])


def test_emptied_by_runi(workspace):
    """A table from which Runi itself has deleted the last row keeps its checkpoint."""
    contracts = contract(
        "Change", "id int64 @required; seen int64 @required; gone boolean"
    ) + contract("Row", "id int64 @required", "@key(id)")
    write = sinks("kept", 'contract=Row, mode=merge, delete="gone"', ["sqlite"])
    workspace.write_all(
        files(
            contracts,
            scenario(
                "Load", 'type=csv, path="in.csv", contract=Change, since=seen', write
            ),
        )
    )
    changes = "id,seen,gone\n"
    for row in ["1,1,false", "1,2,true", "2,3,false"]:
        changes += f"{row}\n"
        workspace.write("in.csv", changes)
        done = workspace.run("run")
        assert "was emptied" not in done
    workspace.expect("select id from kept", ["2"], ["sqlite"])


def test_deletes_and_restores(workspace):
    """Deleted rows of a keyed table stay deleted, but a restore makes it load everything again."""
    keyed = contract("Order", "id int64 @required; amount int64", "@key(id)")
    source = 'type=csv, path="in/*.csv", contract=Order, since=last'
    write = sinks("orders", "contract=Order, mode=merge")
    workspace.write_all(files(keyed, scenario("Load", source, write)))
    columns = "id, amount, _runi_load"

    def load(id):
        workspace.write(f"in/{id}.csv", f"id,amount\n{id},5\n")
        workspace.run("run")

    load(1)
    workspace.expect(f"create table saved as select {columns} from orders", [])
    load(2)
    workspace.expect("delete from orders where id = 2", [])
    load(3)
    workspace.expect("select id from orders order by id", ["1", "3"])

    workspace.expect(
        f"delete from orders; insert into orders ({columns}) select {columns} from saved",
        [],
    )
    load(4)
    workspace.expect("select id from orders order by id", ["1", "2", "3", "4"])


def test_foreign_keys(workspace):
    """No sink makes a foreign key delete the rows of another table. An overwrite keeps the keys that it writes again."""
    keyed = contract("Order", "id int64 @required; amount int64", "@key(id)")

    def load(mode, rows, systems=SYSTEMS):
        write = sinks("orders", f"contract=Order, mode={mode}", systems)
        workspace.write_all(files(keyed, scenario("Load", ORDERS, write)))
        workspace.write("in.csv", f"id,amount\n{rows}\n")

    for system in SYSTEMS:
        action = "" if system == "duckdb" else "on delete cascade"
        workspace.sql(
            system,
            "create table orders (id bigint primary key, amount bigint); insert into orders values (1, 1); "
            f"create table items (id bigint, foreign key (id) references orders (id) {action}); insert into items values (1)",
        )
    for system in ["mysql", "sqlite"]:
        load("overwrite", "2,5", [system])
        workspace.fails("rows of the table `items`", "run")

    for mode, amount in [("overwrite", "5"), ("merge", "6")]:
        load(mode, f"1,{amount}\n2,0")
        workspace.run("run")
        workspace.expect("select amount from orders join items using (id)", [amount])


def test_interrupts(workspace):
    """Ctrl-C stops the copy of a source that would take days."""
    workspace.write_all(
        files(
            ORDER,
            scenario(
                "Read",
                "MYSQL, table=slow, contract=Order",
                '  @sink(type=csv, path="out.csv")\n',
            ),
        )
    )
    workspace.sql(
        "mysql",
        "create view slow as select seq as id, sleep(0.001) as amount from seq_1_to_1000000000",
    )
    process = workspace.start("run")
    is_copying = "select 1 from information_schema.processlist where db = database() and info like 'select \"id\"%'"
    while process.poll() is None and not workspace.sql("mysql", is_copying):
        time.sleep(0.1)
    process.send_signal(signal.SIGINT)
    workspace.finish(process, 130)
    assert not workspace.leftovers(), workspace.leftovers()


def test_intervals(workspace):
    """A day that runs again replaces only its own rows, even if others are equal to them."""
    text = "  @interval(day)\n{}" + sinks("orders", "contract=Order, mode=append")
    source = 'type=csv, path="in/${start}.csv", contract=Order'
    days = {f"in/2026-01-0{day}.csv": "id,amount\n1,5\n" for day in (1, 2)}
    workspace.write_all(files(ORDER, scenario("Load", source, text.format("")), **days))
    workspace.run("run", "--start", "2026-01-01", "--end", "2026-01-02")

    workspace.write("in/2026-01-01.csv", "id,amount\n2,6\n")
    shutil.rmtree(workspace.root / ".runi")
    workspace.run("run", "--start", "2026-01-01", "--end", "2026-01-02")
    workspace.expect("select id from orders order by id", ["1", "2"])
    workspace.run("run", "--start", "2026-01-01", "--end", "2026-01-01", "--force")
    workspace.expect("select id from orders order by id", ["1", "2"])

    # A table with a new name gets no day twice, and loses none.
    workspace.expect("alter table orders rename to renamed", [])
    text = "  @interval(day)\n" + sinks("renamed", "contract=Order, mode=append")
    workspace.write_all(files(ORDER, scenario("Load", source, text)))
    workspace.write("in/2026-01-03.csv", "id,amount\n3,7\n")
    days = ["run", "--start", "2026-01-01", "--end", "2026-01-03"]
    workspace.fails("E0841", *days)
    workspace.run(*days, "--adopt")
    workspace.expect("select id from renamed order by id", ["1", "2", "3"])

    # Only a table without rows can get a column that each row needs.
    workspace.write("in/2026-01-03.csv", "id,amount,shop\n3,7,9\n")
    wider = contract("Order", "id int64 @required; amount int64; shop int64 @required")
    workspace.write_all(files(wider, scenario("Load", source, text)))
    day = ["run", "--start", "2026-01-03", "--end", "2026-01-03", "--force"]
    workspace.fails("`shop` must not be null", *day)
    workspace.expect("delete from renamed", [])
    workspace.run(*day)
    workspace.expect("select shop from renamed", ["9"])


def test_swapped_tables(workspace):
    """No load takes the rows of another one for its own, whichever names their tables have had."""
    source = 'type=csv, path="in/${start}.csv", contract=Order'
    workspace.write_all(
        {f"in/2026-01-0{day}.csv": f"id,amount\n{day},5\n" for day in (1, 2, 3)}
    )

    def load(table, day):
        write = "  @interval(day)\n" + sinks(table, "contract=Order, mode=append")
        workspace.write_all(files(ORDER, scenario("Load", source, write)))
        return ("run", "--start", f"2026-01-0{day}", "--end", f"2026-01-0{day}")

    workspace.run(*load("orders", 1))
    workspace.expect("alter table orders rename to kept", [])
    workspace.run(*load("orders", 2))
    workspace.fails("E0841", *load("kept", 2))
    workspace.run(*load("kept", 2), "--adopt")
    for day in (3, 1):
        workspace.run(*load("kept", day))
    workspace.expect("select id from kept order by id", ["1", "2", "3"])
    workspace.expect("drop table orders; alter table kept rename to orders", [])
    workspace.run(*load("orders", 2))
    workspace.expect("select id from orders order by id", ["1", "2", "3"])


# Stands for `duckdb`. At the first commit, it runs `MEANWHILE`, and kills Runi.
# Databases commit in the order of their paths, so `shop.duckdb` is the first.
KILLER = """#!{python}
import os, subprocess, sys
program = subprocess.Popen([{duckdb!r}, *sys.argv[1:]], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
for line in sys.stdin:
    is_commit = line.startswith("commit")
    if not is_commit or os.environ["COMMITS"] == "yes":
        print(line, end="", file=program.stdin, flush=True)
    if is_commit:
        program.communicate()
        subprocess.run(os.environ["MEANWHILE"], shell=True)
        os.kill(os.getppid(), 9)
        break
    while line.startswith(".print") and (answer := program.stdout.readline()):
        print(answer, end="", flush=True)
        line = "" if answer.strip() == line.split()[1] else line
program.stdin.close()
program.wait()
"""


def test_recovery_after_a_kill(workspace, runi, tmp_path):
    """After a kill between the decision and the commits, the next run adds the rows once, unless the table refuses them by then."""
    write = sinks("orders", "contract=Order, mode=append")
    workspace.write_all(files(ORDER, scenario("Load", ORDERS, write)))
    workspace.write(
        "bin/duckdb",
        KILLER.format(python=sys.executable, duckdb=shutil.which("duckdb")),
    )
    (tmp_path / "bin/duckdb").chmod(0o755)

    def kill(row, commits, meanwhile="true"):
        workspace.write("in.csv", f"id,amount\n{row}\n")
        workspace.run(
            "run",
            exit=-9,
            PATH=f"{tmp_path}/bin:{os.environ['PATH']}",
            COMMITS=commits,
            MEANWHILE=meanwhile,
        )

    # Another workspace tries to write to one of the tables while the first one has locked it.
    rival = files(
        ORDER,
        scenario("Load", ORDERS, sinks("orders", "contract=Order", ["mysql"])),
        **{"in.csv": "id,amount\n9,9\n"},
    )
    for name, text in (rival | {"Runi.toml": workspace.read("Runi.toml")}).items():
        workspace.write(f".rival/{name}", text)
    kill("1,5", "no", f"cd {tmp_path}/.rival && {runi} run > output 2>&1")
    assert "E0809" in workspace.read(".rival/output"), workspace.read(".rival/output")
    workspace.expect("select count(*) from orders", ["0"], ["mysql"])
    workspace.run("run")
    workspace.expect("select id from orders", ["1"])
    kill("2,6", "yes")
    workspace.expect("select id from orders order by id", ["1", "2"], ["duckdb"])
    workspace.expect("select id from orders", ["1"], ["mysql", "sqlite"])
    workspace.run("run")
    workspace.expect("select id from orders order by id", ["1", "2"])
    # The rows are still known as those of their run.
    workspace.write(
        "features/all.dsl", "Feature: All\n" + scenario("Load", ORDERS, MORE + write)
    )
    workspace.run("run")
    workspace.expect("select id, amount from orders order by id", ["1|5", "2|7"])
    kill("2,8", "no")
    workspace.sql("sqlite", "create unique index once on orders (id)")
    workspace.fails("the same key", "run", exit=5)
    workspace.expect(
        "select amount from orders order by amount",
        ["5", "7", "9"],
        ["mysql", "duckdb"],
    )
    workspace.expect(
        "select amount from orders order by amount", ["5", "7"], ["sqlite"]
    )
    workspace.sql("sqlite", "drop index once")
    workspace.run("run")
    workspace.expect("select amount from orders order by amount", ["5", "7", "9"])
    assert not workspace.leftovers(), workspace.leftovers()


def test_rejected_loads(workspace, tmp_path):
    """A table that would change a value or lose a row gets nothing, and neither does any other output. No message has a value."""
    rounds, twice = "would round or shorten", "the same key"
    cases = [
        ("mysql", "decimal(10, 2)", "decimal(10, 1)", "7777.25", rounds),
        ("mysql", "string", "char(9)", '"7777 "', rounds),
        ("mysql", "string", "varchar(3)", "7777", "does not fit"),
        ("mysql", "int64", "double", "77770000000000001", rounds),
        ("mysql", "timestamp", "datetime", "7777-01-01T00:00:00.5", rounds),
        (
            "mysql",
            "timestamp(Europe/Paris)",
            "datetime(6)",
            "7777-01-01T00:00:00Z",
            "has no time zone",
        ),
        (
            "mysql",
            "string",
            "varchar(9) collate utf8mb4_general_ci primary key",
            "a7777\nA7777",
            twice,
        ),
        ("mysql", "int64", "bigint) engine = MyISAM #", "7777", "without transactions"),
        ("sqlite", "decimal(20, 2)", "numeric", "777700000000000001.25", rounds),
        ("sqlite", "string", "integer", "07777", rounds),
        ("sqlite", "int64", "int unique on conflict replace", "7777\n7777", twice),
        ("duckdb", "decimal(10, 2)", "integer", "7777.25", rounds),
        ("duckdb", "string", "integer", "x7777", "does not fit"),
        ("duckdb", "int64", "bigint primary key", "7777\n7777", twice),
    ]
    for at, (system, own, theirs, cells, why) in enumerate(cases):
        write = sinks(f"good{at}", "contract=Cell", [system]) + sinks(
            f"bad{at}", "contract=Cell", [system]
        )
        write += '  @sink(type=csv, path="out.csv", contract=Cell)\n'
        workspace.write_all(
            files(
                contract("Cell", f"cell {own}"),
                scenario("Load", 'type=csv, path="in.csv", contract=Cell', write),
            )
        )
        workspace.write("in.csv", f"cell\n{cells}\n")
        workspace.sql(
            system,
            f"create table good{at} (old int); insert into good{at} values (1); create table bad{at} (cell {theirs})\n",
        )
        output = workspace.fails(why, "run")
        assert "7777" not in output and not (tmp_path / "out.csv").exists(), output
        workspace.expect(
            f"select old from good{at}; select * from bad{at}", ["1"], [system]
        )
    assert not workspace.leftovers(), workspace.leftovers()


def test_invalid_cells(workspace):
    """Cells that only their database takes for valid are quarantined."""
    fields = (
        "id uint64 @required; day date; flag boolean; amount decimal(6, 2); name string"
    )
    workspace.write_all(files(contract("Row", fields), readers("cells", "Row")))

    good = f"({2**63 - 1}, '2026-01-05', 1, 1234.56, 'Ann')"
    tables = {
        "mysql": (
            "bigint unsigned",
            "date",
            "tinyint(1)",
            "float",
            "blob",
            "'0000-00-00'",
            "x'ff'",
        ),
        "sqlite": ("integer", "date", "boolean", "real", "text", "20260105.5", "x'ff'"),
        "duckdb": (
            "hugeint",
            "date",
            "tinyint",
            "double",
            "blob",
            "'infinity'",
            "'\\xFF'",
        ),
    }
    for system, (*types, day, name) in tables.items():
        columns = ", ".join(
            f"{column} {ty}"
            for column, ty in zip(["id", "day", "flag", "amount", "name"], types)
        )
        bad = f"(1, {day}, 1, 1, ''), (2, null, 2, 1, ''), (3, null, 1, 0.125, ''), (4, null, 1, 1, {name})"
        workspace.sql(
            system,
            f"create table cells ({columns}); insert into cells values {good}, {bad}",
        )
        workspace.sql(
            system,
            "alter table cells add column unread text; alter table cells add column neither text",
        )
    workspace.sql("mysql", f"update cells set id = {2**64 - 1} where id > 9")

    workspace.run("run")
    for system in SYSTEMS:
        row = {
            "id": 2**64 - 1 if system == "mysql" else 2**63 - 1,
            "day": "2026-01-05",
            "flag": True,
            "amount": "1234.56",
            "name": "Ann",
        }
        assert (
            lines(workspace, system) == [row]
            and len(lines(workspace, f"bad-{system}")) == 4
        ), (system, lines(workspace, system))


def test_erasure(workspace, tmp_path):
    """Only the person's rows are deleted, and the others of their load can still be replaced."""
    person = contract(
        "Person",
        "id string @required @pii(name) @access(support); amount int64",
        "@key(id)",
        "@classification(restricted)",
    )
    write = sinks("people", "contract=Person, mode=append")
    source = 'type=csv, path="in.csv", contract=Person'
    workspace.write_all(
        files(
            person,
            scenario("Load", source, write),
            **{"in.csv": "id,amount\nAnnabel,1\nANNABEL,2\nBob,3\n"},
        )
    )
    workspace.sql(
        "mysql",
        "create table people (id varchar(9) collate utf8mb4_general_ci, amount bigint)",
    )
    workspace.run("run")

    workspace.run("privacy", "erase", "Person.id=Annabel", exit=None)
    workspace.expect("select count(*) from people", ["3"])

    workspace.run("privacy", "erase", "Person.id=Annabel", "--yes", exit=None)
    workspace.expect("select id from people order by amount", ["ANNABEL", "Bob"])
    assert b"Annabel" not in (tmp_path / "shop.sqlite").read_bytes()

    workspace.run("run", "--force")
    workspace.expect("select count(*) from people where amount > 1", ["2"])


@pytest.mark.parametrize("system", SYSTEMS)
def test_erasure_reports_the_table_of_a_removed_sink(workspace, system):
    person = contract(
        "Person",
        "id string @required @pii(name) @access(support)",
        "@key(id)",
        "@classification(restricted)",
    )
    erase = ["privacy", "erase", "Person.id=Annabel", "--yes"]

    def declare(rows, *tables):
        write = "".join(sinks(it, "contract=Person", [system]) for it in tables)
        load = scenario("Load", 'type=csv, path="in.csv", contract=Person', write)
        workspace.write_all(files(person, load, **{"in.csv": rows}))

    declare("id\nAnnabel\nBob\n", "kept", "removed")
    workspace.run("run")
    declare("id\nBob\n", "kept")
    workspace.fails("no sink names", *erase)

    # A source searches the table.
    load = workspace.read("features/all.dsl")
    read = scenario("Read", f"{system.upper()}, table=removed, contract=Person", "")
    workspace.write("features/all.dsl", load + read)
    workspace.fails("Runi does not change sources", *erase)
    workspace.write("features/all.dsl", load)

    workspace.sql(system, "drop table removed")
    assert "an earlier run" not in workspace.run(*erase)


def test_untrusted_files(workspace, tmp_path):
    """The code in a database file does not run, and reaches no other file."""
    workspace.write_all(
        files(
            ORDER,
            readers("orders", "Order"),
            **{"in.csv": "id,amount\n1,5\n", ".duckdbrc": ".shell touch ran\n"},
        )
    )

    workspace.sql("sqlite", "create view orders as select 1 as id, 2 as amount")
    workspace.sql(
        "duckdb", f"create view orders as select * from read_csv('{tmp_path}/in.csv')"
    )
    for system, error in (("sqlite", "does not run the code"), ("duckdb", "disabled")):
        workspace.fails(error, "run", f"read-{system}", exit=4, HOME=str(tmp_path))

    workspace.sql(
        "duckdb",
        f"drop view orders; create macro secret() as (select max(id) from read_csv('{tmp_path}/in.csv')); "
        "create table orders (id bigint, amount bigint); create view runi_datasets as select secret() as document",
    )
    workspace.sql(
        "sqlite",
        "drop view orders; create table orders (id, amount); create trigger t after insert on orders begin select 1;end",
    )
    workspace.write(
        "features/all.dsl",
        "Feature: All\n"
        + "".join(
            scenario(it, ORDERS, sinks("orders", "contract=Order", [it]))
            for it in SYSTEMS
        ),
    )
    workspace.fails("has a trigger", "run", "sqlite")
    workspace.fails("disabled", "run", "duckdb", exit=4)

    workspace.sql("duckdb", 'create table "x\n.shell touch ran\n" (id int)')
    workspace.fails("control character", "contract", "gen", "shop.duckdb", exit=4)
    assert not list(tmp_path.glob("**/ran"))

    # As a text, the file would show its rows without their labels.
    as_text = scenario(
        "Text",
        'type=csv, path="shop.duckdb", header=false, contract=Order',
        '  @sink(type=csv, path="out.csv")\n',
    )
    workspace.write("features/all.dsl", "Feature: All\n" + as_text)
    workspace.fails("is a DuckDB database", "run")


def test_generated_contracts(workspace, runi, tmp_path):
    """`init --from`, `contract gen` and `contract validate` work on each system."""
    for system, location in zip(
        SYSTEMS, [workspace.url, tmp_path / "shop.sqlite", tmp_path / "shop.duckdb"]
    ):
        columns = "id int primary key, paid boolean not null, amount decimal(8, 2), mail varchar(40) unique, day date"
        workspace.sql(
            system,
            f"create table orders ({columns}); insert into orders values (1, true, 2.5, 'a', '2026-01-05')",
        )
        new = Workspace(
            runi, tmp_path / f".{system}", {"README": ""}, {"MYSQL_PWD": "secret"}
        )
        new.run("init", "--from", str(location))
        written = " ".join(new.read("contracts/orders.contract").split())
        assert all(
            part in written
            for part in [
                "@key(id)",
                "paid boolean @required",
                "amount decimal(8, 2)",
                "@unique",
                "day date",
            ]
        ), written
        new.run("run")
        assert workspace.client(
            ["duckdb", "-list", "-noheader"], f"from '.{system}/out/orders.parquet'"
        ) == ["1|true|2.50|a|2026-01-05"]
        source, data = (
            (["--connection", workspace.name], "orders")
            if system == "mysql"
            else ([str(location)], f"{location}/orders")
        )
        new.run(
            "contract",
            "validate",
            "Orders",
            "--data",
            data,
            *(source if system == "mysql" else []),
        )
        odd = {"mysql": "decimal(5, 2) zerofill", "sqlite": "text", "duckdb": "bit"}
        workspace.sql(system, f"alter table orders add column note {odd[system]}")
        assert "note" in new.run("contract", "gen", *source, "--check", exit=3)


def test_authentication_and_tls(workspace, mariadb):
    """The certificate of the server is checked, and the password is not shown."""
    workspace.write_all(
        files(
            ORDER,
            scenario("Load", ORDERS, sinks("orders", "contract=Order", ["mysql"])),
            **{"in.csv": "id,amount\n1,5\n"},
        )
    )
    assert "hunter2" not in workspace.fails(
        "check the user and the password", "run", exit=4, SHOP_PASSWORD="hunter2"
    )

    plain = workspace.read("Runi.toml")
    workspace.write(
        "Runi.toml", plain.replace(workspace.url, f"{workspace.url}?sslmode=require")
    )
    workspace.fails("sslrootcert", "run", exit=4)

    workspace.write(
        "Runi.toml",
        plain.replace(
            workspace.url, f"{workspace.url}?sslrootcert={mariadb.certificate}"
        ).replace("localhost", "127.0.0.1"),
    )
    workspace.fails("certificate", "run", exit=4)

    workspace.write(
        "Runi.toml",
        plain.replace(
            workspace.url, f"{workspace.url}?sslrootcert={mariadb.certificate}"
        ),
    )
    workspace.run("run")
    workspace.expect("select * from orders", ["1|5"], ["mysql"])


def define_keyed(workspace, key_type, systems):
    workspace.write_all(
        files(
            contract("Item", f"id {key_type} @required; v string", "@key(id)"),
            scenario(
                "Load",
                'type=csv, path="in.csv", contract=Item',
                sinks("items", "contract=Item, mode=merge", systems),
            ),
        )
    )


@pytest.mark.parametrize(
    ("old", "new", "value"),
    [
        ("decimal(18, 2)", "decimal(20, 4)", "7.5"),
        ("timestamp", "timestamp(UTC)", "2026-01-01T10:00:00"),
    ],
)
def test_a_retyped_key_does_not_duplicate_rows(workspace, old, new, value):
    define_keyed(workspace, old, ["sqlite"])
    workspace.write("in.csv", f"id,v\n{value},old\n")
    workspace.run("run")

    define_keyed(workspace, new, ["sqlite"])
    workspace.write("in.csv", f"id,v\n{value},new\n")
    workspace.fails("E0840", "run")
    workspace.expect("select v from items", ["old"], ["sqlite"])


@pytest.mark.parametrize("system", SYSTEMS)
def test_a_full_refresh_names_the_statement_for_a_new_type(workspace, system):
    define_keyed(workspace, "int64", [system])
    workspace.write("in.csv", "id,v\n7,old\n")
    workspace.run("run")

    define_keyed(workspace, "string", [system])
    workspace.write("in.csv", "id,v\nA7,new\n")
    refresh = ["run", "--full-refresh", "--yes"]
    output = workspace.fails("`alter table ", *refresh)

    statement = output[output.index("`alter table ") :].split("`")[1]
    workspace.sql(system, statement)
    workspace.run(*refresh)
    workspace.expect("select id from items", ["A7"], [system])
