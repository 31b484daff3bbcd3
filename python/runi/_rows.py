"""The rows of a source, a step or an output."""

from __future__ import annotations

import importlib
import mmap
import tempfile
from typing import TYPE_CHECKING, Any

from . import _html
from ._errors import check_error, diagnostic
from ._process import USAGE, Workspace, options

if TYPE_CHECKING:
    import pandas
    import polars
    import pyarrow

SHOWN_ROWS = 10


def needs(module: str) -> Any:
    try:
        return importlib.import_module(module)
    except ModuleNotFoundError as error:
        raise ModuleNotFoundError(f"this needs {module}: pip install {module}", name=module) from error


class Rows:
    """Rows with the types of their columns. Sensitive columns have the text `***`.

    They are in a temporary file without a name, which is mapped into memory. It is freed with the last table that uses it.
    """

    def __init__(self, name: str, table: pyarrow.Table) -> None:
        self._name, self._table = name, table

    @property
    def columns(self) -> list[str]:
        """The names of the columns."""
        return list(self._table.column_names)

    def __len__(self) -> int:
        return len(self._table)

    def to_arrow(self) -> pyarrow.Table:
        """A table over the file. Nothing is copied."""
        return self._table

    def to_pandas(self) -> pandas.DataFrame:
        """A data frame whose columns are `pandas.ArrowDtype`, so nothing is copied, and integers stay integers beside nulls."""
        frame: pandas.DataFrame = self._table.to_pandas(types_mapper=needs("pandas").ArrowDtype)
        return frame

    def to_polars(self) -> polars.DataFrame:
        """A data frame over the file. Polars builds an index of its own for texts, and converts the types that it lacks."""
        frame: polars.DataFrame = needs("polars").from_arrow(self._table, rechunk=False)
        return frame

    def __arrow_c_stream__(self, requested_schema: object | None = None) -> object:
        """The Arrow PyCapsule interface, for libraries such as DuckDB. Each call starts at the first row."""
        return self._table.__arrow_c_stream__(requested_schema)

    def __repr__(self) -> str:
        return f"<runi.Rows {self._name!r}: {len(self):,} rows, columns {self.columns}>"

    def _repr_html_(self) -> str:
        header = (f"{field.name}: {field.type}" for field in self._table.schema)
        first = self._table.slice(0, SHOWN_ROWS)
        return _html.table(f"{self._name}: {len(first)} of {len(self):,} rows", header, zip(*map(values, first.columns)))


def values(column: pyarrow.ChunkedArray) -> list[Any]:
    try:
        return list(column.to_pylist())
    except (ValueError, OverflowError):
        # Python has neither nanoseconds nor years after 9999.
        return [column.slice(at, 1).combine_chunks().to_string(skip_new_lines=True)[1:-1] for at in range(len(column))]


def read(workspace: Workspace, name: str, *, output: bool, limit: int | None, start: object | None) -> Rows:
    arrow = needs("pyarrow")
    command = ["show", *options(format="arrow", output=output, all=limit is None, limit=limit, start=start)]
    with tempfile.TemporaryFile() as file:
        ended = workspace.call(command, [name], file)
        if ended.exit_code != 0:
            error = ended.error()
            if error.code is None and ended.exit_code != USAGE:
                # The errors of the workspace were printed for people.
                found = [diagnostic(item) for item in workspace.json(["check"])[0]]
                if any(item.severity == "error" for item in found):
                    raise check_error(found, ended.exit_code)
            raise error
        memory = mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    return Rows(name, arrow.ipc.open_file(arrow.py_buffer(memory)).read_all())
