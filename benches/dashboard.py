"""Times the pages of the dashboard over 5,000 datasets and a million runs.

    cargo build --profile dist --features runi-cli/full --workspace --bin runi --bench history
    python benches/dashboard.py --runi target/dist/runi --history target/dist/deps/history-…

Each dataset has 20 columns. A hundred scenarios read the same input, and each of the others reads the output of an earlier one.
"""

import argparse
import http.client
import json
import os
import re
import ssl
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
parser.add_argument("--runi", type=Path, required=True)
parser.add_argument("--history", type=Path, required=True)
parser.add_argument("--datasets", type=int, default=5000)
parser.add_argument("--runs", type=int, default=1_000_000)
args = parser.parse_args()


def write_workspace(root):
    fields = [f"field_{number}" for number in range(20)]
    files = {
        "Runi.toml": '[workspace]\nname = "large"\n',
        "contracts/row.contract": 'Contract: Row\n  @owner("Sales")\n\n' + "".join(f"  {field}  int64\n" for field in fields),
        "data/rows.csv": ",".join(fields) + "\n",
    }
    for number in range(args.datasets):
        source = "data/rows.csv" if number < 100 else f"out/d{number // 3}.csv"
        name = f"features/f{number // 50}.dsl"
        files[name] = files.get(name, f"Feature: F{number}\n") + (
            f'\nScenario: s{number}\n  @source(type=csv, path="{source}", contract=Row) as rows\n'
            f'  @sink(type=csv, path="out/d{number}.csv", contract=Row)\n'
        )
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    subprocess.run("git init -q && git add . && git -c user.name=a -c user.email=a@b.c commit -qm large", shell=True, cwd=root, check=True)


with tempfile.TemporaryDirectory() as directory:
    home = Path(directory)
    root = home / "large"
    write_workspace(root)
    environment = {**os.environ, "XDG_STATE_HOME": directory}
    runi = [args.runi.resolve(), "-C", root]

    def start():
        # The taint keeps the runs from starting.
        words = ["up", "--listen", "127.0.0.1:0", "--state", home / "state", "--taint", "idle"]
        member = subprocess.Popen(runi + words, env=environment, stderr=subprocess.PIPE, text=True)
        next(line for line in member.stderr if "Ready" in line)
        return member

    member = start()
    try:
        subprocess.run(runi + ["apply"], env=environment, check=True, stdout=subprocess.DEVNULL)
        member.terminate()
        member.wait()
        subprocess.run([args.history, home / "state", str(args.runs // args.datasets)], check=True)
        member = start()
        login = json.loads((home / "runi/clusters/local.json").read_text())
        tls = ssl.create_default_context(cadata=login["ca_certificate"])
        tls.verify_flags &= ~ssl.VERIFY_X509_STRICT
        connection = http.client.HTTPSConnection(login["addresses"][0], context=tls)

        def get(name):
            begin = time.perf_counter()
            connection.request("GET", f"/dashboard/{name}", headers={"Cookie": f"__Host-runi={login['token']}"})
            answer = connection.getresponse()
            text = answer.read().decode()
            assert answer.status == 200, text
            return (time.perf_counter() - begin) * 1000, text

        print(f"the first page after a start: {get('')[0]:.0f} ms")
        find = lambda location: re.search(r"dataset-(\w+)\.html", get(f"index.html?find={location}")[1])[1]
        output, source = find("out/d40.csv"), find("data/rows.csv")
        pages = {
            "all datasets": "index.html",
            "a search": "index.html?find=sales+field_7",
            "a dataset": f"dataset-{output}.html",
            "an input of 100 scenarios": f"dataset-{source}.html",
            "the lineage of its 20 columns": f"columns-{source}.html",
            "the graph": "graph.html",
            "intervals": "intervals.html",
            "runs": "runs.html",
            "failed runs": "runs.html?state=failed",
            "the quarantine": "quarantine.html",
        }
        for title, name in pages.items():
            times = [get(name)[0] for _ in range(21)]
            print(f"{title}: median {statistics.median(times):.0f} ms, longest {max(times):.0f} ms")
    finally:
        member.kill()
        member.wait()
