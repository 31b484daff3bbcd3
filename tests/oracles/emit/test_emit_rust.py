"""Crates from `runi compile --emit rust` must write the same files as `runi run`."""

import gzip
import json
import os
import re
import shutil
import subprocess
from collections import Counter

import pyarrow.ipc
import pyarrow.parquet
import pytest
from workspaces import HERE, KEY, SETTINGS, copy_workspace, write_queries

from support.answers import Failure, from_json, from_text, same, to_text
from support.workspace import (
    REPOSITORY,
    Workspace,
    delta,
)

TARGET = REPOSITORY / os.environ.get("CARGO_TARGET_DIR", "target")
DAY = "2026-01-05"
# Otherwise, rejecting every query would pass. A sixth of the cases are correlated subqueries that need
# Runi's own planner, which a crate does not have.
LEAST_SHARE = 0.5
BROKEN = b'\xef\xbb\xbfkind,rows\r\n"a\n""b""",1\r\n\nshort\n"x"y,2\n,3,long\n\xff,1\n"",\n,2\n"open,1\nlast,0'


def build(root, crates, standalone):
    """Builds one package with a program for each crate, because all have the same manifest and the same support.

    Beside it is a package with the dependencies of Runi, so that cargo chooses the same features, and compiles no dependency again."""
    package = root / "pipelines"
    shutil.copytree(
        next(iter(crates.values())), package, ignore=shutil.ignore_patterns("main.rs")
    )
    programs = (
        f'\n[[bin]]\nname = "emitted-{name}"\npath = "{crate}/src/main.rs"\n'
        for name, crate in crates.items()
    )
    manifest = (package / "Cargo.toml").read_text()
    (package / "Cargo.toml").write_text(
        (manifest if standalone else manifest.split("[profile")[0]) + "".join(programs)
    )

    if not standalone:
        ours = re.sub(
            r"(?m)^members = \[[^]]*\]",
            'members = ["pipelines", "features"]',
            (REPOSITORY / "Cargo.toml").read_text(),
        )
        (root / "Cargo.toml").write_text(
            ours.replace('{ path = "', f'{{ path = "{REPOSITORY}/')
        )
        shutil.copy(REPOSITORY / "Cargo.lock", root)
        shutil.copytree(REPOSITORY / "runi-cli", root / "features")

    # A program of an earlier build must not be tested.
    for name in crates:
        (TARGET / f"debug/emitted-{name}").unlink(missing_ok=True)
    command = [
        "cargo",
        "build",
        "--workspace",
        "--manifest-path",
        (package if standalone else root) / "Cargo.toml",
    ]
    command += (
        [f"--bin=emitted-{name}" for name in crates]
        + ["--color=never", f"--target-dir={TARGET}"]
        + ([] if standalone else ["--offline", "--all-features"])
    )

    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as cargo:
        output = ""
        for line in cargo.stderr:
            output += line
            if (
                not standalone
                and line.split()[:1] == ["Compiling"]
                and "pipelines" not in line
            ):
                cargo.terminate()
                pytest.fail(
                    f"{output}The crate needs a version or a feature that Runi is not built with."
                )
    if cargo.returncode or re.search(r"`pipelines` .* generated \d+ warning", output):
        pytest.fail(output)


def emit(workspace, *options, exit=0):
    workspace.run("compile", "--emit", "rust", "--out", "crate", *options, exit=exit)
    crate = workspace.root / "crate"
    assert not any(
        KEY[:10] in file.read_text() for file in crate.rglob("*") if file.is_file()
    )
    if shutil.which("rustfmt"):
        done = subprocess.run(
            [
                "rustfmt",
                "--check",
                "--edition=2024",
                "src/main.rs",
                "src/support/mod.rs",
            ],
            cwd=crate,
            capture_output=True,
            text=True,
        )
        assert done.returncode == 0, (done.stdout + done.stderr)[:3000]
    return crate


def run(name, root, *scenarios, exit=0, **settings):
    program = TARGET / f"debug/emitted-{name}"
    done = subprocess.run(
        [program, *scenarios],
        cwd=root,
        env=os.environ | SETTINGS | settings,
        capture_output=True,
        text=True,
    )
    assert exit in (None, done.returncode), (
        f"exit code {done.returncode}\n{done.stdout}{done.stderr}"
    )
    return done


def entry(row):
    """A row of the quarantine, without what only Runi knows. The crate does not show columns outside of the contract."""
    record = (
        row["record"]
        if "malformed" in row["rules"]
        else {k: v for k, v in json.loads(row["record"]).items() if k != "extra"}
    )
    return json.dumps(
        row
        | {
            "run_id": "",
            "titles": "",
            "errors": "",
            "rules": sorted(set(row["rules"])),
            "record": record,
        },
        sort_keys=True,
    )


def content(path, sink, is_ordered):
    """The schema and the rows of an output. For text, the rows are its lines."""
    kind = path.suffix
    if kind in (".csv", ".jsonl", ".gz"):
        schema, rows = (
            None,
            (gzip.decompress if kind == ".gz" else bytes)(path.read_bytes()).splitlines(
                keepends=True
            ),
        )
        if sink["route"] == "invalid":
            return None, Counter(entry(json.loads(row)) for row in rows)
    else:
        read = {
            ".parquet": pyarrow.parquet.read_table,
            ".arrow": lambda path: pyarrow.ipc.open_file(path).read_all(),
            "": delta,
        }[kind]
        table = read(path)
        schema, rows = (
            table.schema.to_string(show_schema_metadata=False),
            list(map(repr, zip(*table.to_pydict().values()))),
        )
    return schema, Counter(enumerate(rows) if is_ordered and kind else rows)


def compare(workspace, ours):
    found = []
    pipelines = json.loads(
        subprocess.run(
            [workspace.runi, "compile", "--emit", "json"],
            cwd=workspace.root,
            capture_output=True,
        ).stdout
    )
    for pipeline in pipelines:
        # The order of the rows of a `select` or of a Delta table is not defined.
        is_ordered = not re.search(r'"query"|"delta"', json.dumps(pipeline["nodes"]))
        outputs = [
            [
                content(root / sink["location"]["path"], sink, is_ordered)
                for root in (workspace.root, ours)
            ]
            for sink in pipeline["sinks"]
        ]
        names = [sink["location"]["path"] for sink in pipeline["sinks"]] + [
            f".runi/quarantine/{pipeline['slug']}"
        ]
        entries = lambda root: Counter(
            entry(json.loads(row))
            for file in (root / names[-1]).glob("*.jsonl")
            for row in file.open()
        )
        for name, (expected, actual) in zip(
            names,
            outputs + [[(None, entries(root)) for root in (workspace.root, ours)]],
        ):
            if expected[0] != actual[0]:
                found.append(f"{name}\n  Runi:\n{expected[0]}\n  crate:\n{actual[0]}")
            elif expected != actual:
                only = lambda left, right: "\n    ".join(
                    map(str, sorted(left[1] - right[1])[:3])
                )
                found.append(
                    f"{name}\n  Runi:\n    {only(expected, actual)}\n  crate:\n    {only(actual, expected)}"
                )
    assert not found, "\n".join(found)


@pytest.fixture(scope="module")
def workspaces(runi, tmp_path_factory):
    """Workspaces by name. Each has been emitted and built as `emitted-NAME`."""
    root = tmp_path_factory.mktemp("emitted")
    originals = [
        REPOSITORY / "fixtures/flights",
        REPOSITORY / "fixtures/trades",
        HERE / "constructs",
        HERE / "everyday",
    ]
    workspaces = {
        path.name: copy_workspace(runi, root / path.name, path) for path in originals
    }

    shutil.copytree(HERE / "constructs_rust", root / "constructs", dirs_exist_ok=True)
    (root / "constructs/data/broken.csv").write_bytes(BROKEN)
    # The crate refuses these.
    functions = root / "everyday/features/functions.dsl"
    functions.write_text(
        re.sub(
            r"Scenario: (Casts|Dates|Texts|Groups|Tumbling|Sessions)\n(  .*\n)+",
            "",
            functions.read_text(),
        )
    )
    stock = {
        "item": ["nut", "nut", "bolt", None],
        "version": [2, 1, None, 1],
        "amount": pyarrow.array([1, 2, -3, 4], "int8"),
    }
    pyarrow.parquet.write_table(
        pyarrow.table(stock), root / "everyday/data/stock.parquet"
    )

    crates = {
        name: emit(workspace, *(["--interval", DAY] if name == "constructs" else []))
        for name, workspace in workspaces.items()
    }
    build(root / "build", crates, standalone=False)
    return workspaces


def sample(workspaces, name, root, *options):
    workspace = workspaces[name]
    shutil.copytree(workspace.root / "data", root / "data")
    run(name, root)
    workspace.run("run", *options)
    compare(workspace, root)


@pytest.mark.parametrize("name", ["flights", "trades"])
def test_sample_workspace(workspaces, tmp_path, name):
    sample(workspaces, name, tmp_path)


def test_every_construct(workspaces, tmp_path):
    workspace, name = workspaces["constructs"], "constructs"
    sample(workspaces, name, tmp_path, "--start", DAY, "--end", DAY)
    for directory in (workspace.root, tmp_path):
        shutil.copy(
            workspace.root / "later/changes.csv", directory / "data/changes.csv"
        )
    workspace.run("run", "listings")
    run(name, tmp_path, "listings")
    compare(workspace, tmp_path)
    assert not list(workspace.root.rglob("injected")) + list(tmp_path.rglob("injected"))

    # Each of these fails, and leaves all outputs as they were.
    outputs = lambda: {
        file: file.read_bytes()
        for file in (tmp_path / "out").rglob("*")
        if file.is_file()
    }
    changes, before = workspace.read("data/changes.csv"), outputs()
    assert "already has the rows of" in run(name, tmp_path, "days", exit=1).stderr
    for rows, message in [
        ("a,,,,\n" * 9, "is quarantined"),
        (
            "".join(f"n{n},x,1,2026-01-07T00:00:00Z,insert\n" for n in range(9)),
            "few changes",
        ),
        ("z,x,1,2026-01-07T00:00:00Z,upsert\n", "enum:operation"),
    ]:
        (tmp_path / "data/changes.csv").write_text(changes + rows)
        assert message in run(name, tmp_path, "listings", exit=1).stderr
    (tmp_path / "data/changes.csv").write_text(
        changes + "z,x,1,2026-01-07T00:00:00Z,insert\n"
    )
    for file, data, scenario, message in [
        ("broken.csv", b"", "broken", "the file is empty"),
        ("people.jsonl", b'[{"id": 1},\n{"id": 2}]\n', "people", "JSON array"),
        ("people.jsonl", gzip.compress(b'{"id": 1}\n'), "people", "not text"),
        ("people.jsonl", '{"id": 1}\n'.encode("utf-16"), "people", "not text"),
    ]:
        (tmp_path / "data" / file).write_bytes(data)
        assert message in run(name, tmp_path, scenario, exit=1).stderr
    shutil.copy(workspace.root / "data/people.jsonl", tmp_path / "data")
    # The first table must not change if the second cannot be written.
    for lost, message in [
        (
            max((tmp_path / "out/versions").glob("*.parquet"), key=os.path.getmtime),
            "versions",
        ),
        (tmp_path / "out/versions/_delta_log", "not a Delta"),
    ]:
        lost.rename(tmp_path / "lost")
        assert message in run(name, tmp_path, "listings", exit=4).stderr
        (tmp_path / "lost").rename(lost)
    for link, scenario in [
        ("data/patients.csv", "secrets"),
        ("out/patients.csv", "secrets"),
        ("out/listings", "listings"),
    ]:
        (tmp_path / link).rename(tmp_path / "lost")
        (tmp_path / link).symlink_to(workspace.root / link)
        assert "leads out of" in run(name, tmp_path, scenario, exit=4).stderr
        (tmp_path / link).unlink()
        (tmp_path / "lost").rename(tmp_path / link)
    assert (
        "RUNI_KEY_FINANCE_MASK_KEY"
        in run(
            name, tmp_path, "masks", exit=4, RUNI_KEY_FINANCE_MASK_KEY="short"
        ).stderr
    )
    assert "listings" in run(name, tmp_path, "unknown", exit=2).stderr
    assert outputs() == before


def test_everyday(workspaces, tmp_path):
    workspace = workspaces["everyday"]
    sample(workspaces, "everyday", tmp_path)
    for directory in (workspace.root, tmp_path):
        shutil.copy(workspace.root / "later/stock.csv", directory / "data/stock.csv")
    workspace.run("run", "merge", "sums")
    run("everyday", tmp_path, "merge", "sums")
    compare(workspace, tmp_path)


def test_queries(runi, tmp_path, pytestconfig):
    """Each SQL case gives Runi's result, or the emitter rejects it."""
    root, wrong = tmp_path / "queries", []
    known = write_queries(runi, root, pytestconfig.option.soak)
    build(
        tmp_path / "build",
        {"queries": emit(Workspace(runi, root), exit=1)},
        standalone=False,
    )

    emitted = [
        int(index)
        for index in re.findall(r'"s(\d+)"', (root / "crate/src/main.rs").read_text())
    ]
    for index in emitted:
        case, done = known[index], run("queries", root, f"s{index}", exit=None)
        answer = (
            Failure(done.stderr)
            if done.returncode
            else [from_json(line) for line in (root / f"out/{index}.jsonl").open()]
        )
        expected = from_text(case.expected("runi"))
        if not same(expected, answer, case.ordered):
            wrong.append(
                f"S{index}: {case.sql}\n  Runi: {to_text(expected)[:200]!r}\n  crate: {answer!r:.300}"
            )
    assert not wrong, "\n".join(wrong)

    # Most everyday cases call functions that only Runi's engine has.
    answered = {
        index
        for index, case in enumerate(known)
        if not isinstance(from_text(case.expected("runi")), Failure)
        and not case.name.startswith("everyday")
    }
    count = len(answered.intersection(emitted))
    assert count >= LEAST_SHARE * len(answered), (
        f"only {count} of {len(answered)} queries are emitted"
    )


@pytest.mark.soak
@pytest.mark.timeout(2 * 3600)
def test_standalone_build(runi, tmp_path):
    """Sharing Runi's dependencies could hide a Cargo feature that the crate lacks."""
    workspace = copy_workspace(
        runi, tmp_path / "trades", REPOSITORY / "fixtures/trades"
    )
    build(tmp_path / "build", {"standalone": emit(workspace)}, standalone=True)
    sample({"standalone": workspace}, "standalone", tmp_path)
