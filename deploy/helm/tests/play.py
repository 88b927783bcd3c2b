"""Installs the chart in a real control plane, and does to it what operators do, under load: `play.py PSPD FOLDER`.

It must be the first process of new network, mount and process namespaces, as `.ci/chart play` starts it. So it reaches
nothing outside, and all that it starts ends with it. Logs stay in the folder.
"""

import base64
import json
import os
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from control_plane import APPS, CORE, NAMESPACE, ApiError, ControlPlane, Json, run, until
from kubelet import ZONES, Machines, get
from load import Client

CHART = Path(__file__).parents[1] / "psp-edge"
NAME = "psp-edge"
# The chart's defaults, but for edges, the autoscaler, and what only makes the play shorter.
VALUES: Json = {
    "cluster": {"shards": 6},
    "stop": {"noticeSeconds": 3},
    "edges": {"enabled": True, "removeAfter": "10s", "config": {"worker_threads": 1}},
    "autoscaling": {"provider": "kubernetes", "minNodes": 3, "maxNodes": 3, "minEdges": 1, "maxEdges": 1},
    "nodes": {"config": {"worker_threads": 1, "scale": {"window": "5s", "pause": "5s"}}},
}


class Play:
    """The scenes, and what they look at."""

    def __init__(self, pspd: Path, folder: Path) -> None:
        self.pspd = pspd
        self.folder = folder
        self.api = ControlPlane(folder / "control-plane")
        self.machines = Machines(self.api, folder / "pods", pspd)
        self.clients: list[Client] = []

    def helm(self, verb: str, *settings: str, flags: Sequence[str] = ()) -> None:
        """Installs or upgrades the release. Settings are not kept for the next upgrade."""
        values = self.folder / "values.json"
        values.write_text(json.dumps(VALUES))
        self.api.helm(verb, NAME, CHART, f"--values={values}", *flags, *(f"--set={it}" for it in settings))

    def pods(self, component: str = "node") -> dict[str, Json]:
        """The pods of a component by their names."""
        pods = self.api.items(f"{CORE}/pods?labelSelector=app.kubernetes.io/component={component}")
        return {pod["metadata"]["name"]: pod for pod in pods}

    def members(self, role: str = "store") -> list[Json]:
        """The nodes with a role, as a ready node reports them."""
        for address in self.machines.endpoints.get(NAME, []):
            status, text = get(address, 7400, "/admin/v1/cluster", 5)
            if status == 200:
                self.status: Json = json.loads(text)
                return [node for node in self.status["nodes"] if node["role"] == role]
        return []

    def ids(self) -> dict[str, int]:
        """The id of each pod's node."""
        return {node["peer"].split(".")[0]: node["id"] for node in self.members()}

    def claims(self) -> set[str]:
        """The names of all claims."""
        return {claim["metadata"]["name"] for claim in self.api.items(f"{CORE}/persistentvolumeclaims")}

    def secrets(self) -> dict[str, Json]:
        """What the job has made."""
        names = ("master-key", "keys", "authority")
        return {name: self.api.call("GET", f"{CORE}/secrets/{NAME}-{name}")["data"] for name in names}

    def has_settled(self, count: int) -> bool:
        """Whether this many pods of the newest revision are ready, each is a node with replicas, and none moves."""
        nodes = self.api.call("GET", f"{APPS}/statefulsets/{NAME}")
        status, pods = nodes["status"], self.pods().values()
        members = self.members()
        return (
            status.get("observedGeneration") == nodes["metadata"]["generation"]
            and nodes["spec"]["replicas"] == status.get("readyReplicas") == status.get("updatedReplicas") == count
            and not any("deletionTimestamp" in pod["metadata"] for pod in pods)
            and {pod["status"].get("podIP") for pod in pods} == set(self.machines.endpoints.get(NAME, []))
            and len(members) == count
            and all(node["phase"] == "active" and node["reachable"] and node["replicas"] > 0 for node in members)
            and all(len(group["replicas"]) == 3 for group in self.status["placement"][1:])
        )

    def settle(self, count: int) -> None:
        """Waits until the region has settled at this size."""
        until(f"{count} nodes are ready and hold replicas", lambda: self.has_settled(count), 240)

    def evict(self, pod: str) -> int:
        """Asks for an eviction as `kubectl drain` does, and returns the status of the answer."""
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod, "namespace": NAMESPACE}}
        try:
            self.api.call("POST", f"{CORE}/pods/{pod}/eviction", eviction)
        except ApiError as error:
            return error.status
        return 201

    def the_control_plane_starts(self) -> None:
        """Not a test of the chart."""
        self.api.start()
        self.machines.start()

    def the_chart_is_installed(self) -> None:
        """Three nodes in three zones and an edge become ready, and the load begins."""
        self.helm("install", flags=["--wait", "--timeout=2m"])
        self.settle(3)
        until("each node has its zone", lambda: sorted(node["zone"] for node in self.members()) == ZONES, 30)
        until("the edge is ready", lambda: self.machines.endpoints.get(f"{NAME}-edge"))
        self.first_secrets = self.secrets()
        key = base64.b64decode(self.first_secrets["keys"]["api-key"]).decode().strip()
        self.clients = [
            Client(lambda: self.machines.endpoints.get(NAME, []), key),
            Client(lambda: self.machines.endpoints.get(f"{NAME}-edge", []), key),
        ]
        for client in self.clients:
            client.thread.start()

    def one_pod_is_evicted_and_a_second_is_not(self) -> None:
        """The pod returns as the same node, at a new address."""
        ids, address = self.ids(), self.pods()[f"{NAME}-0"]["status"]["podIP"]
        until("the budget allows an eviction", lambda: self.evict(f"{NAME}-0") == 201, 20)
        assert self.evict(f"{NAME}-1") == 429
        self.settle(3)
        assert self.pods()[f"{NAME}-0"]["status"]["podIP"] != address
        assert self.ids() == ids

    def a_rollout_raises_the_minimum_to_five(self) -> None:
        """All pods restart as the same nodes, the autoscaler adds two, and the replaced edge leaves the cluster."""
        ids, before = self.ids(), {pod["metadata"]["uid"] for pod in self.pods().values()}
        (edge,) = self.members("edge")
        self.helm("upgrade", "autoscaling.minNodes=5", "autoscaling.maxNodes=5", "edges.podAnnotations.round=two")
        self.settle(5)
        assert not before & {pod["metadata"]["uid"] for pod in self.pods().values()}
        self.five = self.ids()
        assert ids.items() < self.five.items()
        until("only the new edge is left", lambda: [it["id"] != edge["id"] for it in self.members("edge")] == [True])

    def a_rollout_lowers_the_maximum_to_three(self) -> None:
        """The upgrade itself leaves five replicas. The autoscaler removes two nodes and their volumes."""
        try:
            self.helm("upgrade", "autoscaling.provider=none", flags=["--force-conflicts"])
        except RuntimeError as error:
            refusal = str(error)
        else:
            refusal = "the upgrade has stopped two nodes at once"
        assert "nodes.replicas is 3, but 5 nodes run" in refusal, refusal
        self.helm("upgrade", "edges.podAnnotations.round=two")
        assert self.api.call("GET", f"{APPS}/statefulsets/{NAME}")["spec"]["replicas"] == 5
        self.settle(3)
        until("two volumes are deleted", lambda: self.claims() == {f"data-{NAME}-{it}" for it in range(3)}, 60)
        assert self.ids().items() < self.five.items()

    def an_ordinal_returns_as_a_new_node(self) -> None:
        """The pod has the name of a node that was removed. The autoscaler also adds an edge."""
        sizes = ["autoscaling.minNodes=4", "autoscaling.maxNodes=4", "autoscaling.minEdges=2", "autoscaling.maxEdges=2"]
        self.helm("upgrade", *sizes, "edges.podAnnotations.round=two")
        self.settle(4)
        self.fourth_joined = time.monotonic()
        until("two edges are ready", lambda: len(self.machines.endpoints.get(f"{NAME}-edge", [])) == 2)
        assert self.ids()[f"{NAME}-3"] > max(self.five.values())

    def a_first_pod_loses_its_volume(self) -> None:
        """It joins in the place of its former node, and restarts as that new node."""
        ids = self.ids()
        self.api.call("DELETE", f"{CORE}/persistentvolumeclaims/data-{NAME}-0")
        self.api.call("DELETE", f"{CORE}/pods/{NAME}-0")
        until("a new node has the pod's name", lambda: self.ids().get(f"{NAME}-0", 0) > max(ids.values()))
        self.settle(4)
        ids = self.ids()
        self.api.call("DELETE", f"{CORE}/pods/{NAME}-0")
        self.settle(4)
        assert self.ids() == ids

    def an_operator_shrinks_and_grows_by_hand(self) -> None:
        """As docs/kubernetes.md says, but the claim is forgotten. The pod returns as a new node all the same."""

        def resize(count: int) -> None:
            sizes = [f"nodes.replicas={count}", "edges.replicas=2", "edges.podAnnotations.round=two"]
            self.helm("upgrade", "autoscaling.provider=none", *sizes, flags=["--force-conflicts"])

        def pspd_node(verb: str) -> None:
            admin = f"--admin=http://{self.pods()[f'{NAME}-0']['status']['podIP']}:7400"
            run(self.pspd, "node", verb, str(ids[f"{NAME}-3"]), "--wait", "--timeout=2m", admin)

        ids = self.ids()
        resize(4)
        self.settle(4)
        pspd_node("drain")
        resize(3)
        until("the drained pod is gone", lambda: len(self.pods()) == 3)
        pspd_node("remove")
        self.settle(3)
        assert f"data-{NAME}-3" in self.claims()
        # A pod does not take a node for removed that joined less than a minute ago.
        time.sleep(max(0, self.fourth_joined + 65 - time.monotonic()))
        resize(4)
        self.settle(4)
        assert self.ids()[f"{NAME}-3"] > max(ids.values())

    def every_write_is_read_back(self) -> None:
        """Also, no upgrade has changed a secret."""
        for client in self.clients:
            client.stop()
        for client, kind in zip(self.clients, ("nodes", "edges"), strict=True):
            client.read_back()
            assert len(client.written) > 100
            print(
                f"play: through {kind}: {len(client.written)} writes, {len(client.failures)} failed requests, "
                f"{client.retries} retries, the slowest took {client.slowest:.2f} s"
            )
        assert self.secrets() == self.first_secrets

    def perform(self) -> list[str]:
        """Plays all scenes, and returns what went wrong beside them."""
        problems: list[str] = []
        for scene in (
            self.the_control_plane_starts,
            self.the_chart_is_installed,
            self.one_pod_is_evicted_and_a_second_is_not,
            self.a_rollout_raises_the_minimum_to_five,
            self.a_rollout_lowers_the_maximum_to_three,
            self.an_ordinal_returns_as_a_new_node,
            self.a_first_pod_loses_its_volume,
            self.an_operator_shrinks_and_grows_by_hand,
            self.every_write_is_read_back,
        ):
            began = time.monotonic()
            try:
                scene()
            finally:
                (self.folder / "status.json").write_text(json.dumps(getattr(self, "status", {}), indent=1))
                seen = self.machines.incidents + [it for client in self.clients for it in client.failures]
                for problem in [it for it in seen if it not in problems]:
                    print(f"play: FAILED: {problem}")
                problems = seen
            print(f"play: {scene.__name__.replace('_', ' ')}: {time.monotonic() - began:.0f} s")
        return problems


def main() -> int:
    """Runs the play, and returns its exit code."""
    if os.getpid() != 1:
        print("play: start it with `make kubernetes`, which gives it namespaces of its own", file=sys.stderr)
        return 2
    pspd, folder = (Path(argument).resolve() for argument in sys.argv[1:])
    os.umask(0o022)
    folder.mkdir(parents=True, mode=0o700)
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "networks", "/run/netns")
    problems = Play(pspd, folder).perform()
    print(f"play: {len(problems)} problems; logs are in {folder}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
