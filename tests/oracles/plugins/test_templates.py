"""Uses both templates of `runi plugin new` as their documentation says, with pyarrow, a real compiler and a server. `.ci/plugins` runs it.

    python oracles/plugins.py RUNI LANGUAGE...
"""

import csv
import http.server
import json
import os
import pathlib
import subprocess
import sys
import tempfile
import threading
import urllib.parse

RUNI = sys.argv[1]
TOKEN = "tokenForTests"
PEOPLE = [{"id": n, "name": f"person number{n}", "amount": n * 37 % 101 + n / 1000} for n in range(1, 10)]
CONTRACT = "Contract: Person\n  @key(id)\n  id  int64  @required\n  name  string\n  amount  float64\n"
FEATURE = """Feature: People

Scenario: Fetch
  @source(type=rest, url="${url}", path="v1/people", token="secret://crm/token", contract=Person) as people
  @sink(type=pairs, path="out/people.log", separator=";")
  @sink(type=json, path="out/bad.jsonl", on=invalid)

Scenario: Send
  @source(type=pairs, path="out/people.log", separator=";", contract=Person) as logged
  @step(name=Top, domain=text, count=3)
  @step(name=AddInitials, domain=text)
  @sink(type=csv, path="out/best.csv")
  @sink(type=rest, url="${url}", path="v1/best", token="secret://crm/token")
"""


class Server(http.server.BaseHTTPRequestHandler):
    received, fails, redirects = [], False, False

    def do_GET(self):
        start = int(urllib.parse.parse_qs(urllib.parse.urlparse(self.path).query).get("cursor", ["0"])[0])
        if Server.redirects:
            return self.answer(302, {}, {"Location": "/elsewhere"})
        # The last page has a row without a key, and one column less.
        page = {"rows": PEOPLE[start : start + 4], "next": str(start + 4)} if start < len(PEOPLE) else {"rows": [{"id": None, "name": "x"}]}
        self.answer(200, page)

    def do_POST(self):
        Server.received.append((self.headers["Idempotency-Key"], json.loads(self.rfile.read(int(self.headers["Content-Length"])))))
        self.answer(503 if Server.fails else 200, {})

    def answer(self, status, body, headers=None):
        body = json.dumps(body).encode()
        self.send_response(status if self.headers["Authorization"] == f"Bearer {TOKEN}!" else 401)
        for name, value in {"Content-Length": str(len(body)), **(headers or {})}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def check(language, root, url):
    variables = {**os.environ, "RUNI_ALLOW_PLUGINS": "text", "TOKEN": TOKEN + "!", "NO_PROXY": "127.0.0.1"}

    def runi(*arguments, code=0, says=""):
        done = subprocess.run([RUNI, *arguments], cwd=root, env=variables, capture_output=True, text=True)
        assert done.returncode == code and says in done.stderr and TOKEN not in done.stdout + done.stderr, (arguments, done)

    def replace(path, old, new):
        assert old in (root / path).read_text(), old
        (root / path).write_text((root / path).read_text().replace(old, new))

    secrets = '[env.dev.secrets]\n"secret://crm/token" = { env = "TOKEN" }\n'
    (root / "Runi.toml").write_text(f'[workspace]\nname = "people"\n\n[vars]\nurl = "{url}"\n\n{secrets}')
    runi("plugin", "new", "text", "--language", language)
    if language == "rust":
        runi("check", code=1, says="plugin.wasm")
        subprocess.run(["sh", "plugins/text/build.sh"], cwd=root, check=True, env={**os.environ, "CARGO_TERM_QUIET": "true"})
    runi("test")
    (root / "contracts").mkdir()
    (root / "contracts/person.contract").write_text(CONTRACT)
    (root / "features/people.dsl").write_text(FEATURE)
    if language == "rust":
        runi("run", code=4, says="is not among the `hosts`")
        replace("Runi.toml", "[plugins.text]", f'[plugins.text]\nhosts = ["{url}"]')
        Server.redirects = True
        runi("run", code=4, says="has answered 302")
        Server.redirects = False

    Server.received, Server.fails = [], True
    runi("run", code=4, says="503")
    Server.fails = False
    runi("run")
    best = [{"name": row["name"], "amount": row["amount"], "initials": "PN"} for row in sorted(PEOPLE, key=lambda row: -row["amount"])[:3]]
    assert [{**row, "amount": float(row["amount"])} for row in csv.DictReader((root / "out/best.csv").open())] == best
    assert len((root / "out/people.log").read_text().splitlines()) == len(PEOPLE)
    assert len((root / "out/bad.jsonl").read_text().splitlines()) == 1
    # The server can tell that it gets the same rows again.
    assert len(Server.received) >= 2 and all(sent == (Server.received[0][0], best) for sent in Server.received), Server.received

    if language == "python":
        replace("plugins/text/main.py", "    return [None if", '    print("a note"); raise KeyError("oops")\n    return [None if')
        runi("run", "send", code=1, says="KeyError in main.py, line")
        replace("plugins/text/main.py", "    page = json", "    raise ValueError(token[:-1])\n    page = json")
        runi("run", "fetch", code=4, says="has returned an error: ***")
    print(f"the template for {language}: ok")


server = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Server)
threading.Thread(target=server.serve_forever, daemon=True).start()
for language in sys.argv[2:]:
    with tempfile.TemporaryDirectory() as directory:
        check(language, pathlib.Path(directory), f"http://127.0.0.1:{server.server_port}")
