"""The dashboard and the documentation site in Chromium, with accessibility checks."""

import subprocess
from pathlib import Path

import pytest

from support.servers import require
from support.workspace import (
    REPOSITORY,
)


@pytest.mark.parametrize(
    "journey",
    [
        "staticSite",
        "documentationSite",
        "liveDashboard",
        "localDashboard",
        "onCall",
        "signIn",
    ],
)
def test_user_journey(runi, node_modules, tmp_path, journey):
    script = Path(__file__).with_name("dashboard.mjs")
    command = ["node", script, journey, runi, tmp_path, require("chromium")]
    subprocess.run(command, cwd=REPOSITORY, check=True)
