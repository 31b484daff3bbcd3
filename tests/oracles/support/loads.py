"""A workspace that loads small CSV files from `s3://bucket/in` into `s3://bucket/t`."""

import csv
import io
import re

from support.workspace import Workspace, delta

TABLE = "s3://bucket/t"

CONTRACT = """Contract: Row
  @key(id)

  id   int64   @required
  day  int64   @required
  v    string
"""

NEW_FILES = '@source(type=csv, path="s3://bucket/in/*.csv", contract=Row, since=last)'
ONE_DAY = '@source(type=csv, path="s3://bucket/in/${start}.csv", contract=Row)\n  @interval(day)'

# The source and the arguments of the sink, for each kind of load.
LOADS = {
    "append": (NEW_FILES, "type=delta, mode=append"),
    "merge": (NEW_FILES, "type=delta, mode=merge"),
    "intervals": (ONE_DAY, "type=delta, mode=append"),
    "partitions": (ONE_DAY, "type=csv, mode=replace, partition=day"),
}


def date(day):
    return f"2026-01-{day:02}"


class Loader(Workspace):
    """One node. All nodes of a kind are the same writer, and share only the bucket."""

    def __init__(self, runi, bucket, root, kind):
        self.bucket, self.kind = bucket, kind
        source, sink = LOADS[kind]
        self.has_intervals = source == ONE_DAY
        feature = f"""Feature: Load

Scenario: Load
  {source}
  @sink({sink}, path="{TABLE}", contract=Row)
"""
        files = {
            "Runi.toml": '[workspace]\nname = "loads"\n',
            "contracts/row.contract": CONTRACT,
            "features/load.dsl": feature,
        }
        super().__init__(runi, root, files, bucket.settings)

    def deliver(self, day, *ids, v="new"):
        """Writes the input file of a day. Its only ID defaults to the day."""
        rows = "".join(f"{id},{day},{v}\n" for id in ids or [day])
        self.bucket.put(f"in/{date(day)}.csv", f"id,day,v\n{rows}".encode())

    def command(self, first, last=None):
        """The arguments that load these days. Without intervals, all new files are loaded."""
        days = ["--start", date(first), "--end", date(last or first)]
        return ["run", "load", *(days if self.has_intervals else [])]

    def load(self, *days):
        """Delivers and loads each day in a run of its own."""
        for day in days:
            self.deliver(day)
            self.run(*self.command(day))

    def ids(self):
        """The stored IDs, read without Runi."""
        if self.kind != "partitions":
            return sorted(delta(TABLE, self.bucket.reader)["id"].to_pylist())

        keys = [key for key in self.bucket.keys("t/") if re.match(r"t/day=\d+/", key)]
        files = (io.StringIO(self.bucket.get(key).decode()) for key in keys)
        return sorted(int(row["id"]) for file in files for row in csv.DictReader(file))

    def snapshot(self):
        """The contents of all objects of the target, by their keys."""
        return {key: self.bucket.get(key) for key in self.bucket.all_keys("t/")}

    def restore(self, snapshot):
        """Makes the target equal to a snapshot, as a restore from a backup does."""
        for key in self.bucket.all_keys("t/"):
            self.bucket.delete(key)
        for key, data in snapshot.items():
            self.bucket.put(key, data)
