"""A real control plane of Kubernetes (etcd, API server, controllers, scheduler), and a client for it.

It listens on a bridge in the play's own network namespace, which has no route to anything else.
"""

import http.client
import json
import os
import secrets
import ssl
import subprocess
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

Json = dict[str, Any]

BRIDGE = "pods"
ADDRESS = "10.77.0.1"
PORT = 6443
# As in docs/operate/kubernetes.md.
NAMESPACE = "psp"
CORE = f"/api/v1/namespaces/{NAMESPACE}"
APPS = f"/apis/apps/v1/namespaces/{NAMESPACE}"
# Not the one for nodes: it would evict all pods, because the stand-in for the kubelets sends no heartbeats.
CONTROLLERS = (
    "statefulset,deployment,replicaset,job,cronjob,disruption,endpointslice,garbagecollector,serviceaccount,"
    "root-ca-cert-publisher,persistentvolume-binder,pvc-protection,validatingadmissionpolicy-status-controller"
)


def run(*command: str | Path, text: str = "") -> str:
    """Runs a command with this input to its end, and returns what it printed."""
    ended = subprocess.run(command, input=text, capture_output=True, text=True, timeout=600)
    if ended.returncode != 0:
        raise RuntimeError(f"{' '.join(map(str, command))}: {ended.stderr}")
    return ended.stdout


def until(what: str, holds: Callable[[], object], seconds: float = 120) -> None:
    """Waits for a condition, and fails with its description after the limit."""
    end = time.monotonic() + seconds
    while not holds():
        if time.monotonic() > end:
            raise TimeoutError(f"not within {seconds} s: {what}")
        time.sleep(0.25)


class ApiError(Exception):
    """An answer of the API server that is no success."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status}: {text}")
        self.status = status


class ControlPlane:
    """The programs, which end with the play's process namespace."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.token = secrets.token_hex(16)
        self.kubeconfig = folder / "kubeconfig"
        self.certificate = folder / "api.crt"
        self.connections = threading.local()

    def start(self) -> None:
        """Starts all programs, and makes a namespace that admits only pods of the restricted security standard."""
        self.folder.mkdir(mode=0o700)
        run("ip", "link", "set", "lo", "up")
        run("ip", "link", "add", BRIDGE, "address", "02:00:00:00:00:01", "type", "bridge")
        run("ip", "address", "add", f"{ADDRESS}/16", "dev", BRIDGE)
        run("ip", "link", "set", BRIDGE, "up")
        key, tokens = self.folder / "api.key", self.folder / "tokens"
        request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=api -addext subjectAltName=IP:{ADDRESS}"
        authority, authority_key = self.folder / "ca.crt", self.folder / "ca.key"
        authority_request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=authority -addext keyUsage=keyCertSign"
        run("openssl", *authority_request.split(), "-keyout", authority_key, "-out", authority)
        signed: list[str | Path] = ["-CA", authority, "-CAkey", authority_key, "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", *request.split(), *signed, "-keyout", key, "-out", self.certificate)
        self.tls = ssl.create_default_context(cafile=authority)
        tokens.write_text(f"{self.token},admin,admin,system:masters\n")
        cluster = {"server": f"https://{ADDRESS}:{PORT}", "certificate-authority": str(authority)}
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "play", "cluster": cluster}],
            "users": [{"name": "play", "user": {"token": self.token}}],
            "contexts": [{"name": "play", "context": {"cluster": "play", "user": "play"}}],
            "current-context": "play",
        }
        self.kubeconfig.write_text(json.dumps(kubeconfig))

        etcd = "http://127.0.0.1:2379"
        self.spawn(
            "etcd",
            f"--data-dir={self.folder}/etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            "--listen-peer-urls=http://127.0.0.1:2380",
        )
        self.spawn(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            f"--bind-address={ADDRESS}",
            f"--advertise-address={ADDRESS}",
            f"--secure-port={PORT}",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={key}",
            f"--token-auth-file={tokens}",
            "--authorization-mode=RBAC",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
            "--service-cluster-ip-range=10.78.0.0/16",
            "--disable-admission-plugins=TaintNodesByCondition",
        )
        until("the API server is ready", self.is_ready, 240)
        client = [f"--kubeconfig={self.kubeconfig}", f"--master={cluster['server']}"]
        alone = ["--leader-elect=false", "--secure-port=0"]
        self.spawn(
            "kube-controller-manager",
            *client,
            *alone,
            f"--controllers={CONTROLLERS}",
            f"--root-ca-file={authority}",
            "--use-service-account-credentials",
            "--pvclaimbinder-sync-period=1s",
        )
        self.spawn("kube-scheduler", *client, *alone)
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self.call("POST", "/api/v1/namespaces", {"metadata": {"name": NAMESPACE, "labels": labels}})
        until("the controllers run", lambda: self.find(f"{CORE}/configmaps/kube-root-ca.crt"))

    def spawn(self, program: str, *arguments: str) -> None:
        """Starts a program with a log of its own."""
        with (self.folder / f"{program}.log").open("w") as log:
            subprocess.Popen([program, *arguments], stdout=log, stderr=log, env={"PATH": os.environ["PATH"]})

    def is_ready(self) -> bool:
        """Whether the API server serves."""
        try:
            self.request("GET", "/readyz", None)
        except (OSError, ApiError):
            return False
        return True

    def request(self, method: str, path: str, body: Json | None) -> bytes:
        """Sends one request as the administrator, over this thread's connection."""
        connection: http.client.HTTPSConnection | None = getattr(self.connections, "open", None)
        self.connections.open = None
        if connection is None or time.monotonic() - self.connections.used > 30:
            connection = http.client.HTTPSConnection(ADDRESS, PORT, context=self.tls, timeout=60)
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.read()
        self.connections.open, self.connections.used = connection, time.monotonic()
        if answer.status >= 300:
            raise ApiError(answer.status, text.decode())
        return text

    def call(self, method: str, path: str, body: Json | None = None) -> Json:
        """Sends a request, and returns the object in the answer."""
        answer: Json = json.loads(self.request(method, path, body))
        return answer

    def find(self, path: str) -> Json | None:
        """An object, if it exists."""
        try:
            return self.call("GET", path)
        except ApiError as error:
            if error.status != 404:
                raise
            return None

    def items(self, path: str) -> list[Json]:
        """The objects of a list."""
        items: list[Json] = self.call("GET", path)["items"]
        return items

    def helm(self, *arguments: str | Path) -> str:
        """Runs helm against this control plane, and no other."""
        server = [f"--kubeconfig={self.kubeconfig}", f"--kube-apiserver=https://{ADDRESS}:{PORT}"]
        folders = [f"HELM_{it}_HOME={self.folder}/helm" for it in ("CACHE", "CONFIG", "DATA")]
        folders.append(f"KUBECACHEDIR={self.folder}/helm")
        return run("env", *folders, "helm", *server, f"--namespace={NAMESPACE}", *arguments)

    def kubectl(self, *arguments: str, text: str = "") -> str:
        """Runs kubectl against this control plane, and no other."""
        server = [f"--kubeconfig={self.kubeconfig}", f"--server=https://{ADDRESS}:{PORT}"]
        options = [f"--cache-dir={self.folder}/kubectl", f"--namespace={NAMESPACE}"]
        return run("kubectl", *server, *options, *arguments, text=text)
