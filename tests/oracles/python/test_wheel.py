"""Packs the binary as a wheel, installs it, and uses it as a notebook would."""

import datetime
import decimal
import gc
import importlib.resources
import os
import platform
import re
import runpy
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest.mock
import zipfile
from pathlib import Path

import pyarrow
import pytest

from support.servers import require
from support.workspace import (
    REPOSITORY,
)

ROWS = 20_000
CONTRACT = """Contract: Row
  @version(1.0.0)
  @owner(tests)
  @on_fail(fail)
  id      int64  @required
  count   int32
  price   decimal(10, 2)
  day     date
  at      timestamp(Europe/Paris, ms)
  note    string
  tags    list<string>
  extra   json
  email   string  @pii(email) @mask(redact)
"""
FEATURE = """Feature: Rows

Scenario: Copy
  @source(type=json, path="${file}", contract=Row) as rows
  @step(name=Upper)
    @do  id = id + $more, email = upper(email)
  @sink(type=json, path="out/rows.jsonl", contract=Row)
"""
LINE = '{"id":%d,"count":null,"price":"1.50","day":"2026-01-05","at":"2026-01-05T10:00:00Z","note":"<b>$","tags":["a"],"extra":{"a":1},"email":"a@b.co"}\n'


@pytest.fixture(scope="module")
def package(runi, tmp_path_factory):
    """The module `runi`, installed from a wheel into the current environment."""
    directory = tmp_path_factory.mktemp("wheel")
    # A debug build is large, so strip it and skip the compression.
    subprocess.run([require("strip"), "-o", directory / "runi", runi], check=True)
    target = (
        "aarch64-apple-darwin"
        if sys.platform == "darwin"
        else f"{platform.machine()}-unknown-linux-gnu"
    )
    pack = runpy.run_path(str(REPOSITORY / "packaging/pack.py"))
    name, content = pack["wheel"](
        (directory / "runi").read_bytes(), b"", target, zipfile.ZIP_STORED
    )
    (directory / name).write_bytes(content)

    pip = [sys.executable, "-m", "pip", "--require-virtualenv"]
    subprocess.run(
        [*pip, "install", "--no-index", f"{directory / name}[pandas,polars]"],
        check=True,
    )
    importlib.invalidate_caches()
    yield importlib.import_module("runi")
    subprocess.run([*pip, "uninstall", "--yes", name.split("-")[0]], check=True)


@pytest.fixture(autouse=True)
def notebook_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("RUNI_PROGRAM", raising=False)


def populate(workspace, rows):
    workspace.write(
        "Runi.toml",
        '[workspace]\nname = "rows"\n\n[vars]\nmore = 0\nfile = "rows.jsonl"\n',
    )
    workspace.write("contracts/row.contract", CONTRACT)
    workspace.write("features/rows.dsl", FEATURE)
    workspace.write("rows.jsonl", "".join(LINE % at for at in range(rows)))


def fails(kind, call, *args, **kwargs):
    with pytest.raises(kind) as caught:
        call(*args, **kwargs)
    assert caught.type is kind
    return caught.value


def test_type_annotations(tmp_path):
    command = [
        "mypy",
        "--config-file=python/mypy.ini",
        f"--cache-dir={tmp_path}",
        "python/runi",
    ]
    subprocess.run(command, cwd=REPOSITORY, check=True)


def test_the_wheel_has_the_program_and_its_types(package):
    assert package.program() == Path(sys.prefix) / "bin" / "runi"
    assert importlib.resources.files("runi").joinpath("py.typed").is_file()


def test_the_guide_works(package, tmp_path):
    subprocess.run(
        [sys.executable, "-m", "runi", "init", "shop", "--quiet"], check=True
    )
    names = {}
    for code in re.findall(
        r"```python\n(.*?)```",
        (REPOSITORY / "docs/guides/python.md").read_text(),
        re.DOTALL,
    ):
        exec(code, names)
    assert len(names["orders"]) == 4
    assert "order: 4" in names["result"]._repr_html_()
    golden = tmp_path / "shop/golden/sizes.jsonl"
    golden.write_text(golden.read_text().replace("small", "tiny"))
    error = fails(package.TestError, package.test, directory="shop")
    assert (error.location.path, [test.ok for test in error.result.tests]) == (
        "features/orders.dsl",
        [True, False],
    )


def test_rows_have_their_types_and_no_sensitive_values(package, workspace):
    populate(workspace, 2)
    result = package.run(variables={"more": 5})
    os.chdir(REPOSITORY)
    first = {
        "id": 5,
        "count": None,
        "price": decimal.Decimal("1.50"),
        "day": datetime.date(2026, 1, 5),
        "at": datetime.datetime(2026, 1, 5, 10, tzinfo=datetime.UTC),
        "note": "<b>$",
        "tags": ["a"],
        "extra": '{"a":1}',
        "email": "***",
    }
    for rows in (result.rows("Upper"), result.output("row")):
        table = rows.to_arrow()
        assert (len(rows), table.to_pylist()[0]) == (2, first)
        assert [table["count"].type, table["at"].type] == [
            pyarrow.int32(),
            pyarrow.timestamp("ms", "Europe/Paris"),
        ]
        assert rows.to_polars().drop("extra").row(0, named=True) == {
            name: first[name] for name in first if name != "extra"
        }
        assert "1.50" in str(rows.to_pandas())
        assert "<td>&lt;b&gt;<span>$</span></td>" in rows._repr_html_()
        assert "<item" not in rows._repr_html_()
    assert "`row`" in str(fails(package.UsageError, result.output, "rwo"))


def test_nothing_is_copied_and_no_file_is_left(
    package, workspace, monkeypatch, tmp_path
):
    populate(workspace, ROWS)
    (tmp_path / "temporary").mkdir()
    monkeypatch.setenv("TMPDIR", str(tmp_path / "temporary"))
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))

    gc.collect()
    before = pyarrow.total_allocated_bytes()
    rows = package.rows("rows")
    table, frame, polars, stream = (
        rows.to_arrow(),
        rows.to_pandas(),
        rows.to_polars(),
        pyarrow.table(rows),
    )
    assert table.nbytes > 50 * ROWS
    # The C interface allocates a few kilobytes for its descriptions. A copy would take at least a byte for each row.
    assert pyarrow.total_allocated_bytes() - before < ROWS

    # Polars and NumPy have allocators of their own, so the addresses have to show it.
    columns = [
        table["id"].chunk(0),
        stream["id"].chunk(0),
        frame["id"].array.__arrow_array__().chunk(0),
        polars["id"].get_chunks()[0].to_arrow(),
    ]
    (address,) = {column.buffers()[1].address for column in columns}
    if sys.platform == "linux":
        maps = [
            line.split() for line in Path("/proc/self/maps").read_text().splitlines()
        ]
        (mapped,) = [
            line
            for line in maps
            if address in range(*(int(end, 16) for end in line[0].split("-")))
        ]
        assert (mapped[1], mapped[-1]) == ("r--s", "(deleted)")
    assert list((tmp_path / "temporary").iterdir()) == []

    del rows, table, frame, stream, columns
    gc.collect()
    assert polars["id"].to_list() == list(range(ROWS))


def test_exceptions_have_codes_and_places(package, workspace):
    populate(workspace, 1)
    assert "did you mean `copy`?" in str(fails(package.UsageError, package.run, "cpoy"))
    fails(package.UsageError, package.run, "--help")
    assert "has an `@interval`" in str(
        fails(package.UsageError, package.run, start=datetime.datetime(2026, 1, 5, 10))
    )
    workspace.write("rows.jsonl", '{"id":"one"}\n')
    error = fails(package.RunError, package.run)
    assert (error.code[:3], error.exit_code, error.result["copy"].status) == (
        "E08",
        1,
        "failed",
    )
    assert fails(package.RuniError, package.rows, "rows").code == error.code
    workspace.write(
        "features/rows.dsl", FEATURE.replace("upper(email)", 'upper("<i>")')
    )
    for error in (
        fails(package.CheckError, *call)
        for call in [(package.check,), (package.run,), (package.rows, "rows")]
    ):
        assert (error.code[:3], str(error.location)) == (
            "E01",
            "features/rows.dsl:6:41",
        )
    html = package.check(raises=False)._repr_html_()
    assert "&lt;i&gt;" in html and "<i>" not in html


def test_an_interrupt_stops_the_program(
    package, workspace, monkeypatch, request, tmp_path
):
    populate(workspace, 1)
    server = socket.create_server(("127.0.0.1", 0))
    monkeypatch.setenv("NO_PROXY", "*")
    workspace.write(
        "features/rows.dsl",
        FEATURE.replace(
            "${file}", f"http://127.0.0.1:{server.getsockname()[1]}/rows.jsonl"
        ),
    )

    def interrupt_once(*_):
        signal.signal(signal.SIGINT, lambda *_: None)
        raise KeyboardInterrupt

    previous = signal.signal(signal.SIGINT, interrupt_once)
    request.addfinalizer(lambda: signal.signal(signal.SIGINT, previous))
    real_wait, stop = subprocess.Popen.wait, subprocess.Popen.terminate
    waits, stopped, processes = threading.Event(), threading.Event(), []

    def wait(process):
        waits.set()
        return real_wait(process)

    def terminate(process):
        processes.append(process)
        stop(process)
        stopped.set()

    def interrupt():
        # The run waits for this answer, so it cannot end earlier.
        with server.accept()[0] as connection:
            waits.wait()
            # Python misses a signal that arrives just before it blocks, until the next one arrives.
            for _ in range(1200):
                signal.pthread_kill(threading.main_thread().ident, signal.SIGINT)
                if stopped.wait(0.1):
                    break
            connection.sendall(b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n")
        server.close()

    threading.Thread(target=interrupt, daemon=True).start()
    with unittest.mock.patch.multiple(subprocess.Popen, wait=wait, terminate=terminate):
        fails(KeyboardInterrupt, package.run)
    # It has ended by itself, and not by a kill.
    assert [process.returncode > 0 for process in processes] == [True]
    assert not (tmp_path / "out/rows.jsonl").exists()
