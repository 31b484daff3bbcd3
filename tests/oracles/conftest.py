"""Fixtures for the binary under test, workspaces and servers."""

import glob
import importlib.util
import os
import sys
import sysconfig
import tempfile
import urllib.request
from pathlib import Path

import pytest

from support import servers
from support.buckets import MinIo
from support.trino import run_trino
from support.workspace import Workspace, manifest, runi_binary, sql


def pytest_addoption(parser):
    parser.addoption("--seed", type=int, default=1, help="seed for generated data")
    parser.addoption("--soak", action="store_true", help="run the long variants too")
    parser.addoption("--update", action="store_true", help="rewrite the golden files")


def pytest_collection_modifyitems(config, items):
    if not config.option.soak:
        soak = [item for item in items if item.get_closest_marker("soak")]
        config.hook.pytest_deselected(items=soak)
        items[:] = [item for item in items if item not in soak]


def pytest_terminal_summary(terminalreporter):
    """Reports skipped tests to `cargo xtask`, which checks them against an allowlist."""
    is_worker = hasattr(terminalreporter.config, "workerinput")
    if (path := os.environ.get("RUNI_SKIP_LOG")) and not is_worker:
        with open(path, "a") as log:
            for outcome in ("skipped", "xfailed"):
                for report in terminalreporter.stats.get(outcome, []):
                    reason = report.longrepr[2] if outcome == "skipped" else outcome
                    print(report.nodeid, reason, sep="\t", file=log)


def pytest_configure():
    # Debian installs database servers outside an ordinary user's PATH.
    postgres = sorted(glob.glob("/usr/lib/postgresql/*/bin"), reverse=True)
    venv = os.path.dirname(sys.executable)
    os.environ["PATH"] = os.pathsep.join(
        [venv, *postgres, os.environ["PATH"], "/usr/sbin"]
    )


@pytest.fixture(scope="session", autouse=True)
def isolated_environment(tmp_path_factory):
    """Keeps tests away from the developer's keys, clusters and cloud accounts."""
    with pytest.MonkeyPatch.context() as patch:
        for name in list(os.environ):
            if name.startswith(
                ("AWS_", "AZURE_", "GOOGLE_", "PG", "RUNI_CLUSTER", "RUNI_ENV")
            ):
                patch.delenv(name)
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        # Independent scenarios would end in any order.
        patch.setenv("RUNI_JOBS", "1")
        yield


@pytest.fixture(autouse=True)
def kill_leftover_processes():
    yield
    while Workspace.started:
        with Workspace.started.pop() as process:
            process.kill()


@pytest.fixture(scope="session")
def runi():
    return runi_binary()


@pytest.fixture(scope="session")
def seed(pytestconfig):
    return pytestconfig.option.seed


@pytest.fixture(scope="session")
def node_modules():
    servers.require("node")
    directory = Path(__file__).with_name("node_modules")
    if not directory.is_dir():
        pytest.skip("run `npm ci` in tests/oracles")
    return directory


@pytest.fixture
def duckdb_cli(monkeypatch):
    """Puts DuckDB's binary on the PATH, ahead of its slower Python wrapper."""
    package = Path(importlib.util.find_spec("duckdb_cli").origin).parent
    monkeypatch.setenv("PATH", str(package), prepend=os.pathsep)


@pytest.fixture
def adbc_drivers(monkeypatch):
    """Lets Runi find the ADBC drivers of this Python environment."""
    packages = Path(sysconfig.get_path("platlib")).glob("adbc_driver_*/")
    monkeypatch.setenv("ADBC_DRIVER_PATH", os.pathsep.join(map(str, packages)))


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
def pg_workspace(runi, tmp_path, postgres):
    """A workspace whose connection `shop` is `postgres`, with an empty schema `tests`."""
    sql("create schema tests")
    files = {"Runi.toml": manifest("tests", postgres.url)}
    return Workspace(runi, tmp_path, files, {"SHOP_PASSWORD": postgres.password})


@pytest.fixture(scope="session")
def mariadb(tmp_path_factory):
    with servers.run_mariadb(tmp_path_factory.mktemp("mariadb")) as server:
        yield server


@pytest.fixture(scope="session")
def minio(tmp_path_factory):
    """The URL of a MinIO server."""
    with servers.run_minio(tmp_path_factory.mktemp("minio")) as endpoint:
        yield endpoint


@pytest.fixture
def s3(minio):
    """The empty bucket `s3://bucket`. Add `s3.settings` to a workspace's `env`."""
    return MinIo(minio)


@pytest.fixture(scope="session")
def trino(minio, tmp_path_factory):
    """A Trino server with access to `s3`. It is too heavy for tests marked `fast`."""
    with run_trino(tmp_path_factory.mktemp("trino"), minio) as server:
        yield server


@pytest.fixture(scope="session")
def moto_server():
    port = servers.free_port()
    with servers.serve(port, ["moto_server", "--host=127.0.0.1", f"--port={port}"]):
        yield f"http://127.0.0.1:{port}"


@pytest.fixture
def moto(moto_server):
    """The URL of an S3 emulator without any buckets. It accepts any credentials and KMS keys."""
    urllib.request.urlopen(f"{moto_server}/moto-api/reset", b"").close()
    return moto_server


@pytest.fixture(scope="session")
def fakesnow():
    """The port of a Snowflake emulator."""
    port = servers.free_port()
    with servers.serve(
        port, ["fakesnow", "--server", "--host=127.0.0.1", f"--port={port}"]
    ):
        yield port
