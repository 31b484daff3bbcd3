"""What checks, runs and tests return."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from . import _html, _rows
from ._errors import Diagnostic, Location, UsageError
from ._process import Workspace
from ._rows import Rows


@dataclass(frozen=True)
class CheckResult:
    """The errors, warnings and notes of a workspace."""

    diagnostics: Sequence[Diagnostic]

    @property
    def ok(self) -> bool:
        """Whether none of them is an error."""
        return all(found.severity != "error" for found in self.diagnostics)

    def _repr_html_(self) -> str:
        rows = ((found.severity, found.code, found.location, found.message, found.help) for found in self.diagnostics)
        return _html.table("The check has passed" if self.ok else "The check has failed", ("", "code", "location", "problem", "help"), rows)


@dataclass(frozen=True)
class Run:
    """One run of a scenario."""

    slug: str
    """The name of the scenario in selectors, such as `clean-orders`."""
    status: str
    """`succeeded`, `failed` or `interrupted`; `fresh` if it was skipped, and its record is empty."""
    interval: str | None
    """The hour, day or month that it has processed."""
    record: Mapping[str, Any] = field(repr=False)
    """The whole record, as in `runi runs --format json`: the counts of all stages and rules, and the files."""
    _workspace: Workspace = field(repr=False)

    def output(self, name: str, *, limit: int | None = None) -> Rows:
        """Reads what the sink `name` holds now. A table also has the rows of other runs."""
        return _rows.read(self._workspace, f"{self.slug}.{name}", output=True, limit=limit, start=self.interval)

    def rows(self, name: str, *, limit: int | None = None) -> Rows:
        """Computes the rows of the source or the step `name` again, because a run does not keep them."""
        return _rows.read(self._workspace, f"{self.slug}.{name}", output=False, limit=limit, start=self.interval)


@dataclass(frozen=True)
class RunResult:
    """The runs of one call, in their order."""

    ok: bool
    runs: Sequence[Run]
    not_run: Sequence[Mapping[str, Any]]
    """The scenarios that have not started, with `slug` and `reason`."""
    quarantined: Sequence[Mapping[str, Any]] = field(repr=False)
    """Up to 10 examples from the quarantine of each run, without sensitive values."""
    fresh: Sequence[Run] = ()
    """The scenarios and intervals that were skipped, because their outputs are up to date."""

    def __getitem__(self, slug: str) -> Run:
        """The last run of a scenario, which may be a fresh one."""
        return {run.slug: run for run in (*self.fresh, *self.runs)}[slug]

    def output(self, name: str, *, limit: int | None = None) -> Rows:
        """`Run.output` of the only scenario with this sink."""
        return self._run_with(name, "outputs", "unwritten").output(name, limit=limit)

    def rows(self, name: str, *, limit: int | None = None) -> Rows:
        """`Run.rows` of the only scenario with this source or step."""
        return self._run_with(name, "stages").rows(name, limit=limit)

    def _run_with(self, name: str, *lists: str) -> Run:
        named = [(item["name"], run) for run in self.runs for key in lists for item in run.record.get(key, ())]
        # A fresh scenario has no record that lists its names.
        found = {run.slug: run for other, run in named if other == name} or {run.slug: run for run in self.fresh}
        if len(found) > 1:
            raise UsageError(f"{len(found)} scenarios may have `{name}`\n  help: choose one, as in `result[{min(found)!r}]`")
        if not found:
            known = ", ".join(sorted({f"`{other}`" for other, _ in named if ":" not in other}))
            raise UsageError(f"no run has `{name}`\n  help: " + (f"use one of {known}" if known else "`runi.rows` needs no run"))
        return found.popitem()[1]

    def _repr_html_(self) -> str:
        def row(run: Run) -> tuple[object, ...]:
            written = ", ".join(f"{output['name']}: {output['rows']:,}" for output in run.record.get("outputs", ()))
            quarantined = sum(stage.get("quarantined", 0) for stage in run.record.get("stages", ()))
            return run.slug, run.interval, run.status, written, quarantined

        rows = [*map(row, (*self.runs, *self.fresh)), *((item["slug"], item.get("interval"), "not run", None, None) for item in self.not_run)]
        return _html.table("Runs", ("scenario", "interval", "status", "rows written", "quarantined"), rows)


@dataclass(frozen=True)
class Test:
    """An example or a golden."""

    kind: str
    name: str
    location: Location
    ok: bool
    outcome: Mapping[str, Any] = field(repr=False)
    """As in `runi test --format json`: the `status`, and the `differences` or a `message`."""


@dataclass(frozen=True)
class TestResult:
    """The tests of one call, in the order of their files."""

    tests: Sequence[Test]

    @property
    def ok(self) -> bool:
        """Whether all have passed."""
        return all(test.ok for test in self.tests)

    def _repr_html_(self) -> str:
        rows = ((test.outcome["status"], test.kind, test.name, test.location) for test in self.tests)
        return _html.table("Tests", ("status", "kind", "name", "location"), rows)
