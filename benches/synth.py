#!/usr/bin/env python3
"""Writes synthetic rows of eight columns to Parquet with Runi, numpy and DuckDB: synth.py RUNI [ROWS]. Use a release build."""

import pathlib
import subprocess
import sys
import tempfile
import time

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

CONTRACT = """Contract: Order
  id          int64                     @required
  customer    string                    @required @pii(name)
  email       string                    @required @format(email)
  sku         string                    @required @matches("[A-Z]{2}-[0-9]{6}")
  status      enum(new, paid, shipped)  @required
  quantity    int32                     @required @range(min=1, max=20)
  amount      decimal(10, 2)            @required @range(min=0, max=1000)
  ordered_at  timestamp(UTC)            @required

  @key(id)
"""
NAMES = ["james", "mary", "robert", "linda", "smith", "garcia", "miller", "davis"]
STATUSES = ["new", "paid", "shipped"]
START, SECONDS = 1_577_836_800, 189_000_000


def with_runi(folder, rows):
    subprocess.run([RUNI, "synth", "Order", "--rows", str(rows), "--out", "out.parquet"], cwd=folder, check=True, capture_output=True)


def with_numpy(folder, rows):
    random, join = np.random.default_rng(0), pc.binary_join_element_wise

    def one_of(words):
        return pa.array(words).take(random.integers(0, len(words), rows))

    letters = [chr(code) for code in range(65, 91)]
    columns = {
        "id": np.arange(1, rows + 1),
        "customer": join(one_of(NAMES), one_of(NAMES), " "),
        "email": join(one_of(NAMES), ".", one_of(NAMES), "@example.com", ""),
        "sku": join(one_of(letters), one_of(letters), "-", pa.array(random.integers(100_000, 1_000_000, rows)).cast(pa.string()), ""),
        "status": one_of(STATUSES),
        "quantity": random.integers(1, 21, rows, dtype=np.int32),
        "amount": pa.array(random.integers(0, 100_001, rows) / 100).cast(pa.decimal128(10, 2)),
        "ordered_at": pa.array((START + random.integers(0, SECONDS, rows)) * 1_000_000, pa.timestamp("us", "UTC")),
    }
    pq.write_table(pa.table(columns), folder / "out.parquet")


def with_duckdb(folder, rows):
    def below(count):
        return f"floor(random() * {count})::int"

    name, letter = f"{NAMES}[1 + {below(len(NAMES))}]", f"chr(65 + {below(26)})"
    duckdb.execute(f"""copy (
        select range + 1 as id, {name} || ' ' || {name} as customer, {name} || '.' || {name} || '@example.com' as email,
            {letter} || {letter} || '-' || (100000 + {below(900_000)}) as sku, {STATUSES}[1 + {below(3)}] as status,
            1 + {below(20)} as quantity, (random() * 1000)::decimal(10, 2) as amount, to_timestamp({START} + {below(SECONDS)}) as ordered_at
        from range({rows})) to '{folder / "out.parquet"}'""")


def main():
    rows = int(sys.argv[2]) if len(sys.argv) > 2 else 5_000_000
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        (folder / "Runi.toml").write_text('[workspace]\nname = "synth"\n')
        (folder / "contracts").mkdir()
        (folder / "contracts/order.contract").write_text(CONTRACT)
        for tool, write in [("Runi", with_runi), ("numpy", with_numpy), ("DuckDB", with_duckdb)]:
            seconds = []
            for _ in range(3):
                start = time.perf_counter()
                write(folder, rows)
                seconds.append(time.perf_counter() - start)
                assert pq.read_metadata(folder / "out.parquet").num_rows == rows
            print(f"{tool:8}{rows / min(seconds) / 1e6:6.2f} M rows/s")


if __name__ == "__main__":
    RUNI = pathlib.Path(sys.argv[1]).resolve()
    main()
