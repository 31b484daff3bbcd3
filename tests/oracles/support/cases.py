"""Reads the SQL cases in `golden/sql` and `docs/reference/sql.md`. See `golden/README.md`."""

import json
import re
from dataclasses import dataclass, field, replace
from pathlib import Path

from support.workspace import REPOSITORY

ENGINES = ("runi", "duckdb", "postgres")
CONTRACT_TYPES = {
    "integer": "int32",
    "bigint": "int64",
    "float8": "float64",
    "text": "string",
    "timestamptz": "timestamp(UTC)",
}
LITERAL = re.compile(r"'(?:[^']|'')*'|[^\s,()]+")


@dataclass(frozen=True)
class Case:
    name: str
    sql: str
    # Each table is CSV, below a line with the names and types of its columns.
    tables: dict[str, str] = field(default_factory=dict)
    ordered: bool = False
    # The query in the dialect of another engine, where it differs.
    dialects: dict[str, str] = field(default_factory=dict)
    # Each engine's expected result: a JSON array per row, or `error CODE`.
    answers: dict[str, str] = field(default_factory=dict)
    # Why the answers differ.
    why: str = ""
    # Runi runs the query as a row-level step. It must have the form `select … as c0, … from r where …`.
    row_level: bool = False

    def query(self, engine: str) -> str:
        return (
            row_level_step(self.sql)
            if self.row_level and engine == "runi"
            else self.dialects.get(engine, self.sql)
        )

    def used_tables(self) -> dict[str, str]:
        words = set(re.findall(r"\w+", " ".join([self.sql, *self.dialects.values()])))
        return {name: text for name, text in self.tables.items() if name in words}

    def expected(self, engine: str) -> str:
        return self.answers[engine]


def row_level_step(sql: str) -> str:
    select = re.fullmatch(r"select (.*) from r(?: where (.*))?", sql, re.DOTALL)
    columns = (
        re.findall(r"(.*?) as (c\d+)(?:, |$)", select[1], re.DOTALL) if select else []
    )
    lines = [f"keep where {select[2]}"] if select and select[2] else []
    lines += [
        ", ".join(f"{name} = {text}" for text, name in columns),
        f"keep {', '.join(name for _, name in columns)}",
    ]
    return "\n    @do ".join(lines) + "\n    @on_fail(fail)"


def golden() -> list[Case]:
    paths = sorted(REPOSITORY.glob("golden/sql/*.slt"))
    return [case for path in paths for case in read_slt(path)]


def read_slt(path: Path) -> list[Case]:
    """A comment starts a case. The queries up to the next one are its per-engine variants."""
    tables, cases = {}, []
    for record in re.split(r"\n{2,}", path.read_text().strip()):
        lines, comments, engines = record.split("\n"), [], set(ENGINES)
        while lines and lines[0].startswith("#"):
            comments.append(lines.pop(0).removeprefix("# "))
        while lines and lines[0].startswith(("onlyif ", "skipif ")):
            condition, engine = lines.pop(0).split()
            engines = (
                engines & {engine} if condition == "onlyif" else engines - {engine}
            )
        if not lines:
            continue

        header = lines[0].split()
        sql, _, rows = "\n".join(lines[1:]).partition("\n----")
        if header == ["statement", "ok"]:
            apply_statement(tables, sql)
            continue

        assert header[0] == "query", f"{path}: unsupported record: {record}"
        if comments:
            why = "".join(line for line in comments if line.startswith("Difference:"))
            cases.append(
                Case(f"{path.stem}: {comments[0]}", sql, dict(tables), why=why)
            )
        if header[1] == "error":
            answer = " ".join(header[1:])
        else:
            answer = "\n".join(json_array(row) for row in rows.split("\n") if row)
            cases[-1] = replace(cases[-1], ordered="rowsort" not in header)

        for engine in engines:
            assert engine not in cases[-1].answers, f"{path}: name this case: {record}"
            cases[-1].dialects[engine] = sql
            cases[-1].answers[engine] = answer
    return cases


def apply_statement(tables: dict[str, str], sql: str) -> None:
    if create := re.fullmatch(r"create table (\w+) \((.*)\)", sql):
        columns = re.findall(r"(\w+) (\w+(?:\([^)]*\))?)", create[2])
        tables[create[1]] = ", ".join(
            f"{name} {CONTRACT_TYPES.get(kind, kind)}" for name, kind in columns
        )
    elif insert := re.fullmatch(r"insert into (\w+) values\n(.*)", sql, re.DOTALL):
        for row in insert[2].split("\n"):
            tables[insert[1]] += "\n" + ",".join(map(csv_field, LITERAL.findall(row)))
    else:
        del tables[sql.removeprefix("drop table ")]


def csv_field(literal: str) -> str:
    if literal.startswith("'"):
        return '"' + literal[1:-1].replace("''", "'").replace('"', '""') + '"'
    return "" if literal == "null" else literal


def json_array(row: str) -> str:
    """Turns workspace-separated JSON values into an array, keeping numbers exact."""
    values = []
    while row:
        _, end = json.JSONDecoder().raw_decode(row)
        values.append(row[:end])
        row = row[end:].lstrip()
    return f"[{', '.join(values)}]"


def documented() -> list[Case]:
    """The rows of the reference's tables `| expression | Runi | DuckDB | PostgreSQL | reason |`."""
    found = []
    for line in (REPOSITORY / "docs/reference/sql.md").read_text().splitlines():
        cells = [cell.strip() for cell in re.split(r"(?<!\\)\|", line)[1:-1]]
        if len(cells) == 5 and cells[0].startswith("`"):
            expression, *answers, why = (
                cell.strip("`").replace("\\|", "|") for cell in cells
            )
            answers = [
                answer if answer.startswith("error") else f"[{answer}]"
                for answer in answers
            ]
            found.append(
                Case(
                    name=expression,
                    sql=f"select {expression} as x",
                    answers=dict(zip(ENGINES, answers)),
                    why=why,
                )
            )
    return found
