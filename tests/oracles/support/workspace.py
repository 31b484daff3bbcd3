"""Runs Runi in a temporary workspace, and reads its output with independent clients."""

import contextlib
import os
import shutil
import subprocess
import tempfile
import time
from pathlib import Path
from typing import ClassVar

REPOSITORY = Path(__file__).resolve().parents[3]
COMMAND_TIMEOUT_SECONDS = 180
PSQL = [
    "psql",
    "--no-psqlrc",
    "--tuples-only",
    "--no-align",
    "--quiet",
    "--set=ON_ERROR_STOP=1",
]


class Workspace:
    """A directory in which Runi runs, with `env` added to its environment."""

    # Processes that `conftest.py` kills after each test, in case it fails halfway.
    started: ClassVar[list[subprocess.Popen]] = []

    def __init__(self, runi, root, files=None, env=None):
        self.runi, self.root, self.env = runi, Path(root), dict(env or {})
        self.root.mkdir(parents=True, exist_ok=True)
        self.write_all(files or {})

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def write_all(self, files):
        for name, text in files.items():
            self.write(name, text)

    def touch(self, name):
        """Changes the version of a file but not its bytes, so that its readers run again."""
        (self.root / name).touch()

    def read(self, name):
        return (self.root / name).read_text()

    def start(self, *args, **env):
        self.process = subprocess.Popen(
            [self.runi, *args],
            cwd=self.root,
            env=os.environ | self.env | env,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.started.append(self.process)
        return self.process

    def finish(self, process, exit=0):
        """Waits, and returns stdout plus stderr. `exit=None` accepts any exit code."""
        command = " ".join(["runi", *map(str, process.args[1:])])
        try:
            output = "".join(process.communicate(timeout=COMMAND_TIMEOUT_SECONDS))
        except subprocess.TimeoutExpired:
            process.kill()
            output = "".join(process.communicate())
            raise AssertionError(f"{command} timed out\n{output}") from None

        assert exit in (None, process.returncode), (
            f"{command}: exit code {process.returncode}, expected {exit}\n{output}"
        )
        return output

    def run(self, *args, exit=0, **env):
        return self.finish(self.start(*args, **env), exit)

    def stdout(self, *args):
        """Runs a command that must succeed, and returns only its standard output."""
        process = self.start(*args)
        stdout, stderr = process.communicate(timeout=COMMAND_TIMEOUT_SECONDS)
        assert process.returncode == 0, stderr
        return stdout

    def copy_from(self, directory):
        outputs = shutil.ignore_patterns("out", ".runi")
        shutil.copytree(directory, self.root, dirs_exist_ok=True, ignore=outputs)

    def commit(self):
        """Commits all files to a new Git repository."""
        git = ["git", "-c", "user.name=Ada", "-c", "user.email=ada@example.com"]
        for command in ["init -q", "add -A", "commit -q --no-gpg-sign -m first"]:
            subprocess.run([*git, *command.split()], cwd=self.root, check=True)

    @contextlib.contextmanager
    def cluster(self, *options):
        """Runs a single-node cluster, which must neither exit nor panic in the block."""
        command = [self.runi, "up", "--listen", "127.0.0.1:0", *options]
        with (
            tempfile.NamedTemporaryFile() as file,
            subprocess.Popen(
                command,
                cwd=self.root,
                env=os.environ | self.env,
                stdout=file,
                stderr=file,
            ) as node,
        ):
            log = Path(file.name)
            try:
                while "Ready" not in log.read_text():
                    assert node.poll() is None, log.read_text()
                    time.sleep(0.1)
                yield
                assert node.poll() is None, log.read_text()
                assert "panicked" not in log.read_text()
            finally:
                node.terminate()


def runi_binary():
    """The binary under test: `$RUNI_BIN`, or Cargo's debug build."""
    target = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
    binary = Path(os.environ.get("RUNI_BIN", target / "debug/runi")).resolve()
    assert binary.is_file(), f"{binary} is missing: run `cargo build` or set RUNI_BIN"
    return str(binary)


def manifest(name, url):
    """A `Runi.toml` with the connection `shop`, whose password is `$SHOP_PASSWORD`."""
    return f"""[workspace]
name = "{name}"

[env.dev.connections.shop]
url = "{url}"
password = "secret://shop/password"

[env.dev.secrets]
"secret://shop/password" = {{ env = "SHOP_PASSWORD" }}
"""


def sql(query):
    """Queries the `postgres` fixture. Returns a line per row, with `|` between values."""
    done = subprocess.run([*PSQL, "--command", query], capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


def loaded_rows(table):
    """A PostgreSQL table in the order of its first column, without the tags of its loads."""
    columns = sql(
        "select string_agg(quote_ident(attname), ', ' order by attnum) from pg_attribute "
        f"where attrelid = $name${table}$name$::regclass and attnum > 0 "
        "and not attisdropped and attname <> '_runi_load'"
    )
    return sql(f"select {columns} from {table} order by 1")


def delta(table, storage_options=None):
    """Reads a Delta table into a PyArrow table with the `deltalake` package, without its load IDs."""
    # The import is slow, and most tests do not need it.
    from deltalake import DeltaTable

    options = storage_options if "://" in str(table) else None
    rows = DeltaTable(str(table), storage_options=options).to_pyarrow_table(
        engine="datafusion"
    )
    return rows.select([name for name in rows.column_names if name != "_runi_load"])
