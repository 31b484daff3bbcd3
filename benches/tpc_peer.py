"""Runs one query of tpc.py in DuckDB or DataFusion: tpc_peer.py ENGINE JOB

JOB is a JSON object with the query, its tables and its limits. The script prints the cost without the interpreter's startup and imports.
"""

import importlib
import json
import sys
import time

from measured import transferred, transferred_since

# SQL leaves these to the engine. Runi and DataFusion sort nulls and divide integers as PostgreSQL does.
# ClickBench calls `octet_length` on strings, which DuckDB calls `strlen`.
DUCKDB_SETTINGS = """
    set default_null_order = 'nulls_last_on_asc_first_on_desc';
    set integer_division = true;
    set enable_progress_bar = false;
    create macro octet_length(value) as strlen(value);
"""


def run_duckdb(duckdb, job):
    connection = duckdb.connect(config={"temp_directory": job["spill"]})
    connection.execute(DUCKDB_SETTINGS)
    if job["workers"]:
        connection.execute(f"set threads = {job['workers']}")
    if job["memory"]:
        connection.execute(f"set memory_limit = '{job['memory']}B'")

    for name, path in job["tables"].items():
        connection.execute(f"create view {name} as from read_parquet('{path}')")
    connection.execute(f"copy ({job['sql']}) to '{job['output']}'")


def run_datafusion(datafusion, job):
    config = datafusion.SessionConfig()
    # Like the other engines, read `0.06` as an exact number. Otherwise, TPC-H query 6 loses rows.
    config = config.set("datafusion.sql_parser.parse_float_as_decimal", "true")
    if job["workers"]:
        config = config.with_target_partitions(job["workers"])
    runtime = datafusion.RuntimeEnvBuilder().with_disk_manager_specified(job["spill"])
    if job["memory"]:
        runtime = runtime.with_fair_spill_pool(job["memory"])

    context = datafusion.SessionContext(config, runtime)
    for name, path in job["tables"].items():
        context.register_parquet(name, path)
    context.sql(job["sql"]).write_parquet(job["output"], compression="snappy")


ENGINES = {"duckdb": run_duckdb, "datafusion": run_datafusion}


def main():
    engine, job = sys.argv[1], json.loads(sys.argv[2])
    module = importlib.import_module(engine)

    before, wall, cpu = transferred(), time.perf_counter(), time.process_time()
    ENGINES[engine](module, job)
    cost = {"wall": time.perf_counter() - wall, "cpu": time.process_time() - cpu}
    print(json.dumps(cost | transferred_since(before)))


if __name__ == "__main__":
    main()
