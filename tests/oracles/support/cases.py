"""Cases: a query, its tables, and the answers of the engines. `README.md` describes the files."""

import re
import tomllib
from dataclasses import dataclass, field
from pathlib import Path

ENGINES = ("runi", "duckdb", "postgres")


@dataclass(frozen=True)
class Case:
    name: str
    sql: str
    # Each table is CSV, below a line with the names and types of its columns.
    tables: dict[str, str] = field(default_factory=dict)
    ordered: bool = False
    # The query in the dialect of another engine, where it differs.
    dialects: dict[str, str] = field(default_factory=dict)
    # The text of each engine's answer, or `answer` for all of them.
    answers: dict[str, str] = field(default_factory=dict)
    issue: str = ""
    # Why the answers differ.
    why: str = ""
    # Runi's answer is known to be wrong. `runi` has the right one.
    open: bool = False
    # Runi runs the query as a row-level step. It must have the form `select … as c0, … from r where …`.
    row_level: bool = False

    def query(self, engine: str) -> str:
        return row_level_step(self.sql) if self.row_level and engine == "runi" else self.dialects.get(engine, self.sql)

    def used_tables(self) -> dict[str, str]:
        words = set(re.findall(r"\w+", " ".join([self.sql, *self.dialects.values()])))
        return {name: text for name, text in self.tables.items() if name in words}

    def expected(self, engine: str) -> str | None:
        return self.answers.get(engine, self.answers.get("answer"))


def row_level_step(sql: str) -> str:
    select = re.fullmatch(r"select (.*) from r(?: where (.*))?", sql, re.DOTALL)
    columns = re.findall(r"(.*?) as (c\d+)(?:, |$)", select[1], re.DOTALL) if select else []
    lines = [f"keep where {select[2]}"] if select and select[2] else []
    lines += [", ".join(f"{name} = {text}" for text, name in columns), f"keep {', '.join(name for _, name in columns)}"]
    return "\n    @do ".join(lines) + "\n    @on_fail(fail)"


def read(path: Path) -> list[Case]:
    document = tomllib.loads(path.read_text())
    shared = document.get("tables", {})
    return [from_toml(entry, shared) for entry in document.get("case", [])]


def from_toml(entry: dict, shared: dict[str, str]) -> Case:
    known = {"name", "sql", "tables", "ordered", "issue", "why", "open", "answer", *ENGINES, *(f"sql_{engine}" for engine in ENGINES)}
    if unknown := entry.keys() - known:
        raise ValueError(f"case `{entry.get('name')}` has unknown keys: {', '.join(sorted(unknown))}")
    return Case(
        name=entry["name"],
        sql=entry["sql"].strip(),
        tables={**shared, **entry.get("tables", {})},
        ordered=entry.get("ordered", False),
        dialects={engine: entry[f"sql_{engine}"].strip() for engine in ENGINES if f"sql_{engine}" in entry},
        answers={name: entry[name].strip() for name in ("answer", *ENGINES) if name in entry},
        issue=entry.get("issue", ""),
        why=entry.get("why", ""),
        open=entry.get("open", False),
    )


def to_toml(case: Case, shared: dict[str, str] | None = None) -> str:
    """The text of a case, as in the files. Tables that are `shared` are left out."""
    own = {name: text for name, text in case.used_tables().items() if (shared or {}).get(name) != text}
    lines = ["[[case]]", f"name = {quoted(case.name)}"]
    lines += [f"issue = {quoted(case.issue)}"] if case.issue else []
    lines += [f"why = {quoted(case.why)}"] if case.why else []
    lines += ["open = true"] if case.open else []
    lines += ["ordered = true"] if case.ordered else []
    lines += [f"tables.{name} = {quoted(text)}" for name, text in own.items()]
    lines += [f"sql = {quoted(case.sql)}"]
    dialects = {**case.dialects, "runi": case.query("runi")} if case.row_level else case.dialects
    lines += [f"sql_{engine} = {quoted(sql)}" for engine, sql in dialects.items()]
    lines += [f"{name} = {quoted(case.answers[name])}" for name in ("answer", *ENGINES) if name in case.answers]
    return "\n".join(lines) + "\n"


def quoted(text: str) -> str:
    text = text.strip()
    if "\n" in text or '"' in text or "\\" in text:
        return f"'''\n{text}\n'''"
    return f'"{text}"'


def write(path: Path, cases: list[Case]) -> None:
    """Replaces the cases of a file."""
    head = path.read_text().partition("[[case]]")[0]
    shared = tomllib.loads(head).get("tables", {})
    path.write_text(head + "\n".join(to_toml(case, shared) for case in cases))


def choices(path: Path) -> list[Case]:
    """The rows of the reference's tables `| expression | Runi | DuckDB | PostgreSQL | reason |`."""
    found = []
    for line in path.read_text().splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if len(cells) == 5 and cells[0].startswith("`"):
            expression, *answers, why = (cell.strip("`").replace("\\|", "|") for cell in cells)
            answers = [answer if answer.startswith("error") else f"[{answer}]" for answer in answers]
            found.append(Case(name=expression, sql=f"select {expression} as x", answers=dict(zip(ENGINES, answers)), why=why))
    return found
