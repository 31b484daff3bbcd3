"""Follows `docs/guides/deployment.md` with the pods of the rendered chart, as `pods.py` emulates them."""

import json
import shutil
import subprocess

import pyrage
import pytest
import trustme

from deployment.chart import render
from deployment.pods import Release
from deployment.processes import eventually
from distributed.namespaces import Network, require_root
from support.workspace import REPOSITORY


@pytest.fixture
def install(runi, tmp_path):
    require_root()
    with Network().running(5) as network:
        yield lambda values: Release(runi, render(values), network, tmp_path)


def join(pod, member):
    pod.exec("runi-node", "join", input=member.exec("runi", "cluster", "join-token"))


def lose_volume(pod):
    pod.stop()
    shutil.rmtree(pod.state)
    pod.start()
    assert "Waiting for" in pod.log()


def add_trades(release):
    """Puts the workspace where the pods can read it, and its data into the herd's directory."""
    trades, data = REPOSITORY / "fixtures/trades", release.volume("runi-data")
    outputs = shutil.ignore_patterns("out", ".runi")
    shutil.copytree(trades, data / ".workspace", ignore=outputs)
    shutil.copytree(trades / "data", data / "finance/data")
    subprocess.run(["chown", "-R", "65532:65532", *data.iterdir()], check=True)
    return data


def test_the_chart_forms_a_cluster_that_survives_a_lost_volume(install):
    release = install(
        {
            "agent": {"labels": {"zone": "eu"}},
            "keyProtection": {
                "wrapCommand": 'test $$ -gt 0 && "$(echo base64)"',
                "unwrapCommand": "base64 --decode",
            },
        }
    )
    first, second, third = (release.pods[f"runi-server-{n}"] for n in range(3))
    agents = [release.pods[f"runi-agent-{n}"] for n in range(2)]
    for pod in release.pods.values():
        pod.start()
    assert not any(pod.passes("readinessProbe") for pod in release.pods.values())

    first.exec("runi-node", "bootstrap")
    admin = json.loads(first.exec("runi-node", "admin", "ada"))
    assert admin["addresses"] == [
        "runi-server-0.runi-server.data.svc.cluster.local:7411"
    ]
    join(second, first)
    join(third, first)
    token = first.exec("runi", "cluster", "join-token", "--agent")
    (release.volume("runi-agent-token") / "token").write_text(token)
    for pod in release.pods.values():
        pod.wait_until_ready()
    assert first.passes("startupProbe")

    data = add_trades(release)
    in_workspace = ["runi", "-C", "/srv/runi/.workspace"]
    agents[0].exec("sh", "-c", "cat > ~/ada.json", input=json.dumps(admin))
    as_ada = ["env", "RUNI_CLUSTER=/home/nonroot/ada.json"]
    agents[0].exec(*as_ada, *in_workspace, "apply", "--wait")
    assert (data / "finance/out/gold/notional_by_symbol.csv").exists()

    # The bootstrap node comes back as a member of the same cluster.
    lose_volume(first)
    assert "another server is running" in first.exec("runi-node", "bootstrap", exit=2)
    agents[0].exec(*as_ada, "runi", "cluster", "remove", first.name)
    token = agents[0].exec(*as_ada, "runi", "cluster", "join-token")
    first.exec("runi-node", "join", input=token)

    for pod in [second, third, agents[1]]:
        pod.stop()
    for pod in [second, third, agents[1]]:
        pod.start()
    for pod in release.pods.values():
        pod.wait_until_ready()

    def connected():
        status = agents[0].exec(*as_ada, "runi", "cluster", "status", "--format=json")
        nodes = json.loads(status)["agents"]
        return {node["name"] for node in nodes if node.get("connected")}

    eventually(lambda: connected() == set(release.pods), release.logs)


def test_a_server_without_a_quorum_is_alive_but_not_ready(install):
    release = install({"agent": {"replicas": 0}})
    first, *others = release.pods.values()
    for pod in release.pods.values():
        pod.start()
    first.exec("runi-node", "bootstrap")
    for pod in others:
        join(pod, first)

    for pod in others:
        pod.stop()

    eventually(lambda: not first.passes("readinessProbe"), release.logs)
    assert first.passes("livenessProbe")


def test_a_pod_restores_a_scheduled_backup(install):
    identity = pyrage.x25519.Identity.generate()
    release = install(
        {
            "server": {"replicas": 1, "runScenarios": True},
            "agent": {"replicas": 0},
            "publicUrl": "https://runi.example.com",
            "issuer": "https://issuer.example.com",
            "tls": {"existingSecret": "tls"},
            "keyProtection": {"passphraseSecret": "key"},
            "backups": {
                "enabled": True,
                "existingClaim": "backups",
                "recipients": [str(identity.to_public())],
                "every": "2s",
            },
        }
    )
    (release.volume("key") / "passphrase").write_text("correct horse")
    certificate = trustme.CA().issue_cert("runi.example.com")
    certificate.cert_chain_pems[0].write_to_path(release.volume("tls") / "tls.crt")
    certificate.private_key_pem.write_to_path(release.volume("tls") / "tls.key")
    (pod,) = release.pods.values()

    pod.start()
    pod.exec("runi-node", "bootstrap")
    admin = json.loads(pod.exec("runi-node", "admin", "ada"))
    assert admin["addresses"] == ["https://runi.example.com"]

    # A backup that is being written now may not have the account.
    backups = release.volume("backups")
    count = len(list(backups.glob("*.backup")))
    eventually(lambda: len(list(backups.glob("*.backup"))) > count + 1, release.logs)
    lose_volume(pod)

    newest = f"/var/backups/runi/{max(backups.glob('*.backup')).name}"
    pod.exec("sh", "-c", "cat > ~/identity", input=str(identity))
    pod.exec("runi-node", "restore", newest, "--identity=/home/nonroot/identity")
    assert "ada" in pod.exec("runi", "cluster", "auth", "list")
