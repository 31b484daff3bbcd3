"""Compliance evidence exported as OSCAL, validated by compliance-trestle."""

import subprocess

import pytest

from support.workspace import (
    REPOSITORY,
    Workspace,
)


@pytest.fixture(scope="module")
def export(runi, tmp_path_factory):
    directory = tmp_path_factory.mktemp("cluster")
    workspace = Workspace(
        runi, directory / "trades", env={"XDG_STATE_HOME": str(directory / "home")}
    )
    workspace.copy_from(REPOSITORY / "fixtures/trades")
    # Golden tests read only committed data.
    workspace.commit()

    with workspace.cluster():
        workspace.run("apply", "--wait")
        yield lambda framework: workspace.stdout(
            "cluster", "evidence", "--framework", framework, "--format", "oscal"
        )


def validate(document, directory):
    project, file = directory / "trestle", directory / "evidence.json"
    project.mkdir()
    file.write_text(document)

    for command in (
        ["init", "--local"],
        ["import", "--file", file, "--output", "evidence"],
        ["validate", "--type", "assessment-results", "--name", "evidence"],
    ):
        subprocess.run(["trestle", *command], cwd=project, check=True)


@pytest.mark.parametrize("framework", ["soc2", "iso27001", "hipaa", "gdpr"])
def test_the_export_is_valid(export, framework, tmp_path):
    validate(export(framework), tmp_path)


def test_the_validator_rejects_a_malformed_control_id(export, tmp_path):
    document = export("soc2").replace('"control-id": "cc6.1"', '"control-id": "6 1"')
    with pytest.raises(subprocess.CalledProcessError, match="import"):
        validate(document, tmp_path)
