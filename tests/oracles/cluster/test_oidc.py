"""Logs in at a cluster with an identity provider that others wrote: on another device, in a browser on this machine, and again without anybody.

`python3 oracles/logins.py --runi target/debug/runi --node-modules DIRECTORY`, where the directory has `oidc-provider`.
"""

import argparse
import html.parser
import http.cookiejar
import json
import os
import pathlib
import re
import socket
import subprocess
import sys
import tempfile
import urllib.parse
import urllib.request

PROVIDER = pathlib.Path(__file__).with_name("provider.mjs")


class Form(html.parser.HTMLParser):
    """The first form of a page."""

    def __init__(self, page):
        super().__init__()
        self.action, self.fields = None, {}
        self.feed(page)

    def handle_starttag(self, tag, attributes):
        attributes = dict(attributes)
        if tag == "form" and self.action is None:
            self.action = attributes.get("action")
        if tag == "input" and attributes.get("name"):
            self.fields.setdefault(attributes["name"], attributes.get("value") or "")


def confirm(address, user_code=""):
    """Does what a person does in a browser, until there is nothing more to fill in. Returns the last page."""
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar()))
    answers = {"login": "ada", "password": "x", "user_code": user_code}
    answer = browser.open(address, timeout=10)
    for _ in range(10):
        page = answer.read().decode()
        form = Form(page)
        if form.action is None:
            return page
        fields = form.fields | {name: value for name, value in answers.items() if name in form.fields}
        target = urllib.parse.urljoin(answer.url, form.action)
        answer = browser.open(target, urllib.parse.urlencode(fields).encode(), timeout=10)
    sys.exit(f"the provider asks again and again: {page}")


def ready(command, word, **options):
    """Starts a program, and returns it when it has printed a word."""
    process = subprocess.Popen(command, text=True, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, **options)
    printed = ""
    while word not in printed:
        line = process.stdout.readline()
        if not line:
            sys.exit(f"{command} has ended: {printed}")
        printed += line
    return process


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--runi", required=True)
    arguments.add_argument("--node-modules", required=True)
    arguments = arguments.parse_args()
    runi = str(pathlib.Path(arguments.runi).resolve())
    with socket.socket() as free:
        free.bind(("127.0.0.1", 0))
        port = free.getsockname()[1]
    issuer = f"http://127.0.0.1:{port}"
    started = []
    with tempfile.TemporaryDirectory() as home:
        admin = os.environ | {"XDG_STATE_HOME": f"{home}/admin", "NO_COLOR": "1"}
        ada = admin | {"XDG_STATE_HOME": f"{home}/ada"}

        def call(environment, *command):
            return subprocess.run([runi, *command], env=environment, cwd=home, check=True, text=True, capture_output=True, timeout=60).stdout

        try:
            started.append(ready(["node", PROVIDER, str(port)], "ready", cwd=arguments.node_modules))
            started.append(ready([runi, "up", "--listen", "127.0.0.1:0"], "Ready", env=admin, cwd=home))
            login = call(admin, "auth", "trust", issuer, "--client-id", "runi").split()[1:]
            credentials = pathlib.Path(home, "ada/runi/clusters/local.json")
            for way in ([], ["--browser"]):
                process = subprocess.Popen([runi, *login, *way], env=ada, cwd=home, text=True, stderr=subprocess.PIPE)
                started.append(process)
                line = process.stderr.readline()
                address = re.search(r"http\S+", line).group()
                code = re.search(r"enter (\S+)", line)
                confirm(address, code.group(1) if code else "")
                said = process.stderr.read()
                assert process.wait(30) == 0 and "as `ada@example.com`, in the groups desk" in said, said
                print(f"{'a browser on this machine' if way else 'another device'}: logged in")
                # As if the token had expired.
                known = json.loads(credentials.read_text())
                credentials.write_text(json.dumps(known | {"token": "runi_expired"}))
                call(ada, "cluster", "status")
                assert json.loads(credentials.read_text())["token"] not in ("runi_expired", known["token"])
                print("  and again without anybody")
            assert issuer in call(admin, "auth", "list")
            call(admin, "auth", "trust", "--undo", issuer)
            refused = subprocess.run([runi, "cluster", "status"], env=ada, cwd=home, capture_output=True, text=True, timeout=60)
            assert refused.returncode == 4, refused
            print("refused after `runi auth trust --undo`")
        finally:
            for process in started:
                process.kill()


main()
