"""Measures `runi lsp` from a key to its diagnostics: `python benches/lsp.py --runi target/dist/runi`.

The goal is 50 ms in the workspace of `gen_workspace.py`, with 10,000 features. The pauses between keys vary, so some keys come during a check of the
whole workspace. The server also counts its work for each key, which does not depend on the machine.
"""

import argparse
import itertools
import json
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path


class Editor:
    def __init__(self, runi, root):
        self.server = subprocess.Popen([runi, "lsp"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        self.numbers = itertools.count(1)
        self.ask("initialize", {"capabilities": {}, "rootUri": root.as_uri()})
        self.send(method="initialized", params={})

    def send(self, **message):
        body = json.dumps({"jsonrpc": "2.0", **message}).encode()
        self.server.stdin.write(b"Content-Length: %d\r\n\r\n%s" % (len(body), body))
        self.server.stdin.flush()

    def wait_for(self, is_wanted):
        while True:
            length = int(self.server.stdout.readline().split(b":")[1])
            self.server.stdout.readline()
            message = json.loads(self.server.stdout.read(length))
            if is_wanted(message):
                return message

    def ask(self, method, params=None):
        number = next(self.numbers)
        self.send(id=number, method=method, params=params)
        return self.wait_for(lambda message: message.get("id") == number)["result"]

    def settle(self):
        while self.ask("runi/status")[0]["busy"]:
            time.sleep(0.1)

    def key(self, uri, text):
        """The time until the diagnostics of this version arrive, in milliseconds."""
        version, start = next(self.numbers), time.perf_counter()
        self.send(method="textDocument/didChange", params={"textDocument": {"uri": uri, "version": version}, "contentChanges": [{"text": text}]})
        self.wait_for(lambda message: message.get("params", {}).get("version") == version)
        return (time.perf_counter() - start) * 1000


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True)
    parser.add_argument("--features", type=int, default=10_000)
    parser.add_argument("--keys", type=int, default=40)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory) / "large"
        sizes = ["--features", str(args.features), "--contracts", str(max(1, args.features // 10))]
        subprocess.run([sys.executable, Path(__file__).with_name("gen_workspace.py"), "--out", root, *sizes], check=True)
        start = time.perf_counter()
        editor = Editor(args.runi, root)
        editor.settle()
        print(f"the first check: {time.perf_counter() - start:.1f} s")
        for name, pattern, old, new in [
            ("an expression", "*.dsl", "fee < ", "fee < 1{}"),
            ("the name of a scenario", "*.dsl", "Scenario: ", "Scenario: {} "),
            ("a contract", "*.contract", "  region ", "  region{} "),
            ("a step that all use", "*.dsl", "= 0.0010", "= 0.0{}"),
        ]:
            path = next(path for path in sorted(root.rglob(pattern)) if old in path.read_text())
            uri, text = path.as_uri(), path.read_text()
            editor.send(method="textDocument/didOpen", params={"textDocument": {"uri": uri, "languageId": "", "version": 0, "text": text}})
            editor.settle()
            times, work = [], {}
            for key in range(args.keys):
                times.append(editor.key(uri, text.replace(old, new.format(key), 1)))
                work = {what: max(count, work.get(what, 0)) for what, count in editor.ask("runi/status")[0]["lastEdit"].items()}
                time.sleep([0.05, 0.1, 0.25][key % 3])
            print(f"{name}: median {statistics.median(times):.1f} ms, slowest {max(times):.1f} ms, at most {work}")
            editor.send(method="textDocument/didClose", params={"textDocument": {"uri": uri}})
        editor.ask("shutdown")
        editor.send(method="exit")
        editor.server.wait()


if __name__ == "__main__":
    main()
