"""Writes to fakesnow, and reads from it again. Called by `.ci/snowflake`. It does not test Snowflake itself.

Snowflake's own driver says what the tables have. `warehouse_front.py` adds the parts of the protocol that fakesnow lacks.
"""

import argparse
import base64
import json
import os
import shutil
import signal
import threading
import uuid
from datetime import UTC, datetime, time
from decimal import Decimal

import pyarrow as pa
import snowflake.connector
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from snowflake.connector.arrow_context import ArrowConverterContext
from snowflake.connector.nanoarrow_arrow_iterator import PyArrowRowIterator
from sql_systems import contract, scenario
from warehouse_front import AUTHORITY, KEY, TURN, Front, failure, stream
from workspace import PATIENCE, Workspace, manifest, run_together

for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
    del os.environ[name]

TABLE = "type=snowflake, connection=shop, table="
ORDER = contract("Order", "id int64 @required; amount int64", "@key(id)")
ORDERS = 'type=csv, path="in.csv", contract=Order'
OUT = '  @sink(type=json, path="out.jsonl")\n'


class Warehouse(Workspace):
    """A workspace with an empty database."""

    def __init__(self, args, root, contracts, scenarios, cloud="S3", is_hostile=False):
        self.front, self.name = Front(args.port, cloud, is_hostile), f"shop_{uuid.uuid4().hex}"
        self.url = f"snowflake://ann@acme-main/{self.name}?warehouse=small&role=loader&sslrootcert={root}/ca.pem"
        key = KEY.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption()).decode()
        settings = {"SHOP_PASSWORD": key, "TZ": "Asia/Tokyo", "HTTPS_PROXY": f"http://127.0.0.1:{self.front.server_port}"}
        files = {"contracts/all.contract": contracts, "features/all.dsl": "Feature: All\n" + scenarios, "ca.pem": AUTHORITY.cert_pem.bytes().decode()}
        super().__init__(args.runi, root, files | {"Runi.toml": manifest("warehouse", self.url)}, settings)
        place = {"host": "127.0.0.1", "port": args.port, "protocol": "http", "database": self.name, "schema": "public"}
        with TURN:
            quiet = {"session_parameters": {"CLIENT_OUT_OF_BAND_TELEMETRY_ENABLED": False}, "platform_detection_timeout_seconds": 0}
            self.driver = snowflake.connector.connect(user="ann", password="secret", account="acme", **place, **quiet)

    def sql(self, *statements):
        """The rows of the last statement."""
        with TURN:
            return [self.driver.cursor().execute(statement).fetchall() for statement in statements][-1]

    def expect(self, query, rows):
        assert (found := self.sql(query)) == rows, f"{query}: {found}, expected {rows}"

    def finish(self, process, exit=0):
        try:
            return super().finish(process, exit)
        finally:
            assert not self.front.problems, self.front.problems

    def fails(self, part, *args, exit, **settings):
        assert part in (said := self.run(*args, exit=exit, **settings)), said
        return said

    def lines(self, name="out.jsonl"):
        return [json.loads(line, parse_float=str) for line in self.read(name).splitlines()]


def every_type(args, root):
    """Each type comes back as it was, although tokens expire, answers are lost or late, and results come in chunks."""
    fields = (
        "id int64 @required; flag boolean; big uint64; ratio float64; wide decimal(38, 10); fullName string; raw binary; day date; at time; "
        "order timestamp; paris timestamp(Europe/Paris); tags list<string>; place struct<city: string, zip: int64>"
    )
    full = {
        "id": -(2**63), "flag": True, "big": 2**64 - 1, "ratio": 0.1 + 0.2, "wide": "-1234567890123456789012345678.0123456789",
        "fullName": "Ann's \"😀\" \\n\n;\n ", "raw": "00ff10", "day": "9999-12-31", "at": "23:59:59.999999", "order": "1969-12-31T23:59:59.000001",
        "paris": "2040-10-28T02:30:00+01:00", "tags": ["a", 'b"c', None], "place": {"city": "Bonn", "zip": 53111},
    }  # fmt: skip
    rows = [full, {"id": 0, "flag": False, "fullName": "", "raw": "", "tags": [], "ratio": 1e-300}, *({"id": at} for at in range(1, 30))]
    write = f'  @sink({TABLE}"Sales.Every", contract=Every)\n  @sink(type=json, path="expected.jsonl", contract=Every)\n'
    scenarios = scenario("Up", 'type=json, path="in.jsonl", contract=Every', write) + scenario("Down", f'{TABLE}"sales.every", contract=Every', OUT)
    space = Warehouse(args, root, contract("Every", fields), scenarios, is_hostile=True)
    space.write("in.jsonl", "".join(json.dumps(row) + "\n" for row in rows))
    space.run("run")
    assert len(space.lines()) == len(rows) and space.lines() == space.lines("expected.jsonl"), space.lines()[:3]
    expected = (full["id"], full["big"], full["ratio"], Decimal(full["wide"]), full["fullName"], b"\0\xff\x10", datetime(2040, 10, 28, 1, 30, tzinfo=UTC), "Bonn")
    space.expect("select id, big, ratio, wide, fullname, raw, paris, place:city::varchar from sales.every where flag", [expected])
    assert space.front.seen >= {"renewal", "lost answer", "poll", "chunk"}, space.front.seen
    assert not space.front.sessions, "a session was left open"


def encodings(args, root):
    """Runi reads the forms that fakesnow never sends as Snowflake's driver does."""
    parts = lambda *values: pa.array([dict(zip(["epoch", *names], values)), None], pa.struct([("epoch", pa.int64()), *((it, pa.int32()) for it in names)]))
    columns = [
        ("decimal(10, 2)", "fixed", 2, pa.array([-5, None], pa.int8())),
        ("decimal(20, 4)", "fixed", 4, pa.array([2**63 - 1, None])),
        ("time", "time", 3, pa.array([86399999, None], pa.int32())),
        ("timestamp", "timestamp_ntz", 3, pa.array([-1, None])),
        ("timestamp(UTC)", "timestamp_ltz", 6, pa.array([1767607200000001, None])),
    ]
    for names, ty, scale, values in [
        (["fraction"], "timestamp_ltz", 9, (-2, 999999000)),
        (["timezone"], "timestamp_tz", 3, (1767607200123, 1440 + 330)),
        (["fraction", "timezone"], "timestamp_tz", 9, (1767607200, 5000, 1440 - 480)),
    ]:
        columns.append(("timestamp(UTC)", ty, scale, parts(*values)))
    about = lambda ty, scale, values: {"logicalType": ty.upper(), "scale": str(scale), "precision": "38", "byteLength": "16" if pa.types.is_struct(values.type) and values.type.num_fields == 3 else "8"}
    schema = pa.schema([pa.field(f"C{at}", values.type, metadata=about(ty, scale, values)) for at, (_, ty, scale, values) in enumerate(columns)])
    sent = stream(pa.table([values for *_, values in columns], schema=schema))
    data = {"queryResultFormat": "arrow", "rowsetBase64": base64.b64encode(sent).decode(), "rowtype": [{"type": it[1], "scale": it[2]} for it in columns], "total": 2}
    fields = "; ".join(f"c{at} {it[0]}" for at, it in enumerate(columns))
    space = Warehouse(args, root, contract("Form", fields), scenario("Read", f"{TABLE}forms, contract=Form", OUT))
    space.sql(f"create table forms ({', '.join(f'c{at} int' for at in range(len(columns)))})")
    space.front.before = lambda sql: sql.startswith("select") and {"success": True, "data": data}
    space.run("run")
    expected, _ = PyArrowRowIterator(None, sent, ArrowConverterContext({"TIMEZONE": "UTC"}), False, False, False, True)
    parse = {Decimal: Decimal, time: time.fromisoformat, datetime: datetime.fromisoformat}
    found, nulls = space.lines()
    assert tuple(parse[type(value)](cell) for value, cell in zip(expected, found.values())) == expected, (found, expected)
    assert not any(nulls.values()), nulls
    data["total"] = 3
    space.fails("only 2 of 3 rows", "run", exit=4)


def merges(args, root):
    """A table of somebody else keeps its spelling, its other columns and its newer rows, and refuses what it would round."""
    fields = "order_id int64 @required; seen int64 @required; price decimal(8, 2); extra string"
    contracts = contract("Change", f"{fields}; gone boolean") + contract("Order", fields, "@key(order_id, duplicates=keep_last, order=seen)")
    write = f'  @sink({TABLE}orders, contract=Order, mode=merge, delete="gone")\n'
    space = Warehouse(args, root, contracts, scenario("Load", 'type=csv, path="in.csv", contract=Change', write), "AZURE")
    create = 'create table orders (order_id int primary key, "Seen" int, price number(8, 1), extra variant, note varchar)'
    space.sql(create, "insert into orders select id, 5, 0, null, 'kept' from (select 1 as id union all select 2 union all select 3)")
    header = "order_id,seen,price,extra,gone\n"
    space.write("in.csv", f"{header}1,6,7777.25,,false\n")
    assert "7777" not in space.fails("column `PRICE`: the table would round", "run", exit=1)
    space.write("in.csv", f'{header}1,6,1.5,"{{""a"": 7}}",false\n2,4,1.5,,\n3,6,,,true\n4,1,,,false\n')
    space.run("run")
    rows = [(1, 6, Decimal("1.5"), 7, "kept"), (2, 5, 0, None, "kept"), (4, 1, None, None, None)]
    space.expect('select order_id, "Seen", price, extra:a::int, note from orders order by 1', rows)


def schemas(args, root):
    """One commit changes tables in several schemas. Snowflake would refuse to insert a `timestamp_tz` into a `timestamp_ntz`."""
    write = "".join(f'  @sink({TABLE}"{schema}.visits", name={schema}_visits, contract=Visit)\n' for schema in ["public", "early", "late"])
    space = Warehouse(args, root, contract("Visit", "seen timestamp(UTC)"), scenario("Load", 'type=csv, path="in.csv", contract=Visit', write))
    space.sql("create table visits (seen timestamp_ntz)")
    space.write("in.csv", "seen\n2026-01-05T10:00:00.000001+01:00\n")
    space.run("run")
    space.expect("select seen from public.visits", [(datetime(2026, 1, 5, 9, 0, 0, 1),)])
    space.expect("select count(*) from early.visits, late.visits", [(1,)])
    assert sum("as timestamp_ntz(6))" in sql for sql in space.front.statements) == 1, space.front.statements


def kills(args, root):
    """A killed run leaves no transaction, and the next one completes it. Of two machines, only one adds the rows."""
    write = f"  @sink({TABLE}orders, contract=Order, mode=append)\n"
    space = Warehouse(args, root / "one", ORDER, scenario("Load", f"{ORDERS}, since=id", write), "GCS")
    space.write("in.csv", "id,amount\n1,5\n")

    def at_commit(action):
        def before(sql):
            if sql.startswith("begin"):
                space.front.before = lambda sql: None
                return action()

        space.front.before = before

    at_commit(lambda: space.process.kill() or failure("000604", "canceled"))
    space.run("run", exit=-9)
    space.expect("select count(*) from orders", [(0,)])
    space.run("run")
    space.expect("select id from orders", [(1,)])
    space.write("in.csv", "id,amount\n1,5\n2,6\n")
    shutil.copytree(space.root, root / "other", ignore=lambda *_: [".runi"])
    other = Workspace(args.runi, root / "other", {}, space.settings)
    at_commit(lambda: other.run("run") and None)
    space.fails("somebody else changed it", "run", exit=5)
    space.expect("select id from orders order by 1", [(1,), (2,)])


def erasure_in_an_emulator(args, root):
    """Runi works with fakesnow alone. Only the person's rows are deleted, and a name cannot end a text in a statement."""
    person = contract("Person", "userId string @required @pii(name) @access(support); amount int64", "@key(userId)", "@classification(restricted)")
    write = f'  @sink({TABLE}"people\\\\", contract=Person, mode=append)\n'
    space = Warehouse(args, root, person, scenario("Load", 'type=csv, path="in.csv", contract=Person', write))
    space.write("Runi.toml", manifest("warehouse", f"snowflake://ann@localhost:{args.port}/{space.name}"))
    space.write("in.csv", "userId,amount\nAnnabel,1\nANNABEL,2\n")
    with TURN:
        space.run("run")
        space.run("erase", "Person.userId=Annabel", "--yes", exit=None)
    space.expect('select userid from "PEOPLE\\"', [("ANNABEL",)])
    space.expect("select target, row_count from runi_loads", [("public.people\\", 1)])


def contracts_of_tables(args, root):
    """`init --from`, `contract gen` and `contract validate` work. A key is not trusted, because the server does not enforce it."""
    space = Warehouse(args, root / "one", "", "")
    create = "create table orders (order_id int primary key, paid boolean not null, amount number(8, 2), mail varchar(40), extra variant)"
    space.sql(create, """insert into orders select 1, true, 2.5, 'a', parse_json('{"a":[1]}')""")
    new = Warehouse.__new__(Warehouse)
    Workspace.__init__(new, args.runi, root / "new", {"README": ""}, space.settings | {"SNOWFLAKE_PASSWORD": "secret"})
    new.front = space.front
    new.run("init", "--from", space.url)
    written = " ".join(new.read("contracts/orders.contract").split())
    assert all(part in written for part in ["@key(order_id)", "paid boolean @required", "amount decimal(8, 2)"]), written
    new.write("contracts/orders.contract", new.read("contracts/orders.contract").replace("decimal(38, 0)", "int64"))
    new.write("features/orders.dsl", new.read("features/orders.dsl").split("  @sink")[0] + OUT)
    new.run("run")
    assert new.lines() == [{"order_id": 1, "paid": True, "amount": "2.50", "mail": "a", "extra": {"a": [1]}}], new.lines()
    new.run("contract", "validate", "Orders", "--connection", space.name, "--data", "ORDERS")
    space.sql("alter table orders add column note varchar")
    assert "note" in new.run("contract", "gen", "--connection", space.name, "orders", "--check", exit=3)


def filters(args, root):
    """The server leaves out rows, unless they may be duplicates of others. It does not enforce keys."""
    keep = "  @step(name=Large)\n    @do  keep where amount > 5\n"
    scenarios = scenario("Keyed", f"{TABLE}orders, contract=Order", keep + OUT) + scenario("Plain", f"{TABLE}orders, contract=Plain", keep + OUT.replace("out", "plain"))
    space = Warehouse(args, root, ORDER + contract("Plain", "id int64; amount int64"), scenarios)
    space.sql('create table orders ("id" int primary key, amount int)', "insert into orders values (1, 5), (2, 6)")
    space.run("run")
    assert space.lines() == space.lines("plain.jsonl") == [{"id": 2, "amount": 6}]
    assert {sql.split('"ORDERS"')[1] for sql in space.front.statements if sql.startswith("select")} == {"", ' where "AMOUNT" > 5'}


def logins_and_failures(args, root):
    """Each kind of secret logs in, no error shows one or a value, and Ctrl-C stops a statement on the server."""
    space = Warehouse(args, root, ORDER, scenario("Read", f"{TABLE}orders, contract=Order", OUT))
    space.sql("create table orders (id int, amount int)")
    use = lambda url: space.write("Runi.toml", manifest("warehouse", url))
    assert "hunter2" not in space.fails("Incorrect username or password", "run", exit=4, SHOP_PASSWORD="hunter2")
    for name in ["programmatic_access_token", "oauth"]:
        use(f"{space.url}&authenticator={name}")
        space.run("run", SHOP_PASSWORD="secret")
        assert [space.front.logins[-1][it] for it in ["AUTHENTICATOR", "ACCOUNT_NAME", "warehouse", "roleName"]] == [name.upper(), "acme-main", "small", "loader"]
    use(space.url.replace(space.name, "missing"))
    space.fails("the database `missing` does not exist", "run", exit=4)
    use(space.url.split("&ssl")[0])
    space.fails("sslrootcert", "run", exit=4)
    use(space.url)
    plain = {"success": True, "data": {"queryResultFormat": "arrow", "chunks": [{"url": "http://example.com/chunk"}]}}
    for answer, part in [(failure("100038", "Numeric value '7777' is not recognized", "22018"), "100038"), (plain, "does not use HTTPS")]:
        space.front.before = lambda sql: sql.startswith("select") and answer
        assert "7777" not in space.fails(part, "run", exit=4)
    started = threading.Event()
    space.front.before = lambda sql: sql.startswith("select") and (started.set() or "never")
    process = space.start("run")
    assert started.wait(PATIENCE)
    process.send_signal(signal.SIGINT)
    space.finish(process, exit=130)
    assert space.front.aborted.is_set()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True)
    parser.add_argument("--port", required=True, type=int)
    parser.add_argument("tests", nargs="*")
    tests = [every_type, encodings, merges, schemas, kills, erasure_in_an_emulator, contracts_of_tables, filters, logins_and_failures]
    run_together("fakesnow", tests, parser.parse_args())
