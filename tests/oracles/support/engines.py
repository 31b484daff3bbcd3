"""Asks Runi, DuckDB and PostgreSQL the same queries."""

import json
import subprocess
import tempfile
from pathlib import Path

import duckdb

from support.answers import Answer, Failure, from_json
from support.cases import Case

# The type of a column in DuckDB and PostgreSQL, if it has another name than in the contract.
TYPES = {
    "int32": ("integer", "integer"),
    "int64": ("bigint", "bigint"),
    "float64": ("double", "double precision"),
    "string": ("varchar", "text"),
    "timestamp(UTC)": ("timestamptz", "timestamptz"),
}

# A scenario needs a source, even if its query reads no table.
NOTHING = "id int64\n1"


class Table:
    """A table of a case, as a CSV file that all engines read."""

    def __init__(self, text: str, directory: Path, index: int):
        types, _, rows = text.strip().partition("\n")
        self.name = f"T{index}"
        self.path = directory / f"{index}.csv"
        self.columns = [column.strip().split(" ", 1) for column in split_columns(types)]
        self.path.write_text(
            ",".join(name for name, _ in self.columns) + "\n" + rows + "\n"
        )

    def sql_columns(self, engine: int) -> list[tuple[str, str]]:
        return [
            (name, TYPES[kind][engine] if kind in TYPES else kind)
            for name, kind in self.columns
        ]


def split_columns(types: str) -> list[str]:
    """Splits `id int64, price decimal(10, 2)` at the commas between columns."""
    columns = [""]
    for character in types:
        depth = columns[-1].count("(") - columns[-1].count(")")
        if character == "," and depth == 0:
            columns.append("")
        else:
            columns[-1] += character
    return columns


class Engines:
    """All three engines. PostgreSQL is the one to which `psql` connects by default."""

    def __init__(self, runi: Path):
        self.runi = runi.resolve()

    def ask(
        self, cases: list[Case], names=("runi", "duckdb", "postgres"), plain=False
    ) -> list[dict[str, Answer]]:
        """One answer per engine for each case. If `plain`, DuckDB has its own defaults for divisions and nulls."""
        with tempfile.TemporaryDirectory(prefix="runi-oracles-") as directory:
            root = Path(directory)
            tables = write_tables(root, cases)
            ask = {
                "runi": lambda: ask_runi(self.runi, root, cases, tables),
                "duckdb": lambda: ask_duckdb(cases, tables, plain),
                "postgres": lambda: ask_postgres(root, cases, tables),
            }
            answers = {name: ask[name]() for name in names}
        return [
            {name: answers[name][index] for name in names}
            for index in range(len(cases))
        ]


def write_tables(root: Path, cases: list[Case]) -> dict[str, Table]:
    (root / "data").mkdir(parents=True)
    texts = {NOTHING} | {text for case in cases for text in case.used_tables().values()}
    return {
        text: Table(text, root / "data", index)
        for index, text in enumerate(sorted(texts))
    }


def write_workspace(
    runi: Path, root: Path, cases: list[Case], tables: dict[str, Table]
) -> list[Failure | None]:
    """Writes a workspace in which each case is a feature with one scenario. Cases with an error are left out, and their errors returned."""
    (root / "Runi.toml").write_text('[workspace]\nname = "oracles"\n')
    for name in ("contracts", "features"):
        (root / name).mkdir()
    for table in tables.values():
        fields = "".join(f"  {name} {kind}\n" for name, kind in table.columns)
        text = f"Contract: {table.name}\n  @version(1.0.0)\n  @owner(oracles)\n{fields}"
        (root / f"contracts/{table.name}.contract").write_text(text)
    for index, case in enumerate(cases):
        (root / f"features/{index}.dsl").write_text(feature(index, case, tables))

    answers: list[Answer | None] = [None] * len(cases)
    for problem in command(runi, root, "check"):
        if problem["severity"] == "error":
            path = Path(problem["span"]["path"])
            answers[int(path.stem)] = answers[int(path.stem)] or Failure(
                f"{problem['code']} {problem['message']}"
            )
            (root / path).unlink(missing_ok=True)
    return answers


def ask_runi(
    runi: Path, root: Path, cases: list[Case], tables: dict[str, Table]
) -> list[Answer]:
    answers = write_workspace(runi, root, cases, tables)
    if all(answer is not None for answer in answers):
        return answers
    # With one worker, the last digits of sums are always the same.
    for run in command(runi, root, "run", "--keep-going", "--workers", "1")["runs"]:
        index = int(run["scenario"].removeprefix("S"))
        if run["status"] == "succeeded":
            answers[index] = [
                from_json(line)
                for line in (root / f"out/{index}.jsonl").read_text().splitlines()
            ]
        else:
            answers[index] = Failure(
                f"{run['error']['code']} {run['error']['message']}"
            )
    return answers


def feature(index: int, case: Case, tables: dict[str, Table]) -> str:
    lines = [f"Feature: F{index}", "", f"Scenario: S{index}"]
    for name, text in (case.used_tables() or {"nothing": NOTHING}).items():
        table = tables[text]
        lines.append(
            f'  @source(type=csv, path="data/{table.path.name}", contract={table.name}) as {name}'
        )
    return "\n".join(
        [
            *lines,
            "  @step(name=Answer)",
            f"    @do {case.query('runi')}",
            f'  @sink(type=json, path="out/{index}.jsonl")',
            "",
        ]
    )


def command(runi: Path, root: Path, *arguments: str):
    result = subprocess.run(
        [runi, *arguments, "--format", "json"], cwd=root, capture_output=True, text=True
    )
    if not result.stdout.strip():
        raise RuntimeError(
            f"runi {' '.join(arguments)} exits with {result.returncode}: {result.stderr[-2000:]}"
        )
    return json.loads(result.stdout)


def ask_duckdb(
    cases: list[Case], tables: dict[str, Table], plain: bool
) -> list[Answer]:
    connection = duckdb.connect(config={"threads": 1})
    connection.execute("set timezone = 'UTC'")
    if not plain:
        connection.execute(
            "set integer_division = true; set default_null_order = 'nulls_last_on_asc_first_on_desc'"
        )
    for table in tables.values():
        columns = ", ".join(
            f"'{name}': '{kind}'" for name, kind in table.sql_columns(0)
        )
        rows = f"read_csv('{table.path}', header = true, columns = {{{columns}}}, allow_quoted_nulls = false)"
        connection.execute(f"create table {table.name} as from {rows}")
    return [ask_duckdb_once(connection, case, tables) for case in cases]


def ask_duckdb_once(connection, case: Case, tables: dict[str, Table]) -> Answer:
    try:
        for name, text in case.used_tables().items():
            connection.execute(
                f"create or replace temp view {name} as from memory.main.{tables[text].name}"
            )
        query = case.query("duckdb")
        types = connection.execute(f"describe {query}").fetchall()
        rows = connection.execute(
            f"select to_json(answer) from ({query}) answer"
        ).fetchall()
    except duckdb.Error as error:
        return Failure(str(error).splitlines()[0])
    is_stamp = lambda name: name.startswith("TIMESTAMP") and not name.endswith("]")
    stamps = [index for index, column in enumerate(types) if is_stamp(column[1])]
    return [with_letter_t(from_json(row), stamps) for (row,) in rows]


def with_letter_t(row: list, stamps: list[int]) -> list:
    """DuckDB writes timestamps with a blank."""
    for index in stamps:
        row[index] = row[index] and row[index].replace(" ", "T")
    return row


# What the other two engines know.
POSTGRES_ADDITIONS = """
create domain double as double precision;
create function round(double precision, integer) returns numeric return round($1::numeric, $2);
"""


def ask_postgres(
    root: Path, cases: list[Case], tables: dict[str, Table]
) -> list[Answer]:
    """Runs one `psql` with a script. `@@` and `!!` begin the lines that are not rows."""
    script = [
        "set client_min_messages = error;",
        "drop schema if exists oracle cascade; create schema oracle; set search_path = oracle;",
    ]
    # To compile a query takes longer than to run it.
    script += [
        "set timezone = 'UTC'; set statement_timeout = '10s'; set jit = off;",
        POSTGRES_ADDITIONS,
    ]
    for table in tables.values():
        columns = ", ".join(f"{name} {kind}" for name, kind in table.sql_columns(1))
        script += [
            f"create table {table.name} ({columns});",
            f"\\copy {table.name} from '{table.path}' with (format csv, header)",
        ]
    for index, case in enumerate(cases):
        views = [
            f"create view {name} as select * from {tables[text].name};"
            for name, text in case.used_tables().items()
        ]
        script += [
            "begin;",
            *views,
            f"\\echo @@{index}",
            f"select row_to_json(answer) from ({case.query('postgres')}\n) answer;",
        ]
        script += [
            "\\if :ERROR",
            "\\echo !! :LAST_ERROR_MESSAGE",
            "\\endif",
            "rollback;",
        ]
    (root / "script.sql").write_text("\n".join(script))
    arguments = [
        "psql",
        "-X",
        "--quiet",
        "--no-align",
        "--tuples-only",
        "-f",
        str(root / "script.sql"),
    ]
    result = subprocess.run(arguments, capture_output=True, text=True)
    answers: list[Answer] = []
    for line in result.stdout.splitlines():
        if line.startswith("@@"):
            answers.append([])
        elif line.startswith("!!"):
            answers[-1] = Failure(line.removeprefix("!!").strip())
        elif answers and isinstance(answers[-1], list):
            answers[-1].append(from_json(line))
    if len(answers) != len(cases):
        raise RuntimeError(f"psql stopped early: {result.stderr[-2000:]}")
    return answers
