"""Measures what is left to pay for work that is done: fresh scenarios, and earlier intervals."""

import argparse
import datetime
import json
import shutil
import statistics
import subprocess
import time
from pathlib import Path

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
  @sink(type=delta, path="out/days", contract=Item, mode=append)
"""

CHAINS, LINKS = 20, 10
FIRST_DAY = datetime.date(1990, 1, 1)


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
    """The seconds that `runi run` takes, and the number of its runs."""
    start = time.perf_counter()
    done = subprocess.run([runi, "run", *arguments, "--format", "json"], cwd=work, check=True, stdout=subprocess.PIPE)
    return time.perf_counter() - start, len(json.loads(done.stdout)["runs"])


def chain(number):
    sources = ['type=csv, path="in.csv"', *(f'type=parquet, path="out/c{number}-{link}.parquet"' for link in range(LINKS - 1))]
    return f"Feature: C{number}\n" + "".join(LINK.format(chain=number, link=link, source=source) for link, source in enumerate(sources))


def scenarios(runi, work, rounds):
    workspace(work, {f"features/c{number:02}.dsl": chain(number) for number in range(CHAINS)}, 50_000)
    first, count = run(runi, work)
    assert count == CHAINS * LINKS

    again = [run(runi, work) for _ in range(rounds)]
    assert all(runs == 0 for _, runs in again)
    fresh = statistics.median(seconds for seconds, _ in again)
    print(f"{count} scenarios: {first:.2f} s; nothing changed: {fresh:.3f} s, {fresh / first:.1%} (goal 5%)", flush=True)

    before, _, after = chain(3).partition("Scenario: C3 L7")
    (work / "features/c03.dsl").write_text(f"{before}Scenario: C3 L7{after.replace('n + 1', 'n + 2', 1)}")
    seconds, count = run(runi, work)
    assert count == 3
    print(f"after one edit: {count} runs in {seconds:.2f} s", flush=True)

    seconds, count = run(runi, work, "--force", "--jobs", "8")
    print(f"{count} scenarios with 8 jobs: {seconds:.2f} s", flush=True)


def next_load(runi, work, earlier, rounds):
    """The median seconds for one more day, after this many earlier ones."""
    workspace(work, {"features/days.dsl": DAYS}, 10)
    day = lambda number: str(FIRST_DAY + datetime.timedelta(number))
    assert run(runi, work, "--start", day(0), "--end", day(earlier - 1))[1] == earlier

    loads = [run(runi, work, "--start", day(number), "--end", day(number)) for number in range(earlier, earlier + rounds)]
    assert all(runs == 1 for _, runs in loads)
    return statistics.median(seconds for seconds, _ in loads)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=Path)
    parser.add_argument("--work", default="benches/work/fresh", type=Path)
    parser.add_argument("--intervals", default=10_000, type=int)
    parser.add_argument("--rounds", default=11, type=int)
    args = parser.parse_args()
    runi, work = args.runi.resolve(), args.work.resolve()

    scenarios(runi, work, args.rounds)
    few, many = (next_load(runi, work, earlier, args.rounds) for earlier in (10, args.intervals))
    print(f"a load after 10 intervals: {few:.3f} s; after {args.intervals:,}: {many:.3f} s, {many / few:.2f} times (goal 1.2)", flush=True)


if __name__ == "__main__":
    main()
