# /// script
# requires-python = ">=3.11,<3.14"
# # An extension loads only in the version of DuckDB that it was built for.
# dependencies = [
#     "duckdb==1.5.5",
#     "duckdb-extension-tpch==1.5.5",
# ]
# ///
"""Compares local runs of W1 and TPC-H with distributed ones on the same machine, and with PySpark. It needs Linux, strace and taskset.

    python generate.py --out work
    uv run distributed.py --runi ../target/dist/runi --scale 10
    uv run distributed.py --runi ../target/dist/runi --only tpch --queries 1,18 --spark-python spark-venv/bin/python

`w1_parquet` and `w1_csv` are the workloads of run.py, whose largest output is a single Parquet file. `w1_delta` reads Parquet and writes that
output as a Delta table. All results are checked: those of W1 against `expected.json` and each other, and those of TPC-H against DuckDB.

shares      The driver and each executor, which has one slot, are separate processes. Their CPU times include their startup. Their bytes are
            those of all system calls that read or write, on files and on sockets. /proc/PID/io omits `recv` and `send`, so an extra run,
            which is not timed, counts these with strace.
scaling     W1 with one and with two executors, each pinned to its own core. The driver is not pinned.
spark       PySpark in local mode on all cores, without the startup of its session, which Runi's times include. It masks with a salted SHA-256
            instead of an HMAC, and writes directories instead of single files.
projection  Extrapolates `w1_delta` to a cluster. The costs of a task and of a shuffle block come from a small aggregate, which is divided
            into thousands of splits, and then into hundreds of partitions.

Contenders take turns within a round, and the script reports medians.
"""

import argparse
import json
import math
import os
import re
import secrets
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import run as w1
import tpc
import tpc_answers
import tpc_suites

HERE = Path(__file__).resolve().parent
WORKLOADS = ["w1_parquet", "w1_csv", "w1_delta", "tpch"]
PARTS = ["shares", "scaling", "spark", "projection"]
ENVIRONMENT = {**os.environ, "RUNI_BENCH_MASK_KEY": "0123456789abcdef0123456789abcdef"}
TRACE_SOCKETS = ["strace", "--follow-forks", "--seccomp-bpf", "-qq", "--signal=none", "--trace=recvfrom,recvmsg,sendto,sendmsg", "-s0"]

MIB = 2**20
# The partitions of the runs that measure the cost of a shuffle block. A shuffle has one block for each pair of tasks.
FEW_PARTITIONS, MANY_PARTITIONS = 4, 256
# The projected cluster and its input.
NODES, CORES_PER_NODE, INPUT_BYTES = 100, 16, 10**13
# What Runi would choose for them.
SPLIT_BYTES, PARTITIONS, KEY_PARTITIONS = 128 * MIB, 2048, 256


class W1:
    """A copy of a workspace of generate.py, with hard links to its data."""

    scenario = w1.SCENARIOS["lineitem"]

    def __init__(self, args, name):
        self.name, self.format = name, "csv" if name == "w1_csv" else "parquet"
        self.directory, self.reference = args.work / "distributed" / name, None
        original = (args.w1 or args.work) / f"w1_{self.format}"

        shutil.rmtree(self.directory, ignore_errors=True)
        shutil.copytree(original, self.directory, ignore=shutil.ignore_patterns(".runi", "data", "out"))
        shutil.copytree(original / "data", self.directory / "data", copy_function=os.link)
        if name == "w1_delta":
            for path in self.directory.rglob("*.dsl"):
                path.write_text(path.read_text().replace('type=parquet, path="out/valid.parquet"', 'type=delta, path="out/valid"'))

        self.input_bytes = sum(path.stat().st_size for path in (self.directory / "data").glob(f"*.{self.format}"))
        self.spark_job = {"format": self.format}

    def output(self, name, extension):
        """The files of an output, which is either a single file or a directory."""
        single = self.directory / "out" / f"{name}.{extension}"
        return single if single.exists() else self.directory / "out" / name / f"*.{extension.removesuffix('l')}"

    def difference(self):
        """Describes what is wrong with the outputs. Returns `None` if they are correct, and equal to the first ones."""
        invalid = self.output("invalid", "jsonl")
        violations = [json.loads(line)["rules"] for path in invalid.parent.glob(invalid.name) for line in path.read_text().splitlines()]
        rules = Counter(rule for violated in violations for rule in violated)
        digests = w1.digest(self.output("valid", "parquet"), w1.MASKED["lineitem"]), w1.digest(self.output("daily", "parquet"))

        expected = json.loads((self.directory / "data" / "expected.json").read_text())
        found = digests[0][1], len(violations), rules
        if found != (expected["valid"], expected["invalid"], Counter(expected["rules"])):
            return f"the counts are {found} instead of {expected}"
        self.reference = self.reference or digests
        return None if digests == self.reference else "the rows differ from those of the first run"


class TpchQuery:
    scenario = "query"

    def __init__(self, benchmark, query):
        self.name, self.directory = f"tpch {query.name}", benchmark.args.work / "distributed" / benchmark.name / query.name
        self.connection, self.sql = benchmark.connection, query.sql

        tables = tpc_suites.tables_of(self.connection, self.sql, benchmark.files)
        benchmark.write_workspace(self.directory, tables, self.sql)
        self.spark_job = {"sql": self.sql, "tables": {table: str(benchmark.files[table]) for table in tables}}

    def difference(self):
        single = self.directory / "out" / "runi.parquet"
        return tpc_answers.difference(self.connection, self.sql, single if single.exists() else single.parent / "answer" / "*.parquet")


class SmallAggregate:
    """So little work that its costs are those of scheduling."""

    name, scenario, rows, groups = "aggregate", "count", 1_000_000, 1000

    def __init__(self, args):
        self.directory = args.work / "distributed" / self.name
        files = {
            "Runi.toml": '[workspace]\nname = "bench-tasks"\n',
            "contracts/row.contract": "Contract: Row\n  @version(1.0.0)\n  @owner(bench)\n\n  id  int64\n",
            "features/count.dsl": f"""Feature: Count

Scenario: Count
  @source(type=csv, path="rows.csv", contract=Row) as numbers
  @step(name=Counts)
    @do select count(*) as n from numbers group by id % {self.groups}
  @sink(type=csv, path="out/counts.csv")
""",
            "rows.csv": "id\n" + "".join(f"{row}\n" for row in range(self.rows)),
        }
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)

    def difference(self):
        counts = (self.directory / "out" / "counts.csv").read_text().split()[1:]
        return None if counts == [str(self.rows // self.groups)] * self.groups else "the counts are wrong"


def execute(args, workload, scratch, commands):
    """Runs commands at the same time in a workspace without outputs, checks the result, and returns the stdout of the first."""
    for name in ("out", ".runi"):
        shutil.rmtree(workload.directory / name, ignore_errors=True)
    # Write the outputs of the previous run to the disk now, so that they do not slow down this run.
    os.sync()

    processes = []
    try:
        for index, command in enumerate(commands):
            with (scratch / f"{index}.out").open("w") as out, (scratch / f"{index}.err").open("w") as err:
                processes.append(subprocess.Popen(command, cwd=workload.directory, env=ENVIRONMENT, stdout=out, stderr=err, process_group=0))
        for index, process in enumerate(processes):
            if process.wait(args.timeout) != 0:
                sys.exit(f"{workload.name}: exit code {process.returncode} of {commands[index]}\n{(scratch / f'{index}.err').read_text()[-4000:]}")
    finally:
        for process in processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)

    if difference := workload.difference():
        sys.exit(f"{workload.name}: wrong result of {commands[0]}: {difference}")
    return (scratch / "0.out").read_text()


def free_address():
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{listener.getsockname()[1]}"


def socket_bytes(trace):
    """Adds up the results of the system calls in a log of strace. Those of failed calls are negative, and do not match."""
    with trace.open() as lines:
        return sum(int(result[1]) for line in lines if (result := re.search(r"\)\s+= (\d+)$", line)))


def run_runi(args, workload, executors=0, pinned=False, options=(), counts_bytes=False):
    """Returns the wall time, the peak memory of the driver, the CPU time of each process, beginning with the driver, and if asked for, their bytes."""
    with tempfile.TemporaryDirectory(dir=args.work) as scratch:
        scratch = Path(scratch)
        commands = [[args.runi, "run", workload.scenario, "--force", *options]]
        if executors:
            address, token = free_address(), scratch / "token"
            token.touch(0o600)
            token.write_text(secrets.token_hex(32))
            commands[0] += ["--executors", str(executors), "--listen", address, "--token-file", token]

        for core in range(executors):
            pin = ["taskset", "--cpu-list", str(args.cores[core])] if pinned else []
            limits = ["--cores", "1", "--memory", args.executor_memory, "--work-dir", scratch / f"executor-{core}"]
            commands.append([*pin, args.runi, "executor", "--join", address, "--token-file", token, *limits])

        # strace is outside of measured.py, so that writing its log does not count.
        launchers = []
        for index, command in enumerate(commands):
            tracer = [*TRACE_SOCKETS, "--output", scratch / f"{index}.trace"] if counts_bytes else []
            launchers.append([*tracer, sys.executable, "-S", HERE / "measured.py", scratch / f"{index}.json", *command])
        execute(args, workload, scratch, launchers)

        costs = [json.loads((scratch / f"{index}.json").read_text()) for index in range(len(commands))]
        result = {"wall": costs[0]["wall"], "cpu": [cost["cpu"] for cost in costs], "memory": costs[0]["rss"] * MIB}
        if counts_bytes:
            result["bytes"] = [cost["read"] + cost["written"] + socket_bytes(scratch / f"{index}.trace") for index, cost in enumerate(costs)]

    if executors:
        log = subprocess.run([args.runi, "runs", "--format", "json"], cwd=workload.directory, env=ENVIRONMENT, capture_output=True, check=True)
        result["tasks"] = json.loads(log.stdout)[0]["distribution"]["total"]["tasks"]
    return result


def run_spark(args, workload):
    with tempfile.TemporaryDirectory(dir=args.work) as scratch:
        job = workload.spark_job | {"cores": len(args.cores), "memory": args.spark_memory, "spill": scratch}
        command = [args.spark_python, HERE / "distributed_spark.py", json.dumps(job)]
        return json.loads(execute(args, workload, Path(scratch), [command]).splitlines()[-1])


def median(rounds):
    """The median of each number in results of the same shape."""
    if isinstance(rounds[0], dict):
        return {key: median([each[key] for each in rounds]) for key in rounds[0]}
    if isinstance(rounds[0], list):
        # Executors are interchangeable, so they are matched by their rank.
        return [median(values) for values in zip(*([driver, *sorted(executors)] for driver, *executors in rounds))]
    return statistics.median(rounds)


def total(results):
    """The sum of each number in results of the same shape."""
    if isinstance(results[0], dict):
        return {key: total([each[key] for each in results]) for key in results[0]}
    if isinstance(results[0], list):
        return [sum(values) for values in zip(*results)]
    return sum(results)


def measure(args, workload):
    """Returns the medians of each contender."""
    contenders = {"local": {}}
    if "shares" in args.parts:
        contenders["distributed"] = {"executors": args.executors}
    if "scaling" in args.parts and isinstance(workload, W1):
        contenders |= {"one": {"executors": 1, "pinned": True}, "two": {"executors": 2, "pinned": True}}

    rounds = []
    for _ in range(args.rounds):
        rounds.append({name: run_runi(args, workload, **options) for name, options in contenders.items()})
        if "spark" in args.parts:
            rounds[-1]["spark"] = run_spark(args, workload)

    results = median(rounds)
    if "distributed" in results:
        results["distributed"]["bytes"] = median([run_runi(args, workload, args.executors, counts_bytes=True)["bytes"]])
    return results


def shares(values):
    return f"driver {values[0] / sum(values):6.2%}, largest executor {max(values[1:]) / sum(values[1:]):5.1%} of all executors"


def report(name, results):
    def line(contender, wall, cpu, details=""):
        print(f"{name:<11} {contender:<12} wall {wall:8.3f} s  cpu {cpu:8.3f} s  {details}".rstrip(), flush=True)

    local = results["local"]
    line("local", local["wall"], sum(local["cpu"]))

    if run := results.get("distributed"):
        ratio = sum(run["cpu"]) / sum(local["cpu"])
        line(f"{len(run['cpu']) - 1} executors", run["wall"], sum(run["cpu"]), f"{ratio:.2f} x the CPU time of local, {run['tasks']:.0f} tasks")
        print(f"{'':24} cpu:   {shares(run['cpu'])}")
        print(f"{'':24} bytes: {shares(run['bytes'])}, {sum(run['bytes']) / 1e6:.0f} MB in total")

    if "one" in results:
        one, two = results["one"], results["two"]
        line("1 pinned", one["wall"], sum(one["cpu"]))
        line("2 pinned", two["wall"], sum(two["cpu"]), f"{one['wall'] / two['wall']:.2f} x as fast as one")

    for kind, cost in results.get("spark", {}).items():
        ratios = (f"{each}/spark wall {results[each]['wall'] / cost['wall']:.2f}" for each in ("local", "distributed") if each in results)
        line(f"spark, {kind}", cost["wall"], cost["cpu"], "  ".join(ratios))


def scheduling_costs(args):
    """Returns what one task and one shuffle block cost: CPU seconds of the driver and of executors, and bytes of the driver's memory."""
    workload = SmallAggregate(args)

    def costs(split, partitions):
        options = [f"--split-size={split}", f"--workers={partitions}"]
        run = median([run_runi(args, workload, args.executors, options=options) for _ in range(args.rounds)])
        return run["tasks"], {"driver": run["cpu"][0], "executors": sum(run["cpu"][1:]), "memory": run["memory"]}

    base_tasks, base = costs("1MiB", FEW_PARTITIONS)
    tasks, found = costs("2KiB", FEW_PARTITIONS)
    task = {name: (found[name] - base[name]) / (tasks - base_tasks) for name in base}

    tasks, found = costs("1MiB", MANY_PARTITIONS)
    blocks = MANY_PARTITIONS**2 - FEW_PARTITIONS**2
    block = {name: (found[name] - base[name] - task[name] * (tasks - base_tasks)) / blocks for name in base}
    return task, block


def project(args, workload):
    """Prints what the measured costs would amount to on a cluster."""
    task, block = scheduling_costs(args)
    # With this many partitions, the join shuffles both sides, as it would at the projected size.
    run = median([run_runi(args, workload, args.executors, options=["--workers=32"]) for _ in range(args.rounds)])
    throughput = workload.input_bytes / sum(run["cpu"][1:])

    print(f"\nmeasured:\n  an executor processes {throughput / 1e6:.1f} MB of {workload.name} per CPU second")
    for name, cost in [("task", task), ("shuffle block", block)]:
        print(f"  a {name} costs the driver {cost['driver'] * 1e6:,.0f} us and {cost['memory']:,.0f} bytes, and executors {cost['executors'] * 1e6:,.0f} us")

    print(f"PROJECTION, not measured, for {NODES} nodes with {CORES_PER_NODE} cores each and {INPUT_BYTES / 1e12:g} TB:")
    for split_bytes, partitions in [(SPLIT_BYTES, PARTITIONS), (8 * SPLIT_BYTES, NODES * CORES_PER_NODE)]:
        # The key check and the validation each read all splits. The join has three stages and two shuffles, the aggregate two and one.
        splits = math.ceil(INPUT_BYTES / split_bytes)
        tasks = 2 * splits + 2 * KEY_PARTITIONS + 5 * partitions
        blocks = (splits + KEY_PARTITIONS) * KEY_PARTITIONS + 3 * partitions**2

        cost = {name: tasks * task[name] + blocks * block[name] for name in task}
        busy = (INPUT_BYTES / throughput + cost["executors"]) / (NODES * CORES_PER_NODE)
        print(f"  --split-size {split_bytes // MIB}MiB --workers {partitions}: {tasks:,} tasks, {blocks:,} shuffle blocks")
        print(f"    each core is busy for {busy:,.0f} s; the driver needs {cost['driver']:,.0f} CPU seconds and up to {cost['memory'] / 1e9:,.0f} GB")
    print("  It assumes no skew, no spills, no limit of the network or the storage, and the same cost per task and block at any scale.", flush=True)


def run_tpch(args):
    benchmark = tpc.Benchmark(argparse.Namespace(work=args.work, data=args.data, scale=args.scale, keys=False), "tpch")
    results = {}
    for query in tpc_suites.queries(benchmark.connection, "tpch", None):
        if not args.queries or query.name in args.queries:
            workload = TpchQuery(benchmark, query)
            results[workload.name] = measure(args, workload)
            report(workload.name, results[workload.name])

    if not results:
        sys.exit("tpch has none of these queries")
    print(f"\nsums of {len(results)} queries at scale {args.scale:g}, with the largest executor of each query")
    report("tpch", total(list(results.values())))
    return results


def parse_arguments():
    def absolute(text):
        return Path(text).resolve()

    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runi", type=absolute, default=HERE.parent / "target" / "release" / "runi")
    parser.add_argument("--work", type=absolute, default=HERE / "work", help="the workspaces are kept in WORK/distributed")
    parser.add_argument("--w1", type=absolute, help="the output of generate.py, on the file system of WORK (default: WORK)")
    parser.add_argument("--data", type=absolute, help="the tables of TPC-H are generated here once (default: WORK/data)")
    parser.add_argument("--only", action="append", choices=WORKLOADS, help="repeatable (default: all)")
    parser.add_argument("--part", action="append", dest="parts", choices=PARTS, help="repeatable (default: all that are available)")
    parser.add_argument("--scale", type=float, default=1, help="the scale factor of TPC-H")
    parser.add_argument("--queries", type=lambda text: text.split(","), help="such as 1,18 (default: all)")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--executors", type=int, default=4)
    parser.add_argument("--executor-memory", default="1GiB")
    # Resolving the link would leave the virtual environment.
    parser.add_argument("--spark-python", type=os.path.abspath, help="an interpreter that has PySpark; it needs Java")
    parser.add_argument("--spark-memory", default="4g")
    parser.add_argument("--timeout", type=float, default=1800, help="seconds for one run")
    parser.add_argument("--json", type=Path, help="write all medians to this file")

    args = parser.parse_args()
    args.cores = sorted(os.sched_getaffinity(0))
    args.parts = args.parts or [part for part in PARTS if part != "spark" or args.spark_python]
    if "spark" in args.parts and not args.spark_python:
        parser.error("the part spark needs --spark-python")
    if "scaling" in args.parts and len(args.cores) < 2:
        parser.error("the part scaling needs two cores")
    return args


def main():
    args = parse_arguments()
    print(f"{len(args.cores)} cores, rounds: {args.rounds}")

    results = {}
    for name in args.only or WORKLOADS:
        print()
        if name == "tpch":
            results |= run_tpch(args)
            continue

        workload = W1(args, name)
        results[name] = measure(args, workload)
        report(name, results[name])
        if "projection" in args.parts and name == "w1_delta":
            project(args, workload)

    print("\nAll runs have written the right rows.")
    if args.json:
        args.json.write_text(json.dumps(results, indent=2))


if __name__ == "__main__":
    main()
