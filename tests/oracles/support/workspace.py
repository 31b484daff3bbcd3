"""Runs Runi in a temporary workspace, and reads its output with independent clients."""

import os
import subprocess
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[3]
COMMAND_TIMEOUT_SECONDS = 180
PSQL = ["psql", "--no-psqlrc", "--tuples-only", "--no-align", "--quiet", "--set=ON_ERROR_STOP=1"]


class Workspace:
    """A directory in which Runi runs, with `env` added to its environment."""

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

        assert exit in (None, process.returncode), f"{command}: exit code {process.returncode}, expected {exit}\n{output}"
        return output

    def run(self, *args, exit=0, **env):
        return self.finish(self.start(*args, **env), exit)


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


def delta(table, storage_options=None):
    """Reads a Delta table into a PyArrow table with the `deltalake` package."""
    # The import is slow, and most tests do not need it.
    from deltalake import DeltaTable

    options = storage_options if "://" in str(table) else None
    return DeltaTable(str(table), storage_options=options).to_pyarrow_table(engine="datafusion")
