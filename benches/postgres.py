"""Reads 5 M rows from PostgreSQL to a CSV file, and loads them into a new table and into an existing one, in turn with psql's `\\copy`. Runi
also validates them.

Needs `psql`. It uses the empty database at `--url`, whose password is in `PGPASSWORD`, or else starts a server with Debian's `pg_virtualenv`.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import time
from pathlib import Path

ROWS = 5_000_000

MANIFEST = """[workspace]
name = "copy"

[env.dev.connections.db]
url = "{url}"
password = "secret://db/password"

[env.dev.secrets]
"secret://db/password" = {{ env = "PGPASSWORD" }}
"""

CONTRACT = """Contract: Sale
  @version(1.0.0)
  @owner(benches)
  @key(id)

  id      int64           @required
  day     date            @required
  at      timestamp
  shop    string          @length(max=20)
  amount  decimal(12, 2)  @range(min=0)
  paid    boolean
"""

FEATURE = """Feature: Copy

Scenario: Read
  @source(type=postgres, connection=db, table=sales, contract=Sale) as sales
  @sink(type=csv, path="out/sales.csv", contract=Sale)

Scenario: Load
  @source(type=csv, path="in/sales.csv", contract=Sale) as sales
  @sink(type=postgres, connection=db, table=loaded, contract=Sale, mode=append)
"""

COLUMNS = "id bigint, day date not null, at timestamp, shop text, amount numeric(12, 2), paid boolean"


def rerun_with_temporary_server():
    # `pg_virtualenv` logs to stdout, so the results go to a duplicate of it.
    results = os.dup(sys.stdout.fileno())
    script = f'"$@" --url "postgres://$PGUSER@localhost:$PGPORT/$PGDATABASE?sslmode=disable" >&{results}'
    server = ["pg_virtualenv", "-t", "-o", "fsync=off", "-i", "--locale=C.UTF-8"]
    subprocess.run([*server, "sh", "-c", script, "sh", sys.executable, *sys.argv], stdout=sys.stderr, pass_fds=[results], check=True)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True, type=Path)
    parser.add_argument("--url")
    parser.add_argument("--work", default="benches/work/postgres", type=Path)
    parser.add_argument("--rounds", default=3, type=int)
    args = parser.parse_args()
    if args.url is None:
        return rerun_with_temporary_server()

    runi, work = args.runi.resolve(), args.work.resolve()
    shutil.rmtree(work, ignore_errors=True)
    files = {"Runi.toml": MANIFEST.format(url=args.url), "contracts/sale.contract": CONTRACT, "features/copy.dsl": FEATURE}
    for name, text in files.items():
        (work / name).parent.mkdir(parents=True, exist_ok=True)
        (work / name).write_text(text)
    (work / "in").mkdir()

    def psql(*commands):
        arguments = [part for command in commands for part in ("-c", command)]
        subprocess.run(["psql", "--quiet", "-v", "ON_ERROR_STOP=1", args.url, *arguments], check=True, env={**os.environ, "PGOPTIONS": "-c client_min_messages=warning"})

    def load():
        psql("drop table if exists loaded")
        run("load")

    def add():
        psql("drop table if exists loaded", f"create table loaded ({COLUMNS})")
        run("load")

    def copy():
        psql("drop table if exists copied", f"create table copied ({COLUMNS})", f"\\copy copied from '{given}' csv header")

    def run(scenario):
        subprocess.run([runi, "run", scenario, "--force"], cwd=work, check=True, capture_output=True, env=os.environ)

    psql(
        "drop table if exists sales, loaded, copied",
        f"create table sales ({COLUMNS})",
        "insert into sales select i, date '2026-01-01' + i % 365, timestamp '2026-01-01' + i * interval '3 seconds', "
        f"'shop ' || i % 1000, (i % 100000) / 100.0, i % 3 = 0 from generate_series(1, {ROWS}) i",
        "alter table sales add primary key (id)",
        "vacuum analyze sales",
    )
    copied, given = work / "copied.csv", work / "in/sales.csv"
    psql(f"\\copy sales to '{given}' csv header")

    contenders = {
        "read": (lambda: run("read"), lambda: psql(f"\\copy sales to '{copied}' csv header")),
        "load": (load, copy),
        "add": (add, copy),
    }
    for name, pair in contenders.items():
        times = ([], [])
        for _ in range(args.rounds):
            for work_of, taken in zip(pair, times):
                start = time.perf_counter()
                work_of()
                taken.append(time.perf_counter() - start)
        ratio = statistics.median(ours / theirs for ours, theirs in zip(*times))
        ours, theirs = map(statistics.median, times)
        print(f"{name}: runi {ours:.2f} s, \\copy {theirs:.2f} s, ratio {ratio:.2f}", flush=True)
    same = subprocess.run(["psql", "-At", args.url, "-c", "select count(*) from (select id, day, at, shop, amount, paid from loaded except table copied) d"], capture_output=True, text=True)
    assert same.stdout.strip() == "0", f"the tables differ: {same.stdout}{same.stderr}"


if __name__ == "__main__":
    main()
