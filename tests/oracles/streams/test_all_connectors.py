"""One stream reads from every connector, writes to every connector, and is killed.

Orders arrive in a Kafka topic and are joined with a row from each other source. In the
end, each sink's native client must read the expected totals.
"""

import json
import random
import time
from collections import Counter

import openpyxl
import pyarrow.parquet
import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from snowflake.connector import connect

from support.databases import SYSTEMS, Databases, contract
from support.snowflake_proxy import SnowflakeProxy
from support.workspace import (
    delta,
    sql,
)

CONTRACTS = "".join(
    [
        contract(
            "Order",
            "id int64 @required; at timestamp @required; amount int64 @required @range(min=0); details json @required",
        ),
        contract(
            "Change",
            "id int64 @required; word string @required; _deleted boolean @required",
        ),
        contract(
            "Word",
            "id int64 @required; word string @required",
            "@key(id, duplicates=keep_last)",
        ),
        contract(
            "Total", "window_start timestamp @required; words string; total int64"
        ),
    ]
)

LOOKUPS = {
    "customers": 'type=delta, path="s3://bucket/customers"',
    "mysql": "MYSQL, table=words",
    "sqlite": "SQLITE, table=words",
    "duck": "DUCKDB, table=words",
    "snow": 'type=snowflake, connection=dwh, table="public.words"',
    "sheet": 'type=spreadsheet, path="words.xlsx"',
    "latin": 'type=csv, path="words.csv", encoding="latin1"',
}
SINKS = {
    "delta": 'type=delta, path="out/totals"',
    "bucket": 'type=delta, path="s3://bucket/totals"',
    "files": 'type=parquet, path="out/files"',
    "postgres": 'type=postgres, connection=crm, table="public.totals"',
    "snowflake": 'type=snowflake, connection=dwh, table="public.totals"',
    "topic": "type=kafka, connection=bus, topic=totals",
} | {system: f"{system.upper()}, table=totals" for system in SYSTEMS}

FEATURE = "\n".join(
    [
        "Feature: Everywhere\n\nScenario: Customers",
        '  @source(type=postgres, connection=crm, table="public.words", contract=Change, stream=true) as changes',
        f'  @sink({LOOKUPS["customers"]}, contract=Word, mode=merge, delete="_deleted")',
        "\nScenario: Totals",
        "  @source(type=kafka, connection=bus, topic=orders, contract=Order) as orders",
        *(
            f"  @source({location}, contract=Word) as {name}"
            for name, location in LOOKUPS.items()
        ),
        "  @window(1h, on=at)\n  @step(name=Sum)",
        f"    @do select window_start, concat_ws(' ', {', '.join(f'{name}.word' for name in LOOKUPS)}) as words, sum(amount) as total from orders",
        *(
            f"        join {name} on {name}.id = cast(details ->> 'kind' as bigint)"
            for name in LOOKUPS
        ),
        "        group by 1, 2",
        *(
            f"  @sink({location}, name=to_{name}, contract=Total, mode=append)"
            for name, location in SINKS.items()
        ),
        '  @sink(type=delta, path="out/invalid", on=invalid, mode=append)\n',
    ]
)

KINDS, HOURS, ORDERS = range(3), 4, 50


def words(location):
    return [(kind, f"{location}-é{kind}") for kind in KINDS]


def filled(location):
    return f"create table words (id bigint primary key, word varchar(20)); insert into words values {', '.join(map(str, words(location)))}"


@pytest.fixture
def snowflake(fakesnow):
    """Runs statements, and returns the rows of the last one."""
    with connect(
        host="127.0.0.1",
        port=fakesnow,
        protocol="http",
        user="ann",
        password="secret",
        account="acme",
        database="dwh",
        schema="public",
        platform_detection_timeout_seconds=0,
    ) as connection:

        def execute(statements):
            for statement in statements.split("; "):
                rows = connection.cursor().execute(statement).fetchall()
            return ["|".join(map(str, row)) for row in rows]

        yield execute


@pytest.fixture
def producer():
    producer = Producer({"test.mock.num.brokers": 1, "log_level": 0})
    yield producer
    producer.close()


@pytest.fixture
def broker(producer):
    [broker] = producer.list_topics("totals").brokers.values()
    return f"{broker.host}:{broker.port}"


@pytest.fixture
def workspace(
    runi,
    tmp_path,
    mariadb,
    postgres,
    s3,
    fakesnow,
    snowflake,
    broker,
    duckdb_cli,
    adbc_drivers,
):
    """A workspace whose lookup tables are all filled."""
    postgres.restart(wal_level="logical")
    workspace = Databases(runi, tmp_path, mariadb.port)
    workspace.write_all(
        {"contracts/all.contract": CONTRACTS, "features/all.dsl": FEATURE}
    )
    workspace.env |= s3.settings

    # Like Snowflake, the proxy takes a whole transaction in one request. With fakesnow
    # alone, a kill between its statements would leave the transaction open forever.
    proxy = SnowflakeProxy(fakesnow)
    workspace.env |= proxy.environment(tmp_path)

    logins = {
        "crm": postgres.url,
        "dwh": "snowflake://ann@acme-main/dwh",
    }
    connections = "".join(
        f'[env.dev.connections.{name}]\nurl = "{url}"\npassword = "secret://shop/password"\n'
        for name, url in logins.items()
    )
    workspace.write(
        "Runi.toml",
        f'{workspace.read("Runi.toml")}{connections}[env.dev.connections.bus]\nurl = "kafka://{broker}"\n',
    )

    workspace.sql("mysql", "alter database character set utf8mb4")
    for system, location in zip(SYSTEMS, ["mysql", "sqlite", "duck"]):
        workspace.sql(system, filled(location))
    snowflake(filled("snow"))
    book = openpyxl.Workbook()
    for row in [("id", "word"), *words("sheet")]:
        book.active.append(row)
    book.save(workspace.root / "words.xlsx")
    (workspace.root / "words.csv").write_text(
        "id,word\n" + "".join(f"{kind},{word}\n" for kind, word in words("latin")),
        encoding="latin1",
    )
    sql(
        f"{filled('old')}; alter table words replica identity full; create publication runi for table words"
    )
    workspace.run("run", "customers")
    sql("update words set word = replace(word, 'old', 'customers')")
    workspace.run("run", "customers")
    return workspace


def test_all_sinks_agree_after_kills(workspace, producer, broker, snowflake, s3):
    draw, totals, invalid = random.Random(1), Counter(), 0
    for hour in range(HOURS):
        for number in range(ORDERS):
            kind, amount = draw.choice(KINDS), draw.randrange(-5, 100)
            order = {
                "id": hour * ORDERS + number,
                "at": f"2026-01-01T{hour:02}:{number:02}:00",
                "amount": amount,
                "details": {"kind": kind},
            }
            producer.produce("orders", json.dumps(order), partition=number % 4)
            totals[
                f"2026-01-01 {hour:02}:00:00",
                " ".join(words(location)[kind][1] for location in LOOKUPS),
            ] += max(amount, 0)
            invalid += amount < 0
        producer.flush()
        if hour == 1:
            started = time.monotonic()
            workspace.run("run", "totals")
            takes = time.monotonic() - started
        elif hour > 1:
            # The outputs are committed at the end of a run.
            process = workspace.start("run", "--wait", "totals")
            time.sleep(takes * draw.uniform(0.6, 1))
            process.kill()
            workspace.finish(process, exit=None)
    workspace.run("run", "--close", "--wait", "totals")

    def lines(rows):
        return [f"{row['window_start']}|{row['words']}|{row['total']}" for row in rows]

    consumer = Consumer({"bootstrap.servers": broker, "group.id": "tests"})
    partitions = [TopicPartition("totals", number, 0) for number in range(4)]
    consumer.assign(partitions)
    messages = consumer.consume(
        sum(consumer.get_watermark_offsets(partition)[1] for partition in partitions),
        timeout=60,
    )
    consumer.close()
    query = "select window_start, words, total from totals"
    found = {
        "Delta": lines(delta(workspace.root / "out/totals").to_pylist()),
        "S3": lines(delta("s3://bucket/totals", s3.reader).to_pylist()),
        "Parquet": lines(
            pyarrow.parquet.read_table(workspace.root / "out/files").to_pylist()
        ),
        "PostgreSQL": sql(query).splitlines(),
        "Snowflake": snowflake(query),
        # A topic may get a row twice.
        "Kafka": set(lines(json.loads(message.value()) for message in messages)),
    } | {system: workspace.sql(system, query) for system in SYSTEMS}
    expected = sorted(
        f"{start}|{text}|{total}" for (start, text), total in totals.items()
    )
    for location, rows in found.items():
        # The clients write times in different ways.
        rows = sorted(f"{row[:10]} {row[11:19]}{row[row.index('|') :]}" for row in rows)
        assert rows == expected, (location, rows, expected)
    assert delta(workspace.root / "out/invalid").num_rows == invalid > 0
