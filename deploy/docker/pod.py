"""Runs a pod of the chart's StatefulSet in the files of an image.

The pod has its own network, mounts and processes, and the chart's command, variables, volumes and user. It has no
seccomp profile, no limits of resources, and no API of Kubernetes.
"""

import os
import shlex
import signal
import subprocess
from dataclasses import dataclass
from pathlib import Path
from typing import Any

Json = dict[str, Any]

BRIDGE = "pods"
NETWORK = "10.77.0"
NAMESPACE = "test"


def run(*command: str | Path) -> str:
    """The output of a command that must succeed."""
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True, timeout=60).stdout


@dataclass(frozen=True)
class Image:
    """An unpacked image, and its OCI configuration."""

    root: Path
    config: Json


class Pod:
    """One pod, whose volumes outlast its container."""

    def __init__(self, image: Image, nodes: Json, ordinal: int, folder: Path) -> None:
        self.image = image
        self.name = f"{nodes['metadata']['name']}-{ordinal}"
        self.address = f"{NETWORK}.{10 + ordinal}"
        self.folder = folder / self.name
        self.spec: Json = nodes["spec"]["template"]["spec"]
        if self.spec.get("initContainers"):
            raise NotImplementedError("init containers are not run")
        (self.container,) = self.spec["containers"]

    def create(self, contents: dict[str, dict[str, str]]) -> None:
        """Makes the network and the volumes. `contents` has the files of each secret and config map."""
        name, group = self.name, self.spec["securityContext"]["fsGroup"]
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "master", BRIDGE, "up", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "-n", name, "address", "add", f"{self.address}/24", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", name, "link", "set", link, "up")
        for mount in self.container["volumeMounts"]:
            run("install", "-d", f"--group={group}", "--mode=2775", self.folder / mount["name"])
            run("install", "-d", self.image.root / mount["mountPath"][1:])
        for volume in self.spec["volumes"]:
            if source := volume.get("secret") or volume.get("configMap"):
                files = contents[source.get("secretName") or source["name"]]
                for item in source.get("items") or [{"key": key, "path": key} for key in files]:
                    path = self.folder / volume["name"] / item["path"]
                    path.write_text(files[item["key"]])
                    os.chown(path, 0, group)
                    path.chmod(source.get("defaultMode", 0o644))

    def variables(self) -> list[str]:
        """Those of the image, then those of the chart."""
        fields = {"status.podIP": self.address, "metadata.name": self.name, "metadata.namespace": NAMESPACE}
        found = list(self.image.config["Env"])
        for variable in self.container["env"]:
            source = variable.get("valueFrom")
            value = fields[source["fieldRef"]["fieldPath"]] if source else variable.get("value", "")
            found.append(f"{variable['name']}={value}")
        return found

    def start(self) -> None:
        """Starts the container's command as the first process of its namespaces."""
        root = str(self.image.root)
        steps = [["mount", "--bind", root, root], ["cd", root], ["mount", "-t", "proc", "proc", "proc"]]
        steps.append(["mount", "--bind", "/dev", "dev"])
        for mount in self.container["volumeMounts"]:
            options = "bind,ro" if mount.get("readOnly") else "bind"
            steps.append(["mount", "-o", options, str(self.folder / mount["name"]), root + mount["mountPath"]])
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            steps.append(["mount", "-o", "remount,ro,bind", root])
        security = self.spec["securityContext"]
        user = ["setpriv", f"--reuid={security['runAsUser']}", f"--regid={security['runAsGroup']}"]
        user += [f"--groups={security['fsGroup']}", "--no-new-privs", "--bounding-set=-all"]
        steps.append(["exec", "chroot", ".", *user, "env", "-i", *self.variables(), *self.container["command"]])
        command = ["nsenter", f"--net=/run/netns/{self.name}", "unshare", "--mount", "--pid", "--kill-child"]
        command += ["sh", "-ec", "\n".join(map(shlex.join, steps))]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def pid(self) -> int:
        """The id of the container's first process, as seen from outside."""
        return int(run("ps", "-o", "pid=", "--ppid", str(self.process.pid)))

    def stop(self) -> int:
        """Sends the image's stop signal, and returns the exit code. Fails after the pod's grace period."""
        os.kill(self.pid(), signal.Signals[self.image.config["StopSignal"]])
        return self.process.wait(self.spec["terminationGracePeriodSeconds"])
