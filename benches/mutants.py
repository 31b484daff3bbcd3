"""Measures mutation testing: `python benches/mutants.py --runi target/dist/runi`.

The goal is 200 mutants of a scenario over 1,000 rows in 10 s on two cores. Only mutants that run a test count.
"""

import argparse
import json
import random
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

CONTRACT = """Contract: Sale
  @version(1.0.0)
  @owner(bench)
  @classification(public)

  id        int64   @required
  shop      int64   @required
  amount    int64   @required @range(min=0)
  quantity  int64
  note      string

  @key(id)
"""

STEP = """  @step(name=Score{n})
    @when quantity > {n} and amount < {limit}
    @do   score{n} = case when amount >= {middle} then amount * 2 + quantity else amount - {n} end
"""

STEPS = 12


def write(root, rows):
    steps = "".join(STEP.format(n=n, limit=900 + n, middle=30 * n) for n in range(1, STEPS + 1))
    sums = ", ".join(f"sum(score{n}) as score{n}" for n in range(1, STEPS + 1))
    feature = f"""Feature: Scores

Scenario: Scores
  @source(type=csv, path="sales.csv", contract=Sale) as sales
{steps}  @step(name=ByShop)
    @do   select shop, count(distinct note) as notes, {sums} from input group by shop
  @sink(type=parquet, path="out/scores.parquet")
  @sink(type=json, path="out/invalid.jsonl", on=invalid)
  @golden(input="sales.csv", output="scores.jsonl")
"""
    pick = random.Random(1).randrange
    sales = "".join(f"{row},{pick(50)},{pick(1000)},{pick(20)},n{pick(9)}\n" for row in range(rows))
    files = {
        "Runi.toml": '[workspace]\nname = "mutants"\n',
        "contracts/sale.contract": CONTRACT,
        "features/scores.dsl": feature,
        "sales.csv": "id,shop,amount,quantity,note\n" + sales,
    }
    for name, text in files.items():
        (root / name).parent.mkdir(exist_ok=True)
        (root / name).write_text(text)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", type=Path, required=True)
    parser.add_argument("--rows", type=int, default=1000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    runi = args.runi.resolve()
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        write(root, args.rows)
        subprocess.run([runi, "test", "--update", "--yes"], cwd=root, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL)
        times = []
        for _ in range(args.rounds):
            start = time.perf_counter()
            done = subprocess.run([runi, "test", "--mutants", "--format", "json"], cwd=root, capture_output=True, check=False)
            times.append(time.perf_counter() - start)
        counts = json.loads(done.stdout)["counts"]
    tested, seconds = counts["caught"] + counts["survived"], statistics.median(times)
    print(f"{counts} in {seconds:.2f} s")
    print(f"200 tested mutants over {args.rows} rows: {seconds * 200 / tested:.2f} s (goal: 10 s)")


if __name__ == "__main__":
    main()
