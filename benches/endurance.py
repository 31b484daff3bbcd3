"""Follows a Kafka topic for two hours, kills the stream at random times, and checks its rows and its memory.

The stream is killed with SIGKILL during the first and the last quarter of the run. In between, one process runs undisturbed, so that a leak
would show. Afterwards, one table must contain each event exactly once, and another the exact count of each window.

The broker is librdkafka's mock, which runs in this process. Needs `pip install confluent-kafka deltalake duckdb pyarrow`, and Linux.
"""

import argparse
import random
import re
import shutil
import subprocess
import time
from datetime import UTC, datetime
from pathlib import Path

import duckdb
from confluent_kafka import Producer
from deltalake import DeltaTable

PAGES = 100
PARTITIONS = 4
WINDOW_SECONDS = 10
# Event times derive from event numbers, so that the expected windows do not depend on the machine's speed.
FIRST_EVENT_TIME = 1_767_225_600
REPORTED_PERIODS = 12

CONTRACT = """Contract: Click
  @version(1.0.0)
  @owner(benches)

  id    int64           @required
  page  int64           @required
  at    timestamp(UTC)  @required
"""

FEATURE = f"""Feature: Clicks

Scenario: Rows
  @source(type=kafka, connection=bus, topic=clicks, contract=Click) as clicks
  @sink(type=delta, path="out/rows", mode=append)

Scenario: Counts
  @source(type=kafka, connection=bus, topic=clicks, contract=Click) as clicks
  @window({WINDOW_SECONDS}s, on=at, watermark=1m)
  @step(name=Count)
    @do select window_start, page, count(*) as clicks from clicks group by window_start, page
  @sink(type=delta, path="out/counts", mode=append)
"""


def write_workspace(work, broker):
    manifest = f'[workspace]\nname = "endurance"\n\n[env.dev.connections.bus]\nurl = "kafka://{broker}"\n'
    files = {"Runi.toml": manifest, "contracts/click.contract": CONTRACT, "features/clicks.dsl": FEATURE}

    shutil.rmtree(work, ignore_errors=True)
    for name, text in files.items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)


def send(producer, ids, rate):
    for id in ids:
        at = datetime.fromtimestamp(FIRST_EVENT_TIME + id // rate, UTC).isoformat()
        producer.produce("clicks", f'{{"id":{id},"page":{id * 7 % PAGES},"at":"{at}"}}', partition=id % PARTITIONS)
    producer.flush()


def anonymous_memory(process):
    """The resident memory in MiB, without the pages of the binary."""
    status = Path(f"/proc/{process.pid}/status").read_text()
    return int(re.search(r"RssAnon:\s*(\d+)", status)[1]) / 1024


def follow(args, producer):
    """Returns the number of events, the number of kills, and the peak memory in each period."""
    command = [args.runi, "run", "--quiet", "--follow"]
    rng = random.Random(args.seed)
    sent, kills, peaks = args.rate, 0, [0] * REPORTED_PERIODS

    send(producer, range(sent), args.rate)
    stream = subprocess.Popen(command, cwd=args.work, stdout=subprocess.DEVNULL)
    start = time.monotonic()
    try:
        while (progress := (time.monotonic() - start) / (args.minutes * 60)) < 1:
            due = max(sent, int(progress * args.minutes * 60 * args.rate))
            send(producer, range(sent, due), args.rate)
            sent = due

            # A kill at a random time after new records arrive can hit any phase of their batch.
            time.sleep(rng.uniform(0, 2 * args.pause))
            assert stream.poll() is None, f"the stream exited with {stream.returncode}"
            period = int(progress * REPORTED_PERIODS)
            peaks[period] = max(peaks[period], anonymous_memory(stream))

            if not 0.25 <= progress < 0.75 and rng.random() < args.pause / args.kill_every:
                stream.kill()
                stream.wait()
                kills += 1
                stream = subprocess.Popen(command, cwd=args.work, stdout=subprocess.DEVNULL)
    finally:
        stream.kill()
        stream.wait()

    subprocess.run([args.runi, "run", "--quiet", "--close"], cwd=args.work, check=True, stdout=subprocess.DEVNULL)
    return sent, kills, peaks


def check_rows(args, sent):
    events = f"select range as id, id * 7 % {PAGES} as page, {FIRST_EVENT_TIME} + id // {args.rate} as seconds from range({sent})"
    windows = f"select seconds - seconds % {WINDOW_SECONDS}, page, count(*) from ({events}) group by all"

    for table, columns, expected in [
        ("rows", 'id, page, epoch("at")::bigint', events),
        ("counts", "epoch(window_start)::bigint, page, clicks", windows),
    ]:
        files = DeltaTable(str(args.work / "out" / table)).file_uris()
        actual = duckdb.read_parquet(files).select(columns)
        wanted = duckdb.sql(expected)
        # These are multiset differences, so they also find duplicates.
        extra, missing = len(actual.except_(wanted)), len(wanted.except_(actual))
        assert (extra, missing, len(actual)) == (0, 0, len(wanted)), f"{table}: {extra} extra and {missing} missing rows"


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=lambda path: Path(path).resolve())
    parser.add_argument("--work", default="benches/work/endurance", type=lambda path: Path(path).resolve())
    parser.add_argument("--minutes", default=120, type=float)
    parser.add_argument("--rate", default=1_000, type=int, help="events per second")
    parser.add_argument("--pause", default=0.25, type=float, help="mean seconds between two bursts of events")
    parser.add_argument("--kill-every", default=30, type=float, help="mean seconds between two kills")
    parser.add_argument("--seed", default=1, type=int)
    args = parser.parse_args()

    producer = Producer({"test.mock.num.brokers": 1, "log_level": 0, "linger.ms": 50, "compression.type": "lz4"})
    write_workspace(args.work, "{0.host}:{0.port}".format(*producer.list_topics().brokers.values()))

    sent, kills, peaks = follow(args, producer)
    print(f"{args.minutes:g} minutes, {args.rate:,} events per second in bursts every {args.pause:g} s, {kills} kills")
    print(f"peak memory in each of {REPORTED_PERIODS} periods: {', '.join(f'{peak:.0f}' for peak in peaks)} MiB", flush=True)

    check_rows(args, sent)
    versions = DeltaTable(str(args.work / "out/rows")).version()
    print(f"{sent:,} events in {versions:,} table versions: each event exactly once, and all windows exact")


if __name__ == "__main__":
    main()
