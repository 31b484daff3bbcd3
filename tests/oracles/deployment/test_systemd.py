"""Checks the systemd units, and runs their commands without systemd."""

import os
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

from deployment.processes import eventually
from support.servers import free_port, require, serve
from support.workspace import REPOSITORY, Workspace

UNITS = REPOSITORY / "packaging/systemd"
USER = {"user": "nobody", "extra_groups": []} if os.getuid() == 0 else {}


@pytest.mark.parametrize("name", ["runi-server.service", "runi-agent.service"])
def test_systemd_accepts_the_unit(runi, tmp_path, name):
    text = (UNITS / name).read_text().replace("/usr/local/bin/runi", runi)
    (tmp_path / name).write_text(text)

    done = subprocess.run(
        [require("systemd-analyze"), "verify", tmp_path / name],
        capture_output=True,
        text=True,
    )

    # An unknown setting is only a warning.
    assert done.returncode == 0 and name not in done.stderr, done.stderr


@pytest.fixture
def root(runi):
    # Not `tmp_path`, which another user cannot enter.
    with tempfile.TemporaryDirectory() as directory:
        root = Path(directory)
        shutil.copy(runi, root / "runi")
        shutil.copytree(REPOSITORY / "fixtures/trades/data", root / "srv/finance/data")
        if USER:
            subprocess.run(["chown", "-R", "nobody", root], check=True)
        yield root


def command_of(unit, root, options):
    line = re.search("^ExecStart=(.*)", (UNITS / f"{unit}.service").read_text(), re.M)[
        1
    ]
    for old, new in [
        ("/usr/local/bin", root),
        ("/var/lib/runi", root / unit),
        ("/srv/runi", root / "srv"),
        ("%d", root),
        ("$RUNI_OPTIONS", options),
    ]:
        line = line.replace(old, str(new))
    return line


def test_the_commands_of_the_units_need_no_privileges(runi, root, tmp_path):
    port, credentials = free_port(), root / "admin.json"
    server = command_of("runi-server", root, "--address 127.0.0.1 --taint server")
    server = shlex.split(server.replace("0.0.0.0:7411", f"127.0.0.1:{port}"))
    agent = shlex.split(command_of("runi-agent", root, "--name agent"))
    options = {"cwd": "/", "env": {"RUNI_CLUSTER": str(credentials)}} | USER

    trades = Workspace(runi, tmp_path, env={"RUNI_CLUSTER": str(credentials)})
    trades.copy_from(REPOSITORY / "fixtures/trades")

    with serve(port, server, credentials.exists, **options):
        token = trades.stdout("cluster", "join-token", "--agent")
        (root / "runi.join-token").write_text(token)
        trades.started.append(subprocess.Popen(agent, **options))
        eventually((root / "runi-agent/node.json").exists)

        trades.run("apply", "--wait")

    output = root / "srv/finance/out/gold/notional_by_symbol.csv"
    assert output.stat().st_uid != 0
