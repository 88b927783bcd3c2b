"""Nodes from the image, started as the chart would, keep a login: `scenario.py ROOT IMAGE-JSON FOLDER`.

`test` runs this as the first process of new namespaces. So the nodes reach nothing else, and end with it.
"""

import json
import os
import secrets
import sys
import time
import tomllib
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import yaml

from pod import BRIDGE, NAMESPACE, NETWORK, Image, Json, Pod, run

CHART = Path(__file__).parents[1] / "helm/psp-edge"
RELEASE = "psp-edge"
API_KEY = secrets.token_hex(32)
COOKIE = {"name": "sid", "value": "kept-by-the-image", "domain": "shop.example", "path": "/"}
READY_SECONDS = 60


def render() -> list[Json]:
    """The chart with its defaults, but without zones, which come from the API of Kubernetes."""
    options = ["--kubeconfig=/dev/null", "--kube-version=1.30.0", f"--namespace={NAMESPACE}", "--set=zones.from=none"]
    return [found for found in yaml.safe_load_all(run("helm", "template", RELEASE, CHART, *options)) if found]


def pspd(image: Image, *arguments: str) -> str:
    """Runs the image's entry point as the image's user."""
    config = image.config
    variables = ["env", "-i", *config["Env"], f"PSP_API_KEY={API_KEY}"]
    return run("chroot", f"--userspec={config['User']}", image.root, *variables, *config["Entrypoint"], *arguments)


def make_secrets(image: Image, cluster: str) -> dict[str, dict[str, str]]:
    """The secrets that the chart's job would create."""
    pspd(image, "node", "init-ca", "--cluster", cluster, "--out", "/var/lib/pspd/ca")
    keys = {name: secrets.token_hex(32) for name in ("cluster-secret", "operator-key")}
    return {
        f"{RELEASE}-authority": {file.name: file.read_text() for file in (image.root / "var/lib/pspd/ca").iterdir()},
        f"{RELEASE}-master-key": {"master-key": secrets.token_hex(32)},
        f"{RELEASE}-keys": {"api-key": API_KEY, **keys},
    }


def create_pods(image: Image, folder: Path) -> list[Pod]:
    """The first three pods and one that joins, on one network and with their names in /etc/hosts."""
    objects = render()
    (nodes,) = (found for found in objects if found["kind"] == "StatefulSet")
    contents = {found["metadata"]["name"]: found.get("data", {}) for found in objects if found["kind"] == "ConfigMap"}
    contents |= make_secrets(image, tomllib.loads(contents[RELEASE]["node.toml"])["cluster"]["name"])
    run("mount", "--mkdir", "-t", "tmpfs", "netns", "/run/netns")
    run("ip", "link", "add", BRIDGE, "up", "type", "bridge")
    run("ip", "address", "add", f"{NETWORK}.1/24", "dev", BRIDGE)
    pods = [Pod(image, nodes, ordinal, folder) for ordinal in range(4)]
    for pod in pods:
        pod.create(contents)
    peers = f"{nodes['spec']['serviceName']}.{NAMESPACE}.svc.cluster.local"
    hosts = "".join(f"{pod.address} {pod.name}.{peers} {peers}\n" for pod in pods)
    (image.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
    (image.root / "etc/resolv.conf").write_text("")
    return pods


def wait_until_ready(pod: Pod) -> None:
    """Asks /readyz until it answers 200."""
    deadline = time.monotonic() + READY_SECONDS
    while time.monotonic() < deadline:
        assert pod.process.poll() is None, f"{pod.name} ended with exit code {pod.process.returncode}"
        with suppress(OSError), closing(HTTPConnection(pod.address, 7400, timeout=2)) as connection:
            connection.request("GET", "/readyz")
            if connection.getresponse().status == 200:
                return
        time.sleep(0.2)
    raise TimeoutError(f"{pod.name} is not ready after {READY_SECONDS} s")


def load(image: Image, pod: Pod) -> str:
    """The cookies of the login, as this pod's node has them."""
    return pspd(image, "session", "load", "shop", "--format=netscape", f"--endpoint=http://{pod.address}:7300")


def play(image: Image, pods: list[Pod]) -> None:
    """Saves at one node, and loads at another before and after its restart, and at one that joins."""
    *founders, joiner = pods
    first, _, last = founders
    print("image-test: three nodes become ready, as the image's user and on a read-only root")
    for pod in founders:
        pod.start()
    for pod in founders:
        wait_until_ready(pod)
        assert ":".join(run("ps", "-o", "uid=,gid=", str(pod.pid())).split()) == image.config["User"]
        assert os.statvfs(f"/proc/{pod.pid()}/root").f_flag & os.ST_RDONLY

    print("image-test: one node takes a save, and another has it")
    (image.root / "tmp/cookies.json").write_text(json.dumps([COOKIE]))
    pspd(image, "session", "save", "shop", "/tmp/cookies.json", f"--endpoint=http://{first.address}:7300")
    assert COOKIE["value"] in load(image, last)

    print("image-test: a node stops within its grace period, and starts again from its volume")
    assert last.stop() == 0
    last.start()
    wait_until_ready(last)
    assert COOKIE["value"] in load(image, last)

    print("image-test: the chart's script finds the cluster with the image's tools, and a fourth node joins")
    joiner.start()
    wait_until_ready(joiner)
    assert COOKIE["value"] in load(image, joiner)


def main() -> None:
    """Prints the ends of the nodes' logs after a failure."""
    if os.getpid() != 1:
        sys.exit("scenario: this runs only in the namespaces of `make image-test`")
    os.umask(0o022)
    root, description, folder = map(Path, sys.argv[1:])
    image = Image(root, json.loads(description.read_text())["OCIv1"]["config"])
    try:
        play(image, create_pods(image, folder))
    except Exception:
        for log in sorted(folder.glob("*/log")):
            print(f"{log.parent.name}:", *log.read_text().splitlines()[-15:], sep="\n")
        raise


if __name__ == "__main__":
    main()
