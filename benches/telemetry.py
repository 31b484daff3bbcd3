"""Measures what telemetry costs: `python benches/telemetry.py --runi target/release/runi`.

Runs the sample workspace without receivers, and with those for traces, logs, lineage and metrics. The difference does not depend on the
number of rows, so it also says from which duration on it is less than 2 % of a run.
"""

import argparse
import http.server
import os
import resource
import statistics
import subprocess
import tempfile
import threading
import time
from pathlib import Path


class Receiver(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["content-length"]))
        self.send_response(200)
        self.send_header("content-length", "0")
        self.end_headers()

    do_PUT = do_POST

    def log_message(self, *_):
        pass


def measure(runi, space, variables):
    """The wall time and the CPU time of a run."""
    cpu = lambda: sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    start = time.perf_counter(), cpu()
    done = subprocess.run([runi, "run"], cwd=space, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0 and "Telemetry" not in done.stderr, done.stderr
    return time.perf_counter() - start[0], cpu() - start[1]


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--workspace", type=Path, help="another workspace than that of `runi init`")
    parser.add_argument("--rounds", type=int, default=51)
    options = parser.parse_args()
    server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    names = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OPENLINEAGE_URL", "RUNI_PUSHGATEWAY_URL"]
    receivers = dict.fromkeys(names, f"http://127.0.0.1:{server.server_port}")
    with tempfile.TemporaryDirectory() as temporary:
        subprocess.run([options.runi, "init", "orders"], cwd=temporary, capture_output=True, check=True)
        space = options.workspace or Path(temporary) / "orders"
        measure(options.runi, space, {})
        # They take turns, so that a busy machine slows down both.
        rounds = [(measure(options.runi, space, {}), measure(options.runi, space, receivers)) for _ in range(options.rounds)]
    for at, name in enumerate(["wall time", "CPU time"]):
        without = statistics.median(plain[at] for plain, _ in rounds)
        more = statistics.median(told[at] - plain[at] for plain, told in rounds)
        print(f"{name}: {without:.3f} s without telemetry, {more * 1000:+.1f} ms with it ({more / without:+.1%})")
        print(f"  this is less than 2 % from {max(more, 0) * 50:.2f} s on")


if __name__ == "__main__":
    main()
