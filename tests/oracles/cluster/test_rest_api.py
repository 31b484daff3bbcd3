"""Fuzzes the HTTP interface of a new cluster, and fails if it does not do what `/openapi.json` says.

`.ci/rest` installs schemathesis for it.
"""

import argparse
import json
import os
import ssl
import subprocess
import sys
import tempfile
import time
import urllib.request
from pathlib import Path

import openapi_spec_validator

SEED = 1

# Some rules of the server, such as which names exist, cannot be described, so it may refuse data that seems valid.
# It also accepts `null` for every default, and numbers as text, because the JSON of Protocol Buffers permits both.
EXCLUDED_CHECKS = "positive_data_acceptance,negative_data_rejection"


def wait_until_ready(server: subprocess.Popen, log: Path) -> None:
    deadline = time.monotonic() + 15
    while "Ready" not in log.read_text():
        if server.poll() is not None or time.monotonic() > deadline:
            sys.exit(f"the cluster has not started:\n{log.read_text()}")
        time.sleep(0.1)


def check_description(credentials: dict, authority: Path) -> None:
    """Fails if the description is not a valid OpenAPI document."""
    context = ssl.create_default_context(cafile=authority)
    with urllib.request.urlopen(f"https://{credentials['addresses'][0]}/openapi.json", context=context) as answer:
        openapi_spec_validator.validate(json.load(answer))


def fuzz(credentials: dict, authority: Path, directory: Path) -> int:
    command = [sys.executable, "-m", "schemathesis.cli", "run"]
    command += [f"https://{credentials['addresses'][0]}/openapi.json"]
    command += ["--tls-verify", str(authority), "--header", f"Authorization: Bearer {credentials['token']}"]
    # These changes never end.
    command += ["--exclude-path", "/v1/changes/runs"]
    command += ["--checks", "all", "--exclude-checks", EXCLUDED_CHECKS]
    command += ["--seed", str(SEED), "--max-examples", "10", "--generation-database", "none"]
    command += ["--request-timeout", "10", "--warnings", "off"]
    return subprocess.run(command, cwd=directory).returncode


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runi", type=Path, required=True, help="the program to test")
    runi = parser.parse_args().runi.resolve()

    with tempfile.TemporaryDirectory() as temporary:
        directory = Path(temporary)
        environment = os.environ | {"XDG_STATE_HOME": str(directory / "home")}
        workspace, state, log = directory / "orders", directory / "state", directory / "log"
        subprocess.run([runi, "init", "orders"], cwd=directory, env=environment, check=True)
        with log.open("w") as output:
            server = subprocess.Popen(
                [runi, "up", "--listen", "127.0.0.1:0", "--state", state],
                cwd=workspace, env=environment, stdout=output, stderr=output,
            )
        try:
            wait_until_ready(server, log)
            subprocess.run([runi, "apply", "--wait"], cwd=workspace, env=environment, check=True)
            credentials = json.loads((directory / "home/runi/clusters/local.json").read_text())
            check_description(credentials, state / "authority.pem")
            failed = fuzz(credentials, state / "authority.pem", directory)
            if server.poll() is not None or "panicked" in log.read_text():
                print(f"the server has failed:\n{log.read_text()}")
                failed = 1
        finally:
            server.terminate()
            server.wait()
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
