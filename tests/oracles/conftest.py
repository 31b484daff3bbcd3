"""Fixtures for the binary under test, workspaces and servers."""

import glob
import os
import sys
import tempfile
import urllib.request
from pathlib import Path

import pytest

pytest.register_assert_rewrite("support")

from support import servers
from support.workspace import REPOSITORY, Workspace, manifest, sql


def pytest_configure():
    # Debian installs database servers outside an ordinary user's PATH.
    postgres = sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True)
    venv = os.path.dirname(sys.executable)
    os.environ["PATH"] = os.pathsep.join([venv, *postgres, os.environ["PATH"], "/usr/sbin"])


@pytest.fixture(scope="session")
def runi():
    """The path of the binary under test: `$RUNI_BIN`, or Cargo's debug build."""
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    binary = Path(os.environ.get("RUNI_BIN", target / "debug/runi")).resolve()
    assert binary.is_file(), f"{binary} is missing: run `cargo build` or set RUNI_BIN"
    return str(binary)


@pytest.fixture
def workspace(runi, tmp_path):
    """A workspace that contains only a manifest."""
    return Workspace(runi, tmp_path, {"Runi.toml": '[workspace]\nname = "tests"\n'})


@pytest.fixture(scope="session")
def postgres_installation():
    # Not `tmp_path`: the server may run as a user who cannot enter it.
    with tempfile.TemporaryDirectory() as directory:
        yield servers.Postgres(Path(directory))


@pytest.fixture
def postgres(postgres_installation):
    """A new PostgreSQL server for this test. `sql()` and `psql` connect to it."""
    with postgres_installation.running() as server:
        yield server


@pytest.fixture
def pg_workspace(workspace, postgres):
    """A workspace whose connection `shop` is `postgres`, with an empty schema `tests`."""
    sql("create schema tests")
    workspace.write("Runi.toml", manifest("tests", postgres.url))
    workspace.env["SHOP_PASSWORD"] = postgres.password
    return workspace


@pytest.fixture(scope="session")
def mariadb(tmp_path_factory):
    with servers.run_mariadb(tmp_path_factory.mktemp("mariadb")) as server:
        yield server


@pytest.fixture(scope="session")
def s3_server():
    port = servers.free_port()
    script = Path(__file__).parent / "support/s3_server.py"
    with servers.serve(port, [sys.executable, script, "-H", "127.0.0.1", "-p", str(port)]):
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def s3_endpoint(s3_server):
    """The URL of an S3-compatible server without any buckets."""
    urllib.request.urlopen(f"{s3_server}/moto-api/reset", b"").close()
    return s3_server


@pytest.fixture
def s3(s3_endpoint):
    """The empty bucket `s3://bucket`. Add `s3.settings` to a workspace's `env`."""
    from support.buckets import S3

    return S3(s3_endpoint)
