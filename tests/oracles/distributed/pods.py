"""Runs the pods of the JobSet in `docs/guides/distributed.md` as processes, the way a kubelet would.

Each pod has its own machine and root file system, the user and the environment of its manifest, and
the entry point of `packaging/Dockerfile`. Restarts and resource limits are not emulated.
"""

import json
import re
import shlex
import shutil
import subprocess
import tempfile
from pathlib import Path

import yaml

from support.servers import require
from support.workspace import REPOSITORY

# The user `nonroot` of the image.
IMAGE_USER = 65532
# What the base image and the container runtime provide.
SYSTEM_DIRECTORIES = "lib lib64 usr/lib usr/lib64 etc/ssl dev proc sys".split()


def find(pattern, path, flags=re.MULTILINE):
    return re.search(pattern, (REPOSITORY / path).read_text(), flags)[1]


def run(*command):
    subprocess.run(list(map(str, command)), check=True)


class JobSet:
    """The image contains `workspace`. `secrets` has the keys and values of each Secret."""

    def __init__(self, workspace, network, directory, secrets):
        self.workspace, self.network = workspace, network
        self.directory, self.secrets = directory, secrets
        directory.mkdir()

        self.entry_point = json.loads(find(r"^ENTRYPOINT (.*)", "packaging/Dockerfile"))
        self.working_directory = find(r"^WORKDIR (.*)", "packaging/Dockerfile")

        pattern = r"### Kubernetes.*?```yaml\n(.*?)```"
        manifest = find(pattern, "docs/guides/distributed.md", re.DOTALL)
        objects = {found["kind"]: found for found in yaml.safe_load_all(manifest)}
        self.claim = objects["PersistentVolumeClaim"]["metadata"]["name"]

        # The job, the specification and the DNS name of the pod on each machine.
        self.pods = []
        name = objects["JobSet"]["metadata"]["name"]
        for job in objects["JobSet"]["spec"]["replicatedJobs"]:
            spec = job["template"]["spec"]
            for index in range(spec["parallelism"]):
                host = f"{name}-{job['name']}-0-{index}.{name}"
                self.pods.append((job["name"], spec["template"]["spec"], host))

    def start(self, job):
        """Starts new pods for one of the replicated jobs, and returns their processes."""
        return [
            self._start_pod(machine, pod)
            for machine, (name, pod, _) in enumerate(self.pods)
            if name == job
        ]

    def _start_pod(self, machine, pod):
        (container,) = pod["containers"]
        root = self._create_root()
        mounts = [
            (Path("/", name), name)
            for name in SYSTEM_DIRECTORIES
            if Path("/", name).is_dir()
        ]
        mounts += [(self.workspace.runi, self.entry_point[0])]
        mounts += self._volume_mounts(pod, container, root)

        script = []
        for source, path in mounts:
            target = root / path.lstrip("/")
            if not target.exists():
                target.mkdir(parents=True)
            script.append(["mount", "--rbind", str(source), str(target)])

        env = {it["name"]: self._value(it, machine) for it in container["env"]}
        arguments = [
            re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], argument)
            for argument in container["args"]
        ]
        context = pod["securityContext"]
        script.append(
            [
                *["exec", "env", "--ignore-environment", "HOME=/home/nonroot"],
                *[f"{name}={value}" for name, value in env.items()],
                *[require("unshare"), f"--root={root}"],
                f"--wd={self.working_directory}",
                f"--setuid={context['runAsUser']}",
                f"--setgid={context['runAsGroup']}",
                *self.entry_point,
                *arguments,
            ]
        )

        shell = ["sh", "-c", " && ".join(map(shlex.join, script))]
        process = subprocess.Popen(
            [*self.network.on(machine), "unshare", "--mount", *shell],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.workspace.started.append(process)
        return process

    def _create_root(self):
        """The files of the image, and the DNS records of the JobSet."""
        root = Path(tempfile.mkdtemp(dir=self.directory))
        root.chmod(0o755)
        for name in ["etc", "tmp", "home/nonroot"]:
            (root / name).mkdir(parents=True)
        (root / "tmp").chmod(0o1777)

        program = root / self.entry_point[0].lstrip("/")
        program.parent.mkdir(parents=True)
        program.touch()

        workspace = root / self.working_directory.lstrip("/")
        shutil.copytree(self.workspace.root, workspace)
        run("chown", "-R", IMAGE_USER, workspace, root / "home/nonroot")

        records = [
            f"{self.network.address(machine)} {host}\n"
            for machine, (_, _, host) in enumerate(self.pods)
        ]
        (root / "etc/hosts").write_text("".join(records))
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")
        return root

    def _volume_mounts(self, pod, container, root):
        volumes = {
            volume["name"]: self._volume(volume, pod["securityContext"], root)
            for volume in pod["volumes"]
        }

        for mount in container["volumeMounts"]:
            volume = volumes[mount["name"]]
            source = volume / mount.get("subPath", "")
            if not source.exists():
                source.mkdir()
                source.chmod(volume.stat().st_mode)
            yield source, mount["mountPath"]

    def _volume(self, volume, context, root):
        if "emptyDir" in volume:
            path = root.with_name(f"{root.name}-{volume['name']}")
            path.mkdir()
            path.chmod(0o777)
            return path

        assert volume["persistentVolumeClaim"]["claimName"] == self.claim
        path = self.directory / "volumes" / self.claim
        keeps_modes = context.get("fsGroupChangePolicy") == "OnRootMismatch"
        if path.exists() and keeps_modes:
            return path

        path.mkdir(parents=True, exist_ok=True)
        if "fsGroup" in context:
            run("chgrp", "-R", context["fsGroup"], path)
            run("chmod", "-R", "g+rwX", path)
            run("chmod", "g+s", path)
        return path

    def _value(self, variable, machine):
        match variable:
            case {"value": value}:
                return value
            case {"valueFrom": {"secretKeyRef": {"name": name, "key": key}}}:
                return self.secrets[name][key]
            case {"valueFrom": {"fieldRef": {"fieldPath": "status.podIP"}}}:
                return self.network.address(machine)
        raise AssertionError(f"cannot emulate {variable}")
