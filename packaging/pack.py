"""Packs a binary of runi as an archive and as a Python wheel: `pack.py BINARY NOTICES TARGET DIRECTORY`.

Equal binaries give equal bytes: times, owners and orders are fixed.
"""

import base64
import gzip
import hashlib
import io
import os
import pathlib
import sys
import tarfile
import zipfile

ROOT = pathlib.Path(__file__).resolve().parent.parent
# The oldest systems on which the binaries of the release workflow run.
PLATFORMS = {
    "x86_64-unknown-linux-gnu": "manylinux_2_35_x86_64",
    "aarch64-unknown-linux-gnu": "manylinux_2_35_aarch64",
    "aarch64-apple-darwin": "macosx_14_0_arm64",
}
# Only rows need other packages.
EXTRAS = {"arrow": ["pyarrow>=19"], "pandas": ["pyarrow>=19", "pandas>=2.2"], "polars": ["pyarrow>=19", "polars>=1"]}


def version():
    lines = (ROOT / "Cargo.toml").read_text().splitlines()
    return next(line.split('"')[1] for line in lines if line.startswith("version = "))


def archive(files):
    """A `.tar.gz` with the files at its top."""
    packed = io.BytesIO()
    with gzip.GzipFile(fileobj=packed, mode="wb", mtime=0) as compressed, tarfile.open(fileobj=compressed, mode="w") as tar:
        for name, mode, content in files:
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(content), mode
            tar.addfile(entry, io.BytesIO(content))
    return packed.getvalue()


def wheel(binary, notices, target, compression=zipfile.ZIP_DEFLATED):
    """The name and the content of a wheel that installs the package in `python`, and the binary as a script."""
    name = f"runi-{version()}"
    platform = PLATFORMS[target]
    extras = ""
    for extra, packages in EXTRAS.items():
        extras += f"Provides-Extra: {extra}\n" + "".join(f'Requires-Dist: {package}; extra == "{extra}"\n' for package in packages)
    repository = os.environ.get("RUNI_REPOSITORY")
    project_url = f"Project-URL: Repository, https://github.com/{repository}\n" if repository else ""
    metadata = (
        f"Metadata-Version: 2.1\nName: runi\nVersion: {version()}\nSummary: Check, test and run data pipelines\n"
        f"License: Apache-2.0\n{project_url}Requires-Python: >=3.10\n"
        f"{extras}Classifier: Typing :: Typed\nDescription-Content-Type: text/markdown\n\n"
    )
    package = sorted([*ROOT.glob("python/runi/*.py"), ROOT / "python/runi/py.typed"])
    files = [
        *((f"runi/{path.name}", 0o644, path.read_bytes()) for path in package),
        (f"{name}.data/scripts/runi", 0o755, binary),
        (f"{name}.dist-info/METADATA", 0o644, metadata.encode() + (ROOT / "README.md").read_bytes()),
        (f"{name}.dist-info/WHEEL", 0o644, f"Wheel-Version: 1.0\nGenerator: runi\nRoot-Is-Purelib: false\nTag: py3-none-{platform}\n".encode()),
        (f"{name}.dist-info/licenses/LICENSE", 0o644, (ROOT / "LICENSE").read_bytes()),
        (f"{name}.dist-info/licenses/NOTICES", 0o644, notices),
    ]
    record = ""
    for path, _, content in files:
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
        record += f"{path},sha256={digest},{len(content)}\n"
    files.append((f"{name}.dist-info/RECORD", 0o644, f"{record}{name}.dist-info/RECORD,,\n".encode()))
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        for path, mode, content in files:
            entry = zipfile.ZipInfo(path, (1980, 1, 1, 0, 0, 0))
            entry.external_attr = (0o100000 | mode) << 16
            entry.compress_type = compression
            archive.writestr(entry, content)
    return f"{name}-py3-none-{platform}.whl", packed.getvalue()


def main():
    binary, notices, target, directory = sys.argv[1:]
    binary, notices, directory = pathlib.Path(binary).read_bytes(), pathlib.Path(notices).read_bytes(), pathlib.Path(directory)
    directory.mkdir(parents=True, exist_ok=True)
    texts = [(name, 0o644, (ROOT / name).read_bytes()) for name in ("LICENSE", "README.md")]
    (directory / f"runi-{target}.tar.gz").write_bytes(archive([("runi", 0o755, binary), ("NOTICES", 0o644, notices), *texts]))
    name, content = wheel(binary, notices, target)
    (directory / name).write_bytes(content)


if __name__ == "__main__":
    main()
