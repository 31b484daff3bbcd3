"""Makes a case smaller, as long as the engines still differ in the same way."""

import re
from collections.abc import Iterator
from dataclasses import replace

from support.answers import Answer, Failure, same
from support.cases import Case

TOKEN = re.compile(r"'(?:[^']|'')*'|\w+(?:\.\w+)*|[<>=!|]+|\S")
JOIN = re.compile(
    r"(?<= from ).*? join (.*?) on .*?(?= where | group by | (?:left |right |full |cross )?join |\)|$)",
    re.DOTALL,
)
# The end of a query whose rows are ordered by all columns.
ORDER = re.compile(r"(?<=\) q) order by .*$")
BATCH = 40


def shrink(engines, case: Case, answer: dict[str, Answer]) -> Case:
    wanted = shape(answer, case.ordered)
    case = (
        first_alike(
            engines, [replace(case, sql=ORDER.sub("", case.sql), ordered=False)], wanted
        )
        or case
    )
    while smaller := first_alike(engines, smaller_queries(case), wanted):
        case = smaller
    while smaller := first_alike(engines, smaller_tables(case), wanted):
        case = smaller
    return case


def shape(answer: dict[str, Answer], ordered: bool) -> tuple:
    """Which engines fail and which agree, and the code of Runi's error."""
    engines = sorted(answer)
    agree = [
        same(answer[left], answer[right], ordered)
        for left in engines
        for right in engines
        if left < right
    ]
    code = (
        answer["runi"].message.split()[0] if isinstance(answer["runi"], Failure) else ""
    )
    return [isinstance(answer[engine], Failure) for engine in engines], agree, code


def first_alike(engines, candidates: list[Case], wanted: tuple) -> Case | None:
    # DuckDB is fast, and most candidates are invalid.
    answers = engines.ask(candidates, names=["duckdb"])
    fails = wanted[0][0]
    candidates = [
        case
        for case, answer in zip(candidates, answers)
        if isinstance(answer["duckdb"], Failure) == fails
    ]
    for start in range(0, len(candidates), BATCH):
        some = candidates[start : start + BATCH]
        for case, answer in zip(some, engines.ask(some)):
            if shape(answer, case.ordered) == wanted:
                return case
    return None


def smaller_queries(case: Case) -> list[Case]:
    """Queries without some of their words, the shortest first. The rows stay ordered by all columns, or the order would be open."""
    order = ORDER.search(case.sql)
    query, end = (case.sql[: order.start()], order[0]) if order else (case.sql, "")
    texts = {
        re.sub(r" +", " ", text).replace("( ", "(").replace(" )", ")").strip() + end
        for text in without_parts(query)
    }
    return [
        replace(case, sql=text)
        for text in sorted(texts, key=lambda text: (len(text), text))
        if len(text) < len(case.sql)
    ]


def without_parts(sql: str) -> Iterator[str]:
    tokens = list(TOKEN.finditer(sql))
    for index, first in enumerate(tokens):
        depth = 0
        for last in tokens[index:]:
            depth += (last[0] == "(") - (last[0] == ")")
            if depth < 0:
                break
            if depth == 0:
                yield sql[: first.start()] + sql[last.end() :]
                # `f(a, b)` becomes `a, b`.
                if first[0] == "(" and last[0] == ")":
                    before = tokens[index - 1] if index else first
                    yield (
                        sql[: before.start()]
                        + " "
                        + sql[first.end() : last.start()]
                        + sql[last.end() :]
                    )
    # `a join b on …` becomes `b`.
    for join in JOIN.finditer(sql):
        yield sql[: join.start()] + join[1] + sql[join.end() :]


def smaller_tables(case: Case) -> list[Case]:
    """Cases without some rows, or without a column."""
    found = []
    for name, text in case.used_tables().items():
        head, *rows = text.strip().splitlines()
        size = len(rows)
        while size:
            for start in range(0, len(rows), size):
                rest = [head, *rows[:start], *rows[start + size :]]
                found.append(
                    replace(case, tables={**case.tables, name: "\n".join(rest)})
                )
            size //= 2
        found += [
            replace(case, tables={**case.tables, name: rest})
            for rest in without_columns(text)
        ]
    return found


def without_columns(table: str) -> Iterator[str]:
    rows = [
        re.findall(r'(?:^|,)((?:"[^"]*"|\([^)]*\)|[^,"(])*)', line)
        for line in table.strip().splitlines()
    ]
    for index in range(len(rows[0]) if len(rows[0]) > 1 else 0):
        yield "\n".join(
            ",".join(row[:index] + row[index + 1 :]).strip() for row in rows
        )
