"""Problems in a workspace, and the exceptions that report them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ._results import RunResult, TestResult


@dataclass(frozen=True)
class Location:
    """A position in a file. The path is relative to the workspace. Lines and columns count from 1."""

    path: str
    line: int | None = None
    column: int | None = None

    def __str__(self) -> str:
        return ":".join(str(part) for part in (self.path, self.line, self.column) if part is not None)


@dataclass(frozen=True)
class Diagnostic:
    """A problem that the compiler has found. `runi explain CODE` prints more about it."""

    code: str
    severity: str
    """`error`, `warning` or `note`."""
    message: str
    location: Location
    help: str | None

    def __str__(self) -> str:
        return f"{self.location}: {self.severity}[{self.code}]: {self.message}" + (f"\n  help: {self.help}" if self.help else "")


def diagnostic(item: Mapping[str, Any]) -> Diagnostic:
    """Reads an item of `runi check --format json`."""
    start = item["span"].get("start") or {}
    location = Location(item["span"]["path"], start.get("line"), start.get("column"))
    return Diagnostic(item["code"], item["severity"], item["message"], location, item.get("help"))


class RuniError(Exception):
    """Runi could not do what it was asked to. All other exceptions of this package derive from this one."""

    code: str | None = None
    """A stable code such as `E0102`, if the problem has one."""
    location: Location | None = None
    """Where the problem is in the workspace, if this is known."""
    exit_code: int | None = None
    """The exit code: 1 for the workspace or its data, 2 for the arguments, 4 for the machine, 5 for a write conflict."""


class UsageError(RuniError):
    """An argument is wrong, such as the name of a scenario."""


class CheckError(RuniError):
    """The workspace has errors. `code` and `location` are those of the first one."""

    diagnostics: Sequence[Diagnostic] = ()


class RunError(RuniError):
    """A scenario has failed. `result` also has the runs that have succeeded."""

    result: RunResult


class TestError(RuniError):
    """A test has failed. `location` is that of the first one."""

    result: TestResult


def check_error(diagnostics: Sequence[Diagnostic], exit_code: int) -> CheckError:
    errors = [found for found in diagnostics if found.severity == "error"]
    error = CheckError("\n".join(map(str, errors)) or "the workspace has errors")
    error.diagnostics, error.exit_code = diagnostics, exit_code
    if errors:
        error.code, error.location = errors[0].code, errors[0].location
    return error
