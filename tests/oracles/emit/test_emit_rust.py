"""Builds the crates of `runi compile --emit rust`, and runs their programs."""

import json
import os
import shutil
import signal
import subprocess
import tomllib

import pytest
from workspaces import KEY, copy_workspace

from support.workspace import REPOSITORY, Workspace, delta, loaded_rows

TARGET = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")

CONTRACT = """Contract: Order
  id      int64  @required
  amount  int64  @range(min=0)
  @key(id)

Contract: Event
  id      int64
  amount  int64
"""

FEATURE = """Feature: Orders

Scenario: Upsert
  @source(type=csv, path="in/*.csv", contract=Order, since=last) as orders
  @sink(type=postgres, connection=shop, table=orders, contract=Order, mode=merge)

Scenario: Stream
  @source(type=csv, path="in/*.csv", contract=Event, stream=true) as orders
  @sink(type=delta, path="out/stream", mode=append)
"""


def emit(workspace):
    workspace.run(
        "compile", "--emit", "rust", "--out", "crate", "--runi-source", REPOSITORY
    )
    return workspace.root / "crate"


@pytest.fixture(scope="module")
def libraries():
    """The path of each library in Runi's own build, by crate name."""
    command = "cargo test --workspace --all-features --no-run --message-format=json"
    output = subprocess.check_output(command.split(), cwd=REPOSITORY, text=True)

    # A build script may use a second copy of a library, with fewer features.
    artifacts = [
        item for item in map(json.loads, output.splitlines()) if "filenames" in item
    ]
    return {
        artifact["target"]["name"]: file
        for artifact in sorted(artifacts, key=lambda item: len(item["features"]))
        for file in artifact["filenames"]
        if file.endswith(".rlib")
    }


def link(crate, libraries):
    """Compiles the crate against Runi's own build, where Cargo would compile the engine again."""
    subprocess.run(["cargo", "fmt", "--check"], cwd=crate, check=True)
    subprocess.run(["cargo", "tree", "--offline", "--depth=1"], cwd=crate, check=True)

    dependencies = tomllib.loads((crate / "Cargo.toml").read_text())["dependencies"]
    names = [name.replace("-", "_") for name in dependencies]
    command = [
        "rustc",
        "--edition=2024",
        "--deny=warnings",
        "-o",
        "pipelines",
        "src/main.rs",
    ]
    command += [f"-Ldependency={TARGET}/debug/deps"]
    command += [f"--extern={name}={libraries[name]}" for name in names]
    subprocess.run(command, cwd=crate, check=True)
    return crate / "pipelines"


def outputs(root):
    """Some outputs of `fixtures/trades`. Only single files have a defined order of rows."""
    return (
        (root / "out/analytics/trades.parquet").read_bytes(),
        sorted((root / "out/gold/notional_by_symbol.csv").read_text().splitlines()),
        sorted(map(repr, delta(root / "out/silver/trades").to_pylist())),
    )


def assert_same_outputs(workspace, program, root):
    """Runs the program in a directory that has only the data."""
    shutil.copytree(workspace.root / "data", root / "data")
    Workspace(program, root, env=workspace.env).run()
    workspace.run("run")

    assert outputs(root) == outputs(workspace.root)


def test_the_program_writes_the_files_of_runi_run(runi, libraries, tmp_path):
    workspace = copy_workspace(
        runi, tmp_path / "trades", REPOSITORY / "fixtures/trades"
    )
    crate = emit(workspace)
    files = [file for file in crate.rglob("*") if file.is_file()]
    assert not any(KEY[:10].encode() in file.read_bytes() for file in files)

    assert_same_outputs(workspace, link(crate, libraries), tmp_path / "elsewhere")


def test_the_program_shares_checkpoints_with_runi(pg_workspace, libraries):
    pg_workspace.write_all(
        {
            "contracts/order.contract": CONTRACT,
            "features/orders.dsl": FEATURE,
            "in/1.csv": "id,amount\n1,10\n2,20\n",
        }
    )
    path = link(emit(pg_workspace), libraries)
    program = Workspace(path, pg_workspace.root, env=pg_workspace.env)

    assert json.loads(program.stdout("upsert"))["status"] == "succeeded"
    pg_workspace.write("in/2.csv", "id,amount\n2,21\n3,30\n")
    pg_workspace.run("run", "upsert")
    assert program.stdout("upsert") == ""
    assert loaded_rows("orders").split() == ["1|10", "2|21", "3|30"]
    assert "unknown" in program.run("unknown", exit=2)

    stream = program.start("--follow")
    assert json.loads(stream.stdout.readline())["status"] == "succeeded"
    stream.send_signal(signal.SIGTERM)
    program.finish(stream)

    pg_workspace.write("in/3.csv", "id,amount\n4,40\n")
    pg_workspace.run("run", "stream")
    amounts = delta(pg_workspace.root / "out/stream")["amount"].to_pylist()
    assert sorted(amounts) == [10, 20, 21, 30, 40]


@pytest.mark.soak
@pytest.mark.timeout(2 * 3600)
def test_standalone_build(runi, tmp_path):
    """Runi's own build could hide a Cargo feature that the crate lacks."""
    workspace = copy_workspace(
        runi, tmp_path / "trades", REPOSITORY / "fixtures/trades"
    )
    command = ["cargo", "build", f"--target-dir={TARGET}"]
    subprocess.run(command, cwd=emit(workspace), check=True)

    assert_same_outputs(workspace, TARGET / "debug/pipelines", tmp_path / "elsewhere")
