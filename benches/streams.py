"""Measures streams from Kafka into Delta: the cost of a million events beside bytewax, and the latency and the memory under a steady load.

The broker is the mock of librdkafka, which runs in this process. Needs `pip install bytewax confluent-kafka deltalake duckdb pyarrow`, and Linux.
"""

import argparse
import json
import os
import re
import shutil
import statistics
import subprocess
import sys
import time
from itertools import count, takewhile
from pathlib import Path

import duckdb
from confluent_kafka import Producer
from deltalake import DeltaTable

HERE = Path(__file__).resolve().parent
PAGES = 100
# The mock has four partitions, and keeps 100,000 batches or 5 MB of each. Compressed, a million events fit.
PARTITIONS = 4

CONTRACT = """Contract: Click
  @version(1.0.0)
  @owner(benches)

  page    string          @required
  visitor int64           @required
  at      timestamp(UTC)  @required
"""

FEATURE = """Feature: Clicks

Scenario: Counts
  @source(type=kafka, connection=bus, topic=counts, contract=Click) as clicks
  @window(10s, on=at)
  @step(name=Count)
    @do select window_start, page, count(*) as clicks from clicks group by window_start, page
  @sink(type=delta, path="out/counts", mode=append)

Scenario: Rows
  @source(type=kafka, connection=bus, topic=rows, contract=Click) as clicks
  @sink(type=delta, path="out/rows", mode=append)

Scenario: Seconds
  @source(type=kafka, connection=bus, topic=seconds, contract=Click) as clicks
  @window(1s, on=at)
  @step(name=Count)
    @do select window_end, page, count(*) as clicks from clicks group by window_end, page
  @sink(type=delta, path="out/seconds", mode=append)
"""

BYTEWAX = """
import json, sys
from datetime import datetime, timedelta, timezone
import bytewax.operators as op, bytewax.operators.windowing as win
from bytewax.connectors.kafka import KafkaSource
from bytewax.dataflow import Dataflow
from bytewax.testing import TestingSink, run_main

flow, counts = Dataflow("counts"), []
clicks = op.map("parse", op.input("read", flow, KafkaSource([sys.argv[1]], ["counts"], tail=False)), lambda message: json.loads(message.value))
clock = win.EventClock(lambda click: datetime.fromisoformat(click["at"]), wait_for_system_duration=timedelta(hours=1))
windows = win.TumblingWindower(timedelta(seconds=10), datetime(2026, 1, 1, tzinfo=timezone.utc))
op.output("write", win.count_window("count", clicks, clock, windows, lambda click: click["page"]).down, TestingSink(counts))
run_main(flow)
assert sum(count for _, (_, count) in counts) == int(sys.argv[2])
"""


def send(producer, topic, numbers, seconds):
    at = time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(seconds)) + f".{int(seconds % 1 * 1000):03}Z"
    for number in numbers:
        producer.produce(topic, f'{{"page":"/{number * 7 % PAGES}","visitor":{number % 9973},"at":"{at}"}}', partition=number % PARTITIONS)


def measured(work, *command):
    subprocess.run([sys.executable, HERE / "measured.py", "measured.json", *command], cwd=work, check=True, stdout=subprocess.DEVNULL)
    return json.loads((work / "measured.json").read_text())


def throughput(args, producer, broker):
    for first in range(0, args.events, 20):
        send(producer, "counts", range(first, min(first + 20, args.events)), 1_767_225_600 + first / 1000)
    producer.flush()
    results = {"runi": [], "bytewax": []}
    for _ in range(args.rounds):
        shutil.rmtree(args.work / "out", ignore_errors=True)
        results["runi"].append(measured(args.work, args.runi, "run", "--quiet", "--close", "counts"))
        counts = duckdb.read_parquet(DeltaTable(str(args.work / "out/counts")).file_uris())
        assert counts.sum("clicks").fetchall() == [(args.events,)]
        results["bytewax"].append(measured(args.work, sys.executable, "-c", BYTEWAX, broker, str(args.events)))
    for name, rounds in results.items():
        cpu, wall, rss = (statistics.median(one[key] for one in rounds) for key in ["cpu", "wall", "rss"])
        print(f"{args.events:,} events, {name}: {cpu:.2f} s of CPU, {wall:.2f} s, {rss:.0f} MiB", flush=True)


def age(table, versions):
    """Gives a table as many files as this number of commits would leave. They are links to empty files, which nobody reads."""
    log, found = table / "_delta_log", DeltaTable(str(table))
    found.create_checkpoint()
    (log / f"{found.version():020}.checkpoint.parquet").rename(log / f"{versions:020}.checkpoint.parquet")
    (log / f"{versions:020}.json").write_text('{"commitInfo":{}}\n')
    (log / "_last_checkpoint").write_text(json.dumps({"version": versions, "size": 1}))
    for number, version in enumerate(range(found.version() + 1, versions)):
        # A file can have only 65,000 names.
        empty = table.parent / f"empty-{number // 30_000}"
        if number % 30_000 == 0:
            empty.touch()
        os.link(empty, f"{log}/{version:020}.json")
        os.link(empty, f"{table}/removed-{version:040}.parquet")
    os.sync()


def steady(args, producer, name, since, clicks):
    """A row is visible when the file of its commit exists. Its latency counts from the time in the column `since`."""
    send(producer, name, range(PARTITIONS), time.time())
    producer.flush()
    table = args.work / "out" / name
    if args.versions and name == "rows":
        subprocess.run([args.runi, "run", "--quiet", name], cwd=args.work, check=True, stdout=subprocess.DEVNULL)
        age(table, args.versions)
    follower = subprocess.Popen([args.runi, "run", "--quiet", "--follow", name], cwd=args.work, stdout=subprocess.DEVNULL)
    time.sleep(2)
    start, sent, memory = time.time(), 0, []
    while (now := time.time()) < start + args.seconds:
        due = int((now - start) * args.rate)
        send(producer, name, range(sent, due), now)
        sent = due
        memory.append(int(re.search(r"RssAnon:\s*(\d+)", Path(f"/proc/{follower.pid}/status").read_text())[1]) / 1024)
        time.sleep(0.01)
    producer.flush()
    time.sleep(2)
    ticks = sum(map(int, Path(f"/proc/{follower.pid}/stat").read_text().split()[13:15]))
    follower.terminate()
    assert follower.wait() == 0

    commits = []
    for commit in takewhile(Path.exists, (table / f"_delta_log/{version:020}.json" for version in count(args.versions * (name == "rows")))):
        added = [action["add"] for action in map(json.loads, commit.read_text().splitlines()) if "add" in action]
        commits += [{"filename": str(table / add["path"]), "seen": commit.stat().st_ctime} for add in added if add["dataChange"]]
    rows = duckdb.read_parquet([commit["filename"] for commit in commits], filename=True)
    joined = "from rows join (select unnest($commits, recursive := true)) using (filename)"
    total, (median, high, worst) = duckdb.execute(
        f"select sum({clicks}), quantile_cont(seen - epoch({since}), [0.5, 0.99, 1]) {joined} where epoch({since}) > $start",
        {"commits": commits, "start": start},
    ).fetchone()
    # The last window stays open.
    assert total >= sent - 2 * args.rate
    quarters = ", ".join(f"{max(memory[len(memory) * part // 4 : len(memory) * (part + 1) // 4]):.0f}" for part in range(4))
    print(
        f"{args.rate:,} events a second, {name}: latency {median:.2f} s (median), {high:.2f} s (99 %), {worst:.2f} s (worst); "
        f"{ticks / args.seconds:.0f} % of a core; most memory in each quarter: {quarters} MiB",
        flush=True,
    )


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=lambda path: Path(path).resolve())
    parser.add_argument("--work", default="benches/work/streams", type=lambda path: Path(path).resolve())
    parser.add_argument("--only", choices=["counts", "rows", "seconds"])
    parser.add_argument("--events", default=1_000_000, type=int)
    parser.add_argument("--rounds", default=3, type=int)
    parser.add_argument("--rate", default=50_000, type=int, help="events a second")
    parser.add_argument("--seconds", default=120, type=int, help="how long the steady load lasts")
    parser.add_argument("--versions", default=0, type=int, help="how many versions the table of `rows` has before the load")
    args = parser.parse_args()
    # The mock answers each request with only one batch, so it cannot keep up with tiny ones.
    batches = {"linger.ms": 50, "compression.type": "lz4", "queue.buffering.max.messages": 0}
    producer = Producer({"test.mock.num.brokers": 1, "log_level": 0, **batches})
    broker = "{0.host}:{0.port}".format(*producer.list_topics().brokers.values())
    shutil.rmtree(args.work, ignore_errors=True)
    manifest = f'[workspace]\nname = "streams"\n\n[env.dev.connections.bus]\nurl = "kafka://{broker}"\n'
    for name, text in {"Runi.toml": manifest, "contracts/click.contract": CONTRACT, "features/clicks.dsl": FEATURE}.items():
        (args.work / name).parent.mkdir(parents=True, exist_ok=True)
        (args.work / name).write_text(text)
    if args.only in [None, "counts"]:
        throughput(args, producer, broker)
    for name, since, clicks in [("rows", '"at"', "1"), ("seconds", "window_end", "clicks")]:
        if args.only in [None, name]:
            steady(args, producer, name, since, clicks)


if __name__ == "__main__":
    main()
