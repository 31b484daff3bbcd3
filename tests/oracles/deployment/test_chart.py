"""Installs the Helm chart into a real API server. It has no nodes, so no pod runs."""

import json
import ssl
import subprocess
import tomllib
import urllib.error
import urllib.request

import pytest
import yaml

from deployment.chart import CHART, helm, render
from support.servers import free_port, require, serve
from support.workspace import REPOSITORY

TOKEN = "token-of-the-tests"
NAMESPACE_PEER = {"namespaceSelector": {"matchLabels": {"team": "platform"}}}
POD_OPTIONS = {
    "storage": {"storageClassName": "ssd"},
    "extraArgs": ["--verbose"],
    "extraEnv": [{"name": "https_proxy", "value": "http://proxy:3128"}],
    "extraVolumes": [{"name": "more", "emptyDir": {}}],
    "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
    "podAnnotations": {"note": "1"},
    "podLabels": {"team": "data"},
    "nodeSelector": {"pool": "data"},
    "tolerations": [{"key": "data", "operator": "Exists"}],
    "topologySpreadConstraints": [
        {
            "maxSkew": 1,
            "topologyKey": "zone",
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {"team": "data"}},
        }
    ],
}
VALUES = {
    "default": {},
    "single": {
        "server": {"replicas": 1, "runScenarios": True, "antiAffinity": "preferred"},
        "agent": {"replicas": 0, "executors": False},
        "data": {"accessMode": "ReadWriteOnce"},
        "keyProtection": {"passphraseSecret": "passphrase"},
        "serviceAccount": {"create": False},
    },
    "everything": {
        "image": {"digest": f"sha256:{'0' * 64}", "pullSecrets": [{"name": "pull"}]},
        "fullnameOverride": "n" * 60,
        "listenAddress": "[::]",
        "issuer": "https://issuer.example.com",
        "server": {"replicas": 5, "runScenarios": True} | POD_OPTIONS,
        "agent": {"labels": {"zone": "eu"}, "taints": ["gpu"]} | POD_OPTIONS,
        "data": {"existingClaim": "lake"},
        "service": {"type": "LoadBalancer", "port": 443, "annotations": {"a": "b"}},
        "ingress": {
            "enabled": True,
            "host": "runi.example.com",
            "className": "traefik",
            "tlsSecret": "public",
        },
        "tls": {"existingSecret": "internal"},
        "keyProtection": {"wrapCommand": "kms encrypt", "unwrapCommand": "kms decrypt"},
        "backups": {"enabled": True, "existingClaim": "nfs", "recipients": ["age1x"]},
        "networkPolicy": {
            "clients": [NAMESPACE_PEER],
            "egress": [{"to": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}],
        },
    },
}


class ApiServer:
    def __init__(self, port, directory):
        self.url = f"https://127.0.0.1:{port}"
        self.kubeconfig = directory / "kubeconfig"
        cluster = {"server": self.url, "insecure-skip-tls-verify": True}
        config = {
            "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": {"token": TOKEN}}],
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "current-context": "a",
        }
        self.kubeconfig.write_text(json.dumps(config))
        self.kubeconfig.chmod(0o600)

    def call(self, path, body=None):
        """Returns the status, the body and the warnings."""
        request = urllib.request.Request(
            self.url + path,
            body and json.dumps(body).encode(),
            {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/json"},
        )
        try:
            context = ssl._create_unverified_context()
            response = urllib.request.urlopen(request, context=context)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            warnings = response.headers.get_all("Warning", [])
            return response.status, response.read().decode(), warnings

    def submit(self, namespace, found):
        """Validates and admits an object without storing it."""
        version, kind = found["apiVersion"], found["kind"].lower()
        plural = {"ingress": "ingresses", "networkpolicy": "networkpolicies"}
        return self.call(
            f"/{'api' if version == 'v1' else 'apis'}/{version}/namespaces/{namespace}"
            f"/{plural.get(kind, f'{kind}s')}?fieldValidation=Strict&dryRun=All",
            found | {"metadata": found["metadata"] | {"namespace": namespace}},
        )

    def create_namespace(self, name, level):
        labels = {"pod-security.kubernetes.io/enforce": level}
        self.call("/api/v1/namespaces", {"metadata": {"name": name, "labels": labels}})


@pytest.fixture(scope="module")
def api(tmp_path_factory):
    directory = tmp_path_factory.mktemp("kubernetes")
    key = [require("openssl"), "genrsa", "-out", directory / "key.pem"]
    subprocess.run(key, check=True)
    (directory / "tokens.csv").write_text(f"{TOKEN},tests,1,system:masters\n")

    etcd_port, port = free_port(), free_port()
    etcd_url = f"http://127.0.0.1:{etcd_port}"
    etcd = (
        f"--listen-client-urls={etcd_url} --advertise-client-urls={etcd_url} "
        f"--listen-peer-urls=http://127.0.0.1:{free_port()}"
    )
    # No controller creates the service account `default`.
    options = (
        f"--etcd-servers={etcd_url} --secure-port={port} --cert-dir=. "
        "--bind-address=127.0.0.1 --advertise-address=127.0.0.1 "
        "--endpoint-reconciler-type=none --token-auth-file=tokens.csv "
        "--service-account-key-file=key.pem --service-account-signing-key-file=key.pem "
        "--service-account-issuer=https://kubernetes.default.svc "
        "--disable-admission-plugins=ServiceAccount"
    )
    api = ApiServer(port, directory)

    with (
        serve(etcd_port, [require("etcd"), *etcd.split()], cwd=directory),
        serve(
            port,
            [require("kube-apiserver"), *options.split()],
            lambda: api.call("/readyz")[0] == 200,
            cwd=directory,
        ),
    ):
        yield api


def pods(objects):
    """A pod of each StatefulSet. The API server validates these more strictly than templates."""
    for (kind, name), found in objects.items():
        if kind == "StatefulSet":
            template = found["spec"]["template"]
            state = {"name": "state", "persistentVolumeClaim": {"claimName": "state"}}
            volumes = [*template["spec"]["volumes"], state]
            yield {
                "apiVersion": "v1",
                "kind": "Pod",
                "metadata": template["metadata"] | {"name": f"{name}-0"},
                "spec": template["spec"] | {"volumes": volumes},
            }


@pytest.mark.parametrize("name", VALUES)
def test_the_api_server_accepts_the_chart(api, name):
    values = VALUES[name]
    helm("lint", "--strict", CHART, values=values)
    api.create_namespace(name, "privileged")

    objects = render(values)
    for found in [*objects.values(), *pods(objects)]:
        status, body, warnings = api.submit(name, found)
        assert (status, warnings) == (201, []), body

    # An upgrade must not change an immutable field.
    release = ["runi", CHART, f"--namespace={name}", f"--kubeconfig={api.kubeconfig}"]
    assert "runi-node bootstrap" in helm("install", *release, values=values).stdout
    helm("upgrade", *release, "--set=image.tag=next,agent.replicas=7", values=values)


def test_the_api_server_rejects_an_unknown_field(api):
    api.create_namespace("mistakes", "privileged")
    objects = render({"securityContext": {"readOnlyRoot": True}})

    status, body, _ = api.submit("mistakes", objects["StatefulSet", "runi-agent"])

    assert status == 400 and "readOnlyRoot" in body


def test_only_the_profiles_violate_the_restricted_standard(api):
    api.create_namespace("restricted", "restricted")
    for pod in pods(render({})):
        assert api.submit("restricted", pod)[0] == 403

    profile = {"type": "Localhost", "localhostProfile": "runi"}
    context = {"seccompProfile": profile, "appArmorProfile": profile}
    for pod in pods(render({"securityContext": context})):
        status, body, _ = api.submit("restricted", pod)
        assert status == 201, body


@pytest.mark.parametrize(
    ("values", "message"),
    [
        ({"server": {"replicas": 2}}, "replicas"),
        ({"agents": {}}, "agents"),
        ({"backups": {"enabled": True}}, "recipients"),
        ({"keyProtection": {"wrapCommand": "cat"}}, "keyProtection"),
        ({"ingress": {"enabled": True, "host": "a.example"}}, "networkPolicy.clients"),
    ],
)
def test_invalid_values_are_rejected(values, message):
    done = helm("template", CHART, values=values, check=False)

    assert done.returncode != 0 and message in done.stderr


def test_the_chart_has_the_version_of_runi():
    cargo = tomllib.loads((REPOSITORY / "Cargo.toml").read_text())
    version = cargo["workspace"]["package"]["version"]
    chart = yaml.safe_load((CHART / "Chart.yaml").read_text())

    assert (chart["version"], chart["appVersion"]) == (version, version)
