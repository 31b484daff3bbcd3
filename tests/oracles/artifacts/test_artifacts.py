"""Signed artifacts, checked with Sigstore, OpenSSL, skopeo, ORAS and SBOM validators."""

import base64
import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import bcrypt
import oras.client
import pytest
import trustme
from cyclonedx.schema import SchemaVersion
from cyclonedx.validation.json import JsonStrictValidator

from support.servers import free_port, require, serve
from support.workspace import (
    REPOSITORY,
    Workspace,
)

HERE = Path(__file__).resolve().parent


class Artifact:
    """A signed and published artifact of the default template."""

    def __init__(self, runi, directory):
        self.runi_path = runi
        self.directory = directory
        self.workspace = directory / "orders"
        self.environment = os.environ | {
            "XDG_STATE_HOME": str(directory / "home"),
            "RUNI_KEY_PASSPHRASE": "correct horse",
        }
        shutil.copytree(
            REPOSITORY / "templates/default",
            self.workspace,
            ignore=shutil.ignore_patterns("out", ".runi"),
        )
        manifest = self.workspace / "Runi.toml"
        manifest.write_text(
            manifest.read_text().replace(
                'name = "my-workspace"\nversion = "0.1.0"',
                'name = "orders"\nversion = "1.0.0"',
            )
        )
        (self.workspace / ".gitignore").write_text(".runi/\nout/\nregistry/\n")
        self.runi("artifact", "keys", "generate", "release")
        Workspace(runi, self.workspace).commit()
        self.runi("artifact", "sign")
        self.runi("publish", "--to", "registry")
        self.layout = self.workspace / "registry/orders"
        keys = json.loads(self.runi("artifact", "keys", "list", "--format", "json"))
        self.public = keys["release"]["public"]
        self.index = json.loads((self.layout / "index.json").read_text())

    def try_runi(self, *arguments, prefix=(), environment=None):
        environment = self.environment | (environment or {})
        return subprocess.run(
            [*prefix, self.runi_path, *arguments],
            cwd=self.workspace,
            env=environment,
            capture_output=True,
            text=True,
        )

    def runi(self, *arguments, **options):
        done = self.try_runi(*arguments, **options)
        if done.returncode != 0:
            raise AssertionError(
                f"runi {' '.join(arguments)} exits with {done.returncode}:\n{done.stdout}{done.stderr}"
            )
        return done.stdout

    def blob(self, descriptor):
        return self.layout / "blobs" / descriptor["digest"].replace(":", "/")

    def bundles(self):
        index = json.loads((self.layout / "index.json").read_text())
        manifests = [
            json.loads(self.blob(manifest).read_text())
            for manifest in index["manifests"][1:]
        ]
        return [self.blob(manifest["layers"][0]) for manifest in manifests]


def run(*command):
    return subprocess.run(
        [str(part) for part in command], capture_output=True, text=True
    )


def succeed(*command):
    done = run(*command)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


@pytest.fixture
def artifact(runi, tmp_path):
    return Artifact(runi, tmp_path)


@contextlib.contextmanager
def registry(directory, http=None, **more):
    """Starts the registry of Docker, and gives its host."""
    require("docker-registry")
    port = free_port()
    host, settings = f"127.0.0.1:{port}", directory / f"registry-{port}.yml"
    storage = {"filesystem": {"rootdirectory": str(directory / f"registry-{port}")}}
    settings.write_text(
        json.dumps(
            {
                "version": "0.1",
                "storage": storage,
                "http": {"addr": host} | (http or {}),
            }
            | more
        )
    )
    with serve(port, ["docker-registry", "serve", settings]):
        yield host


def test_sigstore_accepts_the_signatures(artifact, node_modules):
    bundles = artifact.bundles()
    assert len(bundles) == 2, bundles
    done = run("node", HERE / "verify.mjs", artifact.public, *bundles)
    assert done.returncode == 0, done.stderr

    digest = artifact.index["manifests"][0]["digest"].removeprefix("sha256:")
    statements = [json.loads(line) for line in done.stdout.splitlines()]
    assert all(
        statement["subject"][0]["digest"]["sha256"] == digest
        for statement in statements
    )
    assert {statement["predicateType"] for statement in statements} == {
        "https://slsa.dev/provenance/v1",
        "https://in-toto.io/attestation/test-result/v0.1",
    }

    other = artifact.directory / "other.pem"
    succeed(
        "openssl",
        "genpkey",
        "-algorithm",
        "EC",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-out",
        other,
    )
    wrong = "".join(
        succeed("openssl", "pkey", "-in", other, "-pubout").splitlines()[1:-1]
    )
    done = run("node", HERE / "verify.mjs", wrong, bundles[0])
    assert done.returncode != 0 and "SIGNATURE_ERROR" in done.stderr, done.stderr

    for part in ("payload", "sig"):
        broken = json.loads(bundles[0].read_text())
        envelope = broken["dsseEnvelope"]
        holder = envelope if part == "payload" else envelope["signatures"][0]
        value = bytearray(base64.b64decode(holder[part]))
        value[len(value) // 2] ^= 1
        holder[part] = base64.b64encode(value).decode()
        path = artifact.directory / f"{part}.json"
        path.write_text(json.dumps(broken))
        assert (
            run("node", HERE / "verify.mjs", artifact.public, path).returncode != 0
        ), part


def test_openssl_accepts_the_signatures(artifact):
    key = artifact.directory / "public.der"
    key.write_bytes(base64.b64decode(artifact.public))
    for bundle in artifact.bundles():
        envelope = json.loads(bundle.read_text())["dsseEnvelope"]
        payload, kind = base64.b64decode(envelope["payload"]), envelope["payloadType"]
        message, signature = (
            artifact.directory / "message",
            artifact.directory / "signature",
        )
        message.write_bytes(
            f"DSSEv1 {len(kind)} {kind} {len(payload)} ".encode() + payload
        )
        signature.write_bytes(base64.b64decode(envelope["signatures"][0]["sig"]))
        done = run(
            "openssl",
            "dgst",
            "-sha256",
            "-verify",
            key,
            "-keyform",
            "DER",
            "-signature",
            signature,
            message,
        )
        assert done.returncode == 0, done.stdout + done.stderr


def test_openssl_reads_the_private_key(artifact):
    [key] = (artifact.directory / "home/runi/keys").iterdir()
    assert key.stat().st_mode & 0o077 == 0
    done = run(
        "openssl",
        "pkey",
        "-in",
        key,
        "-passin",
        "pass:correct horse",
        "-pubout",
        "-outform",
        "DER",
        "-out",
        artifact.directory / "der",
    )
    assert done.returncode == 0, done.stderr
    assert (
        base64.b64encode((artifact.directory / "der").read_bytes()).decode()
        == artifact.public
    )
    assert (
        run(
            "openssl", "pkey", "-in", key, "-passin", "pass:wrong horse", "-noout"
        ).returncode
        != 0
    )


def test_validators_accept_the_sboms(artifact):
    cyclonedx = artifact.runi("artifact", "sbom", "export")
    validator = JsonStrictValidator(SchemaVersion.V1_6)
    assert validator.validate_str(cyclonedx) is None, validator.validate_str(cyclonedx)
    assert (
        validator.validate_str(
            cyclonedx.replace('"type": "library"', '"type": "book"', 1)
        )
        is not None
    )

    spdx = artifact.directory / "sbom.spdx.json"
    spdx.write_text(artifact.runi("artifact", "sbom", "export", "--format", "spdx"))
    programs = Path(sys.executable).parent
    done = run(programs / "pyspdxtools", "-i", spdx)
    assert done.returncode == 0, done.stdout + done.stderr
    succeed(programs / "ntia-checker", spdx)

    # A small file is enough to show that they can refuse one.
    broken = json.loads(spdx.read_text())
    broken["packages"] = broken["packages"][:1]
    del broken["packages"][0]["supplier"]
    broken["relationships"] = broken["relationships"][:2]
    spdx.write_text(json.dumps(broken))
    for command in (["pyspdxtools", "-i"], ["ntia-checker"]):
        done = run(programs / command[0], *command[1:], spdx)
        assert done.returncode == 1 and "Traceback" not in done.stderr, (
            done.stdout + done.stderr
        )


def test_skopeo_copies_the_artifact(artifact):
    require("skopeo")
    copy = artifact.directory / "copy"
    done = run(
        "skopeo",
        "copy",
        "--preserve-digests",
        f"oci:{artifact.layout}:1.0.0",
        f"oci:{copy}:1.0.0",
    )
    assert done.returncode == 0, done.stderr
    index = json.loads((copy / "index.json").read_text())
    assert index["manifests"][0]["digest"] == artifact.index["manifests"][0]["digest"]
    packed = artifact.directory / "packed.tar"
    done = run(
        "skopeo",
        "copy",
        "--preserve-digests",
        f"oci:{artifact.layout}:1.0.0",
        f"oci-archive:{packed}:1.0.0",
    )
    assert done.returncode == 0, done.stderr
    assert "orders 1.0.0" in artifact.runi("artifact", "inspect", packed)


def test_a_real_registry_keeps_everything(artifact):
    require("skopeo")
    with registry(artifact.directory) as host:
        artifact.runi("publish", "--to", f"oci://{host}/acme")
        artifact.runi("artifact", "verify", f"oci://{host}/acme/orders:1.0.0")
        manifest = succeed(
            "skopeo",
            "inspect",
            "--raw",
            "--tls-verify=false",
            f"docker://{host}/acme/orders:1.0.0",
        )
        assert (
            f"sha256:{hashlib.sha256(manifest.encode()).hexdigest()}"
            == artifact.index["manifests"][0]["digest"]
        )
        pulled = artifact.directory / "oras"
        oras.client.OrasClient(insecure=True).pull(
            f"{host}/acme/orders:1.0.0", outdir=str(pulled)
        )
        for layer in json.loads(manifest)["layers"]:
            assert (
                pulled / layer["annotations"]["org.opencontainers.image.title"]
            ).read_bytes() == artifact.blob(layer).read_bytes()


def test_each_kind_of_login_works_with_tls(artifact):
    if sys.platform != "linux":
        pytest.skip("only Linux takes certificates from SSL_CERT_FILE")

    directory = artifact.directory / "tls"
    directory.mkdir()
    authority, server, users, helper = (
        directory / name
        for name in ("ca.pem", "server.pem", "users", "docker-credential-test")
    )
    issuer = trustme.CA()
    issuer.cert_pem.write_to_path(authority)
    issuer.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(server)

    users.write_bytes(b"ann:" + bcrypt.hashpw(b"secret", bcrypt.gensalt(4)))
    helper.write_text(
        """#!/bin/sh\ncat > /dev/null\necho '{"Username": "ann", "Secret": "secret"}'\n"""
    )
    helper.chmod(0o755)

    tls = {"tls": {"certificate": str(server), "key": str(server)}}
    with registry(
        directory, tls, auth={"htpasswd": {"realm": "tests", "path": str(users)}}
    ) as host:
        common = {
            "SSL_CERT_FILE": str(authority),
            "DOCKER_CONFIG": str(directory),
            "PATH": f"{directory}:{os.environ['PATH']}",
        }
        login = {
            "RUNI_REGISTRY": host,
            "RUNI_REGISTRY_USER": "ann",
            "RUNI_REGISTRY_PASSWORD": "secret",
        }
        publish, verify = (
            ["publish", "--to", f"oci://{host}/acme"],
            ["artifact", "verify", f"oci://{host}/acme/orders"],
        )
        for command, config, variables, problem in (
            (publish, {}, {}, "docker login"),
            (publish, {}, login | {"RUNI_REGISTRY": "other.example"}, "docker login"),
            (
                publish,
                {},
                login
                | {
                    "SSL_CERT_FILE": os.environ.get(
                        "SSL_CERT_FILE", "/etc/ssl/certs/ca-certificates.crt"
                    )
                },
                "certificate",
            ),
            (publish, {}, login, None),
            (
                verify,
                {"auths": {host: {"auth": base64.b64encode(b"ann:secret").decode()}}},
                {},
                None,
            ),
            (verify, {"credHelpers": {host: "test"}}, {}, None),
        ):
            (directory / "config.json").write_text(json.dumps(config))
            done = artifact.try_runi(*command, environment=common | variables)
            assert (
                done.returncode == (4 if problem else 0)
                and (problem or "") in done.stderr
            ), (config, variables, done.stderr)


def test_a_key_of_openssl_signs_from_a_variable(artifact):
    workspace, key, public = (
        artifact.directory / name for name in ("variable", "ci.pem", "ci.pub")
    )
    shutil.copytree(
        artifact.workspace, workspace, ignore=shutil.ignore_patterns(".runi")
    )
    succeed(
        "openssl",
        "genpkey",
        "-algorithm",
        "EC",
        "-pkeyopt",
        "ec_paramgen_curve:P-256",
        "-out",
        key,
    )
    succeed("openssl", "pkey", "-in", key, "-pubout", "-out", public)

    variable = {"RUNI_SIGNING_KEY": key.read_text()}
    assert (
        "E1104"
        in artifact.try_runi(
            "-C", workspace, "artifact", "sign", environment=variable
        ).stderr
    )

    artifact.runi("-C", workspace, "artifact", "keys", "trust", "ci", public)
    artifact.runi(
        "-C", workspace, "artifact", "sign", "registry/orders", environment=variable
    )
    assert "`ci`" in artifact.runi(
        "-C", workspace, "artifact", "verify", "registry/orders"
    )


def test_another_user_at_another_time_builds_the_same_bytes(artifact):
    require("faketime")
    require("setpriv")
    as_root = [] if os.getuid() == 0 else ["sudo", "-n"]
    if as_root and not (shutil.which("sudo") and run(*as_root, "true").returncode == 0):
        pytest.skip("only root can become another user")
    # The other user can reach neither the first directory nor the program.
    home = Path(tempfile.mkdtemp())
    try:
        shutil.copytree(
            artifact.workspace,
            home / "elsewhere",
            ignore=shutil.ignore_patterns(".runi", "registry"),
        )
        shutil.copy(artifact.runi_path, home / "runi")
        succeed(*as_root, "chown", "-R", "nobody", home)
        user = [
            *as_root,
            "setpriv",
            "--reuid=nobody",
            "--clear-groups",
            "env",
            "-i",
            f"PATH={os.environ['PATH']}",
            f"HOME={home}",
        ]
        clock = [
            "TZ=Asia/Kolkata",
            "LC_ALL=tr_TR.UTF-8",
            "FAKETIME_DONT_FAKE_MONOTONIC=1",
            "faketime",
            "-f",
            "+400d",
        ]
        built = json.loads(
            succeed(
                *user,
                *clock,
                home / "runi",
                "-C",
                home / "elsewhere",
                "build",
                "--format",
                "json",
            )
        )
        assert built["digest"] == artifact.index["manifests"][0]["digest"], built
    finally:
        run(*as_root, "rm", "-rf", home)


def test_tar_and_sha256_agree(artifact):
    manifest = json.loads(artifact.blob(artifact.index["manifests"][0]).read_text())
    layers = {
        layer["annotations"]["org.opencontainers.image.title"]: artifact.blob(layer)
        for layer in manifest["layers"]
    }
    target = artifact.directory / "unpacked"
    target.mkdir()
    assert run("tar", "-xf", layers["workspace.tar"], "-C", target).returncode == 0
    hashes = json.loads(layers["hashes.json"].read_text())
    for file in hashes["files"]:
        assert (
            hashlib.sha256((target / file["path"]).read_bytes()).hexdigest()
            == file["sha256"]
        ), file
        assert (target / file["path"]).read_bytes() == (
            artifact.workspace / file["path"]
        ).read_bytes(), file
    for layer in hashes["layers"]:
        assert (
            hashlib.sha256(layers[layer["path"]].read_bytes()).hexdigest()
            == layer["sha256"]
        ), layer


def test_a_workflow_signs_with_its_identity(artifact, node_modules):
    documents = artifact.directory / "sigstore"
    documents.mkdir()
    server = subprocess.Popen(
        ["node", HERE / "sigstore.mjs", documents], stdout=subprocess.PIPE, text=True
    )
    manifest = artifact.workspace / "Runi.toml"
    workflow = "acme/orders/release.yml@refs/"
    identity = "https://github.com/acme/orders/.github/workflows/release.yml@refs/"

    try:
        address = server.stdout.readline().strip()

        def ci(path):
            token = {
                "ACTIONS_ID_TOKEN_REQUEST_URL": f"{address}/token/{path}",
                "ACTIONS_ID_TOKEN_REQUEST_TOKEN": "x",
            }
            return {"CI": "true", "GITHUB_ACTIONS": "true"} | token

        def trust(identity, more=""):
            sigstore = f'[sigstore]\ntrusted_root = "{documents}/trusted_root.json"\nsigning_config = "{documents}/signing_config.json"\n'
            manifest.write_text(
                f'[workspace]\nname = "orders"\n[keys.ci]\nidentity = "{identity}"\n{more}\n{sigstore}'
            )

        trust(identity + "tags/*")
        artifact.runi(
            "artifact",
            "sign",
            "registry/orders:1.0.0",
            environment=ci(workflow + "tags/v1"),
        )
        artifact.runi("artifact", "verify", "registry/orders:1.0.0")
        bundles = [
            bundle
            for bundle in artifact.bundles()
            if "certificate" in json.loads(bundle.read_text())["verificationMaterial"]
        ]
        assert len(bundles) == 2, bundles
        done = run(
            "node", HERE / "verify.mjs", documents / "trusted_root.json", *bundles
        )
        assert done.returncode == 0, done.stderr
        assert done.stdout.split() == [identity + "tags/v1"] * 2, done.stdout

        # A machine without an identity, and workflows that are not trusted
        for environment in (
            {"CI": "true"},
            ci(workflow + "heads/main"),
            ci(workflow + "tags/v1?repository=evil/orders"),
        ):
            done = artifact.try_runi(
                "artifact",
                "sign",
                "registry/orders:1.0.0",
                "--key",
                "ci",
                environment=environment,
            )
            assert done.returncode == 4 and "E1104" in done.stderr, done.stderr
        for other, more in (
            (identity + "heads/main", ""),
            (identity + "tags/v1", 'issuer = "https://issuer.example"'),
            (identity + "tags/v1", 'repository = "https://github.com/evil/orders"'),
            (identity + "tags/v1", "revoked = 2026-01-01"),
            (
                identity + "tags/*",
                f'[keys.old]\nidentity = "{identity}tags/v1"\nrevoked = 2026-01-01',
            ),
        ):
            trust(other, more)
            done = artifact.try_runi("artifact", "verify", "registry/orders:1.0.0")
            assert done.returncode == 1 and "E1103" in done.stderr, (
                other,
                more,
                done.stderr,
            )
        # The public Sigstore has not certified this.
        manifest.write_text(
            manifest.read_text().replace("revoked", "#").split("[sigstore]")[0]
        )
        assert (
            artifact.try_runi("artifact", "verify", "registry/orders:1.0.0").returncode
            == 1
        )
    finally:
        server.kill()


def test_nothing_needs_the_network(artifact):
    offline = ("unshare", "--map-root-user", "--net")
    require("unshare")
    if run(*offline, "true").returncode != 0:
        pytest.skip("this machine has no network namespaces")
    for arguments in (
        ["build"],
        ["artifact", "sign"],
        ["artifact", "verify"],
        ["publish", "--to", "registry"],
        ["run", "--artifact", "registry/orders"],
    ):
        artifact.runi(*arguments, prefix=offline)
