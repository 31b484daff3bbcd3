"""A plugin connector that stores each batch as a Parquet file in `directory/path`."""

from pathlib import Path

import pyarrow.parquet as pq

import runi_plugin as runi


@runi.reader("batches")
def read(_, directory, path, cursor="0"):
    files, page = sorted(Path(directory, path).iterdir()), int(cursor)
    return pq.read_table(files[page]), page + 1 if page + 1 < len(files) else None


@runi.writer("batches")
def write(rows, directory, path, batch):
    Path(directory, path).mkdir(exist_ok=True)
    pq.write_table(rows, Path(directory, path, batch))


runi.serve()
