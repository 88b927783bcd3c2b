"""Follows docs/operate/kubernetes.md with its own values and no load. act_credentials.py runs its last section."""

import base64

from control_plane import CORE, NAMESPACE, until
from guide import block, follow
from stage import CHART, NAME, Stage

FIRST = f"{NAME}-0"
RESTORE = "Restore into a new cluster"


def write_values(stage: Stage, added: str = "") -> None:
    """Saves the page's first values, and these after them."""
    (stage.folder / "my-values.yaml").write_text(block("Install", "yaml").replace("my-tag", "new") + added)


def the_chart_is_installed(stage: Stage) -> None:
    """Only its owner can read the copy of the master key."""
    (stage.folder / "deploy/helm").mkdir(parents=True)
    (stage.folder / "deploy/helm" / NAME).symlink_to(CHART.resolve())
    write_values(stage)
    follow(stage, block("Install") + block("Install", number=2))
    copy = stage.folder / "master-key"
    assert copy.read_bytes() == base64.b64decode(stage.secrets()["master-key"]["master-key"])
    assert copy.stat().st_mode & 0o077 == 0


def the_secret_for_backups_is_created(stage: Stage) -> None:
    """The play has no bucket, so backups stay off."""
    (stage.folder / "backup.env").write_text("AWS_REGION=example\n")
    follow(stage, block("Backups"))
    assert list(stage.api.call("GET", f"{CORE}/secrets/psp-backup")["data"]) == ["AWS_REGION"]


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
    follow(stage, block("Scaling").replace(" ID ", f" {stage.ids()[f'{NAME}-4']} "))
    stage.settle(4)
    assert stage.claims() == {f"data-{NAME}-{ordinal}" for ordinal in range(4)}


def the_namespace_is_lost(stage: Stage) -> None:
    """The play has no controller that empties a deleted namespace."""
    stage.api.helm("uninstall", NAME)
    stage.api.kubectl("delete", "statefulsets,jobs,pvc,secrets", "--all")
    stage.api.call("DELETE", CORE)
    stage.api.call("PUT", f"{CORE}/finalize", stage.api.call("GET", CORE) | {"spec": {}})
    until(f"{NAMESPACE} is gone", lambda: not stage.api.find(CORE))


def a_new_cluster_is_ready_for_a_restore(stage: Stage) -> None:
    """Its pods have the old master key and the bucket's variables."""
    write_values(stage, block(RESTORE, "yaml"))
    follow(stage, block(RESTORE) + block("Install"))
    pod = stage.machines.pod(FIRST).sandbox
    assert (pod.volumes["master"] / "master-key").read_text() == (stage.folder / "master-key").read_text()
    assert pod.execute("printenv", "AWS_REGION") == "example\n"


SCENES = [
    the_chart_is_installed,
    the_secret_for_backups_is_created,
    a_lost_volume_is_replaced,
    the_region_grows_and_shrinks,
    the_namespace_is_lost,
    a_new_cluster_is_ready_for_a_restore,
]
