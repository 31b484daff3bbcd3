"""Follows the pages in `docs/tutorials` as a reader does.

The first line of a block of code says what to do with it:

    LANGUAGE file=PATH     write the file; `append=PATH` adds to it
    diff file=PATH         change the file
    sh                     run the commands in the reader's terminal; `sh skip` leaves them out
    sh terminal=NAME       start the command in another terminal; `<!-- stop NAME -->` presses Ctrl-C there
    console                run each line with `$`, which has to print the lines below it, and perhaps others; `…` is any text
    console wait           the same, but try again for a while

With `--update`, Chromium takes the picture of the dashboard.
"""

import os
import re
import signal
import subprocess
import time
import urllib.request
from pathlib import Path

import pytest

from support.servers import free_port
from support.workspace import (
    COMMAND_TIMEOUT_SECONDS,
    REPOSITORY,
    sql,
)

DOCS = REPOSITORY / "docs"


def eventually(find, describe):
    deadline = time.monotonic() + COMMAND_TIMEOUT_SECONDS
    while not (found := find()):
        assert time.monotonic() < deadline, describe()
        time.sleep(0.5)
    return found


class Reader:
    def __init__(self, runi, scratch, update):
        self.scratch, self.update = scratch, update
        home = scratch / "home"
        home.mkdir()
        self.env = {
            "PATH": f"{Path(runi).parent}:{os.environ['PATH']}",
            "HOME": str(home),
            "RUNI_KEY_PASSPHRASE": "correct horse",
        }
        for role in ("AUTHOR", "COMMITTER"):
            self.env |= {
                f"GIT_{role}_NAME": "Ada",
                f"GIT_{role}_EMAIL": "ada@example.com",
            }

        pipes = {
            "stdin": subprocess.PIPE,
            "stdout": subprocess.PIPE,
            "stderr": subprocess.STDOUT,
        }
        self.shell = subprocess.Popen(
            ["bash"], cwd=home, env=self.env, text=True, start_new_session=True, **pipes
        )
        self.directory, self.terminals = home, {}

    def run(self, commands):
        """Returns the output, and the exit code of the last command that has failed."""
        self.shell.stdin.write(
            f"code=0; trap 'code=$?' ERR\n{{\n{commands}\n}} < /dev/null\necho; echo \"<ended> $code $PWD\"\n"
        )
        self.shell.stdin.flush()
        output = ""
        while not (line := self.shell.stdout.readline()).startswith("<ended>"):
            assert line, f"the shell has ended:\n{output}"
            output += line
        _, code, directory = line.rstrip("\n").split(" ", 2)
        self.directory = Path(directory)
        return output, int(code)

    def compare(self, session, waits):
        for part in re.split(r"(?m)^\$ ", session)[1:]:
            command, *shown = part.splitlines()
            wanted, problems = (
                int((re.findall(r"# exit code (\d)", command) or [0])[0]),
                [],
            )

            def fits():
                output, code = self.run(command)
                rest = (" ".join(line.split()) for line in output.splitlines())
                patterns = (
                    ".*".join(map(re.escape, " ".join(line.split()).split("…")))
                    for line in shown
                    if line.strip() != "…"
                )
                missing = next(
                    (
                        pattern
                        for pattern in patterns
                        if not any(re.fullmatch(pattern, line) for line in rest)
                    ),
                    None,
                )
                problems.append(
                    f"$ {command}\n{output}has ended with {code}, and lacks {missing}"
                )
                return code == wanted and missing is None

            assert eventually(fits, lambda: problems[-1]) if waits else fits(), (
                problems[-1]
            )

    def edit(self, path, change):
        old, new = (
            "".join(
                line[1:] for line in change.splitlines(keepends=True) if line[0] != sign
            )
            for sign in "+-"
        )
        text = path.read_text()
        assert text.count(old) == 1, f"{path} has this {text.count(old)} times:\n{old}"
        path.write_text(text.replace(old, new))

    def start(self, name, command):
        log = self.scratch / f"{name}.log"
        with log.open("w") as output:
            options = {
                "cwd": self.directory,
                "env": self.env,
                "stdin": subprocess.DEVNULL,
                "stdout": output,
                "stderr": output,
            }
            self.terminals[name] = subprocess.Popen(
                ["bash", "-c", f"exec {command}"], start_new_session=True, **options
            )
        eventually(
            lambda: (
                re.search("Ready|Serving", log.read_text())
                or self.terminals[name].poll() is not None
            ),
            log.read_text,
        )
        assert self.terminals[name].poll() is None, log.read_text()
        return log.read_text()

    def stop(self, name):
        self.terminals[name].send_signal(signal.SIGINT)
        self.terminals[name].wait(COMMAND_TIMEOUT_SECONDS)
        del self.terminals[name]

    def read(self, page):
        for heading, info, body, stopped in re.findall(
            r"(?ms)^## ([^\n]*)|^```([^\n]*)\n(.*?)^```$|^<!-- stop (\w+) -->", page
        ):
            if heading:
                print(heading, flush=True)
            elif stopped:
                self.stop(stopped)
            else:
                self.follow(info, body)

    def follow(self, info, body):
        language, *words = info.split()
        kind, _, value = "".join(words).partition("=")
        path = self.directory / value
        if language == "diff":
            self.edit(path, body)
        elif kind in ("file", "append"):
            path.parent.mkdir(exist_ok=True)
            path.write_text((path.read_text() if kind == "append" else "") + body)
        elif kind == "terminal":
            output = self.start(value, body)
            if value == "dashboard":
                self.look_at(re.search(r"http://\S+", output)[0])
        elif language == "console":
            self.compare(body, kind == "wait")
        elif kind != "skip":
            assert language == "sh", info
            output, code = self.run(body)
            assert code == 0, f"{body}{output}"

    def look_at(self, dashboard):
        page = re.sub(
            r"<[^>]*>",
            " ",
            urllib.request.urlopen(dashboard, timeout=COMMAND_TIMEOUT_SECONDS)
            .read()
            .decode(),
        )
        assert re.search(r"(?s)warehouse/sales.*Failed.*public.clicks.*Good", page), (
            page
        )
        if self.update:
            browser = [
                "chromium",
                "--headless",
                "--disable-background-networking",
                "--hide-scrollbars",
                f"--user-data-dir={self.scratch}/browser",
            ]
            sandbox = ["--no-sandbox"] if os.geteuid() == 0 else []
            subprocess.run(
                [
                    *browser,
                    *sandbox,
                    "--window-size=1200,900",
                    f"--screenshot={DOCS}/images/dashboard.png",
                    dashboard,
                ],
                check=True,
                capture_output=True,
            )


@pytest.fixture
def reader(runi, tmp_path, pytestconfig):
    reader = Reader(runi, tmp_path, pytestconfig.option.update)
    yield reader
    for process in [reader.shell, *reader.terminals.values()]:
        if process.poll() is None:
            os.killpg(process.pid, signal.SIGKILL)


@pytest.mark.fast
def test_quickstart(reader):
    reader.read((DOCS / "tutorials/quickstart.md").read_text())
    assert (reader.directory / "out/revenue.parquet").is_file()


def test_tutorial(postgres, moto, reader):
    sql("create role postgres superuser login password 'secret'")
    ports = {"5432": postgres.port, "9000": moto.rsplit(":", 1)[1]}
    ports |= {port: free_port() for port in ("7411", "7412", "7413", "9100")}
    text = re.sub(
        r"\b(" + "|".join(ports) + r")\b",
        lambda port: str(ports[port[0]]),
        (DOCS / "tutorials/end-to-end.md").read_text(),
    )
    reader.read(text)
