"""Compares reads of other systems' tables with their Python clients: a full and a selective scan of a Delta table with `deltalake`, and a
PostgreSQL table through its ADBC driver.

Each tool starts a new process, and writes the rows to an LZ4-compressed Arrow file. In `validated` and `adbc`, Runi also checks value rules. Runi's time is that of its whole process. Python has two: the whole process,
and the part after the start of the interpreter and its imports. It uses the empty database at `--url`, whose password is in `PGPASSWORD`, or else starts a server with Debian's `pg_virtualenv`.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path

import adbc_driver_postgresql.dbapi
import duckdb
from deltalake import write_deltalake
from pyarrow import ipc

from postgres import MANIFEST, rerun_with_temporary_server

FILES = 20

CONTRACT = """Contract: Sale
  id      int64    @required
  day     date     @required
  shop    string   @length(max=20)
  amount  int64    @range(min=0)
  paid    boolean

Contract: Row
  id      int64
  day     date
  shop    string
  amount  int64
  paid    boolean
"""

FEATURE = """Feature: Read

Scenario: Full
  @source(type=delta, path="sales", contract=Row) as sales
  @sink(type=arrow, path="out/full.arrow")

Scenario: Validated
  @source(type=delta, path="sales", contract=Sale) as sales
  @do   select id, amount from sales where id <= {limit}
  @sink(type=arrow, path="out/validated.arrow")

Scenario: Selective
  @source(type=delta, path="sales", contract=Row) as sales
  @do   select id, amount from sales where id <= {limit}
  @sink(type=arrow, path="out/selective.arrow")

Scenario: Adbc
  @source(type=adbc, connection=db, table=sales, contract=Sale) as sales
  @sink(type=arrow, path="out/adbc.arrow")
"""

ROWS = "select i::bigint as id, date '2026-01-01' + (i % 365)::int as day, 'shop ' || i % 1000 as shop, (i * 7919 % 100000)::bigint as amount, i % 3 = 0 as paid"

SELECTIVE = "pyarrow.RecordBatchReader.from_stream(DeltaTable('sales').scan(columns=['id', 'amount'], predicate='id <= {limit}'))"

# The peer of each scenario, as an expression for a stream of record batches.
PEERS = {
    "full": "pyarrow.RecordBatchReader.from_stream(DeltaTable('sales').scan())",
    "selective": SELECTIVE,
    "validated": SELECTIVE,
    "adbc": "(cursor := dbapi.connect('{url}').cursor()).execute('select * from sales').fetch_record_batch()",
}

# Runi flushes its outputs to disk, so the peer does too.
PEER = """
import os, time, pyarrow
from adbc_driver_postgresql import dbapi
from deltalake import DeltaTable

start = time.perf_counter()
batches = {batches}
with open("peer.arrow", "wb") as file:
    with pyarrow.ipc.new_file(file, batches.schema, options=pyarrow.ipc.IpcWriteOptions(compression="lz4")) as writer:
        for batch in batches:
            writer.write_batch(batch)
    file.flush()
    os.fsync(file)
print(time.perf_counter() - start)
"""


def write_tables(work, url, rows):
    for part in range(FILES):
        first, last = part * rows // FILES + 1, (part + 1) * rows // FILES
        write_deltalake(work / "sales", duckdb.sql(f"{ROWS} from generate_series({first}, {last}) numbers(i)").to_arrow_table(), mode="append")

    with adbc_driver_postgresql.dbapi.connect(url, autocommit=True) as connection, connection.cursor() as cursor:
        cursor.execute("drop table if exists sales")
        cursor.execute(f"create table sales as {ROWS} from generate_series(1::bigint, {rows}) i")
        cursor.execute("vacuum analyze sales")


def summary(path):
    rows = ipc.open_file(path).read_all()
    return duckdb.from_arrow(rows).aggregate("count(*), sum(id), sum(amount)").fetchall()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=lambda path: Path(path).resolve())
    parser.add_argument("--work", required=True, type=lambda path: Path(path).resolve() / "interop")
    parser.add_argument("--url")
    parser.add_argument("--rows", default=10_000_000, type=int)
    parser.add_argument("--rounds", default=5, type=int)
    args = parser.parse_args()
    if args.url is None:
        return rerun_with_temporary_server()

    url, limit = args.url.replace("postgres://", "postgresql://"), args.rows // 100
    shutil.rmtree(args.work, ignore_errors=True)
    files = {"Runi.toml": MANIFEST.format(url=f"adbc+{url}"), "contracts/sale.contract": CONTRACT, "features/read.dsl": FEATURE.format(limit=limit)}
    for name, text in files.items():
        (args.work / name).parent.mkdir(parents=True, exist_ok=True)
        (args.work / name).write_text(text)
    write_tables(args.work, url, args.rows)

    env = os.environ | {"ADBC_DRIVER_PATH": adbc_driver_postgresql.__path__[0]}
    for scenario, batches in PEERS.items():
        own, peer, peer_process = [], [], []
        for _ in range(args.rounds):
            start = time.perf_counter()
            subprocess.run([args.runi, "--quiet", "run", scenario, "--force"], cwd=args.work, env=env, check=True)
            own.append(time.perf_counter() - start)

            script = PEER.format(batches=batches.format(limit=limit, url=url))
            start = time.perf_counter()
            peer.append(float(subprocess.check_output([sys.executable, "-c", script], cwd=args.work)))
            peer_process.append(time.perf_counter() - start)

        if summary(args.work / f"out/{scenario}.arrow") != summary(args.work / "peer.arrow"):
            sys.exit(f"{scenario}: the rows differ")
        own, peer, peer_process = map(statistics.median, (own, peer, peer_process))
        print(f"{scenario:10} runi {own:.3f} s, Python {peer_process:.3f} s (ratio {own / peer_process:.2f}), after its imports {peer:.3f} s (ratio {own / peer:.2f})")


if __name__ == "__main__":
    main()
