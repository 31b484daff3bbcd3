"""Tables for notebooks."""

from __future__ import annotations

from collections.abc import Iterable
from html import escape

MAX_CHARACTERS = 200


def cell(value: object) -> str:
    text = "" if value is None else str(value)
    # Notebooks take the text between two dollar signs for a formula, unless an element separates them.
    return escape(text if len(text) <= MAX_CHARACTERS else text[:MAX_CHARACTERS] + "…").replace("$", "<span>$</span>")


def table(caption: str, header: Iterable[object], rows: Iterable[Iterable[object]]) -> str:
    """Escapes all texts, because they come from data, or from a workspace of somebody else."""
    head = "".join(f"<th>{cell(name)}</th>" for name in header)
    body = "".join("<tr>" + "".join(f"<td>{cell(value)}</td>" for value in row) + "</tr>" for row in rows)
    return f"<table><caption>{cell(caption)}</caption><thead><tr>{head}</tr></thead><tbody>{body}</tbody></table>"
