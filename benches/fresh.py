"""Measures what is left to pay for work that is done: fresh scenarios, and earlier intervals."""

import argparse
import datetime
import functools
import itertools
import json
import resource
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

CONTRACT = "Contract: Item\n  id  int64\n  n   int64\n"

LINK = """
Scenario: C{chain} L{link}
  @source({source}, contract=Item) as items
  @step(name=Add)
    @do  n = n + 1
  @sink(type=parquet, path="out/c{chain}-{link}.parquet", contract=Item)
"""

DAYS = """Feature: Days

Scenario: Days
  @source(type=csv, path="in.csv", contract=Item) as items
  @interval(day)
  @step(name=Date)
    @do  select id, n, $start as day from items
  @sink({sink})
"""

SINKS = {
    "Delta": 'type=delta, path="out/days", mode=append',
    "SQLite": 'type=sqlite, path="days.db", table=days, mode=append',
    "partitioned Parquet": 'type=parquet, path="out/days/", partition=day, mode=replace',
}

# Appends ten rows in each of several commits, and prints the wall and CPU time without the imports.
DELTALAKE = """
import sys, time
import deltalake, pyarrow

rows = pyarrow.table({"id": range(10), "n": range(10)})
wall, cpu = time.perf_counter(), time.process_time()
table = deltalake.DeltaTable("days") if deltalake.DeltaTable.is_deltatable("days") else None
for _ in range(int(sys.argv[1])):
    deltalake.write_deltalake("days" if table is None else table, rows, mode="append")
    if table is None:
        table = deltalake.DeltaTable("days")
print(time.perf_counter() - wall, time.process_time() - cpu)
"""

CHAINS, LINKS = 20, 10
FIRST_DAY = datetime.date(1990, 1, 1)


class Cost(NamedTuple):
    """In seconds."""

    wall: float
    cpu: float

    def __str__(self):
        return f"{self.wall:.3f} s ({self.cpu:.3f} s CPU)"


def median(costs):
    return Cost(*map(statistics.median, zip(*costs)))


def child_cpu_time():
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def workspace(work, features, rows):
    shutil.rmtree(work, ignore_errors=True)
    files = {
        "Runi.toml": '[workspace]\nname = "fresh"\n',
        "contracts/item.contract": CONTRACT,
        "in.csv": "id,n\n" + "".join(f"{n},{n}\n" for n in range(rows)),
    }
    for name, text in (files | features).items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)


def run(runi, work, *arguments):
    """The cost of `runi run`, and the number of its runs."""
    wall, cpu = time.perf_counter(), child_cpu_time()
    done = subprocess.run([runi, "run", *arguments, "--format", "json"], cwd=work, check=True, stdout=subprocess.PIPE)
    return Cost(time.perf_counter() - wall, child_cpu_time() - cpu), len(json.loads(done.stdout)["runs"])


def chain(number):
    sources = ['type=csv, path="in.csv"', *(f'type=parquet, path="out/c{number}-{link}.parquet"' for link in range(LINKS - 1))]
    return f"Feature: C{number}\n" + "".join(LINK.format(chain=number, link=link, source=source) for link, source in enumerate(sources))


def scenarios(runi, work, rounds):
    workspace(work, {f"features/c{number:02}.dsl": chain(number) for number in range(CHAINS)}, 50_000)
    first, count = run(runi, work)
    assert count == CHAINS * LINKS

    again = [run(runi, work) for _ in range(rounds)]
    assert all(runs == 0 for _, runs in again)
    fresh = median(cost for cost, _ in again)
    print(f"{count} scenarios: {first}; nothing changed: {fresh}, {fresh.wall / first.wall:.1%} (goal 5%)", flush=True)

    before, _, after = chain(3).partition("Scenario: C3 L7")
    (work / "features/c03.dsl").write_text(f"{before}Scenario: C3 L7{after.replace('n + 1', 'n + 2', 1)}")
    cost, count = run(runi, work)
    assert count == 3
    print(f"after one edit: {count} runs in {cost}", flush=True)

    cost, count = run(runi, work, "--force", "--jobs", "8")
    print(f"{count} scenarios with 8 jobs: {cost}", flush=True)


def prepare_loads(runi, sink, work, earlier):
    """Loads this many days, and returns a function that loads one more and returns its cost."""
    workspace(work, {"features/days.dsl": DAYS.format(sink=sink)}, 10)
    day = lambda number: str(FIRST_DAY + datetime.timedelta(number))
    assert run(runi, work, "--start", day(0), "--end", day(earlier - 1))[1] == earlier
    later_days = map(day, itertools.count(earlier))

    def load():
        start = next(later_days)
        cost, runs = run(runi, work, "--start", start, "--end", start)
        assert runs == 1
        return cost

    return load


def prepare_deltalake_appends(work, earlier):
    """As `prepare_loads`, for an append with the `deltalake` package in a new process."""
    workspace(work, {}, 0)

    def append(commits=1):
        done = subprocess.run([sys.executable, "-c", DELTALAKE, str(commits)], cwd=work, check=True, stdout=subprocess.PIPE)
        return Cost(*map(float, done.stdout.split()))

    append(earlier)
    return append


def report_growth(name, prepare, work, intervals, rounds):
    """The loads of the two workspaces alternate, so that a slow phase of the machine affects both."""
    loads = [prepare(work / str(earlier), earlier) for earlier in (10, intervals)]
    few, many = map(median, zip(*([load() for load in loads] for _ in range(rounds))))

    ratios = f"{many.wall / few.wall:.2f} times the wall time, {many.cpu / few.cpu:.2f} times the CPU time"
    print(f"{name}: a load after 10 intervals: {few}; after {intervals:,}: {many}; {ratios}", flush=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=Path)
    parser.add_argument("--work", default="benches/work/fresh", type=Path)
    parser.add_argument("--intervals", default=10_000, type=int)
    parser.add_argument("--rounds", default=41, type=int)
    parser.add_argument("--deltalake", action="store_true", help="also measure the deltalake package, which needs hours for 10,000 commits")
    args = parser.parse_args()
    runi, work = args.runi.resolve(), args.work.resolve()

    scenarios(runi, work, args.rounds)

    print("goal: a load takes at most 1.2 times as long after many intervals", flush=True)
    writers = {name: functools.partial(prepare_loads, runi, sink) for name, sink in SINKS.items()}
    if args.deltalake:
        writers["deltalake"] = prepare_deltalake_appends
    for name, prepare in writers.items():
        report_growth(name, prepare, work, args.intervals, args.rounds)


if __name__ == "__main__":
    main()
