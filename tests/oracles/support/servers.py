"""Throwaway servers on loopback ports. `conftest.py` exposes them as fixtures."""

import contextlib
import itertools
import os
import pwd
import secrets
import shutil
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.request
from dataclasses import dataclass
from pathlib import Path

import pytest

STARTUP_TIMEOUT_SECONDS = 180
S3_ACCESS_KEY, S3_SECRET_KEY = "tests", "secret-key"
# Below the ephemeral range, which outgoing connections use.
SERVER_PORTS = range(20_000, 32_768)

# Separate test runs on one machine start at different ports.
_port_counter = itertools.count(secrets.randbelow(len(SERVER_PORTS)))


def require(program):
    """Returns the path of a program, or skips the test if it is not installed."""
    return shutil.which(program) or pytest.skip(f"`{program}` is not installed")


def free_port():
    """Returns an unused port that no parallel pytest-xdist worker will take before its server starts."""
    worker = int(os.environ.get("PYTEST_XDIST_WORKER", "gw0").removeprefix("gw"))
    workers = int(os.environ.get("PYTEST_XDIST_WORKER_COUNT", "1"))
    own_ports = SERVER_PORTS[worker::workers]

    while True:
        port = own_ports[next(_port_counter) % len(own_ports)]
        with socket.socket() as listener, contextlib.suppress(OSError):
            listener.bind(("127.0.0.1", port))
            return port


def is_listening(port, host="127.0.0.1"):
    with socket.socket() as client:
        return client.connect_ex((host, port)) == 0


@contextlib.contextmanager
def serve(port, command, is_ready=lambda: True, host="127.0.0.1", **options):
    """Runs a server for the duration of the block, which starts once `port` is open and `is_ready()`."""
    with (
        tempfile.NamedTemporaryFile() as log,
        subprocess.Popen(command, stdout=log, stderr=log, **options) as server,
    ):
        try:
            deadline = time.monotonic() + STARTUP_TIMEOUT_SECONDS
            while not (is_listening(port, host) and is_ready()):
                if server.poll() is not None or time.monotonic() > deadline:
                    pytest.fail(
                        f"{command} did not start\n{Path(log.name).read_text()}"
                    )
                time.sleep(0.1)
            yield server
        finally:
            server.kill()


def create_certificate(directory, **options):
    """Writes a self-signed `certificate.pem` for localhost, and its `key.pem`."""
    arguments = (
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 "
        "-subj /CN=localhost -addext subjectAltName=DNS:localhost "
        "-addext basicConstraints=critical,CA:FALSE -keyout key.pem -out certificate.pem"
    )
    subprocess.run(
        [require("openssl"), *arguments.split()], cwd=directory, check=True, **options
    )
    return directory / "certificate.pem"


class Postgres:
    """A PostgreSQL server with TLS, SCRAM authentication and the superuser `tests`."""

    password = "secret"

    def __init__(self, directory):
        self.directory = directory
        self.port = None
        # PostgreSQL refuses to run as root.
        self._owner = {"user": "nobody", "extra_groups": []} if os.getuid() == 0 else {}
        if self._owner:
            shutil.chown(directory, "nobody")

        self.certificate = create_certificate(directory, **self._owner)
        (directory / "password").write_text(self.password)
        (directory / "password").chmod(0o644)
        options = (
            "--pgdata=template --username=tests --pwfile=password "
            "--auth-host=scram-sha-256 --auth-local=trust "
            "--encoding=UTF8 --locale=C.UTF-8 --no-sync"
        )
        self._run("initdb", *options.split())

    @property
    def url(self):
        return f"postgres://tests@localhost:{self.port}/postgres"

    @property
    def env(self):
        """The variables that point `psql` at this server."""
        return {
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self.port),
            "PGUSER": "tests",
            "PGDATABASE": "postgres",
            "PGPASSWORD": self.password,
        }

    @contextlib.contextmanager
    def running(self):
        """Serves a pristine copy of the data directory, which is faster than `initdb`."""
        self._run("cp", "-a", "template", "data")
        self.port = free_port()
        self._configure(
            port=self.port,
            listen_addresses="localhost",
            unix_socket_directories=self.directory,
            timezone="UTC",
            fsync="off",
            ssl="on",
            ssl_cert_file=self.certificate,
            ssl_key_file=self.directory / "key.pem",
        )

        try:
            self.pg_ctl("start")
            with pytest.MonkeyPatch.context() as patch:
                for name, value in self.env.items():
                    patch.setenv(name, value)
                yield self
        finally:
            if (self.directory / "data/postmaster.pid").exists():
                self.pg_ctl("stop", "--mode=immediate")
            shutil.rmtree(self.directory / "data")

    def restart(self, **settings):
        """Restarts with changed settings, for example `wal_level="logical"`."""
        self._configure(**settings)
        self.pg_ctl("restart", "--mode=fast")

    def pg_ctl(self, *args):
        self._run("pg_ctl", *args, "--pgdata=data", "--log=data/server.log", "--silent")

    def _configure(self, **settings):
        with open(self.directory / "data/postgresql.conf", "a") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in settings.items())

    def _run(self, program, *args):
        subprocess.run(
            [require(program), *args],
            cwd=self.directory,
            stdout=subprocess.DEVNULL,
            check=True,
            **self._owner,
        )


@dataclass
class MariaDb:
    """A MariaDB server with TLS. The user `tests` has the password `secret`."""

    port: int
    certificate: Path


@contextlib.contextmanager
def run_mariadb(directory):
    certificate = create_certificate(directory)
    storage = [
        "--no-defaults",
        f"--datadir={directory}/data",
        # A starting server deletes the temporary tables that it finds, even those of another one.
        f"--tmpdir={directory}",
        f"--user={pwd.getpwuid(os.getuid()).pw_name}",
        "--innodb-log-file-size=8M",
        "--innodb-flush-log-at-trx-commit=0",
    ]
    subprocess.run(
        [require("mariadb-install-db"), *storage, "--skip-test-db"], check=True
    )
    (directory / "init.sql").write_text(
        "create user tests@localhost identified by 'secret';\n"
        "grant all on *.* to tests@localhost;\n"
        "create user read_only@localhost identified by 'secret';\n"
        "grant select on *.* to read_only@localhost;\n"
    )

    port = free_port()
    command = [
        require("mariadbd"),
        *storage,
        "--bind-address=127.0.0.1",
        f"--port={port}",
        f"--socket={directory}/socket",
        f"--init-file={directory}/init.sql",
        f"--ssl-cert={certificate}",
        f"--ssl-key={directory}/key.pem",
        # Runi must not depend on the server's time zone or on strict mode.
        "--default-time-zone=+05:00",
        "--sql-mode=",
    ]
    with serve(port, command):
        yield MariaDb(port, certificate)


@contextlib.contextmanager
def run_minio(directory, host="127.0.0.1"):
    """Yields the URL of the server."""
    port = free_port()
    endpoint = f"http://{host}:{port}"

    def is_ready():
        try:
            urllib.request.urlopen(f"{endpoint}/minio/health/cluster").close()
        except urllib.error.HTTPError:
            return False
        return True

    command = [
        require("minio"),
        "server",
        f"--address={host}:{port}",
        f"--certs-dir={directory}/certificates",
        directory / "data",
    ]
    settings = {
        "MINIO_ROOT_USER": S3_ACCESS_KEY,
        "MINIO_ROOT_PASSWORD": S3_SECRET_KEY,
        "MINIO_BROWSER": "off",
        "MINIO_UPDATE": "off",
    }
    with serve(port, command, is_ready, host, env=os.environ | settings):
        yield endpoint
