"""Compares functions of plugins with the built-in ones. The goal for a component is at most three times their cost.

    python3 benches/plugins.py RUNI

It needs pyarrow, and `rustup target add wasm32-unknown-unknown`. The cost of a function is the processor time of a run with it, minus that
of a run without it. The same is measured with a single batch and subtracted, because a plugin starts only once. All runs have one worker, take turns,
and must give the same sum.
"""

import json
import os
import pathlib
import resource
import shutil
import statistics
import subprocess
import sys
import tempfile

import pyarrow as pa
import pyarrow.parquet as pq

RUNI = os.path.abspath(sys.argv[1])
BATCH, ROUNDS = 8192, 7
# The call, the same expression without it, the number of batches, and the signature.
FUNCTIONS = {
    "levenshtein": ("{}(a, b)", "octet_length(a) + octet_length(b)", 100, '["a string", "b string"]', "int32"),
    "upper": ("octet_length({}(a))", "octet_length(a)", 1500, '["a string"]', "string"),
    "sin": ("round({}(x))", "round(x)", 3000, '["x float64"]', "float64"),
}
PYTHON = """import pyarrow.compute as pc
import runi_plugin as runi

@runi.function
def py_upper(a):
    return pc.utf8_upper(a)

@runi.function
def py_sin(x):
    return pc.sin(x)

runi.serve()
"""


def runi(root, *arguments):
    subprocess.run([RUNI, "-q", *arguments], cwd=root, check=True, stdout=subprocess.DEVNULL, env={**os.environ, "RUNI_ALLOW_PLUGINS": "py"})


def prepare(root):
    (root / "Runi.toml").write_text('[workspace]\nname = "bench"\n')
    for name, language, keys in (("my", "rust", 1), ("py", "python", 3)):
        runi(root, "plugin", "new", name, "--language", language)
        (root / f"features/{name}.dsl").unlink()
        settings = root / f"plugins/{name}/Plugin.toml"
        signatures = (f'[functions.{name}_{function}]\ntakes = {takes}\ngives = "{gives}"' for function, (*_, takes, gives) in FUNCTIONS.items())
        settings.write_text("\n".join([*settings.read_text().splitlines()[: keys + 1], *signatures]))
    shutil.copy(pathlib.Path(__file__).parent / "plugins/functions.rs", root / "plugins/my/src/lib.rs")
    subprocess.run(["sh", root / "plugins/my/build.sh"], check=True, env={**os.environ, "CARGO_TERM_QUIET": "true"})
    (root / "plugins/py/main.py").write_text(PYTHON)
    names = [f"customer {n * 7919 % 100003} of city {n % 997}" for n in range(BATCH)]
    batch = pa.table({"a": names, "b": names[::-1], "x": [n / 7 for n in range(BATCH)]})
    for function, (_, _, batches, *_) in FUNCTIONS.items():
        columns = batch.select({"levenshtein": ["a", "b"], "upper": ["a"], "sin": ["x"]}[function])
        for count in (1, batches):
            pq.write_table(pa.concat_tables([columns] * count), root / f"{function}-{count}.parquet")
    (root / "contracts").mkdir()
    contracts = (f"Contract: {function.title()}\n  " + "\n  ".join(json.loads(takes)) for function, (*_, takes, _) in FUNCTIONS.items())
    (root / "contracts/rows.contract").write_text("\n\n".join(contracts) + "\n")


def measure(root, function, batches, expression):
    """The processor time of a run in seconds, and its result."""
    steps = f"@step(name=Sum)\n    @do select sum({expression}) as total from input"
    source = f'@source(type=parquet, path="{function}-{batches}.parquet", contract={function.title()}) as rows'
    (root / "features/sum.dsl").write_text(f'Feature: Sum\n\nScenario: Sum\n  {source}\n  {steps}\n  @sink(type=csv, path="sum.csv")\n')
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    runi(root, "run", "--force", "--workers", "1")
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime, (root / "sum.csv").read_text()


with tempfile.TemporaryDirectory() as directory:
    root = pathlib.Path(directory)
    prepare(root)
    print(f"µs for a batch of {BATCH} rows, and ms for the start; medians of {ROUNDS} rounds")
    for function, (call, without, batches, *_) in FUNCTIONS.items():
        names = {"built in": function, "component": f"my_{function}", "Python": f"py_{function}"}
        kinds = {"base": without} | {kind: call.format(name) for kind, name in names.items() if kind != "Python" or name in PYTHON}
        starts, costs, results = {kind: [] for kind in kinds}, {kind: [] for kind in kinds}, {}
        for _ in range(ROUNDS):
            for kind, expression in kinds.items():
                start, _ = measure(root, function, 1, expression)
                seconds, results[kind] = measure(root, function, batches, expression)
                starts[kind].append(start)
                costs[kind].append((seconds - start) / (batches - 1))
        start, cost = ({kind: statistics.median(times[kind]) - statistics.median(times["base"]) for kind in kinds} for times in (starts, costs))
        line = f"{function:12} built in {cost['built in'] * 1e6:6.0f}"
        for kind in list(kinds)[2:]:
            assert results[kind] == results["built in"], results
            line += f"   {kind} {cost[kind] * 1e6:6.0f} ({cost[kind] / cost['built in']:.1f} ×, start {start[kind] * 1e3:.0f})"
        print(line)
