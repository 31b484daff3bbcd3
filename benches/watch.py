"""Measures `runi watch` from the save to the result: `python benches/watch.py --runi target/dist/runi`.

The goal is 200 ms in a workspace with 1,000 scenarios. Each has an example and a golden, and ten of them share a contract and a reusable step.
The time ends with the line that sums up the round, after the results of its tests.
"""

import argparse
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

CONTRACT = """Contract: Sale{group}
  @version(1.0.0)
  @owner(bench)
  @classification(public)

  id      int64   @required
  shop    int64   @required
  amount  int64   @required @range(min=0, max=1000)
  note    string

  @key(id)
"""

STEP = """Feature: Steps {group}

@module(domain=group{group})
Step: Cap needs amount int64 gives amount int64
  @when amount > 1000
  @do   amount = 999
"""

FEATURE = """Feature: Sales {n}

@module(domain=group{group})
Scenario: Sales {n}
  @source(type=csv, path="data/sales.csv", contract=Sale{group}) as sales
  @step(name=Cap)
  @step(name=Small)
    @do keep where amount < 1000
  @step(name=Sums)
    @do select shop, sum(amount) as total from input group by shop
  @sink(type=csv, path="out/{n}.csv")
  @sink(type=json, path="out/{n}.jsonl", on=invalid)
  @golden(input="golden/{n}.in.csv", output="golden/{n}.csv")

  Examples: one shop
    | id | shop | amount |
    | 1  | 1    | 5      |
    | 2  | 1    | 7      |
    become
    | shop | total |
    | 1    | 12    |
"""

ROWS = "id,shop,amount,note\n1,1,5,1000\n"

# Each edit replaces the number 1000 in a file.
EDITS = {"a scenario": "features/7.dsl", "the input of a golden": "golden/7.in.csv", "a step": "features/steps0.dsl", "a contract": "contracts/0.contract"}


def write(root, scenarios):
    for name in ("contracts", "features", "data", "golden"):
        (root / name).mkdir()
    (root / "Runi.toml").write_text('[workspace]\nname = "watch"\n')
    (root / "data/sales.csv").write_text(ROWS)
    for n in range(scenarios):
        group = n // 10
        (root / f"contracts/{group}.contract").write_text(CONTRACT.format(group=group))
        (root / f"features/steps{group}.dsl").write_text(STEP.format(group=group))
        (root / f"features/{n}.dsl").write_text(FEATURE.format(n=n, group=group))
        (root / f"golden/{n}.in.csv").write_text(ROWS)
        (root / f"golden/{n}.csv").write_text("shop,total\n1,5\n")


def end_of_round(watcher):
    for line in watcher.stderr:
        if "Tested" in line and " 0 failed" in line:
            return line.strip()
        if "Tested" in line or "problems" in line:
            raise SystemExit(line)
    raise SystemExit("`runi watch` has stopped")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", type=Path, required=True)
    parser.add_argument("--scenarios", type=int, default=1_000)
    parser.add_argument("--saves", type=int, default=9)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        write(root, args.scenarios)
        command = [args.runi.resolve(), "watch"]
        with subprocess.Popen(command, cwd=root, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as watcher:
            try:
                print(f"first round: {end_of_round(watcher)}")
                for name, path in EDITS.items():
                    text, times = (root / path).read_text(), []
                    for save in range(args.saves):
                        time.sleep(0.5)
                        start = time.perf_counter()
                        (root / path).write_text(text.replace("1000", str(1001 + save)))
                        summary = end_of_round(watcher)
                        times.append((time.perf_counter() - start) * 1000)
                    print(f"{name}: median {statistics.median(times):.0f} ms, slowest {max(times):.0f} ms (goal 200 ms); {summary}")
            finally:
                watcher.kill()


if __name__ == "__main__":
    main()
