"""Uses the installed wheel as a notebook would. `.ci/python` installs it."""

import contextlib
import datetime
import decimal
import gc
import importlib.resources
import os
import pathlib
import re
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
import unittest.mock

import pyarrow
import runi

ROOT = pathlib.Path(__file__).resolve().parent.parent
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


class Case(unittest.TestCase):
    def setUp(self):
        self.root = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(contextlib.chdir(self.root))

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def workspace(self, rows):
        self.write("Runi.toml", '[workspace]\nname = "rows"\n\n[vars]\nmore = 0\nfile = "rows.jsonl"\n')
        self.write("contracts/row.contract", CONTRACT)
        self.write("features/rows.dsl", FEATURE)
        self.write("rows.jsonl", "".join(LINE % at for at in range(rows)))

    def fails(self, kind, call, *arguments, **more):
        with self.assertRaises(kind) as caught:
            call(*arguments, **more)
        self.assertIs(type(caught.exception), kind)
        return caught.exception


class Package(Case):
    def test_the_wheel_has_the_program_and_its_types(self):
        self.assertEqual(runi.program(), pathlib.Path(sys.prefix) / "bin" / "runi")
        self.assertTrue(importlib.resources.files("runi").joinpath("py.typed").is_file())

    def test_the_guide_works(self):
        subprocess.run([sys.executable, "-m", "runi", "init", "shop", "--quiet"], check=True)
        names = {}
        for code in re.findall(r"```python\n(.*?)```", (ROOT / "docs/python.md").read_text(), re.DOTALL):
            exec(code, names)
        self.assertEqual(len(names["orders"]), 4)
        self.assertIn("order: 4", names["result"]._repr_html_())
        golden = self.root / "shop/golden/sizes.jsonl"
        golden.write_text(golden.read_text().replace("small", "tiny"))
        error = self.fails(runi.TestError, runi.test, directory="shop")
        self.assertEqual((error.place.path, [test.ok for test in error.result.tests]), ("features/orders.dsl", [True, False]))


class Rows(Case):
    def test_rows_have_their_types_and_no_sensitive_values(self):
        self.workspace(2)
        result = runi.run(variables={"more": 5})
        os.chdir(ROOT)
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
            self.assertEqual((len(rows), table.to_pylist()[0]), (2, first))
            self.assertEqual([table["count"].type, table["at"].type], [pyarrow.int32(), pyarrow.timestamp("ms", "Europe/Paris")])
            self.assertEqual(rows.to_polars().drop("extra").row(0, named=True), {name: first[name] for name in first if name != "extra"})
            self.assertIn("1.50", str(rows.to_pandas()))
            self.assertIn("<td>&lt;b&gt;<span>$</span></td>", rows._repr_html_())
            self.assertNotIn("<item", rows._repr_html_())
        self.assertIn("`row`", str(self.fails(runi.UsageError, result.output, "rwo")))

    def test_nothing_is_copied_and_no_file_is_left(self):
        self.workspace(ROWS)
        (self.root / "temporary").mkdir()
        self.enterContext(unittest.mock.patch.dict(os.environ, TMPDIR=str(self.root / "temporary")))
        self.enterContext(unittest.mock.patch.object(tempfile, "tempdir", str(self.root / "temporary")))
        gc.collect()
        before = pyarrow.total_allocated_bytes()
        rows = runi.rows("rows")
        table, frame, polars, stream = rows.to_arrow(), rows.to_pandas(), rows.to_polars(), pyarrow.table(rows)
        self.assertGreater(table.nbytes, 50 * ROWS)
        # The C interface allocates a few kilobytes for its descriptions. A copy would take at least a byte for each row.
        self.assertLess(pyarrow.total_allocated_bytes() - before, ROWS)
        # Polars and NumPy have allocators of their own, so the addresses have to show it.
        columns = [table["id"].chunk(0), stream["id"].chunk(0), frame["id"].array.__arrow_array__().chunk(0), polars["id"].get_chunks()[0].to_arrow()]
        (address,) = {column.buffers()[1].address for column in columns}
        if sys.platform == "linux":
            maps = [line.split() for line in pathlib.Path("/proc/self/maps").read_text().splitlines()]
            (mapped,) = [line for line in maps if address in range(*(int(end, 16) for end in line[0].split("-")))]
            self.assertEqual((mapped[1], mapped[-1]), ("r--s", "(deleted)"))
        self.assertEqual(list((self.root / "temporary").iterdir()), [])
        del rows, table, frame, stream, columns
        gc.collect()
        self.assertEqual(polars["id"].to_list(), list(range(ROWS)))


class Errors(Case):
    def test_exceptions_have_codes_and_places(self):
        self.workspace(1)
        self.assertIn("did you mean `copy`?", str(self.fails(runi.UsageError, runi.run, "cpoy")))
        self.fails(runi.UsageError, runi.run, "--help")
        self.assertIn("has an `@interval`", str(self.fails(runi.UsageError, runi.run, start=datetime.datetime(2026, 1, 5, 10))))
        self.write("rows.jsonl", '{"id":"one"}\n')
        error = self.fails(runi.RunError, runi.run)
        self.assertEqual((error.code[:3], error.exit_code, error.result["copy"].status), ("E08", 1, "failed"))
        self.assertEqual(self.fails(runi.RuniError, runi.rows, "rows").code, error.code)
        self.write("features/rows.dsl", FEATURE.replace("upper(email)", 'upper("<i>")'))
        for error in (self.fails(runi.CheckError, *call) for call in [(runi.check,), (runi.run,), (runi.rows, "rows")]):
            self.assertEqual((error.code[:3], str(error.place)), ("E01", "features/rows.dsl:6:41"))
        html = runi.check(raises=False)._repr_html_()
        self.assertTrue("&lt;i&gt;" in html and "<i>" not in html, html)

    def test_an_interrupt_stops_the_program(self):
        self.workspace(1)
        server = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        self.enterContext(unittest.mock.patch.dict(os.environ, NO_PROXY="*"))
        self.write("features/rows.dsl", FEATURE.replace("${file}", f"http://127.0.0.1:{server.getsockname()[1]}/rows.jsonl"))

        def interrupt_once(*_):
            signal.signal(signal.SIGINT, lambda *_: None)
            raise KeyboardInterrupt

        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, interrupt_once))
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
            self.fails(KeyboardInterrupt, runi.run)
        # It has ended by itself, and not by a kill.
        self.assertEqual([process.returncode > 0 for process in processes], [True])
        self.assertFalse((self.root / "out/rows.jsonl").exists())


if __name__ == "__main__":
    unittest.main()
