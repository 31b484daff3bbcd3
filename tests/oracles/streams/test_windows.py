"""Replays hours of events as a stream, and kills Runi again and again. Called by `.ci/streams`.

The events have duplicates, invalid values and late rows, and get a new column halfway. In the end, Delta tables on the disk and in S3,
a table of PostgreSQL and a directory of Parquet files must each be equal to one query of DuckDB over all events that were not late. A second
stream has `late=update`. Its tables must be right up to the watermark, and then again when all windows are final.
"""

import argparse
import csv
import io
import json
import os
import random
import select
import shutil
import subprocess
import tempfile
import time
from datetime import datetime, timedelta
from pathlib import Path

import duckdb

from buckets import S3
from workspace import delta

CONTRACT = """Contract: Click
  @version(1.0.0)
  @owner(tests)
  @key(id, at, duplicates=keep_first)
  @drift(missing=warn, extra=warn)

  id      int64      @required
  page    string     @required
  visitor int64      @required
  at      timestamp  @required
  amount  int64      @range(min=0, max=1000)
"""

COUNT = """Contract: Count
  @version(1.0.0)
  @owner(tests)
  @key(window_start, page)

  window_start timestamp  @required
  page         string     @required
  clicks       int64
  visitors     int64
  amount       int64
"""

EVEN = """Contract: Even
  @version(1.0.0)
  @owner(tests)
  @key(window_start)

  window_start timestamp  @required
  clicks       int64      @required
  amount       int64
"""

FEATURE = """Feature: Clicks

Scenario: Count
  @source(type=json, path="inbox/*.jsonl", contract=Click, stream=true) as clicks
  @window(sliding=20m, every=10m, on=at, watermark=1m)
  @step(name=Count)
    @do select window_start, page, count(*) as clicks, count(distinct visitor) as visitors, sum(amount) as amount
        from clicks group by window_start, page
  @sink(type=delta, path="out/merged", name=merged, contract=Count, mode=merge)
  @sink(type=delta, path="s3://bucket/counts", name=bucket, mode=append)
  @sink(type=parquet, path="out/files", name=files, mode=append)
  @sink(type=postgres, connection=shop, table="public.counts", name=database, mode=append)
  @sink(type=delta, path="out/invalid", on=invalid, mode=append)

Scenario: Update
  @source(type=json, path="inbox/*.jsonl", contract=Click, stream=true) as clicks
  @window(sliding=20m, every=10m, on=at, watermark=1m, late=update, lateness=1h)
  @step(name=Even)
    @do select window_start, count(*) as clicks, sum(amount) as amount from clicks group by window_start having count(*) % 2 = 0
  @sink(type=delta, path="out/even", name=table, mode=replace, by=window_start)
  @sink(type=postgres, connection=shop, table="public.even", name=database, mode=replace, by=window_start)
  @sink(type=postgres, connection=shop, table="public.keyed", name=keyed, contract=Even, mode=replace, by=window_start)
  @sink(type=delta, path="out/refused", on=invalid, mode=append)
"""

EXPECTED = """
select time_bucket(interval 10 minutes, "at") - hop * interval 10 minutes, page, count(*), count(distinct visitor), sum(amount)
from (select distinct id, page, visitor, "at"::timestamp as "at", amount from read_json($files, union_by_name = true)), range(2) hops(hop)
where amount >= 0 and id not in (select unnest($late)) group by all
"""

UPDATED = f"""
select window_start, sum(clicks), sum(amount) from ({EXPECTED}) counts(window_start, page, clicks, visitors, amount)
where epoch_ms(window_start + interval 20 minutes) <= $watermark group by all having sum(clicks) % 2 = 0
"""

FILES, EVENTS = 12, 300


def hour(number, draw):
    """The events of an hour. Those that may be late have a negative ID."""
    events = []
    for at in range(EVENTS):
        is_late = number > 2 and draw.random() < 0.04
        delay = draw.choice([2400, 2400, 3000, 9000]) if is_late else draw.uniform(0, 59)
        moment = datetime(2020, 3, 1) + timedelta(seconds=round(number * 3600 + at * 3600 / EVENTS - delay))
        event = {"id": (number * EVENTS + at + 1) * (-1 if is_late else 1), "page": draw.choice("abc"), "visitor": draw.randrange(50)}
        event |= {"at": moment.isoformat(), "amount": draw.randrange(-10, 1000)} | ({"device": "phone"} if number >= FILES // 2 else {})
        events += [event] * (2 if not is_late and draw.random() < 0.02 else 1)
    return events


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True)
    parser.add_argument("--url", required=True)
    parser.add_argument("--endpoint", required=True)
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    bucket = S3(args.endpoint)
    os.environ.update(bucket.settings)
    draw, events = random.Random(args.seed), []
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        for name in ["contracts", "features", "inbox"]:
            (root / name).mkdir()
        settings = f'[workspace]\nname = "streams"\nedition = "2026"\n\n[env.dev.connections.shop]\nurl = "{args.url}"\npassword = "secret://shop/password"\n'
        (root / "Runi.toml").write_text(settings + '\n[env.dev.secrets]\n"secret://shop/password" = { env = "PGPASSWORD" }\n')
        (root / "contracts/click.contract").write_text(CONTRACT)
        (root / "contracts/count.contract").write_text(COUNT)
        (root / "contracts/even.contract").write_text(EVEN)
        (root / "features/clicks.dsl").write_text(FEATURE)

        def arrive(number):
            new = hour(number, draw)
            events.extend(new)
            (root / "inbox/.new").write_text("".join(json.dumps(event) + "\n" for event in new))
            (root / "inbox/.new").rename(root / f"inbox/{number:02}.jsonl")

        for number in range(0, FILES, 3):
            if number == FILES // 2:
                (root / "contracts/click.contract").write_text(CONTRACT + "  device  string\n")
            arrive(number)
            stream = subprocess.Popen([args.runi, "run", "--follow", "--format", "json"], cwd=root, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
            ready, _, _ = select.select([stream.stdout], [], [], 120)
            line = stream.stdout.readline() if ready else b""
            arrive(number + 1)
            arrive(number + 2)
            # The next batch takes about as long as this one.
            time.sleep(draw.uniform(0.3, 1.2) * json.loads(line)["duration_ms"] / 1000 + 0.1 if line else 0)
            has_ended = stream.poll() is not None
            stream.kill()
            said = stream.communicate()[1].decode()
            assert line and not has_ended, said
            if draw.random() < 0.5:
                shutil.rmtree(root / ".runi")

        def run(*arguments):
            return subprocess.run([args.runi, "run", "--wait", *arguments], cwd=root, check=True, stdout=subprocess.PIPE).stdout

        def late_in(quarantine):
            return [json.loads(row["record"])["id"] for row in delta(root / quarantine).to_pylist() if row["rules"] == ["late"]]

        def table(path, settings=None):
            return (row.values() for row in delta(path, settings).to_pylist())

        def database(name):
            copied = subprocess.run(["psql", "-c", f"copy {name} to stdout csv"], check=True, capture_output=True, text=True).stdout
            return csv.reader(io.StringIO(copied))

        def compare(found, query, **values):
            def texts(rows):
                return sorted(tuple(map(str, row)) for row in rows)

            expected = texts(duckdb.execute(query, {"files": f"{root}/inbox/*.jsonl"} | values).fetchall())
            for place, rows in found.items():
                rows = texts(rows)
                assert rows == expected and rows, (place, len(rows), len(expected), sorted(set(rows) ^ set(expected))[:5])
            print(f"ok: {len(events)} events, {len(values['late'])} late, {FILES // 3} kills, {len(expected)} rows in each of {', '.join(found)}")

        def compare_updated(watermark):
            found = {"Delta": table(root / "out/even"), "PostgreSQL": database("even"), "PostgreSQL with a key": database("keyed")}
            compare(found, UPDATED, late=late_in("out/refused"), watermark=watermark)

        compare_updated(json.loads(run("update", "--format", "json"))["runs"][-1]["stream"]["watermark_ms"])
        run("--close")
        compare_updated(2**62)

        for quarantine in ["out/invalid", "out/refused"]:
            late = late_in(quarantine)
            assert late and max(late) < 0, late
            places = [(row["file"], row["row"]) for row in delta(root / quarantine).to_pylist()]
            valid = {event["id"] for event in events if event["amount"] >= 0} - set(late)
            assert len(set(places)) == len(places) == len(events) - len(valid), (len(set(places)), len(places), len(events) - len(valid))
        # Only the events with the longest delay are beyond the lateness.
        assert len(late_in("out/refused")) < len(late_in("out/invalid"))

        found = {
            "Delta": table(root / "out/merged"),
            "S3": table("s3://bucket/counts", bucket.reader),
            "Parquet": duckdb.read_parquet(f"{root}/out/files/*.parquet").fetchall(),
            "PostgreSQL": database("counts"),
        }
        compare(found, EXPECTED, late=late_in("out/invalid"))


if __name__ == "__main__":
    main()
