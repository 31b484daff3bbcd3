"""Compares functions of plugins with the built-in ones. The goal for a component is at most three times their cost.

    python3 benches/plugins.py RUNI

It needs pyarrow, and `rustup target add wasm32-unknown-unknown`. The cost of a function is the processor time of a run with it, minus that
of a run without it. All runs have one worker, and must give the same sum.
"""

import os
import pathlib
import resource
import shutil
import subprocess
import sys
import tempfile

import pyarrow as pa
import pyarrow.parquet as pq

RUNI = os.path.abspath(sys.argv[1])
BATCH, BATCHES = 8192, 500
# The call, the same expression without it, and the signature.
FUNCTIONS = {
    "levenshtein": ("{}(a, b)", "octet_length(a) + octet_length(b)", '["a string", "b string"]', "int32"),
    "upper": ("octet_length({}(a))", "octet_length(a)", '["a string"]', "string"),
    "sin": ("round({}(x))", "round(x)", '["x float64"]', "float64"),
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
    pq.write_table(pa.concat_tables([batch] * BATCHES), root / "rows.parquet")
    (root / "contracts").mkdir()
    (root / "contracts/row.contract").write_text("Contract: Row\n  a  string\n  b  string\n  x  float64\n")


def measure(root, expression):
    """The least processor time of five runs in seconds, and their result."""
    steps = f"@step(name=Sum)\n    @do select sum({expression}) as total from input"
    source = '@source(type=parquet, path="rows.parquet", contract=Row) as rows'
    (root / "features/sum.dsl").write_text(f'Feature: Sum\n\nScenario: Sum\n  {source}\n  {steps}\n  @sink(type=csv, path="sum.csv")\n')
    times = []
    for _ in range(5):
        before = resource.getrusage(resource.RUSAGE_CHILDREN)
        runi(root, "run", "--workers", "1")
        after = resource.getrusage(resource.RUSAGE_CHILDREN)
        times.append(after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime)
    return min(times), (root / "sum.csv").read_text()


with tempfile.TemporaryDirectory() as directory:
    root = pathlib.Path(directory)
    prepare(root)
    print(f"µs for a batch of {BATCH} rows")
    for function, (call, without, *_) in FUNCTIONS.items():
        base, _ = measure(root, without)
        own, expected = measure(root, call.format(function))
        line = f"{function:12} built in {(own - base) / BATCHES * 1e6:6.0f}"
        for kind, prefix in (("component", "my"), ("Python", "py"))[: 1 if function == "levenshtein" else 2]:
            seconds, result = measure(root, call.format(f"{prefix}_{function}"))
            assert result == expected, (result, expected)
            line += f"   {kind} {(seconds - base) / BATCHES * 1e6:6.0f} ({(seconds - base) / (own - base):.1f} ×)"
        print(line)
