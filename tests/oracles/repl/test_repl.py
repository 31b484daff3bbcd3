"""`runi repl` in a pseudo-terminal, and its path expressions against jq."""

import fcntl
import json
import os
import pty
import select
import struct
import subprocess
import termios
import time

import jq
import pyte
import pytest

EVENTS = [
    {
        "id": 1,
        "order": {
            "city": "Ulm",
            "items": [{"sku": "a", "n": 1}, {"sku": "b", "n": 12}],
        },
        "any": {"k": [1, {"a.b": "x"}], "n": 10},
    },
    {
        "id": 2,
        "order": {"city": "Pau", "items": [{"sku": "c", "n": 3}]},
        "any": {"k": [], "n": 9},
    },
    {"id": 3, "order": {"city": "Ayr", "items": []}, "any": 7},
]

PATHS = [
    '.order.items[] | select(.n > 2 and .sku != "c") | {sku, twice: .n * 2}',
    "{id, first: .order.items[0].sku, last: .order.items[-1].n}",
    ".order.items | length",
    "select(.id < 3) | .any | select(.n > 9) | .k[]",
    'select(.id == 1) | .any.k[1]."a.b"',
]


@pytest.mark.parametrize("path", PATHS)
def test_paths_match_jq(runi, tmp_path, path):
    (tmp_path / "events.jsonl").write_text(
        "".join(json.dumps(event) + "\n" for event in EVENTS)
    )
    command = [
        runi,
        "repl",
        "events.jsonl",
        "--format",
        "json",
        "-c",
        f"events | {path}",
    ]
    rows = json.loads(
        subprocess.run(command, cwd=tmp_path, check=True, stdout=subprocess.PIPE).stdout
    )
    # A value that is not an object has a column of its own.
    ours = [next(iter(row.values())) if len(row) == 1 else row for row in rows]
    theirs = jq.compile(path).input_values(EVENTS).all()
    assert ours == theirs, (path, ours, theirs)


class Terminal:
    def __init__(self, runi, directory, *arguments):
        self.screen = pyte.Screen(40, 24)
        self.stream = pyte.ByteStream(self.screen)
        self.pid, self.fd = pty.fork()
        if self.pid == 0:
            fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("4H", 24, 40, 0, 0))
            os.chdir(directory)
            os.execve(
                runi,
                [runi, "repl", *arguments],
                {
                    **os.environ,
                    "TERM": "xterm",
                    "XDG_STATE_HOME": str(directory / "state"),
                },
            )
        self.prompt()

    def text(self):
        return "\n".join(line.rstrip() for line in self.screen.display)

    def until(self, is_there, again=""):
        """Waits for a screen. `again` are keys that are typed after three silent seconds, for things that give up on a slow machine."""
        end = time.monotonic() + 120
        while not is_there():
            assert time.monotonic() < end, self.text()
            if select.select([self.fd], [], [], 3 if again else 0.1)[0]:
                self.stream.feed(os.read(self.fd, 65536))
            else:
                self.type(again)

    def shows(self, text, again=""):
        """Waits for a text, which may go on in the next line."""
        self.until(lambda: text in "".join(self.screen.display), again)

    def prompt(self):
        self.until(
            lambda: self.screen.display[self.screen.cursor.y].rstrip() == "runi>"
        )

    def type(self, keys):
        os.write(self.fd, keys.encode())

    def enter(self, line, result):
        self.type(line + "\r")
        self.shows(result)
        self.prompt()

    def leave(self):
        self.type("\x04")
        try:
            while os.read(self.fd, 65536):
                pass
        except OSError:
            pass
        assert os.waitpid(self.pid, 0)[1] == 0


def test_interactive_session(runi, tmp_path):
    for name, text in {
        "Runi.toml": '[workspace]\nname = "shop"\n',
        "contracts/a.contract": "Contract: Order\n  id  int64\n  item  string\n  email  string  @pii(email)\n",
        "features/a.dsl": 'Feature: A\n\nScenario: A\n  @source(type=csv, path="orders.csv", contract=Order) as orders\n',
        "orders.csv": "id,item,email\n"
        + "".join(f"{n},item{n},secret{n}@b.co\n" for n in range(1000)),
    }.items():
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text(text)
    terminal = Terminal(runi, tmp_path)
    terminal.enter(":tables", "source")

    terminal.type("ord\t | filter i\t")
    terminal.shows("id (int64)")
    terminal.shows("item (string)")
    terminal.type("d = 771")
    # The rows appear without Enter, and the cursor stays behind the line.
    terminal.shows("item771  ***", again="\x7f1")
    terminal.until(
        lambda: terminal.screen.display[terminal.screen.cursor.y][
            : terminal.screen.cursor.x
        ].endswith("id = 771")
    )
    terminal.type("\x03")
    terminal.prompt()

    terminal.enter("filter email = 'secret5@b.co' | select x = item || '!'", "item5!")
    terminal.type(
        "select sum(a.id + b.id + c.id + d.id) as n from orders a, orders b, orders c, orders d;\r"
    )
    # Ctrl-C drops the output that was not read yet. The terminal turns it into a signal as soon as the editor has let go of it.
    terminal.shows("orders c, orders d")
    terminal.until(
        lambda: (
            terminal.screen.cursor.x == 0
            and termios.tcgetattr(terminal.fd)[3] & termios.ICANON
        )
    )
    terminal.type("\x03")
    terminal.shows("the query was stopped")
    terminal.prompt()
    terminal.enter("filter emial = 'secret6@b.co'", "E0102")
    terminal.enter("select x || '?' as y from _; # secret7", "item5!?")
    terminal.leave()

    history = tmp_path / "state/runi/repl/history"
    assert history.stat().st_mode & 0o077 == 0
    assert "secret" not in history.read_text() and ":tables" in history.read_text(), (
        history.read_text()
    )
    terminal = Terminal(runi, tmp_path)
    terminal.type("\x1b[A")
    terminal.shows("runi> select x || '?' as y from _")
    terminal.type("\x03")
    terminal.prompt()
    terminal.leave()
