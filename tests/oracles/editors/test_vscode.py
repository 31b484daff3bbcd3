"""The VS Code extension: its grammars, snippets, code and package."""

import os
import shutil
import subprocess

import pytest

from support.servers import require
from support.workspace import (
    REPOSITORY,
)


@pytest.fixture(scope="module")
def npm(runi, tmp_path_factory):
    """Runs npm in a copy of the extension, with its locked dependencies installed."""
    copy = tmp_path_factory.mktemp("extension") / "vscode"
    shutil.copytree(
        REPOSITORY / "editors/vscode",
        copy,
        ignore=shutil.ignore_patterns("node_modules"),
    )
    env = os.environ | {"RUNI_REPOSITORY": str(REPOSITORY), "RUNI_PROGRAM": runi}

    def run(*args):
        subprocess.run([require("npm"), *args], cwd=copy, env=env, check=True)

    run("ci", "--no-audit", "--no-fund", "--ignore-scripts")
    return run


def test_the_extension_passes_its_tests(npm):
    npm("test")


def test_the_extension_can_be_packaged(npm):
    npm("run", "package")
