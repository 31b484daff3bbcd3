"""Snowflake sources and sinks against the fakesnow emulator, not Snowflake itself.

Runi uses the ADBC driver, and the tests read the tables with the Python connector.
`SnowflakeProxy` completes the protocol.
"""

import json
import os
import shutil
import signal
import subprocess
import threading
import uuid
from datetime import UTC, datetime
from decimal import Decimal

import pytest
import snowflake.connector
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
)

from support.conformance import assert_conforms
from support.databases import contract, scenario
from support.snowflake_proxy import (
    KEY,
    TURN,
    SnowflakeProxy,
    failure,
)
from support.workspace import (
    COMMAND_TIMEOUT_SECONDS,
    Workspace,
    manifest,
)

TABLE = "type=snowflake, connection=shop, table="
ORDER = contract("Order", "id int64 @required; amount int64", "@key(id)")
ORDERS = 'type=csv, path="in.csv", contract=Order'
OUT = '  @sink(type=json, path="out.jsonl")\n'


pytestmark = pytest.mark.usefixtures("adbc_drivers")


@pytest.fixture(autouse=True)
def no_system_proxy(monkeypatch):
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


class Warehouse(Workspace):
    """A workspace with an empty database."""

    def __init__(self, runi, fakesnow, root, contracts, scenarios, is_hostile=False):
        self.proxy, self.name = (
            SnowflakeProxy(fakesnow, is_hostile),
            f"shop_{uuid.uuid4().hex}",
        )
        self.url = f"snowflake://ann@acme-main/{self.name}?warehouse=small&role=loader"
        key = KEY.private_bytes(
            Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()
        ).decode()
        settings = {
            "SHOP_PASSWORD": key,
            "TZ": "Asia/Tokyo",
        } | self.proxy.environment(root)
        files = {
            "contracts/all.contract": contracts,
            "features/all.dsl": "Feature: All\n" + scenarios,
        }
        super().__init__(
            runi, root, files | {"Runi.toml": manifest("warehouse", self.url)}, settings
        )
        location = {
            "host": "127.0.0.1",
            "port": fakesnow,
            "protocol": "http",
            "database": self.name,
            "schema": "public",
        }
        with TURN:
            quiet = {
                "session_parameters": {"CLIENT_OUT_OF_BAND_TELEMETRY_ENABLED": False},
                "platform_detection_timeout_seconds": 0,
            }
            self.driver = snowflake.connector.connect(
                user="ann", password="secret", account="acme", **location, **quiet
            )

    def sql(self, *statements):
        """The rows of the last statement."""
        with TURN:
            return [
                self.driver.cursor().execute(statement).fetchall()
                for statement in statements
            ][-1]

    def expect(self, query, rows):
        assert (found := self.sql(query)) == rows, f"{query}: {found}, expected {rows}"

    def finish(self, process, exit=0):
        try:
            return super().finish(process, exit)
        finally:
            assert not self.proxy.problems, self.proxy.problems

    def fails(self, part, *args, exit, **settings):
        assert part in (output := self.run(*args, exit=exit, **settings)), output
        return output

    def lines(self, name="out.jsonl"):
        return [
            json.loads(line, parse_float=str) for line in self.read(name).splitlines()
        ]


def test_conformance(runi, fakesnow, tmp_path):
    warehouse = Warehouse(runi, fakesnow, tmp_path, "", "")

    assert_conforms(
        "snowflake",
        RUNI_TEST_DATABASE_URL=warehouse.url,
        RUNI_TEST_PASSWORD=warehouse.env["SHOP_PASSWORD"],
        **warehouse.proxy.environment(tmp_path),
    )
    assert not warehouse.proxy.problems


def test_every_type(runi, fakesnow, tmp_path):
    """Each type comes back as it was, although tokens expire, answers are lost or late, and results come in chunks."""
    fields = (
        "id int64 @required; flag boolean; big uint64; ratio float64; wide decimal(38, 10); fullName string; raw binary; day date; at time; "
        "order timestamp; paris timestamp(Europe/Paris); tags list<string>; place struct<city: string, zip: int64>"
    )
    full = {
        "id": -(2**63),
        "flag": True,
        "big": 2**64 - 1,
        "ratio": 0.1 + 0.2,
        "wide": "-1234567890123456789012345678.0123456789",
        "fullName": 'Ann\'s "😀" \\n\n;\n ',
        "raw": "00ff10",
        "day": "9999-12-31",
        "at": "23:59:59.999999",
        "order": "1969-12-31T23:59:59.000001",
        "paris": "2040-10-28T02:30:00+01:00",
        "tags": ["a", 'b"c', None],
        "place": {"city": "Bonn", "zip": 53111},
    }
    rows = [
        full,
        {
            "id": 0,
            "flag": False,
            "fullName": "",
            "raw": "",
            "tags": [],
            "ratio": 1e-300,
        },
        *({"id": at} for at in range(1, 30)),
    ]

    write = f'  @sink({TABLE}"Sales.Every", contract=Every)\n  @sink(type=json, path="expected.jsonl", contract=Every)\n'
    scenarios = scenario(
        "Up", 'type=json, path="in.jsonl", contract=Every', write
    ) + scenario("Down", f'{TABLE}"sales.every", contract=Every', OUT)
    workspace = Warehouse(
        runi, fakesnow, tmp_path, contract("Every", fields), scenarios, is_hostile=True
    )
    workspace.write("in.jsonl", "".join(json.dumps(row) + "\n" for row in rows))

    workspace.run("run")
    assert len(workspace.lines()) == len(rows) and workspace.lines() == workspace.lines(
        "expected.jsonl"
    ), workspace.lines()[:3]

    expected = (
        full["id"],
        full["big"],
        full["ratio"],
        Decimal(full["wide"]),
        full["fullName"],
        b"\0\xff\x10",
        datetime(2040, 10, 28, 1, 30, tzinfo=UTC),
        "Bonn",
    )
    workspace.expect(
        "select id, big, ratio, wide, fullname, raw, paris, place:city::varchar from sales.every where flag",
        [expected],
    )
    assert workspace.proxy.seen >= {"renewal", "lost answer", "poll", "chunk"}, (
        workspace.proxy.seen
    )
    assert not workspace.proxy.sessions, "a session was left open"


def test_merges(runi, fakesnow, tmp_path):
    """A table of somebody else keeps its spelling, its other columns and its newer rows, and refuses what it would round."""
    fields = "order_id int64 @required; seen int64 @required; price decimal(8, 2); extra string"
    contracts = contract("Change", f"{fields}; gone boolean") + contract(
        "Order", fields, "@key(order_id, duplicates=keep_last, order=seen)"
    )
    write = f'  @sink({TABLE}orders, contract=Order, mode=merge, delete="gone")\n'
    workspace = Warehouse(
        runi,
        fakesnow,
        tmp_path,
        contracts,
        scenario("Load", 'type=csv, path="in.csv", contract=Change', write),
    )
    create = 'create table orders (order_id int primary key, "Seen" int, price number(8, 1), extra variant, note varchar)'
    workspace.sql(
        create,
        "insert into orders select id, 5, 0, null, 'kept' from (select 1 as id union all select 2 union all select 3)",
    )

    header = "order_id,seen,price,extra,gone\n"
    workspace.write("in.csv", f"{header}1,6,7777.25,,false\n")
    assert "7777" not in workspace.fails(
        "column `PRICE`: the table would round", "run", exit=1
    )

    workspace.write(
        "in.csv",
        f'{header}1,6,1.5,"{{""a"": 7}}",false\n2,4,1.5,,\n3,6,,,true\n4,1,,,false\n',
    )
    workspace.run("run")
    rows = [
        (1, 6, Decimal("1.5"), 7, "kept"),
        (2, 5, 0, None, "kept"),
        (4, 1, None, None, None),
    ]
    workspace.expect(
        'select order_id, "Seen", price, extra:a::int, note from orders order by 1',
        rows,
    )


def test_schemas(runi, fakesnow, tmp_path):
    """One commit changes tables in several schemas. Snowflake would refuse to insert a `timestamp_tz` into a `timestamp_ntz`."""
    write = "".join(
        f'  @sink({TABLE}"{schema}.visits", name={schema}_visits, contract=Visit)\n'
        for schema in ["public", "early", "late"]
    )
    workspace = Warehouse(
        runi,
        fakesnow,
        tmp_path,
        contract("Visit", "seen timestamp(UTC)"),
        scenario("Load", 'type=csv, path="in.csv", contract=Visit', write),
    )
    workspace.sql("create table visits (seen timestamp_ntz)")
    workspace.write("in.csv", "seen\n2026-01-05T10:00:00.000001+01:00\n")
    workspace.run("run")
    workspace.expect(
        "select seen from public.visits", [(datetime(2026, 1, 5, 9, 0, 0, 1),)]
    )
    workspace.expect("select count(*) from early.visits, late.visits", [(1,)])
    assert (
        sum("as timestamp_ntz(6))" in sql for sql in workspace.proxy.statements) == 1
    ), workspace.proxy.statements


def test_recovery_after_a_kill(runi, fakesnow, tmp_path):
    """A killed run leaves no transaction, and the next one completes it. Of two machines, only one adds the rows."""
    write = f"  @sink({TABLE}orders, contract=Order, mode=append)\n"
    workspace = Warehouse(
        runi,
        fakesnow,
        tmp_path / "one",
        ORDER,
        scenario("Load", f"{ORDERS}, since=id", write),
    )
    workspace.write("in.csv", "id,amount\n1,5\n")

    def at_commit(action):
        def before(sql):
            if sql.startswith("begin"):
                workspace.proxy.before = lambda sql: None
                return action()

        workspace.proxy.before = before

    at_commit(lambda: workspace.process.kill() or failure("000604", "canceled"))
    workspace.run("run", exit=-9)
    workspace.expect("select count(*) from orders", [(0,)])
    workspace.run("run")
    workspace.expect("select id from orders", [(1,)])
    workspace.write("in.csv", "id,amount\n1,5\n2,6\n")
    shutil.copytree(workspace.root, tmp_path / "other", ignore=lambda *_: [".runi"])
    other = Workspace(runi, tmp_path / "other", {}, workspace.env)
    at_commit(lambda: other.run("run") and None)
    workspace.fails("another writer changed it", "run", exit=5)
    workspace.expect("select id from orders order by 1", [(1,), (2,)])


def test_erasure_in_an_emulator(runi, fakesnow, tmp_path):
    """Runi works with fakesnow alone. Only the person's rows are deleted, and a name cannot end a text in a statement."""
    person = contract(
        "Person",
        "userId string @required @pii(name) @access(support); amount int64",
        "@key(userId)",
        "@classification(restricted)",
    )
    write = f'  @sink({TABLE}"people\\\\", contract=Person, mode=append)\n'
    workspace = Warehouse(
        runi,
        fakesnow,
        tmp_path,
        person,
        scenario("Load", 'type=csv, path="in.csv", contract=Person', write),
    )
    workspace.write(
        "Runi.toml",
        manifest("warehouse", f"snowflake://ann@localhost:{fakesnow}/{workspace.name}"),
    )
    workspace.write("in.csv", "userId,amount\nAnnabel,1\nANNABEL,2\n")

    with TURN:
        workspace.run("run")
        workspace.run("privacy", "erase", "Person.userId=Annabel", "--yes", exit=None)

    workspace.expect('select userid from "PEOPLE\\"', [("ANNABEL",)])
    workspace.expect(
        "select target, has_rows from runi_datasets", [("public.people\\", 1)]
    )


def test_generated_contracts(runi, fakesnow, tmp_path):
    """`init --from`, `contract gen` and `contract validate` work. A key is not trusted, because the server does not enforce it."""
    workspace = Warehouse(runi, fakesnow, tmp_path / "one", "", "")
    create = "create table orders (order_id int primary key, paid boolean not null, amount number(8, 2), mail varchar(40), extra variant)"
    workspace.sql(
        create,
        """insert into orders select 1, true, 2.5, 'a', parse_json('{"a":[1]}')""",
    )

    new = Warehouse.__new__(Warehouse)
    Workspace.__init__(
        new,
        runi,
        tmp_path / "new",
        {"README": ""},
        workspace.env | {"SNOWFLAKE_PASSWORD": "secret"},
    )
    new.proxy = workspace.proxy
    new.run("init", "--from", workspace.url)
    written = " ".join(new.read("contracts/orders.contract").split())
    assert all(
        part in written
        for part in ["@key(order_id)", "paid boolean @required", "amount decimal(8, 2)"]
    ), written

    new.write(
        "contracts/orders.contract",
        new.read("contracts/orders.contract").replace("decimal(38, 0)", "int64"),
    )
    new.write(
        "features/orders.dsl", new.read("features/orders.dsl").split("  @sink")[0] + OUT
    )
    new.run("run")
    assert new.lines() == [
        {
            "order_id": 1,
            "paid": True,
            "amount": "2.50",
            "mail": "a",
            "extra": {"a": [1]},
        }
    ], new.lines()
    new.run(
        "contract",
        "validate",
        "Orders",
        "--connection",
        workspace.name,
        "--data",
        "ORDERS",
    )

    workspace.sql("alter table orders add column note varchar")
    assert "note" in new.run(
        "contract", "gen", "--connection", workspace.name, "orders", "--check", exit=3
    )


def test_filter_pushdown(runi, fakesnow, tmp_path):
    """The server leaves out rows, unless they may be duplicates of others. It does not enforce keys."""
    keep = "  @step(name=Large)\n    @do  keep where amount > 5\n"
    scenarios = scenario(
        "Keyed", f"{TABLE}orders, contract=Order", keep + OUT
    ) + scenario(
        "Plain", f"{TABLE}orders, contract=Plain", keep + OUT.replace("out", "plain")
    )
    workspace = Warehouse(
        runi,
        fakesnow,
        tmp_path,
        ORDER + contract("Plain", "id int64; amount int64"),
        scenarios,
    )
    workspace.sql(
        'create table orders ("id" int primary key, amount int)',
        "insert into orders values (1, 5), (2, 6)",
    )

    workspace.run("run")
    assert (
        workspace.lines() == workspace.lines("plain.jsonl") == [{"id": 2, "amount": 6}]
    )
    assert {
        sql.split('"ORDERS"')[1]
        for sql in workspace.proxy.statements
        if sql.startswith('select "')
    } == {"", ' where "AMOUNT" > 5'}


def test_logins_and_failures(runi, fakesnow, tmp_path):
    """Each kind of secret logs in, no error shows one or a value, and Ctrl-C stops a statement on the server."""
    workspace = Warehouse(
        runi,
        fakesnow,
        tmp_path,
        ORDER,
        scenario("Read", f"{TABLE}orders, contract=Order", OUT),
    )
    workspace.sql("create table orders (id int, amount int)")
    use = lambda url: workspace.write("Runi.toml", manifest("warehouse", url))

    assert "hunter2" not in workspace.fails(
        "Incorrect username or password", "run", exit=4, SHOP_PASSWORD="hunter2"
    )
    for name in ["programmatic_access_token", "oauth"]:
        use(f"{workspace.url}&authenticator={name}")
        workspace.run("run", SHOP_PASSWORD="secret")
        assert [
            workspace.proxy.logins[-1][it]
            for it in ["AUTHENTICATOR", "ACCOUNT_NAME", "warehouse", "roleName"]
        ] == [name.upper(), "acme-main", "small", "loader"]

    use(workspace.url)
    workspace.proxy.rewrite = lambda sql: sql.replace(
        "current_database()", "null::varchar"
    )
    workspace.fails(f"the database `{workspace.name}` does not exist", "run", exit=4)
    workspace.proxy.rewrite = lambda sql: sql

    error = failure("100038", "Numeric value '7777' is not recognized", "22018")
    workspace.proxy.before = lambda sql: sql.startswith('select "') and error
    assert "7777" not in workspace.fails("100038", "run", exit=4)

    started = threading.Event()
    workspace.proxy.before = lambda sql: (
        sql.startswith('select "') and (started.set() or "never")
    )
    process = workspace.start("run")
    assert started.wait(COMMAND_TIMEOUT_SECONDS)
    process.send_signal(signal.SIGINT)
    workspace.finish(process, exit=130)
    assert workspace.proxy.aborted.is_set()


def test_a_slice_reads_and_writes(runi, fakesnow, tmp_path):
    copy = scenario(
        "Copy",
        f"{TABLE}orders, contract=Order",
        f"  @sink({TABLE}copies, contract=Order)\n",
    )
    workspace = Warehouse(runi, fakesnow, tmp_path, ORDER, f"\n@herd(shop){copy}")
    workspace.sql(
        "create table orders (id int, amount int)", "insert into orders values (1, 5)"
    )
    # A slice does not use the proxy of its agent.
    server = f"127.0.0.1:{fakesnow}"
    workspace.write(
        "Runi.toml", manifest("warehouse", f"snowflake://ann@{server}/{workspace.name}")
    )
    workspace.write(
        "herds/shop.herd", f'name = "shop"\n[isolation]\nnetwork = ["{server}"]\n'
    )
    del workspace.env["HTTPS_PROXY"]

    with TURN, workspace.cluster():
        secret = [runi, "cluster", "secret", "set", "shop/password"]
        subprocess.run(secret, cwd=tmp_path, input=b"secret", check=True)
        workspace.run("apply", "--wait")

    workspace.expect("select id, amount from copies", [(1, 5)])
