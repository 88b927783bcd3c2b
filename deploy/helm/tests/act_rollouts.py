"""No rollout, restart or eviction stops a node while another is down."""

from act_lifecycle import the_chart_is_installed
from control_plane import until
from stage import NAME, NODES, Stage, refusal


def an_upgrade_waits_for_pod_0(stage: Stage) -> None:
    """So do a restart, an eviction and a deletion. Then the rollout goes on by itself."""
    ids = stage.ids()
    with stage.without_pod_0() as others:
        stage.helm("upgrade", "nodes.podAnnotations.round=two")
        stage.stays(others, 10)
        stage.api.kubectl("rollout", "restart", NODES)
        assert stage.evict(f"{NAME}-1") == 429
        delete = ["delete", "pod", f"{NAME}-1", "--dry-run=server"]
        assert "another node is not ready" in refusal(lambda: stage.api.kubectl(*delete))
        stage.stays(others, 10)
        stage.api.kubectl("label", "pod", f"{NAME}-1", "psp-edge/guard=off")
        stage.api.kubectl(*delete)
        stage.api.kubectl("label", "pod", f"{NAME}-1", "psp-edge/guard-")
    stage.api.kubectl("rollout", "status", NODES, "--timeout=2m")
    stage.settle(3)
    assert not others.items() & stage.running().items()
    assert stage.ids() == ids


def a_restart_waits_for_a_pod_that_was_just_evicted(stage: Stage) -> None:
    """The StatefulSet still counts that pod as ready. It returns as the same node, at a new address."""
    ids, others = stage.ids(), stage.running()
    del others[f"{NAME}-0"]
    address = stage.pods()[f"{NAME}-0"]["status"]["podIP"]
    until("the budget allows an eviction", lambda: stage.evict(f"{NAME}-0") == 201, 20)
    stage.api.kubectl("rollout", "restart", NODES)
    assert stage.evict(f"{NAME}-1") == 429
    stage.stays(others, 3)
    stage.settle(3)
    assert stage.pods()[f"{NAME}-0"]["status"]["podIP"] != address
    assert stage.ids() == ids


def a_pod_on_a_bad_revision_is_replaced(stage: Stage) -> None:
    """A rollback does that. The other pods never get the bad revision."""
    others = stage.running()
    before = others.pop(f"{NAME}-2")
    stage.helm("upgrade", "nodes.podAnnotations.round=two", "image.tag=missing")
    until("pod 2 is pending", lambda: stage.running().get(f"{NAME}-2", before) != before)
    stage.stays(others)
    stage.api.helm("rollback", NAME)
    stage.settle(3)


SCENES = [
    the_chart_is_installed,
    an_upgrade_waits_for_pod_0,
    a_restart_waits_for_a_pod_that_was_just_evicted,
    a_pod_on_a_bad_revision_is_replaced,
]
