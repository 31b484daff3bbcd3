"""Runs the Rust tests that need a server, such as those of the conformance suite."""

import os
import re
import subprocess

from support.workspace import REPOSITORY

CARGO_TEST = "cargo test --workspace --all-features --test"


def assert_conforms(connector, **env):
    """Runs the fixtures whose names start with `connector`, with extra variables."""
    assert_ignored_tests_pass("connectors", f"conformance::{connector}", **env)


def assert_ignored_tests_pass(binary, name, **env):
    """Runs the ignored tests of a test binary whose names contain `name`."""
    done = subprocess.run(
        [*CARGO_TEST.split(), binary, "--", "--ignored", name],
        cwd=REPOSITORY,
        env=os.environ | env,
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout
    assert re.search(r"ok\. [1-9]\d* passed", done.stdout), "no test matched"
