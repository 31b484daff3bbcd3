"""The functions of the package. Each is a command of the program."""

from __future__ import annotations

import os
from collections.abc import Mapping
from datetime import date

from . import _rows
from ._errors import Location, RunError, TestError, check_error, diagnostic
from ._process import Workspace, options
from ._results import CheckResult, Run, RunResult, Test, TestResult
from ._rows import Rows


def check(
    *,
    directory: str | os.PathLike[str] = ".",
    env: str | None = None,
    variables: Mapping[str, object] | None = None,
    raises: bool = True,
) -> CheckResult:
    """Checks all contracts, features and herds without reading data.

    Args:
        directory: The workspace, or a directory in it.
        env: An environment of `Runi.toml`. The default is that in `RUNI_ENV`, or else `dev`.
        variables: Other values for variables of `Runi.toml`.
        raises: With `False`, a result that is not `ok` is returned.

    Raises:
        CheckError: The workspace has errors.
    """
    document, ended = Workspace.of(directory, env, variables).json(["check"])
    result = CheckResult([diagnostic(item) for item in document])
    if raises and not result.ok:
        raise check_error(result.diagnostics, ended.exit_code)
    return result


def run(
    *scenarios: str,
    directory: str | os.PathLike[str] = ".",
    env: str | None = None,
    variables: Mapping[str, object] | None = None,
    start: date | str | None = None,
    end: date | str | None = None,
    force: bool = False,
    keep_going: bool = False,
    raises: bool = True,
) -> RunResult:
    """Runs scenarios, and writes their outputs. The arguments that are not listed are those of `check`.

    Args:
        scenarios: Selectors such as `clean-orders+` or `layer:silver`. Without any, all scenarios run.
        start: The first hour, day or month of scenarios with `@interval`. The default is the last that has ended.
        end: The last one.
        force: Also runs what is fresh. Intervals and repeated batches replace their own rows.
        keep_going: After a failure, runs the scenarios that do not depend on it.

    Raises:
        CheckError: The scenarios have errors, so none has started.
        RunError: A scenario has failed, and `raises` is true.
    """
    workspace = Workspace.of(directory, env, variables)
    document, ended = workspace.json(["run", *options(start=start, end=end, force=force, keep_going=keep_going)], scenarios)
    runs = [Run(record["slug"], record["status"], record.get("interval"), record, workspace) for record in document["runs"]]
    fresh = [Run(item["slug"], "fresh", interval, {}, workspace) for item in document["fresh"] for interval in item.get("intervals", [None])]
    result = RunResult(ended.exit_code == 0, runs, document["not_run"], document["quarantined"], fresh)
    if result.ok or not raises:
        return result
    failed = [run for run in runs if run.status != "succeeded"]
    codes = [run.record["error"]["code"] for run in failed if "error" in run.record]
    error = RunError("\n".join(map(failure, failed)) or str(ended.error()))
    error.code, error.exit_code, error.result = codes[0] if codes else ended.error().code, ended.exit_code, result
    raise error


def failure(run: Run) -> str:
    reasons = [f"{verdict['title']}: {verdict['observed']}" for verdict in run.record.get("verdicts", ()) if not verdict["holds"]]
    if error := run.record.get("error"):
        reasons.insert(0, f"{error['code']}: {error['message']}")
    return f"`{run.slug}` has not succeeded: {'; '.join(reasons) or run.status}"


def test(
    *names: str,
    directory: str | os.PathLike[str] = ".",
    env: str | None = None,
    variables: Mapping[str, object] | None = None,
    raises: bool = True,
) -> TestResult:
    """Runs examples and goldens. The arguments that are not listed are those of `check`.

    Args:
        names: Steps, or selectors of scenarios. Without any, all tests run.

    Raises:
        CheckError: The workspace has errors.
        TestError: A test has failed, and `raises` is true.
    """
    document, ended = Workspace.of(directory, env, variables).json(["test"], names)
    tests = []
    for item in document:
        path, _, line = item["location"].rpartition(":")
        tests.append(Test(item["kind"], item["name"], Location(path, int(line)), item["outcome"]["status"] == "passed", item["outcome"]))
    result = TestResult(tests)
    failed = [test for test in tests if not test.ok]
    if raises and failed:
        error = TestError("\n".join(f"{test.location}: `{test.name}`: {test.outcome.get('message', 'the rows differ')}" for test in failed))
        error.location, error.exit_code, error.result = failed[0].location, ended.exit_code, result
        raise error
    return result


def rows(
    name: str,
    *,
    output: bool = False,
    limit: int | None = None,
    start: date | str | None = None,
    directory: str | os.PathLike[str] = ".",
    env: str | None = None,
    variables: Mapping[str, object] | None = None,
) -> Rows:
    """Computes the rows of a source or a step, and writes no output. The arguments that are not listed are those of `check`.

    Args:
        name: Such as `AddSize`, or `clean-orders.AddSize` if several scenarios have this name.
        output: Reads what the sink of this name holds instead.
        limit: The maximum number of rows.
        start: The hour, day or month, if the scenario has an `@interval`.

    Raises:
        CheckError: The workspace has errors.
        RuniError: The rows cannot be read or computed.
    """
    return _rows.read(Workspace.of(directory, env, variables), name, output=output, limit=limit, start=start)
