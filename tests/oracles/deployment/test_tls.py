"""Proxies, an operator's certificate and the cluster's CA, with independent clients."""

import json
import shutil
import ssl
import subprocess
import urllib.request

import grpc
import pytest
import trustme
import yaml
from grpc_health.v1 import health_pb2, health_pb2_grpc

from deployment.processes import eventually, server
from support.servers import free_port, require, serve
from support.workspace import REPOSITORY, Workspace


@pytest.fixture
def trades(runi, tmp_path):
    workspace = Workspace(runi, tmp_path / "trades")
    workspace.copy_from(REPOSITORY / "fixtures/trades")
    return workspace


def issue(directory, name):
    """Writes `NAME.crt` and `NAME.key` for localhost. Returns the file of their new CA."""
    authority = trustme.CA()
    certificate = authority.issue_cert("localhost")
    certificate.cert_chain_pems[0].write_to_path(directory / f"{name}.crt")
    certificate.private_key_pem.write_to_path(directory / f"{name}.key")
    authority.cert_pem.write_to_path(directory / f"{name}-ca.pem")
    return directory / f"{name}-ca.pem"


def get(port, path, ca, token=None):
    context = ssl.create_default_context(cafile=ca)
    # The default since Python 3.13.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    headers = {"Authorization": f"Bearer {token}"} if token else {}
    request = urllib.request.Request(f"https://localhost:{port}{path}", None, headers)
    with urllib.request.urlopen(request, context=context, timeout=60) as response:
        return response.read().decode()


def responds(port, ca):
    try:
        return json.loads(get(port, "/health", ca))["leader"]
    except OSError:
        return False


def is_serving(port, ca):
    credentials = grpc.ssl_channel_credentials(ca.read_bytes())
    with grpc.secure_channel(f"localhost:{port}", credentials) as channel:
        health = health_pb2_grpc.HealthStub(channel)
        response = health.Check(health_pb2.HealthCheckRequest(), timeout=60)
    return response.status == health_pb2.HealthCheckResponse.SERVING


def traefik(directory, port, backend):
    """Runs Traefik with the configuration in the documentation."""
    guide = (REPOSITORY / "docs/guides/deployment.md").read_text()
    text = guide.split("## Proxies")[1].split("```yaml\n")[1].split("```")[0]
    text = text.replace("runi.example.com", "localhost")
    config = yaml.safe_load(text.replace("/etc/traefik", str(directory)))

    balancer = config["http"]["services"]["runi"]["loadBalancer"]
    balancer["servers"] = [{"url": f"https://127.0.0.1:{backend}"}]
    pair = {"certFile": "proxy.crt", "keyFile": "proxy.key"}
    config["tls"] = {"certificates": [pair]}
    (directory / "routes.yml").write_text(yaml.safe_dump(config))

    options = [
        f"--entrypoints.websecure.address=127.0.0.1:{port}",
        "--providers.file.filename=routes.yml",
        "--global.checknewversion=false",
    ]
    return serve(
        port,
        [require("traefik"), *options],
        lambda: responds(port, directory / "proxy-ca.pem"),
        cwd=directory,
    )


def test_clients_work_through_traefik(trades, tmp_path):
    port, ca = free_port(), issue(tmp_path, "proxy")
    shutil.copy(issue(tmp_path, "backend"), tmp_path / "runi-ca.pem")
    url, credentials = f"https://localhost:{port}", tmp_path / "ada.json"
    options = [
        f"--public-url={url}",
        f"--tls-cert={tmp_path}/backend.crt",
        f"--tls-key={tmp_path}/backend.key",
    ]

    with (
        server(trades, tmp_path / "node", *options) as backend,
        traefik(tmp_path, port, backend),
    ):
        trades.run("cluster", "auth", "add", "ada", "--admin", "--out", credentials)
        trades.env["RUNI_CLUSTER"] = str(credentials)
        assert "certificate" in trades.run("cluster", "status", exit=4)

        trades.env["SSL_CERT_FILE"] = str(ca)
        trades.run("apply", "--wait")
        assert "rows" in trades.run("runs", "logs", "validate-and-enrich-trades")
        trades.run("cluster", "rotate-keys")
        token = trades.stdout("cluster", "auth", "token").strip()

        assert "notional-by-symbol" in get(port, "/v1/runs", ca, token)
        assert is_serving(port, ca)
        assert json.loads(credentials.read_text())["addresses"] == [url]


def test_the_certificate_of_the_operator_is_reloaded(workspace, tmp_path):
    old = shutil.copy(issue(tmp_path, "api"), tmp_path / "old-ca.pem")
    options = [f"--tls-cert={tmp_path}/api.crt", f"--tls-key={tmp_path}/api.key"]

    with server(workspace, tmp_path / "node", *options) as port:
        assert responds(port, old)

        new = issue(tmp_path, "api")

        eventually(lambda: responds(port, new))
        assert not responds(port, old)
        eventually(lambda: is_serving(port, new))
        workspace.run("cluster", "status")


def assert_valid(state, purpose):
    command = [require("openssl"), "verify", "-x509_strict", "-purpose", purpose]
    done = subprocess.run(
        [*command, "-CAfile", "ca.pem", "-untrusted", "node.pem", "node.pem"],
        cwd=state,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_node_certificates_are_valid_before_and_after_a_rotation(workspace, tmp_path):
    node, agent = tmp_path / "node", tmp_path / "agent"
    ca, old = node / "ca.pem", tmp_path / "old-ca.pem"

    def assert_all_valid():
        assert_valid(node, "sslserver")
        assert_valid(node, "sslclient")
        assert_valid(agent, "sslclient")
        assert json.loads(get(port, "/health", ca))["leader"]
        eventually(lambda: is_serving(port, ca))

    with server(workspace, node) as port:
        token = workspace.stdout("cluster", "join-token", "--agent").strip()
        workspace.start(
            "cluster", "agent", "--name=agent", f"--state={agent}", f"--join={token}"
        )
        eventually((agent / "node.json").exists)
        assert_all_valid()
        shutil.copy(ca, old)

        workspace.run("cluster", "rotate-keys")

        for state in [node, agent]:
            eventually(lambda: (state / "ca.pem").read_text() != old.read_text())
        assert_all_valid()
