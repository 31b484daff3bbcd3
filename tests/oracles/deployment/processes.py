"""Waits for conditions, and runs a server with options."""

import contextlib
import os
import time

from support.servers import free_port, serve


def eventually(condition, describe=lambda: ""):
    deadline = time.monotonic() + 120
    while not (result := condition()):
        assert time.monotonic() < deadline, describe()
        time.sleep(0.2)
    return result


@contextlib.contextmanager
def server(workspace, directory, *options):
    """Runs a single-node cluster with its state in `directory`, and gives its port."""
    port = free_port()
    credentials = directory.with_suffix(".json")
    workspace.env["RUNI_CLUSTER"] = str(credentials)
    command = [workspace.runi, "up", f"--listen=127.0.0.1:{port}", *options]

    with serve(
        port,
        [*command, f"--state={directory}"],
        credentials.exists,
        cwd=workspace.root,
        env=os.environ | workspace.env,
    ):
        yield port
