"""Stands in for a container runtime: a pod's network, volumes and process.

An image is this machine's /usr with the pspd of its tag, and the variables of the Dockerfile. A container has its own
network, mount and process namespaces, a read-only root, and the user of its pod. Resources are not limited.
"""

import base64
import os
import re
import shlex
import shutil
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

from control_plane import ADDRESS, BRIDGE, CORE, PORT, ApiError, ControlPlane, Json, run

DOCKERFILE = Path(__file__).parents[2] / "docker/Dockerfile"


def make_images(folder: Path, programs: dict[str, Path]) -> None:
    """Makes the folders that containers share: /etc, /usr/local/bin for each tag, and the names in DNS."""
    for part in ("etc", "dns", *(f"bin/{tag}" for tag in programs)):
        (folder / part).mkdir(parents=True)
    for tag, program in programs.items():
        shutil.copy(program, folder / "bin" / tag / "pspd")
    for name in ("ld.so.cache", "alternatives", "ssl/openssl.cnf", "ssl/certs"):
        if Path("/etc", name).exists():
            (folder / "etc" / name).parent.mkdir(exist_ok=True)
            run("cp", "-a", Path("/etc", name), folder / "etc" / name)
    (folder / "etc/nsswitch.conf").write_text("hosts: files\n")
    (folder / "etc/host.conf").write_text("multi on\n")
    (folder / "etc/hosts").symlink_to("/dns/hosts")


def replace_file(path: Path, content: bytes, mode: int = 0o644, group: int = 0) -> None:
    """Writes a file in one step, unless it has this content."""
    if path.exists() and path.read_bytes() == content:
        return
    new = path.with_name(f".{path.name}.new")
    new.write_bytes(content)
    os.chown(new, 0, group)
    new.chmod(mode)
    new.rename(path)


class Sandbox:
    """What a pod has on its machine."""

    def __init__(self, api: ControlPlane, pod: Json, folder: Path, number: int) -> None:
        self.api = api
        self.pod = pod
        self.shared = folder
        self.folder = folder / f"{number:03}-{pod['metadata']['name']}"
        self.network = f"pod{number}"
        self.address = f"10.77.{1 + number // 250}.{1 + number % 250}"
        spec = pod["spec"]
        if spec.get("initContainers") or len(spec["containers"]) != 1:
            raise NotImplementedError("the stand-in runs pods with one container")
        self.container: Json = spec["containers"][0]
        self.security: Json = spec["securityContext"]
        self.volumes: dict[str, Path] = {}
        self.programs = folder / "bin" / self.container["image"].split(":")[-1]
        spec.setdefault("volumes", [])

    def can_start(self) -> bool:
        """Whether the image and all secrets exist."""
        secrets = (it["secret"]["secretName"] for it in self.pod["spec"]["volumes"] if "secret" in it)
        return self.programs.exists() and all(self.api.find(f"{CORE}/secrets/{name}") for name in secrets)

    def create(self) -> None:
        """Gives the pod its address and its volumes."""
        (self.folder / "root").mkdir(parents=True)
        name = self.network
        run("ip", "netns", "add", name)
        run("ip", "link", "add", name, "master", BRIDGE, "up", "type", "veth", "peer", "name", "eth0", "netns", name)
        run("ip", "-n", name, "address", "add", f"{self.address}/16", "dev", "eth0")
        for link in ("lo", "eth0"):
            run("ip", "-n", name, "link", "set", link, "up")
        for volume in self.pod["spec"]["volumes"]:
            path = self.folder / volume["name"]
            if "persistentVolumeClaim" in volume:
                claim = self.api.call(
                    "GET", f"{CORE}/persistentvolumeclaims/{volume['persistentVolumeClaim']['claimName']}"
                )
                path = self.shared / claim["spec"]["volumeName"]
            path.mkdir(exist_ok=True)
            os.chown(path, 0, self.security["fsGroup"])
            path.chmod(0o2775)
            self.volumes[volume["name"]] = path
            for source in volume.get("projected", {}).get("sources", []):
                for file, content in self.projected(source).items():
                    replace_file(path / file, content, 0o640, self.security["fsGroup"])
        self.refresh()

    def projected(self, source: Json) -> dict[str, bytes]:
        """The files of one source of a projected volume."""
        if "serviceAccountToken" in source:
            account = self.pod["spec"]["serviceAccountName"]
            metadata = self.pod["metadata"]
            bound = {"apiVersion": "v1", "kind": "Pod", "name": metadata["name"], "uid": metadata["uid"]}
            made = self.api.call("POST", f"{CORE}/serviceaccounts/{account}/token", {"spec": {"boundObjectRef": bound}})
            return {source["serviceAccountToken"]["path"]: made["status"]["token"].encode()}
        if "downwardAPI" in source:
            return {item["path"]: self.field(item).encode() for item in source["downwardAPI"]["items"]}
        return self.files(source)

    def files(self, volume: Json) -> dict[str, bytes]:
        """The files of a volume with a secret or a config map."""
        if source := volume.get("secret"):
            data = self.api.call("GET", f"{CORE}/secrets/{source['secretName']}").get("data", {})
            files = {key: base64.b64decode(value) for key, value in data.items()}
        else:
            source = volume["configMap"]
            data = self.api.call("GET", f"{CORE}/configmaps/{source['name']}")["data"]
            files = {key: value.encode() for key, value in data.items()}
        return {item["path"]: files[item["key"]] for item in source["items"]} if "items" in source else files

    def refresh(self) -> None:
        """Brings secrets and config maps up to date. The files of a deleted one stay."""
        for volume in self.pod["spec"]["volumes"]:
            if source := volume.get("secret") or volume.get("configMap"):
                with suppress(ApiError):
                    for file, content in self.files(volume).items():
                        path = self.volumes[volume["name"]] / file
                        replace_file(path, content, source["defaultMode"], self.security["fsGroup"])

    def field(self, source: Json) -> str:
        """A value of the downward API."""
        path: str = source["fieldRef"]["fieldPath"]
        if path == "status.podIP":
            return self.address
        part, name = path.split(".")
        return str(self.pod[part][name])

    def as_its_user(self) -> list[str]:
        """The start of a command that runs as the container's user, with its variables."""
        variables = dict(re.findall(r"^ENV (\w+)=(.*)$", DOCKERFILE.read_text(), re.MULTILINE))
        variables |= {"PATH": "/usr/local/bin:/usr/bin"}
        variables |= {"KUBERNETES_SERVICE_HOST": ADDRESS, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for source in self.container.get("envFrom", []):
            files = self.files({"secret": {"secretName": source["secretRef"]["name"]}})
            variables |= {name: value.decode() for name, value in files.items()}
        for variable in self.container.get("env", []):
            source = variable.get("valueFrom")
            variables[variable["name"]] = self.field(source) if source else variable.get("value", "")
        user = [f"--reuid={self.security['runAsUser']}", f"--regid={self.security['runAsGroup']}"]
        user += [f"--groups={self.security['fsGroup']}", "--no-new-privs", "--bounding-set=-all"]
        return ["setpriv", *user, "env", "-i", *(f"{name}={value}" for name, value in variables.items())]

    def start(self) -> None:
        """Starts the container's command as the first process of its namespaces."""
        root = self.folder / "root"
        steps = [f"mount -t tmpfs -o mode=755 root {shlex.quote(str(root))}", f"cd {shlex.quote(str(root))}"]

        def bind(source: Path, target: str, read_only: bool) -> None:
            options = "bind,ro" if read_only else "bind"
            steps.append(f"mkdir -p .{target} && mount -o {options} {shlex.quote(str(source))} .{target}")

        steps.append(f"cp -a {shlex.quote(str(self.shared / 'etc'))} etc")
        steps.append("ln -s usr/bin usr/sbin usr/lib usr/lib64 . && mkdir proc && mount -t proc proc proc")
        bind(Path("/usr"), "/usr", True)
        bind(Path("/dev"), "/dev", False)
        bind(self.programs, "/usr/local/bin", True)
        bind(self.shared / "dns", "/dns", True)
        for mount in self.container.get("volumeMounts", []):
            bind(self.volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False))
        if self.container["securityContext"]["readOnlyRootFilesystem"]:
            steps.append("mount -o remount,ro,bind .")
        steps.append('exec chroot . "$@"')
        command = ["nsenter", f"--net=/run/netns/{self.network}", "unshare", "--mount", "--pid", "--kill-child"]
        command += ["sh", "-ec", "\n".join(steps), "sh", *self.as_its_user()]
        # Kubernetes reads `$$` in a command as one `$`.
        command += [part.replace("$$", "$") for part in self.container["command"]]
        with (self.folder / "log").open("a") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def first_process(self) -> int | None:
        """The id of the container's first process, if it runs."""
        for status in Path("/proc").glob("[0-9]*/status"):
            with suppress(FileNotFoundError, ProcessLookupError):
                if f"\nPPid:\t{self.process.pid}\n" in status.read_text():
                    return int(status.parent.name)
        return None

    def send(self, number: signal.Signals) -> None:
        """Sends a signal to the container's first process."""
        with suppress(ProcessLookupError):
            if process := self.first_process():
                os.kill(process, number)

    def exec_prefix(self) -> list[str]:
        """The start of a command that runs in the container."""
        enter = ["nsenter", f"--target={self.first_process()}", "--mount", "--net", "--pid", "--root", "--wd"]
        return [*enter, *self.as_its_user()]

    def execute(self, *command: str) -> str:
        """Runs a command in the container, as `kubectl exec` does."""
        return run(*self.exec_prefix(), *command)

    def destroy(self) -> None:
        """Takes the address away. The log stays."""
        run("ip", "link", "delete", self.network)
        run("ip", "netns", "delete", self.network)
        for path in self.volumes.values():
            if path.parent == self.folder:
                shutil.rmtree(path)
