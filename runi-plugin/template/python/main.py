"""A plugin for Runi. `Plugin.toml` declares the types of what it adds. Delete what you do not need in both files."""

import json
import urllib.parse
import urllib.request

import pyarrow as pa

import runi_plugin as runi


@runi.function
def initials(name: pa.Array):
    """Gets one array for each parameter. Returns an array or a list with one value for each row.

    If it raises ValueError, Runi finds the rows that cause it, and quarantines them."""
    return [None if text is None else "".join(word[0].upper() for word in text.split()) for text in name.to_pylist()]


@runi.step
def top(rows: pa.Table, count):
    """Gets all rows, and its parameters as texts. Returns a table, a data frame, or a list of dictionaries."""
    return rows.sort_by([("amount", "descending")]).slice(0, int(count))


@runi.reader("pairs")
def read_pairs(content: bytes, separator="\t"):
    """Gets one file, with lines of `key=value`. Runi converts texts to the types of the contract."""
    return [dict(pair.split("=", 1) for pair in line.split(separator)) for line in content.decode().splitlines() if line]


@runi.writer("pairs")
def write_pairs(rows: pa.Table, separator="\t"):
    """Gets all rows, and returns the file."""
    lines = (separator.join(f"{key}={value}" for key, value in row.items() if value is not None) for row in rows.to_pylist())
    return "".join(line + "\n" for line in lines).encode()


@runi.reader("rest")
def read_rest(_: bytes, url, path, token, cursor=""):
    """Returns one page and the cursor of the next one, or None at the end. The server answers `{"rows": [...], "next": "..."}`."""
    page = json.loads(send(f"{url}/{path}?cursor={urllib.parse.quote(cursor)}", token))
    return page["rows"], page.get("next")


@runi.writer("rest")
def write_rest(rows: pa.Table, url, path, token, batch):
    """Gets some rows. If Runi has to send them again, `batch` is the same."""
    body = json.dumps(rows.to_pylist(), default=str).encode()
    send(f"{url}/{path}", token, body, {"Content-Type": "application/json", "Idempotency-Key": batch})


def send(url, token, body=None, headers=None):
    request = urllib.request.Request(url, body, {"Authorization": f"Bearer {token}", **(headers or {})})
    with urllib.request.urlopen(request) as response:
        return response.read()


runi.serve()
