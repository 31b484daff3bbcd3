"""Finds the program `runi`, starts it, and turns its errors into exceptions."""

from __future__ import annotations

import importlib.metadata
import json
import os
import re
import subprocess
import tempfile
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timezone
from pathlib import Path
from typing import IO, Any

from ._errors import RuniError, UsageError, check_error, diagnostic

USAGE = 2


def program() -> Path:
    """The path of the program `runi` that was installed with this package. The variable `RUNI_PROGRAM` names another one."""
    if other := os.environ.get("RUNI_PROGRAM"):
        return Path(other)
    packages = Path(__file__).parent.parent
    installed = importlib.metadata.distributions(name="runi", path=[str(packages)])
    recorded = [Path(os.path.normpath(packages / file)) for found in installed for file in found.files or () if file.name == "runi"]
    # `pip install --target` moves the program after it has recorded its place.
    for path in (packages / "bin" / "runi", *recorded):
        if path.is_file():
            return path
    raise RuniError("the program `runi` is missing\n  help: install the wheel again, or set RUNI_PROGRAM")


def options(**values: object) -> list[str]:
    """Options of the command line. Those with `None` or `False` are left out."""
    given = {name.replace("_", "-"): value for name, value in values.items() if value is not None and value is not False}
    return [f"--{name}" if value is True else f"--{name}={text(value)}" for name, value in given.items()]


def text(value: object) -> str:
    """A `datetime` becomes its hour. Intervals are in UTC, and so is a time without a zone."""
    if isinstance(value, datetime):
        return (value.astimezone(timezone.utc) if value.tzinfo else value).strftime("%Y-%m-%dT%H")
    return str(value)


@dataclass(frozen=True)
class Ended:
    """A process that has ended."""

    exit_code: int
    stderr: str

    def error(self) -> RuniError:
        """What it has printed from its first error on."""
        found = re.search(r"^error(?:\[(\w+)\])?: (.*)", self.stderr, re.MULTILINE | re.DOTALL)
        text = found[2].strip() if found else self.stderr.strip() or f"`runi` has ended with the code {self.exit_code}"
        code = found[1] if found else None
        error = (UsageError if self.exit_code == USAGE else RuniError)(f"{code}: {text}" if code else text)
        error.code, error.exit_code = code, self.exit_code
        return error


@dataclass(frozen=True)
class Workspace:
    """The options that all commands have."""

    options: tuple[str, ...]

    @staticmethod
    def of(directory: str | os.PathLike[str], env: str | None, variables: Mapping[str, object] | None) -> Workspace:
        texts = {name: str(value).lower() if isinstance(value, bool) else value for name, value in (variables or {}).items()}
        # A result reads its rows later, when the current directory or the variable may have changed.
        fixed = options(directory=os.path.abspath(directory), env=env or os.environ.get("RUNI_ENV") or "dev", color="never")
        return Workspace((*fixed, *(f"--var={name}={value}" for name, value in texts.items())))

    def call(self, command: Sequence[str], names: Sequence[str], stdout: IO[bytes]) -> Ended:
        arguments = [str(program()), *self.options, *command, "--", *names]
        with tempfile.TemporaryFile() as stderr:
            try:
                # In our own session, Ctrl-C would reach it twice, and a second signal ends it without cleaning up.
                process = subprocess.Popen(arguments, stdin=subprocess.DEVNULL, stdout=stdout, stderr=stderr, start_new_session=True)
            except OSError as error:
                raise RuniError(f"cannot start `{arguments[0]}`: {error.strerror}") from error
            try:
                process.wait()
            except BaseException:
                stop(process)
                raise
            stderr.seek(0)
            return Ended(process.returncode, stderr.read().decode(errors="replace"))

    def json(self, command: Sequence[str], names: Sequence[str] = ()) -> tuple[Any, Ended]:
        """The document that a command prints. Raises an exception if the command has none, or only errors of the workspace."""
        with tempfile.TemporaryFile() as stdout:
            ended = self.call([*command, "--format=json"], names, stdout)
            stdout.seek(0)
            try:
                document = json.load(stdout)
            except ValueError:
                raise ended.error() from None
        if isinstance(document, dict) and "diagnostics" in document:
            raise check_error([diagnostic(item) for item in document["diagnostics"]], ended.exit_code)
        return document, ended


def stop(process: subprocess.Popen[bytes]) -> None:
    """Lets the process clean up, unless the user interrupts once more."""
    try:
        process.terminate()
        process.wait()
    finally:
        process.kill()
        process.wait()
