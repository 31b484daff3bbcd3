"""Talks to Runi. You should not have to change this file. It needs `pip install pyarrow`."""

import contextlib
import json
import os
import sys
import threading
import time
import traceback

import pyarrow as pa

# Messages use the original standard output. Whatever else is printed goes to standard error.
_answers = os.fdopen(os.dup(1), "wb")
os.dup2(2, 1)
_calls = {}


def function(code):
    """Adds a function with the name of `code`."""

    def call(content):
        values = code(*pa.ipc.open_stream(content).read_next_batch().columns)
        return _encode(pa.table([values], ["value"]))

    _calls[code.__name__] = call
    return code


def step(code):
    """Adds a step with the name of `code`."""
    _calls[code.__name__] = lambda content, /, **options: _encode(_table(code(_decode(content), **options)))
    return code


def reader(name):
    """Adds how a format or a connector reads."""

    def add(code):
        def call(content, /, **options):
            result = code(content, **options)
            rows, cursor = result if isinstance(result, tuple) else (result, None)
            return _encode(_table(rows).replace_schema_metadata({} if cursor is None else {"cursor": str(cursor)}))

        _calls[f"{name}.read"] = call
        return code

    return add


def writer(name):
    """Adds how a format or a connector writes."""

    def add(code):
        _calls[f"{name}.write"] = lambda content, /, **options: memoryview(code(_decode(content), **options) or b"")
        return code

    return add


def serve():
    """Answers calls until Runi ends."""
    threading.Thread(target=_end_with, args=(os.getppid(),), daemon=True).start()
    _widen_pipes()
    # pyarrow imports more when it is first used, which would use up the fuel of the first call.
    _encode(_table([{"a": 1}]).sort_by("a"))
    _send({"protocol": 1})
    for line in sys.stdin.buffer:
        head = json.loads(line)
        content = sys.stdin.buffer.read(head["length"])
        if head["name"] not in _calls:
            _send({"failure": "`Plugin.toml` declares it, but the code does not have it"})
            continue
        try:
            result = _calls[head["name"]](content, **head["options"])
        except ValueError as error:
            _send({"error": str(error)})
        except Exception as error:
            _send({"failure": _describe(error), "error": str(error)})
        else:
            _send({"length": len(result)}, result)


def _widen_pipes():
    """Lets a whole batch fit into each pipe. Only Linux can do this."""
    with contextlib.suppress(ImportError, AttributeError, OSError):
        import fcntl

        for pipe in (sys.stdin, _answers):
            fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, 1 << 20)


def _end_with(parent):
    """A call that never ends would not notice that Runi was killed."""
    while os.getppid() == parent:
        time.sleep(0.5)
    os._exit(1)


def _describe(error):
    """The type and the place of an error. Runi always shows them, so they have no values."""
    directory = os.path.dirname(__file__)
    own = [at for at in traceback.extract_tb(error.__traceback__) if at.filename.startswith(directory) and at.filename != __file__]
    return type(error).__name__ + "".join(f" in {os.path.basename(at.filename)}, line {at.lineno}" for at in own[-1:])


def _table(rows):
    if not isinstance(rows, list):
        return pa.table(rows)
    names = dict.fromkeys(name for row in rows for name in row)
    return pa.table({name: [row.get(name) for row in rows] for name in names})


def _decode(content):
    return pa.ipc.open_stream(content).read_all()


def _plain(kind):
    """Runi refuses layouts in which values share their bytes, such as those of Polars and of categories in pandas."""
    if pa.types.is_dictionary(kind):
        return _plain(kind.value_type)
    return {"string_view": pa.large_string(), "binary_view": pa.large_binary()}.get(str(kind), kind)


def _encode(table):
    if any(_plain(kind) != kind for kind in table.schema.types):
        table = table.cast(pa.schema([field.with_type(_plain(field.type)) for field in table.schema], table.schema.metadata))
    sink = pa.BufferOutputStream()
    with pa.ipc.new_stream(sink, table.schema) as stream:
        stream.write_table(table)
    return sink.getvalue()


def _send(head, content=b""):
    _answers.write(json.dumps(head).encode() + b"\n")
    _answers.write(content)
    _answers.flush()
