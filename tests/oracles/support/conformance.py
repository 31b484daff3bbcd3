"""Runs the fixtures of the Rust conformance suite that need a server."""

import os
import re
import subprocess

from support.workspace import REPOSITORY

CARGO_TEST = "cargo test --workspace --all-features --test connectors --"


def assert_conforms(connector, **env):
    """Runs the fixtures whose names start with `connector`, with extra variables."""
    done = subprocess.run(
        [*CARGO_TEST.split(), "--ignored", f"conformance::{connector}"],
        cwd=REPOSITORY,
        env=os.environ | env,
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    assert re.search(r"ok\. [1-9]\d* passed", done.stdout), "no test matched"
