"""Runs one stream that reads from all kinds of places and writes to them, and kills it. Called by `.ci/everywhere`.

Orders arrive in a topic. Each is joined with a row from each other place, and its customer comes through change data capture. In the end, the
client of each place must read the rows that this script has computed.
"""

import argparse
import json
import random
import subprocess
import tempfile
import time
import urllib.request
from collections import Counter

import openpyxl
import pyarrow.parquet
from confluent_kafka import Consumer, Producer, TopicPartition
from sql_systems import SYSTEMS, Databases, contract
from workspace import delta, sql

CONTRACTS = "".join(
    [
        contract("Order", "id int64 @required; at timestamp @required; amount int64 @required @range(min=0); details json @required"),
        contract("Change", "id int64 @required; word string @required; _deleted boolean @required"),
        contract("Word", "id int64 @required; word string @required", "@key(id, duplicates=keep_last)"),
        contract("Total", "window_start timestamp @required; words string; total int64"),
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
        *(f"  @source({place}, contract=Word) as {name}" for name, place in LOOKUPS.items()),
        "  @window(1h, on=at)\n  @step(name=Sum)",
        f"    @do select window_start, concat_ws(' ', {', '.join(f'{name}.word' for name in LOOKUPS)}) as words, sum(amount) as total from orders",
        *(f"        join {name} on {name}.id = cast(details ->> 'kind' as bigint)" for name in LOOKUPS),
        "        group by 1, 2",
        *(f"  @sink({place}, name=to_{name}, contract=Total, mode=append)" for name, place in SINKS.items()),
        '  @sink(type=delta, path="out/invalid", on=invalid, mode=append)\n',
    ]
)

SNOWFLAKE = """
import sys, snowflake.connector
login = {"user": "ann", "password": "secret", "account": "acme", "database": "dwh", "schema": "public", "platform_detection_timeout_seconds": 0}
cursor = snowflake.connector.connect(host="127.0.0.1", port=int(sys.argv[1]), protocol="http", **login).cursor()
for row in [cursor.execute(statement).fetchall() for statement in sys.argv[2].split("; ")][-1]:
    print(*row, sep="|")
"""

KINDS, HOURS, ORDERS = range(3), 4, 50


def words(place):
    return [(kind, f"{place}-é{kind}") for kind in KINDS]


def filled(place):
    return f"create table words (id bigint primary key, word varchar(20)); insert into words values {', '.join(map(str, words(place)))}"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ["--runi", "--url", "--port", "--endpoint"]:
        parser.add_argument(name, required=True)
    parser.add_argument("--snowflake", nargs=2, required=True, metavar=("PYTHON", "PORT"))
    args = parser.parse_args()
    python, port = args.snowflake

    def snowflake(statements):
        return subprocess.run([python, "-c", SNOWFLAKE, port, statements], check=True, stdout=subprocess.PIPE, text=True).stdout.splitlines()

    producer = Producer({"test.mock.num.brokers": 1, "log_level": 0})
    broker = "{0.host}:{0.port}".format(*producer.list_topics("totals").brokers.values())
    bucket = {"AWS_ENDPOINT_URL": args.endpoint, "AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_ALLOW_HTTP": "true", "AWS_REGION": "us-east-1"}
    urllib.request.urlopen(urllib.request.Request(f"{args.endpoint}/bucket", method="PUT"))
    with tempfile.TemporaryDirectory() as root:
        space = Databases(args, root, {"contracts/all.contract": CONTRACTS, "features/all.dsl": FEATURE})
        space.settings |= bucket
        logins = {"crm": args.url, "dwh": f"snowflake://ann@localhost:{port}/dwh"}
        connections = "".join(f'[env.dev.connections.{name}]\nurl = "{url}"\npassword = "secret://shop/password"\n' for name, url in logins.items())
        space.write("Runi.toml", f'{space.read("Runi.toml")}{connections}[env.dev.connections.bus]\nurl = "kafka://{broker}"\n')

        space.sql("mysql", "alter database character set utf8mb4")
        for system, place in zip(SYSTEMS, ["mysql", "sqlite", "duck"]):
            space.sql(system, filled(place))
        snowflake(filled("snow"))
        book = openpyxl.Workbook()
        for row in [("id", "word"), *words("sheet")]:
            book.active.append(row)
        book.save(space.root / "words.xlsx")
        (space.root / "words.csv").write_text("id,word\n" + "".join(f"{kind},{word}\n" for kind, word in words("latin")), encoding="latin1")
        sql(f"{filled('old')}; alter table words replica identity full; create publication runi for table words")
        space.run("run", "customers")
        sql("update words set word = replace(word, 'old', 'customers')")
        space.run("run", "customers")

        draw, totals, invalid = random.Random(1), Counter(), 0
        for hour in range(HOURS):
            for number in range(ORDERS):
                kind, amount = draw.choice(KINDS), draw.randrange(-5, 100)
                order = {"id": hour * ORDERS + number, "at": f"2026-01-01T{hour:02}:{number:02}:00", "amount": amount, "details": {"kind": kind}}
                producer.produce("orders", json.dumps(order), partition=number % 4)
                totals[f"2026-01-01 {hour:02}:00:00", " ".join(words(place)[kind][1] for place in LOOKUPS)] += max(amount, 0)
                invalid += amount < 0
            producer.flush()
            if hour == 1:
                started = time.monotonic()
                space.run("run", "totals")
                takes = time.monotonic() - started
            elif hour > 1:
                # The outputs are committed at the end of a run.
                process = space.start("run", "--wait", "totals")
                time.sleep(takes * draw.uniform(0.6, 1))
                process.kill()
                space.finish(process, exit=None)
        space.run("run", "--close", "--wait", "totals")

        def lines(rows):
            return [f"{row['window_start']}|{row['words']}|{row['total']}" for row in rows]

        consumer = Consumer({"bootstrap.servers": broker, "group.id": "tests"})
        partitions = [TopicPartition("totals", number, 0) for number in range(4)]
        consumer.assign(partitions)
        messages = consumer.consume(sum(consumer.get_watermark_offsets(partition)[1] for partition in partitions), timeout=60)
        consumer.close()
        query = "select window_start, words, total from totals"
        found = {
            "Delta": lines(delta(space.root / "out/totals").to_pylist()),
            "S3": lines(delta("s3://bucket/totals", bucket).to_pylist()),
            "Parquet": lines(pyarrow.parquet.read_table(space.root / "out/files").to_pylist()),
            "PostgreSQL": sql(query).splitlines(),
            "Snowflake": snowflake(query),
            # A topic may get a row twice.
            "Kafka": set(lines(json.loads(message.value()) for message in messages)),
        } | {system: space.sql(system, query) for system in SYSTEMS}
        expected = sorted(f"{start}|{text}|{total}" for (start, text), total in totals.items())
        for place, rows in found.items():
            # The clients write times in different ways.
            rows = sorted(f"{row[:10]} {row[11:19]}{row[row.index('|'):]}" for row in rows)
            assert rows == expected, (place, rows, expected)
        assert delta(space.root / "out/invalid").num_rows == invalid > 0
        print(f"ok: {len(LOOKUPS) + 2} sources, and {len(expected)} rows in each of {', '.join(found)}")


if __name__ == "__main__":
    main()
