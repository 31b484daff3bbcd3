"""Resource limits under cgroup v2, whichever version the host has.

QEMU boots Debian's kernel with the host's files, and `init.sh` makes the assertions.
"""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest

from support.servers import require

MODULES = "virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_blk netfs fscache 9pnet 9pnet_virtio 9p"


@pytest.fixture
def kernel(tmp_path):
    """The unpacked kernel package."""
    depends = subprocess.run(
        [require("apt-cache"), "depends", "linux-image-amd64"],
        capture_output=True,
        text=True,
        check=False,
    )
    if not (package := re.search(r"Depends: (linux-image\S+)", depends.stdout)):
        pytest.skip("Debian's kernel package is not available")

    subprocess.run(["apt-get", "download", package[1]], cwd=tmp_path, check=True)
    subprocess.run(
        ["dpkg-deb", "--extract", *tmp_path.glob("*.deb"), tmp_path / "kernel"],
        check=True,
    )
    return tmp_path / "kernel"


@pytest.fixture
def initrd(runi, kernel, tmp_path):
    files = tmp_path / "initrd"
    (files / "root").mkdir(parents=True)
    shutil.copy(require("busybox"), files)
    for module in kernel.rglob("*.ko"):
        if module.stem in MODULES.split():
            shutil.copy(module, files)

    (files / "init").write_text(f"""#!/busybox sh
for module in {MODULES}; do /busybox insmod /$module.ko; done
/busybox mount -t 9p -o trans=virtio,msize=512000,cache=loose,ro host /root
exec /busybox switch_root /root /bin/bash "{Path(__file__).with_name("init.sh")}" "{runi}"
""")
    (files / "init").chmod(0o755)

    archive = tmp_path / "initrd.cpio"
    subprocess.run(
        [require("cpio"), "--create", "--format=newc", "-O", archive],
        input="\n".join(os.listdir(files)),
        text=True,
        cwd=files,
        check=True,
    )
    return archive


@pytest.mark.timeout(1800)
def test_limits_hold_for_an_unprivileged_service(kernel, initrd, tmp_path):
    with open(tmp_path / "disk", "wb") as disk:
        disk.truncate(64 << 20)
    [image] = kernel.glob("boot/vmlinuz-*")
    machine = (
        "-cpu max -smp 2 -m 6G -display none -serial stdio -no-reboot -nic none "
        "-drive file=disk,format=raw,if=virtio -virtfs "
        "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"
    )
    boot = [
        "-kernel",
        image,
        "-initrd",
        initrd,
        "-append",
        "console=ttyS0 quiet loglevel=1 panic=-1",
    ]

    console = subprocess.check_output(
        [require("qemu-system-x86_64"), *machine.split(), *boot],
        cwd=tmp_path,
        stdin=subprocess.DEVNULL,
        text=True,
    )
    assert "all limits hold" in console, console
