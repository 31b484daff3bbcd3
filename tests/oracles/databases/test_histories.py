"""Runs the model-based test of incremental loads against databases."""

import os
import subprocess

import pytest

from support.conformance import assert_ignored_tests_pass
from support.servers import require

# A soak run takes thousands of steps.
pytestmark = pytest.mark.timeout(3600)


@pytest.fixture
def check_histories(request):
    """Runs the histories of one target, with extra variables."""
    options = request.config.option

    def check(target, **env):
        defaults = {
            "RUNI_HISTORY_SEED": str(options.seed),
            "RUNI_HISTORY_STEPS": "2000" if options.soak else "160",
        }
        for name, default in defaults.items():
            env[name] = os.environ.get(name, default)

        assert_ignored_tests_pass("suite", f"run::histories::{target}", **env)

    return check


def test_postgres(check_histories, postgres):
    check_histories("postgres", RUNI_TEST_DATABASE_URL=postgres.url)


def test_mariadb(check_histories, mariadb):
    client = f"mariadb --no-defaults -h 127.0.0.1 -P {mariadb.port} -u tests -psecret"
    subprocess.run([*client.split(), "-e", "create database histories"], check=True)

    url = f"mysql://tests@localhost:{mariadb.port}/histories"
    check_histories("mariadb", RUNI_TEST_DATABASE_URL=url, MYSQL_PWD="secret")


def test_duckdb(check_histories):
    require("duckdb")
    check_histories("duckdb")
