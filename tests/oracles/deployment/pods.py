"""Runs the pods of the chart's StatefulSets as processes, the way a kubelet would.

Each pod has its own network, a read-only root with its volumes, and the user, the environment and the
command of its manifest. It has no capabilities, and cannot write to cgroups. The host's programs
stand in for the image. Resource limits, network policies, seccomp and AppArmor are not emulated.
"""

import os
import re
import shlex
import shutil
import ssl
import subprocess
import urllib.request
from pathlib import Path

from deployment.processes import eventually
from support.servers import is_listening, require
from support.workspace import COMMAND_TIMEOUT_SECONDS, Workspace

SYSTEM_DIRECTORIES = "bin lib lib64 usr etc/alternatives etc/ssl dev proc".split()
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/bin"


def expand(text, env):
    """Replaces `$(NAME)` and `$$` as Kubernetes does."""
    return re.sub(
        r"\$\$|\$\((\w+)\)",
        lambda found: env.get(found[1], found[0]) if found[1] else "$",
        text,
    )


class Release:
    """The pods of rendered `objects`, by name. Their Secrets and claims are below `directory`."""

    def __init__(self, runi, objects, network, directory):
        self.runi, self.objects = runi, objects
        self.network, self.directory = network, directory
        self.pods, self.hosts = {}, "127.0.0.1 localhost\n"

        for (kind, name), found in objects.items():
            if kind != "StatefulSet":
                continue
            service = objects["Service", found["spec"]["serviceName"]]
            assert service["spec"]["publishNotReadyAddresses"]
            domain = "{name}.{namespace}.svc.cluster.local".format(
                **service["metadata"]
            )

            for index in range(found["spec"]["replicas"]):
                spec = found["spec"]["template"]["spec"]
                pod = Pod(self, f"{name}-{index}", spec, len(self.pods))
                self.pods[pod.name] = pod
                self.hosts += f"{pod.address} {pod.name}.{domain} {domain}\n"

    def volume(self, name):
        """The directory of a claim or a Secret, with the permissions that `fsGroup` gives it."""
        path = self.directory / name
        if not path.exists():
            path.mkdir(parents=True)
            os.chown(path, 0, 65532)
            path.chmod(0o2775)
        return path

    def logs(self):
        return "\n".join(f"{name}:\n{pod.log()}" for name, pod in self.pods.items())


class Pod:
    def __init__(self, release, name, spec, machine):
        self.release, self.name, self.spec, self.machine = release, name, spec, machine
        (self.container,) = spec["containers"]
        self.address = release.network.address(machine)
        self.directory = release.directory / name

        self.env = {"PATH": PATH}
        for variable in self.container["env"]:
            if "value" in variable:
                value = expand(variable["value"], self.env)
            else:
                assert variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name"
                value = name
            self.env[variable["name"]] = value

    @property
    def state(self):
        return self.release.volume(f"state-{self.name}")

    def start(self):
        """Starts a new pod, which keeps only the claims of an earlier one."""
        shutil.rmtree(self.directory, ignore_errors=True)
        root = self.directory / "root"
        for name in ["etc", "old", "workspace", "bin-of-image"]:
            (root / name).mkdir(parents=True)
        (root / "etc/hosts").write_text(self.release.hosts)
        (root / "etc/host.conf").write_text("multi on\n")
        (root / "etc/nsswitch.conf").write_text("hosts: files\n")

        script = [["mount", "--bind", root, root]]
        for source, path in self._mounts(root):
            target = root / path.lstrip("/")
            if Path(source).is_dir():
                script.append(["mkdir", "-p", target])
            else:
                script.append(["touch", target])
            script.append(["mount", "--rbind", source, target])

        command = [*self.container["command"], *self.container["args"]]
        script += [
            # A process in a chroot could not create a user namespace.
            [require("pivot_root"), root, root / "old"],
            ["cd", "/workspace"],
            ["umount", "--lazy", "/old"],
            ["mount", "-o", "remount,bind,ro", "/"],
            ["exec", *self._as_user(), *(expand(word, self.env) for word in command)],
        ]
        text = " && ".join(shlex.join(map(str, line)) for line in script)

        with open(self.directory / "log", "w") as log:
            self.process = subprocess.Popen(
                [*self.release.network.on(self.machine), "unshare", "--mount"]
                + ["sh", "-c", text],
                stdout=log,
                stderr=log,
            )
        Workspace.started.append(self.process)
        eventually(self.log)

    def stop(self):
        self.process.terminate()
        self.process.wait(self.spec["terminationGracePeriodSeconds"])

    def log(self):
        log = self.directory / "log"
        return log.read_text() if log.exists() else ""

    def exec(self, *command, input="", exit=0):
        """Like `kubectl exec`. Returns stdout, and for a failure stderr."""
        done = self._exec(command, input)
        assert done.returncode == exit, f"{done.stderr}\n{self.release.logs()}"
        return done.stderr if exit else done.stdout

    def passes(self, probe):
        assert self.process.poll() is None, self.log()
        ports = {it["name"]: it["containerPort"] for it in self.container["ports"]}

        match self.container[probe]:
            case {"exec": {"command": command}}:
                return self._exec(command, "").returncode == 0
            case {"tcpSocket": {"port": port}}:
                return is_listening(ports[port], self.address)
            case {"httpGet": {"scheme": scheme, "port": port, "path": path}}:
                url = f"{scheme}://{self.address}:{ports[port]}{path}"
                opener = urllib.request.build_opener(
                    urllib.request.ProxyHandler({}),
                    urllib.request.HTTPSHandler(
                        context=ssl._create_unverified_context()
                    ),
                )
                try:
                    opener.open(url, timeout=5).close()
                except OSError:
                    return False
                return True
        raise AssertionError(f"cannot emulate {probe}")

    def wait_until_ready(self):
        eventually(lambda: self.passes("readinessProbe"), self.release.logs)

    def _exec(self, command, input):
        enter = ["nsenter", f"--target={self.process.pid}", "--mount", "--net"]
        return subprocess.run(
            [*enter, *self._as_user(), *command],
            input=input,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_SECONDS,
        )

    def _as_user(self):
        context = self.container["securityContext"]
        assert context["capabilities"] == {"drop": ["ALL"]}
        assert context["readOnlyRootFilesystem"]
        assert not context["allowPrivilegeEscalation"]

        user = self.spec["securityContext"]
        return [
            *["setpriv", "--no-new-privs", "--bounding-set=-all", "--clear-groups"],
            *[f"--reuid={user['runAsUser']}", f"--regid={user['runAsGroup']}"],
            *["env", "--ignore-environment"],
            *[f"{name}={value}" for name, value in self.env.items()],
        ]

    def _mounts(self, root):
        for name in SYSTEM_DIRECTORIES:
            if Path("/", name).is_dir():
                yield f"/{name}", name
        yield root / "bin-of-image", "/usr/local/bin"
        yield self.release.runi, "/usr/local/bin/runi"

        volumes = {it["name"]: self._volume(it) for it in self.spec["volumes"]}
        volumes["state"] = self.state
        for mount in self.container["volumeMounts"]:
            yield volumes[mount["name"]] / mount.get("subPath", ""), mount["mountPath"]

    def _volume(self, volume):
        match volume:
            case {"persistentVolumeClaim": {"claimName": name}}:
                return self.release.volume(name)
            case {"secret": {"secretName": name}}:
                return self.release.volume(name)

        path = self.release.volume(f"{self.name}/{volume['name']}")
        if source := volume.get("configMap"):
            files = self.release.objects["ConfigMap", source["name"]]["data"]
            for name, text in files.items():
                (path / name).write_text(text)
                (path / name).chmod(source["defaultMode"])
        return path
