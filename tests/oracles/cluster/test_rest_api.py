"""Fuzzes a cluster's REST API against its own OpenAPI document."""

import json
import ssl
import subprocess
import sys
import urllib.request

import openapi_spec_validator
import pytest

from support.workspace import (
    Workspace,
)

# Some rules of the server, such as which names exist, cannot be described, so it may refuse data that seems valid.
# It also accepts `null` for every default, and numbers as text, because the JSON of Protocol Buffers permits both.
EXCLUDED_CHECKS = "positive_data_acceptance,negative_data_rejection"


@pytest.fixture(scope="module")
def credentials(runi, tmp_path_factory):
    """The administrator's credentials for a cluster with one deployed workspace."""
    directory = tmp_path_factory.mktemp("cluster")
    env = {"XDG_STATE_HOME": str(directory / "home")}
    Workspace(runi, directory, env=env).run("init", "orders")

    workspace = Workspace(runi, directory / "orders", env=env)
    with workspace.cluster("--state", directory / "state"):
        workspace.run("apply", "--wait")
        yield json.loads((directory / "home/runi/clusters/local.json").read_text())


def test_the_openapi_document_is_valid(credentials):
    context = ssl.create_default_context(cadata=credentials["ca_certificate"])
    with urllib.request.urlopen(
        f"https://{credentials['addresses'][0]}/openapi.json", context=context
    ) as answer:
        document = json.load(answer)
    openapi_spec_validator.validate(document)

    idempotent = {
        operation["operationId"]
        for path in document["paths"].values()
        for operation in path.values()
        if any(one["name"] == "idempotency-key" for one in operation["parameters"])
    }
    secrets = {"RemoveSecret", "RestoreSecret", "RotateSecret", "SetSecret"}
    assert idempotent == {"Apply", "RotateKeys", "StartJob", "StartRuns"} | secrets


def test_responses_match_the_openapi_document(credentials, seed, tmp_path):
    ca_file = tmp_path / "ca.pem"
    ca_file.write_text(credentials["ca_certificate"])

    command = [sys.executable, "-m", "schemathesis.cli", "run"]
    command += [f"https://{credentials['addresses'][0]}/openapi.json"]
    command += [
        "--tls-verify",
        str(ca_file),
        "--header",
        f"Authorization: Bearer {credentials['token']}",
    ]
    # This response is an endless stream.
    command += ["--exclude-path", "/v1/changes/runs"]
    command += ["--checks", "all", "--exclude-checks", EXCLUDED_CHECKS]
    command += [
        "--seed",
        str(seed),
        "--max-examples",
        "10",
        "--generation-database",
        "none",
    ]
    command += ["--request-timeout", "10", "--warnings", "off"]
    subprocess.run(command, cwd=tmp_path, check=True)
