"""The queries of TPC-H and TPC-DS against DuckDB.

The benchmark generates the tables and compares the results. It has its own locked
dependencies, because the generators need another version of DuckDB than these tests.
"""

import json
import subprocess

import pytest

from support.workspace import REPOSITORY


@pytest.mark.parametrize("options", [[], ["--keys"]], ids=["files", "keys"])
@pytest.mark.parametrize(("suite", "count"), [("tpch", 22), ("tpcds", 99)])
def test_results_equal_those_of_duckdb(runi, tmp_path, suite, count, options):
    report = tmp_path / "report.json"

    benchmark = subprocess.run(
        ["uv", "run", "--locked", "--script", REPOSITORY / "benches/tpc.py"]
        + ["--runi", runi, "--work", tmp_path, "--json", report, "--suite", suite]
        + ["--scale=0.01", "--rounds=1", "--engines=runi", *options],
        capture_output=True,
        text=True,
    )

    assert report.exists(), benchmark.stderr
    queries = json.loads(report.read_text())["suites"][suite]
    errors = {name: outcomes["runi"]["error"] for name, outcomes in queries.items()}
    assert {name: error for name, error in errors.items() if error} == {}
    assert len(queries) == count
