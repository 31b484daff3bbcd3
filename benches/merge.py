"""Merges 1 % changes into a Delta table of 10 M rows, in turn with the `deltalake` package and DuckDB, and compares the results.

Needs `pip install deltalake duckdb pyarrow numpy`.
"""

import argparse
import shutil
import subprocess
import time
from pathlib import Path

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.csv as csv
from deltalake import DeltaTable, write_deltalake

ROWS, CHANGES, FILES = 10_000_000, 100_000, 50
SCENARIOS = ["copy", "vectors"]

CONTRACT = """Contract: Row
  @version(1.0.0)
  @owner(benches)
  @key(id)

  id  int64    @required
  a   int64    @required
  b   float64  @required
"""

FEATURE = """Feature: Merge

Scenario: Copy
  @source(type=csv, path="in/changes.csv", contract=Row) as rows
  @sink(type=delta, path="copy", contract=Row, mode=merge)

Scenario: Vectors
  @source(type=csv, path="in/changes.csv", contract=Row) as rows
  @sink(type=delta, path="vectors", contract=Row, mode=merge, deletion_vectors=true)
"""


def timed(times, work):
    start = time.perf_counter()
    work()
    times.append(round(time.perf_counter() - start, 2))


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=Path)
    parser.add_argument("--work", default="benches/work/merge", type=Path)
    parser.add_argument("--rounds", default=3, type=int)
    args = parser.parse_args()
    runi, work = args.runi.resolve(), args.work.resolve()
    shutil.rmtree(work, ignore_errors=True)
    for name, text in {"Runi.toml": '[workspace]\nname = "merge"\n', "contracts/row.contract": CONTRACT, "features/merge.dsl": FEATURE}.items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)
    (work / "in").mkdir()
    for part in range(FILES):
        ids = np.arange(part * ROWS // FILES, (part + 1) * ROWS // FILES)
        write_deltalake(str(work / "deltalake"), pa.table({"id": ids, "a": ids * 7 % 1000, "b": ids * 0.5}), mode="append")
    for name in SCENARIOS:
        shutil.copytree(work / "deltalake", work / name)
    database = duckdb.connect(str(work / "duckdb"))
    database.execute(f"create table t as select i::bigint id, (i * 7 % 1000)::bigint a, i * 0.5::double b from range({ROWS}) r(i)")

    changes = work / "in/changes.csv"

    def with_deltalake():
        rows = csv.read_csv(changes, convert_options=csv.ConvertOptions(column_types={"b": pa.float64()}))
        merge = DeltaTable(str(work / "deltalake")).merge(rows, "t.id = s.id", source_alias="s", target_alias="t")
        merge.when_matched_update_all().when_not_matched_insert_all().execute()

    def with_duckdb():
        database.execute(
            f"merge into t using (select * from read_csv('{changes}')) s on t.id = s.id "
            "when matched then update set a = s.a, b = s.b when not matched then insert values (s.id, s.a, s.b)"
        )
        database.execute("checkpoint")

    times = {name: [] for name in [*SCENARIOS, "deltalake", "duckdb"]}
    for number in range(args.rounds):
        # The keys of the round before are all in one file now, so they would be much easier to replace.
        ids = np.sort(np.random.default_rng(number).choice(ROWS, CHANGES, replace=False))
        csv.write_csv(pa.table({"id": ids, "a": np.full(CHANGES, -number - 1), "b": ids * 1.0}), changes)
        for name in SCENARIOS:
            timed(times[name], lambda: subprocess.run([runi, "run", name, "--force"], cwd=work, check=True, stdout=subprocess.DEVNULL))
        timed(times["deltalake"], with_deltalake)
        timed(times["duckdb"], with_duckdb)
    expected = database.execute("select count(*), sum(a) from t").fetchone()
    for name in [*SCENARIOS, "deltalake"]:
        column = DeltaTable(str(work / name)).to_pyarrow_table(columns=["a"], engine="datafusion")["a"]
        assert (len(column), pc.sum(column).as_py()) == expected, name
    for name, seconds in times.items():
        print(f"{'runi, ' * (name in SCENARIOS) + name:14} {seconds} s")


if __name__ == "__main__":
    main()
