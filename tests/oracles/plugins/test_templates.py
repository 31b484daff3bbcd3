"""Builds both templates of `runi plugin new`, and uses them against a REST server."""

import csv
import http.server
import json
import os
import subprocess
import threading
import urllib.parse
from pathlib import Path

import pytest

TOKEN = "tokenForTests"
PEOPLE = [
    {"id": n, "name": f"person number{n}", "amount": n * 37 % 101 + n / 1000}
    for n in range(1, 10)
]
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
        start = int(
            urllib.parse.parse_qs(urllib.parse.urlparse(self.path).query).get(
                "cursor", ["0"]
            )[0]
        )
        if Server.redirects:
            return self.answer(302, {}, {"Location": "/elsewhere"})
        # The last page has a row without a key, and one column less.
        page = (
            {"rows": PEOPLE[start : start + 4], "next": str(start + 4)}
            if start < len(PEOPLE)
            else {"rows": [{"id": None, "name": "x"}]}
        )
        self.answer(200, page)

    def do_POST(self):
        Server.received.append(
            (
                self.headers["Idempotency-Key"],
                json.loads(self.rfile.read(int(self.headers["Content-Length"]))),
            )
        )
        self.answer(503 if Server.fails else 200, {})

    def answer(self, status, body, headers=None):
        body = json.dumps(body).encode()
        self.send_response(
            status if self.headers["Authorization"] == f"Bearer {TOKEN}!" else 401
        )
        for name, value in {
            "Content-Length": str(len(body)),
            **(headers or {}),
        }.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def url():
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Server) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.fixture(params=["python", "rust"])
def language(request):
    if request.param == "rust":
        command = ["rustc", "--print=target-libdir", "--target=wasm32-unknown-unknown"]
        if not Path(subprocess.check_output(command, text=True).strip()).is_dir():
            pytest.skip("run `rustup target add wasm32-unknown-unknown`")
    return request.param


def test_template(runi, language, url, tmp_path):
    variables = {
        **os.environ,
        "RUNI_ALLOW_PLUGINS": "text",
        "TOKEN": TOKEN + "!",
        "NO_PROXY": "127.0.0.1",
    }

    def run(*arguments, code=0, says=""):
        done = subprocess.run(
            [runi, *arguments],
            cwd=tmp_path,
            env=variables,
            capture_output=True,
            text=True,
        )
        assert (
            done.returncode == code
            and says in done.stderr
            and TOKEN not in done.stdout + done.stderr
        ), (arguments, done)

    def replace(path, old, new):
        assert old in (tmp_path / path).read_text(), old
        (tmp_path / path).write_text((tmp_path / path).read_text().replace(old, new))

    secrets = '[env.dev.secrets]\n"secret://crm/token" = { env = "TOKEN" }\n'
    (tmp_path / "Runi.toml").write_text(
        f'[workspace]\nname = "people"\n\n[vars]\nurl = "{url}"\n\n{secrets}'
    )
    run("plugin", "new", "text", "--language", language)
    if language == "rust":
        run("check", code=1, says="plugin.wasm")
        subprocess.run(
            ["sh", "plugins/text/build.sh"],
            cwd=tmp_path,
            check=True,
            env={**os.environ, "CARGO_TERM_QUIET": "true"},
        )
    run("test")
    (tmp_path / "contracts").mkdir()
    (tmp_path / "contracts/person.contract").write_text(CONTRACT)
    (tmp_path / "features/people.dsl").write_text(FEATURE)

    if language == "rust":
        run("run", code=4, says="is not among the `hosts`")
        replace("Runi.toml", "[plugins.text]", f'[plugins.text]\nhosts = ["{url}"]')
        Server.redirects = True
        run("run", code=4, says="has answered 302")
        Server.redirects = False

    Server.received, Server.fails = [], True
    run("run", code=4, says="503")
    Server.fails = False
    run("run")
    best = [
        {"name": row["name"], "amount": row["amount"], "initials": "PN"}
        for row in sorted(PEOPLE, key=lambda row: -row["amount"])[:3]
    ]
    assert [
        {**row, "amount": float(row["amount"])}
        for row in csv.DictReader((tmp_path / "out/best.csv").open())
    ] == best
    assert len((tmp_path / "out/people.log").read_text().splitlines()) == len(PEOPLE)
    assert len((tmp_path / "out/bad.jsonl").read_text().splitlines()) == 1
    # The server can tell that it gets the same rows again.
    assert len(Server.received) >= 2 and all(
        sent == (Server.received[0][0], best) for sent in Server.received
    ), Server.received

    if language == "python":
        replace(
            "plugins/text/main.py",
            "    return [None if",
            '    print("a note"); raise KeyError("oops")\n    return [None if',
        )
        run("run", "send", code=1, says="KeyError in main.py, line")
        replace(
            "plugins/text/main.py",
            "    page = json",
            "    raise ValueError(token[:-1])\n    page = json",
        )
        run("run", "fetch", code=4, says="has returned an error: ***")
