"""Compares the cost of `runi diff --with-data` with that of one run: `python benches/data_diff.py --runi target/dist/runi --work benches/work`.

The change affects one row in a hundred, in three scenarios: two that keep all rows, one of them with a key, and an aggregate.
"""

import argparse
import json
import mmap
import shutil
import statistics
import subprocess
import sys
from pathlib import Path

import duckdb

HERE = Path(__file__).resolve().parent

CONTRACT = """\
Contract: Sale
  id      int64  @required
  shop    string
  amount  int64
  sold    date
  note    string
"""

FEATURE = """\
Feature: Sales

Scenario: sales
  @source(type=parquet, path="sales.parquet", contract=Sale) as raw
  @do   select id, upper(shop) as shop, amount * 2 as amount, sold, note from raw
  @sink(key=id)

Scenario: taxes
  @do   select shop, amount * 19 // 100 as tax, sold, note from sales
  @sink

Scenario: totals
  @do   select shop, sold, sum(tax) as tax from taxes group by shop, sold
  @sink
"""


def write_workspace(root, rows):
    shutil.rmtree(root, ignore_errors=True)
    (root / "contracts").mkdir(parents=True)
    (root / "features").mkdir()
    (root / "Runi.toml").write_text('[workspace]\nname = "sales"\n')
    (root / ".gitignore").write_text("*.parquet\n.runi\nout\n")
    (root / "contracts/sale.contract").write_text(CONTRACT)
    (root / "features/sales.dsl").write_text(FEATURE)
    duckdb.sql(f"""
        select i as id, 'shop ' || i % 500 as shop, (hash(i) % 10000)::bigint as amount, date '2026-01-01' + (i % 365)::int as sold, md5(i::text) as note
        from range({rows}) as numbers(i)
    """).write_parquet(str(root / "sales.parquet"))

    for command in (["init", "-q"], ["add", "."], ["-c", "user.name=bench", "-c", "user.email=bench@example.com", "commit", "-qm", "base"]):
        subprocess.run(["git", *command], cwd=root, check=True)
    (root / "features/sales.dsl").write_text(FEATURE.replace("amount * 2", "amount * 2 + if(id % 100 = 0, 100, 0)"))


def prefault(size=2 << 30):
    """Touches and frees memory, so that the next process gets pages that the host has already mapped.

    A virtual machine with free page reporting returns idle pages to its host. Touching them again can cost seconds per GiB, which
    would be charged to whichever command needs more memory than the previous one.
    """
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as memory:
        if hasattr(mmap, "MADV_HUGEPAGE"):
            memory.madvise(mmap.MADV_HUGEPAGE)
        for offset in range(0, size, mmap.PAGESIZE):
            memory[offset] = 1


def measure(root, command):
    """Returns the cost of a command, and its output."""
    prefault()
    result = root.parent / "result.json"
    process = subprocess.run([sys.executable, HERE / "measured.py", result, *command], cwd=root, capture_output=True, text=True)
    # A diff that needs a review exits with 3.
    if process.returncode not in (0, 3):
        sys.exit(process.stdout + process.stderr)
    return json.loads(result.read_text()), process.stdout


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--work", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--rows", type=int, default=3_000_000)
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()

    root = args.work / "data-diff"
    write_workspace(root, args.rows)

    runs, diffs = [], []
    for _ in range(args.rounds):
        runs.append(measure(root, [args.runi, "run", "--force"])[0])
        cost, report = measure(root, [args.runi, "diff", "HEAD", "--with-data"])
        if f"{(args.rows + 99) // 100:,} changed" not in report:
            sys.exit(f"the diff has not found the changed rows:\n{report}")
        diffs.append(cost)

    for key, name in (("wall", "wall time, s"), ("cpu", "CPU time, s"), ("rss", "peak memory, MiB")):
        run, diff = (statistics.median(one[key] for one in rounds) for rounds in (runs, diffs))
        print(f"{name:17} run {run:.2f}, diff {diff:.2f}, ratio {diff / run:.2f}")


if __name__ == "__main__":
    main()
