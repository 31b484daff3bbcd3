# /// script
# requires-python = ">=3.11,<3.14"
# dependencies = ["dbt-core<1.12", "dbt-duckdb==1.11.1"]
# ///
"""Compares `dbt build` with `runi run` on imported projects, and measures the import of a large project.

    uv run benches/dbt_import.py --runi target/dist/runi --work benches/work [PROJECT…]

A project needs its packages, and a `profiles.yml` for DuckDB. The default is `fixtures/dbt`. Both tools load the seeds, build all models and
run all data tests, in alternating rounds. dbt keeps its parse cache, and Runi its compile cache. The import must create all models.

The large project is generated: each model joins two earlier ones, and has two tests.
"""

import argparse
import json
import os
import shutil
import statistics
import subprocess
import sys
from pathlib import Path

HERE = Path(__file__).resolve().parent
DBT = Path(sys.executable).with_name("dbt")


def measure(work, command, cwd):
    """Runs a command that must succeed, and returns its `wall`, `cpu` and `rss`."""
    result = work / "result.json"
    environment = os.environ | {"DBT_SEND_ANONYMOUS_USAGE_STATS": "false"}
    process = subprocess.run([sys.executable, HERE / "measured.py", result, *command], cwd=cwd, env=environment, capture_output=True, text=True)
    if process.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} failed:\n{process.stdout[-2000:]}{process.stderr[-2000:]}")
    return json.loads(result.read_text())


def medians(rounds):
    return {key: statistics.median(one[key] for one in rounds) for key in ("wall", "cpu", "rss")}


def describe(cost):
    return f"wall {cost['wall']:.2f} s, CPU {cost['cpu']:.2f} s, {cost['rss']:.0f} MiB"


def compare_builds(args, source):
    project, workspace = args.work / source.name, args.work / f"{source.name}-runi"
    shutil.copytree(source, project)
    build = [DBT, "build", "--full-refresh", "--exclude-resource-type", "unit_test", "--threads", str(os.cpu_count())]
    # A source can name the table of a seed, which `dbt build` would not load first.
    measure(args.work, [DBT, "seed"], project)
    measure(args.work, build, project)
    measure(args.work, [DBT, "docs", "generate", "--no-compile"], project)

    report = subprocess.run([args.runi, "import", "dbt", project, "--out", workspace, "--format", "json"], capture_output=True, text=True)
    imported = sum(item["kind"] == "model" for item in json.loads(report.stdout)["imported"])
    nodes = json.loads((project / "target/manifest.json").read_text())["nodes"].values()
    models = sum(node["resource_type"] == "model" for node in nodes)
    if imported != models:
        sys.exit(f"{source.name}: only {imported} of {models} models were imported")

    run = [args.runi, "run", "--force"]
    measure(args.work, run, workspace)
    rounds = [(measure(args.work, build, project), measure(args.work, run, workspace)) for _ in range(args.rounds)]
    dbt, runi = map(medians, zip(*rounds))
    print(f"{source.name}, {models} models: dbt {describe(dbt)}; Runi {describe(runi)}; dbt takes {dbt['wall'] / runi['wall']:.1f} times as long")


def write_large_project(project, models):
    (project / "models").mkdir(parents=True)
    (project / "seeds").mkdir()
    (project / "dbt_project.yml").write_text("name: large\nprofile: large\n")
    (project / "profiles.yml").write_text("large:\n  target: dev\n  outputs:\n    dev: {type: duckdb, path: large.duckdb}\n")
    (project / "seeds/model_0.csv").write_text("id,amount,day\n1,10,2026-01-01\n2,20,2026-01-02\n")

    properties = "models:\n"
    for number in range(1, models + 1):
        (project / f"models/model_{number}.sql").write_text(
            f"with recent as (select * from {{{{ ref('model_{number // 2}') }}}} where day > date '2020-01-01'),\n"
            f"totals as (select id, max(amount) as amount from {{{{ ref('model_{number // 3}') }}}} group by id)\n"
            "select recent.id, coalesce(totals.amount, 0) + recent.amount as amount, recent.day\n"
            "from recent left join totals on totals.id = recent.id\n"
        )
        properties += f"  - {{name: model_{number}, columns: [{{name: id, data_tests: [unique, not_null]}}]}}\n"
    (project / "models/properties.yml").write_text(properties)


def measure_large_import(args):
    project, workspace = args.work / "large", args.work / "large-runi"
    write_large_project(project, args.models)
    measure(args.work, [DBT, "seed"], project)
    measure(args.work, [DBT, "docs", "generate"], project)

    rounds = []
    for _ in range(args.rounds):
        shutil.rmtree(workspace, ignore_errors=True)
        rounds.append(measure(args.work, [args.runi, "import", "dbt", project, "--out", workspace], args.work))
    print(f"import of {args.models} models: {describe(medians(rounds))}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("projects", nargs="*", type=Path, default=[HERE.parent / "fixtures/dbt"])
    parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--work", type=lambda path: Path(path).resolve() / "dbt", required=True)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--models", type=int, default=1000, help="the size of the large project; 0 skips it")
    args = parser.parse_args()

    shutil.rmtree(args.work, ignore_errors=True)
    args.work.mkdir(parents=True)
    for project in args.projects:
        compare_builds(args, project.resolve())
    if args.models:
        measure_large_import(args)


if __name__ == "__main__":
    main()
