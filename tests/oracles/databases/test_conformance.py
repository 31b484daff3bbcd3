"""Runs the Rust conformance suite for the connectors that need a server."""

import os
import re
import subprocess

from support.servers import require
from support.workspace import REPOSITORY

CARGO_TEST = "cargo test --workspace --features=runi-cli/full --test connectors --"


def assert_conforms(connector, **env):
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


def test_postgres(postgres):
    assert_conforms("postgres", RUNI_TEST_DATABASE_URL=postgres.url)


def test_mysql(mariadb):
    client = f"mariadb --no-defaults -h 127.0.0.1 -P {mariadb.port} -u tests -psecret"
    subprocess.run([*client.split(), "-e", "create database conformance"], check=True)

    url = f"mysql://tests@localhost:{mariadb.port}/conformance"
    assert_conforms("mysql", RUNI_TEST_DATABASE_URL=url, MYSQL_PWD="secret")


def test_duckdb():
    require("duckdb")
    assert_conforms("duckdb")


def test_s3(s3):
    assert_conforms("s3", **s3.settings)
