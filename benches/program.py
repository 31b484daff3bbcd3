"""Measures the size of the program, its start, and `runi check` of 10,000 features: `python benches/program.py --runi target/dist/runi`."""

import argparse
import gzip
import json
import shutil
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True)
parser.add_argument("--rounds", type=int, default=9)
args = parser.parse_args()


def measure(name, root, arguments, before=lambda: None):
    rounds = []
    for _ in range(args.rounds):
        before()
        result = root.parent / "result.json"
        subprocess.run([sys.executable, HERE / "measured.py", result, args.runi, *arguments], cwd=root, check=True, stdout=subprocess.DEVNULL)
        rounds.append(json.loads(result.read_text()))
    wall, cpu, memory = (statistics.median(one[key] for one in rounds) for key in ("wall", "cpu", "rss"))
    print(f"{name:26} wall {wall:.3f} s, CPU {cpu:.3f} s, {memory:.0f} MiB; all wall times:", *(f"{one['wall']:.3f}" for one in rounds))


with tempfile.TemporaryDirectory() as directory:
    stripped, large = Path(directory) / "runi", Path(directory) / "large"
    subprocess.run(["strip", "-o", stripped, args.runi], check=True)
    sizes = args.runi.stat().st_size, stripped.stat().st_size, len(gzip.compress(stripped.read_bytes(), 6))
    print("size: {:.1f} MB, stripped {:.1f} MB, and compressed {:.1f} MB".format(*(size / 1e6 for size in sizes)))

    subprocess.run([sys.executable, HERE / "gen_workspace.py", "--out", large], check=True, stdout=subprocess.DEVNULL)
    edited = next(large.rglob("common.dsl"))

    def edit():
        edited.write_text(edited.read_text().replace("@do fee = ", "@do fee = 1 + "))

    measure("start", large, ["--version"])
    measure("check, no cache", large, ["check", "-q"], lambda: shutil.rmtree(large / ".runi", ignore_errors=True))
    measure("check, nothing changed", large, ["check", "-q"])
    measure("check, one body edited", large, ["check", "-q"], edit)
