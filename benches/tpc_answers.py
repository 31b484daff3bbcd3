"""Compares a result of tpc.py with DuckDB's answer to the same query."""

import math
import re
from collections import Counter
from decimal import Decimal

from tpc_suites import top_level

FLOAT_TOLERANCE = 1e-6
# Runi's quotients are decimals with four more digits than the dividend. Later arithmetic magnifies what was cut off.
QUOTIENT_TOLERANCE = 1e-4
# Larger results without `order by` must be exactly equal, because a search with a tolerance would take too long.
LARGEST_SEARCH = 10_000


def difference(connection, sql, path):
    """Describes how the Parquet file differs from the answer to the query. Returns `None` if it is correct."""
    result = connection.read_parquet(str(path))
    width = len(connection.sql(sql).columns)
    if len(result.columns) != width:
        return f"{len(result.columns)} columns instead of {width}"

    limit = re.search(r"\blimit\s+(\d+)\s*$", top_level(sql), re.IGNORECASE)
    unlimited = sql[: limit.start()] if limit else sql
    (count,) = result.count("*").fetchone()
    if re.search(r"\border\s+by\b", top_level(unlimited), re.IGNORECASE):
        groups = tied_rows(connection, unlimited, width)
    elif count > LARGEST_SEARCH:
        return exact_difference(connection.sql(sql), result)
    else:
        groups = [connection.sql(unlimited).fetchall()]

    expected = min(sum(map(len, groups)), int(limit[1]) if limit else math.inf)
    if count != expected:
        return f"{count} rows instead of {expected}"

    rows = enumerate(result.fetchall(), 1)
    for group in groups:
        for _, (number, row) in zip(range(len(group)), rows):
            match = next((other for other in group if all(map(same_value, other, row))), None)
            if match is None:
                return f"row {number} is {row} instead of {group[0]}"
            group.remove(match)
    return None


def ranked_difference(connection, sql, path):
    """Like `difference`, for a `limit` and an `offset` within millions of tied rows. The query must be a single `select` without ordinals in
    its `order by`.

    DuckDB computes the first and the last position that each row may have. Only the rows that resemble one of the file are fetched.
    """
    outline = top_level(sql)
    page = re.search(r"(?:\border\s+by\b.*)?\blimit\s+(\d+)(?:\s+offset\s+(\d+))?\s*$", outline, re.IGNORECASE)
    if not page:
        return difference(connection, sql, path)

    result, expected = connection.read_parquet(str(path)), connection.sql(sql)
    if len(result.columns) != len(expected.columns):
        return f"{len(result.columns)} columns instead of {len(expected.columns)}"
    rows, (count,) = result.fetchall(), expected.count("*").fetchone()
    if len(rows) != count:
        return f"{len(rows)} rows instead of {count}"

    offset = int(page[2] or 0)
    order = sql[page.start() : outline.lower().rindex("limit")]
    tables = re.search(r"\bfrom\b", outline, re.IGNORECASE).start()
    ranked = f"{sql[:tables]}, rank() over ({order}) as first_position, count(*) over ({order}) as last_position {sql[tables : page.start()]}"
    exact = (name for name, kind in zip(expected.columns, expected.types) if kind != "DOUBLE")
    resembles = " and ".join(f'ranked."{name}" is not distinct from result."{name}"' for name in exact) or "true"
    candidates = connection.sql(
        f"from ({ranked}) ranked semi join read_parquet('{path}') result on {resembles} "
        f"where last_position > {offset} and first_position <= {offset + count}"
    ).fetchall()

    for position, row in enumerate(rows, offset + 1):
        match = next((other for other in candidates if other[-2] <= position <= other[-1] and all(map(same_value, other, row))), None)
        if match is None:
            return f"row {position} cannot be {row}"
        candidates.remove(match)
    return None


def exact_difference(expected, actual):
    def digest(rows):
        return rows.aggregate(f"count(*), sum(hash({', '.join(rows.columns)}))").fetchone()

    return None if digest(expected) == digest(actual) else "the rows have another hash"


def tied_rows(connection, sql, width):
    """Returns the rows of a sorted query, in groups within which `order by` allows any order.

    The sort keys need not be output columns. So the query runs twice, with ties broken in opposite directions: a group ends where both
    runs have returned the same rows.
    """

    def run(direction):
        return connection.sql(sql + "".join(f", {column + 1} {direction}" for column in range(width))).fetchall()

    groups, unmatched = [], Counter()
    for first, second in zip(run("asc nulls first"), run("desc nulls last"), strict=True):
        if not unmatched:
            groups.append([])
        groups[-1].append(first)
        for row, change in ((rounded(first), 1), (rounded(second), -1)):
            unmatched[row] += change
            if not unmatched[row]:
                del unmatched[row]
    return groups


def rounded(row):
    """The last digits of a float sum differ between runs."""
    return tuple(f"{value:.9g}" if isinstance(value, float) else value for value in row)


def same_value(expected, actual):
    """Values must be equal, except where DuckDB computes a float."""
    if not isinstance(expected, float) or actual is None:
        return expected == actual
    if isinstance(actual, Decimal):
        last_digit = 10.0 ** actual.as_tuple().exponent
        return math.isclose(expected, actual, rel_tol=QUOTIENT_TOLERANCE, abs_tol=2 * last_digit)
    return math.isclose(expected, actual, rel_tol=FLOAT_TOLERANCE)
