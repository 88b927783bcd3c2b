"""TLS on the admin port: what `adminTls: auto` chooses, and a change of it under load."""

import json
import shlex
from functools import partial

from control_plane import until
from guide import FIRST, block, follow
from kubelet import get
from stage import NAME, Stage, refusal

FORWARDED = "Connect without entering a pod"


def schemes(stage: Stage) -> set[str]:
    """The schemes that the nodes announce for their admin ports."""
    return {node["admin"].split(":")[0] for node in stage.members()}


def a_new_release_would_have_tls(stage: Stage) -> None:
    """Without any value for it."""
    assert "scheme: HTTPS" in stage.helm("install", flags=["--dry-run=server"])


def an_upgrade_leaves_a_release_without_tls(stage: Stage) -> None:
    """No pod restarts."""
    stage.helm("install", "adminTls=false", flags=["--wait", "--timeout=3m"])
    stage.settle(3)
    stage.begin_load()
    pods = stage.running()
    stage.helm("upgrade")
    stage.stays(pods)
    assert schemes(stage) == {"http"}


def tls_is_turned_on(stage: Stage) -> None:
    """The upgrade creates the authority, and the edges' job reaches the nodes with it."""
    stage.helm("upgrade", "adminTls=true", flags=["--wait", "--wait-for-jobs", "--timeout=4m"])
    stage.settle(3)
    until("all nodes announce https", lambda: schemes(stage) == {"https"})
    assert [get(address, 7400, "/readyz", 5)[0] for address in stage.machines.endpoints[NAME]] == [400] * 3
    check = partial(stage.pspd_in, FIRST, "cluster", "status", "--check")
    until("the check reaches all nodes and edges", lambda: not refusal(check))


def an_upgrade_keeps_tls_and_a_pod_joins_with_it(stage: Stage) -> None:
    """The value is `auto` again."""
    pods = stage.running()
    stage.helm("upgrade")
    stage.stays(pods)
    stage.api.kubectl("delete", "pvc", f"data-{NAME}-2", "--wait=false")
    stage.api.kubectl("delete", "pod", f"{NAME}-2")
    until("a new node has the pod's name", lambda: stage.ids().get(f"{NAME}-2", 0) > 3)
    stage.settle(3)
    assert schemes(stage) == {"https"}


def the_audit_log_names_an_operator(stage: Stage) -> None:
    """The pod's network stands in for the guide's forwarded port."""
    follow(stage, block("Add operators") + block(FORWARDED))
    network = stage.machines.pod(FIRST).sandbox.network
    commands = shlex.quote(block(FORWARDED, number=3))
    follow(stage, f"nsenter --net=/run/netns/{network} bash -ec {commands}")
    records = json.loads(stage.pspd_in(FIRST, "audit", "ls", "--output=json"))["records"]
    assert [record["what"] for record in records if record["by"] == "operator alice"] == ["tenant.make"]


SCENES = [
    a_new_release_would_have_tls,
    an_upgrade_leaves_a_release_without_tls,
    tls_is_turned_on,
    an_upgrade_keeps_tls_and_a_pod_joins_with_it,
    the_audit_log_names_an_operator,
]
