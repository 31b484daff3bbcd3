"""Builds the crates of `runi compile --emit rust`, and holds their files equal to those of `runi run`."""

import argparse
import gzip
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections import Counter
from pathlib import Path

import pyarrow.ipc
import pyarrow.parquet

import cases
import engines
from answers import Failure, from_json, from_text, same, to_text
from emit import HERE, KEY, SECRETS, SETTINGS
from workspace import Workspace, delta, run_together

REPOSITORY = HERE.resolve().parent
DAY = "2026-01-05"
# To refuse everything would pass otherwise.
LEAST_SHARE = 0.65
BROKEN = b'\xef\xbb\xbfkind,rows\r\n"a\n""b""",1\r\n\nshort\n"x"y,2\n,3,long\n\xff,1\n"",\n,2\n"open,1\nlast,0'


def build(root, crates, programs_in, standalone):
    """Builds one package with a program for each crate, because all have the same manifest and the same support.

    Beside it is a package with the dependencies of Runi, so that cargo chooses the same features, and compiles no dependency again."""
    package = root / "pipelines"
    shutil.copytree(next(iter(crates.values())), package, ignore=shutil.ignore_patterns("main.rs"))
    programs = (f'\n[[bin]]\nname = "emitted-{name}"\npath = "{crate}/src/main.rs"\n' for name, crate in crates.items())
    manifest = (package / "Cargo.toml").read_text()
    (package / "Cargo.toml").write_text((manifest if standalone else manifest.split("[profile")[0]) + "".join(programs))
    if not standalone:
        ours = re.sub(r"members = .*", 'members = ["pipelines", "features"]', (REPOSITORY / "Cargo.toml").read_text())
        (root / "Cargo.toml").write_text(ours.replace('path = "runi-', f'path = "{REPOSITORY}/runi-'))
        shutil.copy(REPOSITORY / "Cargo.lock", root)
        shutil.copytree(REPOSITORY / "runi-cli", root / "features")
    # A program of an earlier build must not be tested.
    for name in crates:
        (programs_in / f"emitted-{name}").unlink(missing_ok=True)
    command = ["cargo", "build", "--workspace", "--manifest-path", (package if standalone else root) / "Cargo.toml"]
    command += [f"--bin=emitted-{name}" for name in crates] + ["--color=never"] + ([] if standalone else ["--offline"])
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as cargo:
        said = ""
        for line in cargo.stderr:
            said += line
            if not standalone and line.split()[:1] == ["Compiling"] and "pipelines" not in line:
                cargo.terminate()
                sys.exit(f"{said}The crate needs a version or a feature that Runi is not built with.")
    if cargo.returncode or re.search(r"`pipelines` .* generated \d+ warning", said):
        sys.exit(said)


def emit(space, *options, exit=0):
    said = space.run("compile", "--emit", "rust", "--out", "crate", *options, exit=exit)
    crate = space.root / "crate"
    assert not any(KEY[:10] in file.read_text() for file in crate.rglob("*") if file.is_file())
    if shutil.which("rustfmt"):
        done = subprocess.run(["rustfmt", "--check", "--edition=2024", "src/main.rs", "src/support/mod.rs"], cwd=crate, capture_output=True, text=True)
        assert done.returncode == 0, (done.stdout + done.stderr)[:3000]
    return crate


def run(args, name, root, *scenarios, exit=0, **settings):
    program = Path(args.runi).with_name(f"emitted-{name}")
    done = subprocess.run([program, *scenarios], cwd=root, env=os.environ | SETTINGS | settings, capture_output=True, text=True)
    assert exit in (None, done.returncode), f"exit code {done.returncode}\n{done.stdout}{done.stderr}"
    return done


def entry(row):
    """A row of the quarantine, without what only Runi knows. The crate does not show columns outside of the contract."""
    record = row["record"] if "malformed" in row["rules"] else {k: v for k, v in json.loads(row["record"]).items() if k != "extra"}
    return json.dumps(row | {"run_id": "", "titles": "", "errors": "", "rules": sorted(set(row["rules"])), "record": record}, sort_keys=True)


def content(path, sink, is_ordered):
    """The schema and the rows of an output. For text, the rows are its lines."""
    kind = path.suffix
    if kind in (".csv", ".jsonl", ".gz"):
        schema, rows = None, (gzip.decompress if kind == ".gz" else bytes)(path.read_bytes()).splitlines(keepends=True)
        if sink["route"] == "invalid":
            return None, Counter(entry(json.loads(row)) for row in rows)
    else:
        read = {".parquet": pyarrow.parquet.read_table, ".arrow": lambda path: pyarrow.ipc.open_file(path).read_all(), "": delta}[kind]
        table = read(path)
        schema, rows = table.schema.to_string(show_schema_metadata=False), list(map(repr, zip(*table.to_pydict().values())))
    return schema, Counter(enumerate(rows) if is_ordered and kind else rows)


def compare(space, ours):
    found, count = [], 0
    pipelines = json.loads(subprocess.run([space.runi, "compile", "--emit", "json"], cwd=space.root, capture_output=True).stdout)
    for pipeline in pipelines:
        # The order of the rows of a `select` or of a Delta table is not defined.
        is_ordered = not re.search(r'"query"|"delta"', json.dumps(pipeline["nodes"]))
        outputs = [[content(root / sink["location"]["path"], sink, is_ordered) for root in (space.root, ours)] for sink in pipeline["sinks"]]
        names = [sink["location"]["path"] for sink in pipeline["sinks"]] + [f".runi/quarantine/{pipeline['slug']}"]
        entries = lambda root: Counter(entry(json.loads(row)) for file in (root / names[-1]).glob("*.jsonl") for row in file.open())
        for name, (expected, actual) in zip(names, outputs + [[(None, entries(root)) for root in (space.root, ours)]]):
            count += bool(expected[1])
            if expected[0] != actual[0]:
                found.append(f"{name}\n  Runi:\n{expected[0]}\n  crate:\n{actual[0]}")
            elif expected != actual:
                only = lambda left, right: "\n    ".join(map(str, sorted(left[1] - right[1])[:3]))
                found.append(f"{name}\n  Runi:\n    {only(expected, actual)}\n  crate:\n    {only(actual, expected)}")
    assert not found, "\n".join(found)
    return f"{count} outputs"


def sample(args, name, root, *options):
    space = args.spaces[name]
    shutil.copytree(space.root / "data", root / "data")
    run(args, name, root)
    space.run("run", *options)
    return compare(space, root)


def flights(args, root):
    return sample(args, "flights", root)


def trades(args, root):
    return sample(args, "trades", root)


def every_construct(args, root):
    space, name = args.spaces["constructs"], "constructs"
    sample(args, name, root, "--start", DAY, "--end", DAY)
    for directory in (space.root, root):
        shutil.copy(space.root / "later/changes.csv", directory / "data/changes.csv")
    space.run("run", "listings")
    run(args, name, root, "listings")
    note = compare(space, root)
    assert not list(space.root.rglob("injected")) + list(root.rglob("injected"))

    # Each of these fails, and leaves all outputs as they were.
    outputs = lambda: {file: file.read_bytes() for file in (root / "out").rglob("*") if file.is_file()}
    changes, before = space.read("data/changes.csv"), outputs()
    for rows, message in [
        ("a,,,,\n" * 9, "is quarantined"),
        ("".join(f"n{n},x,1,2026-01-07T00:00:00Z,insert\n" for n in range(9)), "few changes"),
        ("z,x,1,2026-01-07T00:00:00Z,upsert\n", "enum:operation"),
    ]:
        (root / "data/changes.csv").write_text(changes + rows)
        assert message in run(args, name, root, "listings", exit=1).stderr
    (root / "data/changes.csv").write_text(changes + "z,x,1,2026-01-07T00:00:00Z,insert\n")
    for file, data, scenario, message in [
        ("broken.csv", b"", "broken", "the file is empty"),
        ("people.jsonl", b'[{"id": 1},\n{"id": 2}]\n', "people", "JSON array"),
        ("people.jsonl", gzip.compress(b'{"id": 1}\n'), "people", "not text"),
        ("people.jsonl", '{"id": 1}\n'.encode("utf-16"), "people", "not text"),
    ]:
        (root / "data" / file).write_bytes(data)
        assert message in run(args, name, root, scenario, exit=1).stderr
    shutil.copy(space.root / "data/people.jsonl", root / "data")
    # The first table must not change if the second cannot be written.
    for lost, message in [(max((root / "out/versions").glob("*.parquet"), key=os.path.getmtime), "versions"), (root / "out/versions/_delta_log", "not a Delta")]:
        lost.rename(root / "lost")
        assert message in run(args, name, root, "listings", exit=4).stderr
        (root / "lost").rename(lost)
    for link, scenario in [("data/patients.csv", "secrets"), ("out/patients.csv", "secrets"), ("out/listings", "listings")]:
        (root / link).rename(root / "lost")
        (root / link).symlink_to(space.root / link)
        assert "leads out of" in run(args, name, root, scenario, exit=4).stderr
        (root / link).unlink()
        (root / "lost").rename(root / link)
    assert "RUNI_KEY_FINANCE_MASK_KEY" in run(args, name, root, "masks", exit=4, RUNI_KEY_FINANCE_MASK_KEY="short").stderr
    assert "listings" in run(args, name, root, "unknown", exit=2).stderr
    assert outputs() == before
    return note


def everyday(args, root):
    space = args.spaces["everyday"]
    sample(args, "everyday", root)
    for directory in (space.root, root):
        shutil.copy(space.root / "later/stock.csv", directory / "data/stock.csv")
    space.run("run", "merge", "sums")
    run(args, "everyday", root, "merge", "sums")
    return compare(space, root)


def queries(args, _):
    """Each query of the oracles has Runi's answer, or is refused."""
    root, wrong = args.spaces["queries"].root, []
    emitted = [int(index) for index in re.findall(r'"s(\d+)"', (root / "crate/src/main.rs").read_text())]
    for index in emitted:
        case, done = args.known[index], run(args, "queries", root, f"s{index}", exit=None)
        answer = Failure(done.stderr) if done.returncode else [from_json(line) for line in (root / f"out/{index}.jsonl").open()]
        # `.ci/oracles` holds Runi to these answers.
        expected = from_text(case.expected("runi"))
        if not same(expected, answer, case.ordered):
            wrong.append(f"S{index}: {case.sql}\n  Runi: {to_text(expected)[:200]!r}\n  crate: {answer!r:.300}")
    assert not wrong, "\n".join(wrong)
    answered = sum(not isinstance(from_text(case.expected("runi")), Failure) for case in args.known)
    assert len(emitted) >= LEAST_SHARE * answered, f"only {len(emitted)} queries are emitted"
    return f"{len(emitted)} of the {answered} that Runi answers are emitted"


def prepare(args, root):
    """Writes the workspaces, and returns their crates."""
    args.spaces, crates = {}, {}
    for name, original in {"flights": "fixtures/flights", "trades": "fixtures/trades", "constructs": "oracles/emitted", "everyday": "oracles/everyday"}.items():
        shutil.copytree(REPOSITORY / original, root / name, ignore=shutil.ignore_patterns("out", ".runi"))
        manifest = (root / name / "Runi.toml").read_text().replace("[env.dev]\n", "")
        args.spaces[name] = Workspace(args.runi, root / name, {"Runi.toml": manifest + SECRETS}, SETTINGS)
    shutil.copytree(HERE / "emitted_rust", root / "constructs", dirs_exist_ok=True)
    (root / "constructs/data/broken.csv").write_bytes(BROKEN)
    # The crate refuses these.
    functions = root / "everyday/features/functions.dsl"
    functions.write_text(re.sub(r"Scenario: (Casts|Dates|Texts|Groups|Tumbling|Sessions)\n(  .*\n)+", "", functions.read_text()))
    stock = {"item": ["nut", "nut", "bolt", None], "version": [2, 1, None, 1], "amount": pyarrow.array([1, 2, -3, 4], "int8")}
    pyarrow.parquet.write_table(pyarrow.table(stock), root / "everyday/data/stock.parquet")
    for name, space in args.spaces.items():
        crates[name] = emit(space, *(["--interval", DAY] if name == "constructs" else []))

    known = [case for path in sorted((HERE / "cases").glob("*.toml")) for case in cases.read(path) if not case.open]
    args.known = (known + cases.choices(HERE / "../docs/sql.md"))[:: 1 if args.all_queries else 5]
    (root / "queries/data").mkdir(parents=True)
    texts = {engines.NOTHING} | {text for case in args.known for text in case.used_tables().values()}
    tables = {text: engines.Table(text, root / "queries/data", index) for index, text in enumerate(sorted(texts))}
    engines.write_workspace(Path(args.runi), root / "queries", args.known, tables)
    args.spaces["queries"] = Workspace(args.runi, root / "queries", {})
    return crates | {"queries": emit(args.spaces["queries"], exit=1)}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runi", required=True)
    parser.add_argument("--all-queries", action="store_true", help="instead of each fifth one")
    parser.add_argument("--standalone", action="store_true", help="builds the dependencies as a user would, which takes long")
    parser.add_argument("tests", nargs="*")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as scratch:
        build(Path(scratch) / "build", prepare(args, Path(scratch)), Path(args.runi).parent, args.standalone)
        run_together("emitted Rust", [flights, trades, every_construct, everyday, queries], args)
