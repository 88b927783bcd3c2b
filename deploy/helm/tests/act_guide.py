"""Follows docs/operate/kubernetes.md with its own values and no load. Backups and secrets have their own acts."""

import base64

from control_plane import until
from guide import block, follow
from stage import CHART, NAME, Stage

FIRST = f"{NAME}-0"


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


SCENES = [
    the_chart_is_installed,
    a_lost_volume_is_replaced,
    the_region_grows_and_shrinks,
]
