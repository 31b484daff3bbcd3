"""Prints the licences and notices of everything that a binary of runi is built from: `notices.py OPTIONS_OF_CARGO_TREE...`.

It reads the files of the crates, and not only their metadata. So it also has the `NOTICE` files that the Apache License demands, and the licences of
the C libraries that crates bring.
"""

import collections
import json
import pathlib
import re
import subprocess
import sys

ROOT = pathlib.Path(__file__).resolve().parent.parent
LICENCE = re.compile(r"(?i)(un)?licen[sc]e|copying|copyright|notice")
CODE = {".rs", ".c", ".h", ".py", ".pl", ".sh", ".yml", ".yaml", ".toml", ".json", ".t"}
NOT_LINKED = {"tests", "test", "examples", "benches", "fuzz", "external", "debian", "contrib"}
INTRODUCTION = """Runi is under the Apache License 2.0, which is in the file LICENSE. It is built from the following crates, and with the standard library of
Rust (MIT OR Apache-2.0). Each address has the unchanged source code. The licences and notices in these crates follow the list.
"""


def cargo(*arguments):
    return subprocess.run(["cargo", *arguments, "--locked"], cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def crates(options):
    """Those that only run during the build count, too, because some of them bring C libraries."""
    tree = cargo("tree", "--workspace", "--edges=normal,build", "--prefix=none", "--format={p}", *options)
    used = {tuple(line.split()[:2]) for line in tree.splitlines()}
    metadata = cargo("metadata", "--format-version=1", *(option.replace("--target", "--filter-platform") for option in options))
    packages = (package for package in json.loads(metadata)["packages"] if package["source"])
    return sorted((one for one in packages if (one["name"], f"v{one['version']}") in used), key=lambda one: (one["name"], one["version"]))


def texts(crate):
    directory = pathlib.Path(crate["manifest_path"]).parent
    for path in sorted(directory.rglob("*")):
        parts = path.relative_to(directory).parts
        if (LICENCE.match(parts[0]) or LICENCE.match(parts[-1])) and path.suffix not in CODE and NOT_LINKED.isdisjoint(parts) and path.is_file():
            yield "/".join(parts), path.read_text(encoding="utf-8", errors="replace").strip("\n")


def main():
    lines, owners, spelled = [INTRODUCTION], collections.defaultdict(list), {}
    for crate in crates(sys.argv[1:]):
        name, found = f"{crate['name']} {crate['version']}", list(texts(crate))
        lines.append(f"{name}: {crate['license'] or 'see below'}; https://crates.io/crates/{crate['name']}/{crate['version']}")
        if not found:
            lines.append(f"    It has no file with its licence. Its authors are: {', '.join(crate['authors']) or crate['repository']}")
        for file, text in found:
            # Hundreds of crates have the same text, with other line breaks.
            owners[spelled.setdefault(" ".join(text.split()), text)].append(f"{name}: {file}")
    for text, files in owners.items():
        lines += ["", "=" * 100, *files, "-" * 100, text]
    sys.stdout.buffer.write("\n".join([*lines, ""]).encode())


if __name__ == "__main__":
    main()
