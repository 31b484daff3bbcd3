"""Measures what telemetry costs: `python benches/telemetry.py --runi target/dist/runi`.

Runs the sample workspace without receivers, and with those for traces, logs, lineage and metrics. With `--work`, it does the same with W1,
which `generate.py` writes.
"""

import argparse
import math
import os
import re
import resource
import selectors
import socket
import statistics
import subprocess
import tempfile
import threading
import time
from pathlib import Path

PATHS = {b"/v1/traces", b"/v1/logs", b"/api/v1/lineage", b"/metrics"}


class Receiver:
    """Answers at once, and keeps connections open as collectors do. It shares the cores with the run, so it must do little: `http.server` starts a
    thread for each request, and that would count as the cost of telemetry."""

    def __init__(self):
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.paths = set()
        threading.Thread(target=self.serve, daemon=True).start()

    def variables(self):
        names = ["OTEL_EXPORTER_OTLP_ENDPOINT", "OPENLINEAGE_URL", "RUNI_PUSHGATEWAY_URL"]
        return dict.fromkeys(names, f"http://127.0.0.1:{self.listener.getsockname()[1]}")

    def serve(self):
        selector = selectors.DefaultSelector()
        selector.register(self.listener, selectors.EVENT_READ)
        while True:
            for (stream, _, _, received), _ in selector.select():
                if stream is self.listener:
                    selector.register(stream.accept()[0], selectors.EVENT_READ, bytearray())
                elif part := stream.recv(1 << 16):
                    received += part
                    self.answer(stream, received)
                else:
                    selector.unregister(stream).fileobj.close()

    def answer(self, stream, received):
        head, is_complete, body = bytes(received).partition(b"\r\n\r\n")
        if is_complete and len(body) == int(re.search(rb"content-length: (\d+)", head)[1]):
            self.paths.add(head.split(b" ")[1].split(b"/job/")[0])
            received.clear()
            stream.sendall(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n")


def measure(runi, space, variables):
    """The wall time and the CPU time of a run."""
    cpu = lambda: sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
    start = time.perf_counter(), cpu()
    done = subprocess.run([runi, "run", "--force"], cwd=space, env=os.environ | variables, capture_output=True, text=True)
    assert done.returncode == 0 and "telemetry:" not in done.stderr, done.stderr
    return time.perf_counter() - start[0], cpu() - start[1]


def compare(title, runi, space, receiver, rounds):
    def pair(number):
        # They take turns, also in who is first, so that a busy machine slows down both.
        order = -1 if number % 2 else 1
        receiver.paths.clear()
        times = [measure(runi, space, variables) for variables in [{}, receiver.variables()][::order]][::order]
        assert receiver.paths == PATHS, receiver.paths
        return times

    print(title)
    pair(0)
    pairs = [pair(number) for number in range(rounds)]
    # With a confidence of 95 %, the true median lies between the differences at this place from both ends.
    edge = max(round(rounds / 2 - 0.98 * math.sqrt(rounds)) - 1, 0)
    for at, name in enumerate(["wall time", "CPU time"]):
        without = statistics.median(plain[at] for plain, _ in pairs)
        differences = sorted(told[at] - plain[at] for plain, told in pairs)
        more, low, high = statistics.median(differences), differences[edge], differences[-1 - edge]
        print(f"  {name}: {without:.3f} s without telemetry, {more * 1000:+.1f} ms with it", end=" ")
        print(f"({more / without:+.1%}; from {low / without:+.1%} to {high / without:+.1%} with 95 % confidence)")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", type=lambda path: Path(path).resolve(), required=True)
    parser.add_argument("--work", type=Path, help="the output directory of generate.py")
    parser.add_argument("--rounds", type=int, default=51)
    options = parser.parse_args()
    runi, receiver = options.runi, Receiver()
    with tempfile.TemporaryDirectory() as temporary:
        subprocess.run([runi, "init", "orders"], cwd=temporary, capture_output=True, check=True)
        space = Path(temporary) / "orders"
        compare("the sample", runi, space, receiver, options.rounds)
    if options.work:
        os.environ["RUNI_BENCH_MASK_KEY"] = "0123456789abcdef0123456789abcdef"
        compare("W1", runi, options.work / "w1_parquet", receiver, options.rounds)


if __name__ == "__main__":
    main()
