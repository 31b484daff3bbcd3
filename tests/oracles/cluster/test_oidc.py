"""OpenID Connect logins against the certified `oidc-provider` implementation."""

import html.parser
import http.cookiejar
import json
import re
import urllib.parse
import urllib.request
from pathlib import Path

import pytest

from support.servers import free_port, serve
from support.workspace import (
    Workspace,
)

PROVIDER = Path(__file__).with_name("provider.mjs")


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
    browser = urllib.request.build_opener(
        urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
    )
    answers = {"login": "ada", "password": "x", "user_code": user_code}
    answer = browser.open(address, timeout=10)
    for _ in range(10):
        page = answer.read().decode()
        form = Form(page)
        if form.action is None:
            return page
        fields = form.fields | {
            name: value for name, value in answers.items() if name in form.fields
        }
        target = urllib.parse.urljoin(answer.url, form.action)
        answer = browser.open(
            target, urllib.parse.urlencode(fields).encode(), timeout=10
        )
    pytest.fail(f"the login does not finish: {page}")


@pytest.fixture(scope="module")
def issuer(node_modules):
    port = free_port()
    with serve(port, ["node", PROVIDER, str(port)]):
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def admin(runi, tmp_path):
    workspace = Workspace(runi, tmp_path, env={"XDG_STATE_HOME": f"{tmp_path}/admin"})
    with workspace.cluster():
        yield workspace


@pytest.mark.parametrize("flow", [[], ["--browser"]], ids=["device", "browser"])
def test_login_refresh_and_revocation(runi, admin, issuer, tmp_path, flow):
    ada = Workspace(
        runi, tmp_path, env={"XDG_STATE_HOME": f"{tmp_path}/ada", "NO_COLOR": "1"}
    )
    login = admin.stdout(
        "cluster", "auth", "trust", issuer, "--client-id", "runi"
    ).split()[1:]

    process = ada.start(*login, *flow)
    prompt = process.stderr.readline()
    code = re.search(r"enter (\S+)", prompt)
    confirm(re.search(r"http\S+", prompt)[0], code[1] if code else "")
    assert "as `ada@example.com`, in the groups desk" in ada.finish(process)

    # An expired token is refreshed without a prompt.
    credentials = tmp_path / "ada/runi/clusters/local.json"
    known = json.loads(credentials.read_text())
    credentials.write_text(json.dumps(known | {"token": "runi_expired"}))
    ada.run("cluster", "status")
    assert json.loads(credentials.read_text())["token"] not in (
        "runi_expired",
        known["token"],
    )

    assert issuer in admin.stdout("cluster", "auth", "list")
    admin.run("cluster", "auth", "trust", "--undo", issuer)
    ada.run("cluster", "status", exit=4)
