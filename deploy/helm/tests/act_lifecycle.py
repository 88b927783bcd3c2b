"""A region grows and shrinks, by its autoscaler and by hand, and loses a volume."""

import time

from control_plane import CORE, until
from kubelet import ZONES
from stage import NAME, NODES, Stage

SECOND_EDGE = "edges.podAnnotations.round=two"


def the_chart_is_installed(stage: Stage) -> None:
    """Three nodes in three zones and an edge become ready, and the load begins."""
    stage.helm("install", flags=["--wait", "--timeout=2m"])
    stage.settle(3)
    until("each node has its zone", lambda: sorted(node["zone"] for node in stage.members()) == ZONES, 30)
    stage.begin_load()


def a_rollout_raises_the_minimum_to_five(stage: Stage) -> None:
    """All pods restart as the same nodes, the autoscaler adds two, and the replaced edge leaves the cluster."""
    ids, before = stage.ids(), stage.running()
    (edge,) = stage.members("edge")
    stage.helm("upgrade", "autoscaling.minNodes=5", "autoscaling.maxNodes=5", SECOND_EDGE)
    stage.settle(5)
    assert not before.items() & stage.running().items()
    assert ids.items() < stage.ids().items()
    until("only the new edge is left", lambda: [it["id"] != edge["id"] for it in stage.members("edge")] == [True])


def the_autoscaler_shrinks_to_three_and_grows_to_four(stage: Stage) -> None:
    """It deletes two volumes. An ordinal returns as a new node. The autoscaler also adds an edge."""
    five = stage.ids()
    stage.helm("upgrade", SECOND_EDGE)
    assert stage.replicas() == 5
    stage.settle(3)
    until("two volumes are deleted", lambda: stage.claims() == {f"data-{NAME}-{it}" for it in range(3)}, 60)
    assert stage.ids().items() < five.items()
    sizes = ["autoscaling.minNodes=4", "autoscaling.maxNodes=4", "autoscaling.minEdges=2", "autoscaling.maxEdges=2"]
    stage.helm("upgrade", *sizes, SECOND_EDGE)
    stage.settle(4)
    until("two edges are ready", lambda: len(stage.machines.endpoints.get(f"{NAME}-edge", [])) == 2)
    assert stage.ids()[f"{NAME}-3"] > max(five.values())


def a_first_pod_loses_its_volume(stage: Stage) -> None:
    """It joins in the place of its former node, and restarts as that new node."""
    ids = stage.ids()
    stage.api.call("DELETE", f"{CORE}/persistentvolumeclaims/data-{NAME}-0")
    stage.api.call("DELETE", f"{CORE}/pods/{NAME}-0")
    until("a new node has the pod's name", lambda: stage.ids().get(f"{NAME}-0", 0) > max(ids.values()))
    stage.settle(4)
    ids = stage.ids()
    stage.api.call("DELETE", f"{CORE}/pods/{NAME}-0")
    stage.settle(4)
    assert stage.ids() == ids


def an_operator_shrinks_and_grows_by_hand(stage: Stage) -> None:
    """As docs/operate/kubernetes.md says, but the claim is forgotten. The pod returns as a new node all the same."""
    by_hand = ["autoscaling.provider=none", "edges.replicas=2", SECOND_EDGE]
    ids, began = stage.ids(), time.monotonic()
    last = [str(ids[f"{NAME}-3"]), "--wait", "--timeout=2m"]
    stage.helm("upgrade", *by_hand, "nodes.replicas=3")
    stage.settle(4)
    stage.pspd_in(f"{NAME}-0", "node", "drain", *last)
    stage.api.kubectl("scale", NODES, "--replicas=3")
    until("the drained pod is gone", lambda: len(stage.pods()) == 3)
    stage.pspd_in(f"{NAME}-0", "node", "remove", *last)
    stage.settle(3)
    assert f"data-{NAME}-3" in stage.claims()
    # A pod does not take a node for removed that joined less than a minute ago.
    time.sleep(max(0, began + 65 - time.monotonic()))
    stage.helm("upgrade", *by_hand, "nodes.replicas=4")
    stage.settle(4)
    assert stage.ids()[f"{NAME}-3"] > max(ids.values())


SCENES = [
    the_chart_is_installed,
    a_rollout_raises_the_minimum_to_five,
    the_autoscaler_shrinks_to_three_and_grows_to_four,
    a_first_pod_loses_its_volume,
    an_operator_shrinks_and_grows_by_hand,
]
