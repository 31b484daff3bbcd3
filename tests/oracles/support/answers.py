"""Answers of the engines, and how they are compared."""

import json
import math
import re
from collections import Counter
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal

TIMESTAMP = re.compile(
    r"(\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)(\.\d+)?(Z|[+-]\d\d(?::?\d\d)?)?"
)
TIME = re.compile(r"(\d\d:\d\d:\d\d)(\.\d+)?")


@dataclass(frozen=True)
class Failure:
    """An engine did not answer: it refused the query, or an error occurred."""

    message: str


Answer = list[list] | Failure


def from_json(line: str) -> list:
    """The values of a JSON object, without their names. Numbers stay exact."""
    return json.loads(
        line,
        parse_float=Decimal,
        object_pairs_hook=lambda pairs: [value for _, value in pairs],
    )


def same(left: Answer, right: Answer, ordered: bool = False) -> bool:
    """Whether two answers are equal. Two failures are, whatever their messages say."""
    if isinstance(left, Failure) or isinstance(right, Failure):
        return isinstance(left, Failure) and isinstance(right, Failure)
    if len(left) != len(right):
        return False
    if ordered:
        return all(same_value(a, b) for a, b in zip(left, right))
    # Most rows are the same text. Only the others are compared with each other, which takes long for many rows.
    texts = Counter(map(plain, right)) & Counter(map(plain, left))
    left, rest = without(left, texts), without(right, texts)
    for row in left:
        index = next(
            (index for index, other in enumerate(rest) if same_value(row, other)), None
        )
        if index is None:
            return False
        rest.pop(index)
    return True


def plain(value) -> str:
    """The same text for most equal values."""
    if isinstance(value, list):
        return f"[{','.join(map(plain, value))}]"
    if isinstance(value, str):
        return repr(instant(value))
    return str(Decimal(value).normalize()) if is_number(value) else str(value)


def without(rows: list, texts: Counter) -> list:
    """The rows without as many of each text as `texts` has."""
    left = Counter(texts)
    rest = []
    for row in rows:
        if left[plain(row)] > 0:
            left[plain(row)] -= 1
        else:
            rest.append(row)
    return rest


def same_value(left, right) -> bool:
    if isinstance(left, list) and isinstance(right, list):
        return len(left) == len(right) and all(
            same_value(a, b) for a, b in zip(left, right)
        )
    if is_number(left) and is_number(right):
        both_nan = left != left and right != right
        return (
            left == right
            or both_nan
            or (may_be_float(left, right) and math.isclose(left, right, rel_tol=1e-12))
        )
    if isinstance(left, str) and isinstance(right, str):
        return left == right or instant(left) == instant(right)
    return type(left) is type(right) and left == right


def is_number(value) -> bool:
    return isinstance(value, (int, float, Decimal)) and not isinstance(value, bool)


def may_be_float(*values) -> bool:
    """A float has at most 17 digits. The last ones depend on the order of additions, so numbers with fewer than 14 must be equal."""
    digits = [
        len(Decimal(value).normalize().as_tuple().digits)
        for value in values
        if math.isfinite(value)
    ]
    return len(digits) == len(values) and max(digits) >= 14 and min(digits) <= 17


def instant(text: str) -> str:
    """One text for `…T10:00:00.500Z`, `…T10:00:00.5+00:00` and `…T12:00:00.5+02:00`. In ISO 8601, years with five digits have a sign."""
    text = re.sub(r"^\+(?=\d{5}-)", "", text)
    if match := TIMESTAMP.fullmatch(text):
        moment, fraction, zone = match.groups()
        if zone and not re.fullmatch(r"Z|[+-]00(:?00)?", zone):
            moment = (
                datetime.fromisoformat(moment + zone)
                .astimezone(UTC)
                .strftime("%Y-%m-%dT%H:%M:%S")
            )
        return moment + without_zeros(fraction) + ("Z" if zone else "")
    if match := TIME.fullmatch(text):
        return match[1] + without_zeros(match[2])
    return text


def without_zeros(fraction: str | None) -> str:
    return (fraction or "").rstrip("0").rstrip(".")


def to_text(answer: Answer) -> str:
    """One JSON array for each row, or `error: …`."""
    if isinstance(answer, Failure):
        return f"error: {answer.message}"
    return "\n".join(value_text(row) for row in answer)


def value_text(value) -> str:
    if isinstance(value, list):
        return "[" + ", ".join(value_text(item) for item in value) + "]"
    return (
        format(value, "f")
        if isinstance(value, Decimal)
        else json.dumps(value, ensure_ascii=False)
    )


def from_text(text: str) -> Answer:
    if text.startswith("error"):
        return Failure(text.removeprefix("error").removeprefix(":").strip())
    return [from_json(line) for line in text.splitlines()]
