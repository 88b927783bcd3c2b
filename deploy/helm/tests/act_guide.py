"""Follows docs/operate/kubernetes.md with its own values and no load. Backups and secrets have their own acts."""

import base64
import json
import re
from functools import partial

from control_plane import until
from guide import FIRST, as_operator, block, follow
from stage import CHART, NAME, Stage, refusal

TEMPLATE = "With Argo CD or rendered manifests"


def write_values(stage: Stage, added: str = "") -> None:
    """Saves the page's first values, and these after them."""
    (stage.folder / "my-values.yaml").write_text(block("Install", "yaml").replace("my-tag", "new") + added)


def link_chart(stage: Stage) -> None:
    """Makes the stage's folder look like a checkout."""
    (stage.folder / "deploy/helm").mkdir(parents=True)
    (stage.folder / "deploy/helm" / NAME).symlink_to(CHART.resolve())


def audit_log(stage: Stage) -> list[tuple[str, str]]:
    """The author and the kind of each change."""
    records = json.loads(stage.pspd_in(FIRST, "audit", "ls", "--output=json"))["records"]
    return [(record["by"], record["what"]) for record in records]


def the_chart_is_installed(stage: Stage) -> None:
    """Only its owner can read the copy of the master key."""
    link_chart(stage)
    write_values(stage)
    follow(stage, block("Install") + block("Install", number=2))
    copy = stage.folder / "master-key"
    assert copy.read_bytes() == base64.b64decode(stage.secrets()["master-key"]["master-key"])
    assert copy.stat().st_mode & 0o077 == 0


def the_rendered_chart_is_applied(stage: Stage) -> None:
    """The page's values give it TLS."""
    link_chart(stage)
    write_values(stage, block(TEMPLATE, "yaml"))
    follow(stage, block(TEMPLATE))
    assert stage.admin_scheme() == "HTTPS"


def the_notes_lead_to_a_named_operator(stage: Stage) -> None:
    """Their commands run as printed, under another name than the page's."""
    notes = stage.api.helm("get", "notes", NAME).partition("Clients reach")[0]
    commands = "".join(re.findall(r"(?m)^  (.*\n)", notes)).replace("alice", "bob")
    follow(stage, commands + "kpspd tenant make notes --plan payg")
    assert audit_log(stage)[-1] == ("operator bob", "tenant.make")
    assert (stage.folder / "bob-key").stat().st_mode & 0o077 == 0


def the_page_leads_to_a_named_operator(stage: Stage) -> None:
    """Only its owner can read the key."""
    follow(stage, block("Add operators"))
    assert "operator alice" in as_operator(stage, block("Add operators", number=3))
    assert audit_log(stage)[-1] == ("operator alice", "tenant.make")
    assert (stage.folder / "alice-key").stat().st_mode & 0o077 == 0


def a_bad_key_does_not_fall_back_to_the_shared_one(stage: Stage) -> None:
    """The key is revoked, empty or missing."""
    as_operator(stage, "kpspd operator revoke bob")
    (stage.folder / "empty-key").touch()
    until("the key is refused", lambda: refusal(partial(as_operator, stage, "kpspd tenant ls", "bob")), 10)
    for name, error in {"bob": "No operator has this key", "empty": "key was given", "lost": "No such file"}.items():
        assert error in refusal(partial(as_operator, stage, "kpspd tenant make refused --plan payg", name))


def an_upgrade_and_a_restart_change_no_operator(stage: Stage) -> None:
    """The revoked operator stays revoked."""
    stage.settle(3)
    pods, operators = stage.running(), as_operator(stage, "kpspd operator ls")
    assert "operator add" not in follow(stage, block("Upgrade"))
    stage.stays(pods)
    follow(stage, f"kubectl -n psp rollout restart statefulset/{NAME}")
    stage.settle(3)
    assert not pods.items() & stage.running().items()
    assert as_operator(stage, "kpspd operator ls") == operators
    assert "No operator has this key" in refusal(partial(as_operator, stage, "kpspd tenant ls", "bob"))


def a_lost_volume_is_replaced(stage: Stage) -> None:
    """The pod returns as a new node."""
    stage.settle(3)
    follow(stage, block("Replace a lost volume"))
    until("a new node has the pod's name", lambda: stage.ids().get(f"{NAME}-2", 0) > 3)
    stage.settle(3)


def the_region_grows_and_shrinks(stage: Stage) -> None:
    """The page's values end in the section `nodes`."""
    for replicas in (5, 4):
        write_values(stage, f"  replicas: {replicas}\n")
        follow(stage, block("Upgrade"))
        stage.settle(5)
    as_operator(stage, block("Scaling").replace(" ID ", f" {stage.ids()[f'{NAME}-4']} "))
    stage.settle(4)
    assert stage.claims() == {f"data-{NAME}-{ordinal}" for ordinal in range(4)}
    assert ("operator alice", "admin") in audit_log(stage)


def no_log_has_a_key(stage: Stage) -> None:
    """This includes the jobs' pods, and pods that were deleted."""
    keys = [(stage.folder / f"{name}-key").read_text() for name in ("alice", "bob")] + [stage.key("operator-key")]
    logs = list(stage.machines.folder.glob("*/log"))
    assert logs
    assert [log for log in logs for key in keys if key.strip() in log.read_text()] == []


SCENES = [
    the_chart_is_installed,
    the_notes_lead_to_a_named_operator,
    the_page_leads_to_a_named_operator,
    a_bad_key_does_not_fall_back_to_the_shared_one,
    an_upgrade_and_a_restart_change_no_operator,
    a_lost_volume_is_replaced,
    the_region_grows_and_shrinks,
    no_log_has_a_key,
]
BY_APPLY = [the_rendered_chart_is_applied, the_page_leads_to_a_named_operator]
