"""Checks, tests and runs the pipelines of a Runi workspace, and reads their rows as Arrow, pandas or Polars.

>>> import runi
>>> result = runi.run("clean-orders", directory="shop")
>>> result.output("order").to_pandas()

Each function starts the program `runi`, which this package contains. `KeyboardInterrupt` stops it.
"""

from ._commands import check, rows, run, test
from ._errors import CheckError, Diagnostic, Location, RunError, RuniError, TestError, UsageError
from ._process import program
from ._results import CheckResult, Run, RunResult, Test, TestResult
from ._rows import Rows

__all__ = [
    "CheckError",
    "CheckResult",
    "Diagnostic",
    "Location",
    "Rows",
    "Run",
    "RunError",
    "RunResult",
    "RuniError",
    "Test",
    "TestError",
    "TestResult",
    "UsageError",
    "check",
    "program",
    "rows",
    "run",
    "test",
]
