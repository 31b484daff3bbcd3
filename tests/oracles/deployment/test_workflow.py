"""Runs the scripts of the deployment workflow that `runi init` creates.

The registry and the cluster are real. A private Sigstore and a small issuer stand in for the public
services, and the steps that use actions are left out.
"""

import http.server
import json
import os
import re
import subprocess
import threading
import time
import urllib.parse
from pathlib import Path

import jwt
import pytest
import yaml
from cryptography.hazmat.primitives.asymmetric import rsa

from deployment.processes import server
from support.servers import free_port, require, serve
from support.workspace import REPOSITORY, Workspace

WORKFLOWS = REPOSITORY / "templates/default/.github/workflows"
IDENTITY = "https://github.com/acme/orders/.github/workflows/deploy.yml@refs/"


def test_actionlint_accepts_the_workflows():
    subprocess.run([require("actionlint"), *WORKFLOWS.iterdir()], check=True)


@pytest.fixture
def issuer():
    """`/token/ENVIRONMENT` gives the ID token of a job in this GitHub environment."""
    key = rsa.generate_private_key(65537, 2048)
    public = jwt.algorithms.RSAAlgorithm.to_jwk(key.public_key(), as_dict=True)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            request = urllib.parse.urlparse(self.path)
            body = {"issuer": url, "jwks_uri": f"{url}/keys", "keys": [public]}
            if request.path.startswith("/token/"):
                claims = {
                    "iss": url,
                    "aud": urllib.parse.parse_qs(request.query)["audience"][0],
                    "sub": f"repo:acme/orders:environment:{Path(request.path).name}",
                    "repository": "acme/orders",
                    "iat": int(time.time()),
                    "exp": int(time.time()) + 300,
                }
                body = {"value": jwt.encode(claims, key, "RS256")}
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(body).encode())

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listener:
        url = f"http://127.0.0.1:{listener.server_port}"
        threading.Thread(target=listener.serve_forever).start()
        yield url
        listener.shutdown()


@pytest.fixture
def sigstore(tmp_path, node_modules):
    """Its URL. Its documents are in `tmp_path`."""
    command = ["node", node_modules.with_name("artifacts") / "sigstore.mjs", tmp_path]
    process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
    Workspace.started.append(process)
    return process.stdout.readline().strip()


@pytest.fixture
def registry(tmp_path):
    port, settings = free_port(), tmp_path / "registry.yml"
    storage = {"filesystem": {"rootdirectory": str(tmp_path / "registry")}}
    host = f"127.0.0.1:{port}"
    settings.write_text(
        json.dumps({"version": "0.1", "storage": storage, "http": {"addr": host}})
    )
    with serve(port, [require("docker-registry"), "serve", settings]):
        yield host


def run_job(workspace, name, runner, env):
    """Runs a job on a new runner. Returns its outputs, and the errors of a step that fails."""
    workflow = yaml.safe_load(workspace.read(".github/workflows/deploy.yml"))
    steps = workflow["jobs"][name]["steps"]
    has_checkout = any("checkout" in step.get("uses", "") for step in steps)

    (runner / "bin").mkdir(parents=True)
    (runner / "bin/runi").symlink_to(workspace.runi)
    (runner / "output").touch()
    env = env | {
        "PATH": f"{runner}/bin:{os.environ['PATH']}",
        "HOME": str(runner),
        "CI": "true",
        "GITHUB_ACTIONS": "true",
        "GITHUB_OUTPUT": str(runner / "output"),
        "GITHUB_PATH": str(runner / "path"),
        "GITHUB_REPOSITORY_OWNER": "Acme",
        "RUNNER_TEMP": str(runner),
        "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "x",
    }

    for script in filter(None, (step.get("run") for step in steps)):
        done = subprocess.run(
            ["bash", "-ec", script],
            cwd=workspace.root if has_checkout else runner,
            env=env,
            capture_output=True,
            text=True,
        )
        if done.returncode:
            return {}, done.stderr or script
    lines = (runner / "output").read_text().splitlines()
    return dict(line.split("=", 1) for line in lines), ""


def test_the_workflow_promotes_one_digest(runi, tmp_path, issuer, sigstore, registry):
    require("jq")
    Workspace(runi, tmp_path).run("init", "orders")
    orders = Workspace(runi, tmp_path / "orders")
    orders.write(
        "Runi.toml",
        orders.read("Runi.toml").replace('version = "0.1.0"', 'version = "1.0.0"')
        + f"""
[env.staging]
outputs = "staging"
[env.prod]
outputs = "prod"
[sigstore]
trusted_root = "{tmp_path}/trusted_root.json"
signing_config = "{tmp_path}/signing_config.json"
""",
    )
    guide = (REPOSITORY / "docs/guides/deployment.md").read_text()
    orders.write("herds/orders.herd", re.search(r'name = "orders"[^`]*', guide)[0])
    orders.run("artifact", "keys", "trust", "ci", f"{IDENTITY}heads/main")
    orders.run("artifact", "keys", "trust", "ci-tags", f"{IDENTITY}tags/*")
    orders.commit()

    runners = (tmp_path / f"runner-{number}" for number in range(100))

    def publish(key, ref):
        url = f"{sigstore}/token/acme/orders/deploy.yml@refs/{ref}"
        env = {"ACTIONS_ID_TOKEN_REQUEST_URL": url, "RUNI_REGISTRY": registry}
        outputs, errors = run_job(orders, "publish", next(runners), env | {"KEY": key})
        assert not errors
        return outputs["artifact"]

    def deploy(job, environment):
        url = f"{issuer}/token/{environment}"
        env = {"ACTIONS_ID_TOKEN_REQUEST_URL": url, "LOGIN": login}
        return run_job(orders, job, next(runners), env | {"ARTIFACT": artifact})[1]

    with server(orders, tmp_path / "node"):
        for environment in ["staging", "prod"]:
            secret = [
                "cluster",
                "secret",
                "set",
                "orders/mask-key",
                "--env",
                environment,
            ]
            subprocess.run([runi, *secret], input=b"k" * 32, env=orders.env, check=True)
            orders.run("apply", "--env", environment, "--wait")
            orders.run("cluster", "policy", "set", "Runi.toml", "--env", environment)
        options = ["--require=repository=acme/orders", "--name-claim=sub"]
        trusted = orders.run("cluster", "auth", "trust", issuer, *options)
        login = re.search(r"runi-login-[\w-]+", trusted)[0]

        orders.write("README.md", "first")
        orders.commit()
        artifact = publish("ci", "heads/main")
        assert artifact.startswith(f"oci://{registry}/acme/orders@sha256:")

        # Neither commit changes the workspace.
        orders.write("README.md", "second")
        orders.commit()
        assert publish("ci-tags", "tags/v1.0.0") == artifact

        orders.write("Runi.toml", orders.read("Runi.toml").replace("1.0.0", "2.0.0"))
        feature = orders.read("features/orders.dsl")
        orders.write("features/orders.dsl", feature.replace('"out/', '"out/next/'))
        orders.commit()
        artifact = publish("ci", "heads/main")

        assert deploy("staging", "staging") == ""
        assert "environment:staging`" in deploy("prod", "staging")
        assert deploy("prod", "prod") == ""
        for environment in ["staging", "prod"]:
            assert list((orders.root / environment).rglob("next"))
