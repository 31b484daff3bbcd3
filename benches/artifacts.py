"""Measures artifacts: `python benches/artifacts.py --runi target/dist/runi`.

Compares `runi build` of many features with `runi check`, and `runi artifact verify` of a large artifact with `openssl dgst -sha256`.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
# A file of an artifact may have 64 MiB. Few, wide rows keep the tests of `runi artifact sign` short.
ROWS_PER_FILE = 2_500
ROW_BYTES = 10_000


def run(directory, *command):
    """Returns the seconds that a command takes."""
    start = time.perf_counter()
    done = subprocess.run(command, cwd=directory, capture_output=True, text=True)
    if done.returncode != 0:
        sys.exit(f"{' '.join(map(str, command))} exits with {done.returncode}:\n{done.stdout}{done.stderr}")
    return time.perf_counter() - start


def commit(space):
    git = ["git", "-c", "user.name=A", "-c", "user.email=a@example.com", "-c", "commit.gpgsign=false", "-c", "core.compression=0"]
    for arguments in (["init", "-q"], ["add", "-A"], ["commit", "-q", "-m", "first"]):
        run(space, *git, *arguments)


def medians(rounds, *measurements):
    """The measurements take turns, so that a busy machine slows down all of them."""
    return [statistics.median(times) for times in zip(*([measure() for measure in measurements] for _ in range(rounds)))]


def build(runi, space, features, rounds):
    run(HERE, sys.executable, "gen_workspace.py", "--out", space, "--features", str(features), "--contracts", str(features // 10))
    commit(space)

    def cold(command):
        shutil.rmtree(space / ".runi", ignore_errors=True)
        return run(space, runi, command)

    check, built, fresh = medians(rounds, lambda: cold("check"), lambda: cold("build"), lambda: run(space, runi, "build"))
    print(f"build of {features} features: {built:.3f} s, check: {check:.3f} s, ratio {built / check:.2f} (goal: at most 2)")
    print(f"build without a change: {fresh:.3f} s (goal: at most 0.2 s)")


def verify(runi, space, megabytes, rounds):
    run(space.parent, runi, "init", space)
    manifest, feature = space / "Runi.toml", space / "features/orders.dsl"
    manifest.write_text(manifest.read_text().replace('version = "0.1.0"', 'version = "1.0.0"'))
    rows, goldens = megabytes * 1_000_000 // ROW_BYTES, ""
    for first in range(0, rows, ROWS_PER_FILE):
        ids, name = range(first + 1, min(first + ROWS_PER_FILE, rows) + 1), f"golden/big{first}"
        lines = (f"{n},{os.urandom(ROW_BYTES // 2).hex()},a@example.com,100.00,2026-01-01\n" for n in ids)
        (space / f"{name}.csv").write_text("order_id,customer,email,amount,ordered_on\n" + "".join(lines))
        (space / f"{name}.jsonl").write_text("".join(f'{{"order_id": {n}, "size": "large", "ordered_on": "2026-01-01"}}\n' for n in ids))
        goldens += f'  @golden(input="{name}.csv", output="{name}.jsonl", sink=sizes)\n'
    feature.write_text(feature.read_text().replace("  @golden(", goldens + "  @golden(", 1))
    run(space, runi, "artifact", "keys", "generate", "release")
    commit(space)
    run(space, runi, "artifact", "sign")
    blobs = list((space / ".runi/artifact/blobs/sha256").iterdir())
    verified, hashed = medians(rounds, lambda: run(space, runi, "artifact", "verify"), lambda: run(space, "openssl", "dgst", "-sha256", *blobs))
    size = sum(blob.stat().st_size for blob in blobs) / 1e6
    print(f"verify of {size:.0f} MB: {verified:.3f} s, openssl: {hashed:.3f} s, ratio {verified / hashed:.2f} (goal: about 1)")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", required=True, help="the program")
    parser.add_argument("--features", type=int, default=1_000)
    parser.add_argument("--megabytes", type=int, default=100)
    parser.add_argument("--rounds", type=int, default=5)
    options = parser.parse_args()
    runi = os.path.abspath(options.runi)
    with tempfile.TemporaryDirectory() as directory:
        os.environ.update(XDG_STATE_HOME=f"{directory}/state", RUNI_KEY_PASSPHRASE="correct horse")
        build(runi, Path(directory, "large"), options.features, options.rounds)
        verify(runi, Path(directory, "orders"), options.megabytes, options.rounds)


if __name__ == "__main__":
    main()
