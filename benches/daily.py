"""Measures how a daily load grows with its past: one new file among many, and many missing days."""

import argparse
import datetime
import json
import shutil
import statistics
import subprocess
import time
from pathlib import Path

CONTRACT = """Contract: Row
  @version(1.0.0)
  @owner(benches)

  id    int64   @required
  name  string
"""

FEATURE = """Feature: Daily

Scenario: Files
  @source(type=csv, path="in/**/*.csv", contract=Row, since=last) as rows
  @sink(type=delta, path="out/files", contract=Row, mode=append)

Scenario: Days
  @source(type=csv, path="day.csv", contract=Row) as rows
  @interval(day)
  @sink(type=delta, path="out/days", contract=Row, mode=append, per_batch=true)
"""


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def rows(count, first=0):
    return "id,name\n" + "".join(f"{n},name {n}\n" for n in range(first, first + count))


def workspace(work):
    shutil.rmtree(work, ignore_errors=True)
    for name, text in {"Runi.toml": '[workspace]\nname = "daily"\n', "contracts/row.contract": CONTRACT, "features/daily.dsl": FEATURE}.items():
        write(work / name, text)
    write(work / "day.csv", rows(1))
    (work / "in").mkdir()


def run(runi, work, *arguments):
    """The seconds that `runi run` takes, and its records."""
    start = time.perf_counter()
    done = subprocess.run([runi, "run", *arguments, "--format", "json"], cwd=work, check=True, stdout=subprocess.PIPE)
    return time.perf_counter() - start, json.loads(done.stdout)["runs"]


def new_file(runi, work, earlier):
    workspace(work)
    for number in range(earlier):
        write(work / f"in/{number % 100}/{number}.csv", rows(10, first=number))
    # Runi compares the content of files that were written just before a run.
    time.sleep(2)
    run(runi, work, "files")
    for count in (10, 1_000_000):
        times = []
        for number in range(5):
            write(work / f"in/new/{count}-{number}.csv", rows(count, first=earlier + count + number))
            time.sleep(2)
            seconds, [record] = run(runi, work, "files")
            assert [file["rows"] for file in record["inputs"]] == [count]
            times.append(seconds)
        print(f"a new file of {count:,} rows among {earlier:,}: {statistics.median(times):.2f} s", flush=True)


def missing_days(runi, work, days, count, jobs):
    workspace(work)
    write(work / "day.csv", rows(count))
    last = datetime.date(2025, 12, 31)
    span = ["days", "--start", str(last - datetime.timedelta(days - 1)), "--end", str(last), "--jobs", str(jobs)]
    seconds, records = run(runi, work, *span)
    assert len(records) == days
    again, records = run(runi, work, *span)
    assert not records
    print(f"{days:,} missing days of {count:,} rows, {jobs} jobs: {seconds:.1f} s; nothing missing: {again:.2f} s", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=Path)
    parser.add_argument("--work", default="benches/work/daily", type=Path)
    parser.add_argument("--days", default=1000, type=int)
    args = parser.parse_args()
    runi, work = args.runi.resolve(), args.work.resolve()
    for earlier in (1_000, 100_000):
        new_file(runi, work, earlier)
    for jobs in (1, 2):
        missing_days(runi, work, 100, 100_000, jobs)
    missing_days(runi, work, args.days, 10, 1)


if __name__ == "__main__":
    main()
