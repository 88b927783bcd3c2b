"""Installs the chart in a real control plane, and does to it what operators do, under load: `play.py ACT PSPD FOLDER`.

It must be the first process of new network, mount and process namespaces, as `.ci/chart play` starts it. So it reaches
nothing outside, and all that it starts ends with it. Logs stay in the folder. `play.py --list` names the acts.
"""

import json
import os
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path

import act_admin_tls
import act_backups
import act_credentials
import act_guide
import act_lifecycle
import act_migration
import act_rollouts
import act_sizes
from control_plane import run
from stage import Stage

Scene = Callable[[Stage], None]

# Each act has a control plane of its own.
ACTS: dict[str, Sequence[Scene]] = {
    "rollouts": act_rollouts.SCENES,
    "sizes": act_sizes.SCENES,
    "old-helm": act_sizes.FROM_THE_OLD_CHART_BY_HELM,
    "old-helm-4": act_sizes.FROM_THE_OLD_CHART_BY_HELM_4,
    "old-apply": act_sizes.FROM_THE_OLD_CHART_BY_APPLY,
    "old-helm-apply": act_sizes.FROM_THE_OLD_CHART_BY_HELM_THEN_APPLY,
    "old-unguarded": act_sizes.FROM_THE_OLD_CHART_WITHOUT_GUARDS,
    "migration": act_migration.SCENES,
    "credentials": act_credentials.SCENES,
    "admin-tls": act_admin_tls.SCENES,
    "lifecycle": act_lifecycle.SCENES,
    "guide": act_guide.SCENES,
    "guide-apply": act_guide.BY_APPLY,
    "backups": act_backups.SCENES,
}
WITHOUT_MACHINES = {"migration"}
WITHOUT_LOAD = {"migration", "guide", "guide-apply", "backups"}


def the_control_plane_starts(stage: Stage) -> None:
    """Not a test of the chart."""
    stage.api.start()


def the_machines_start(stage: Stage) -> None:
    """Without them, all pods stay pending."""
    stage.machines.start()


def every_write_is_read_back(stage: Stage) -> None:
    """Also, no upgrade has changed a secret."""
    for client in stage.clients:
        client.stop()
    for client, kind in zip(stage.clients, ("nodes", "edges"), strict=True):
        client.read_back()
        assert len(client.written) > 100
        print(
            f"play: through {kind}: {len(client.written)} writes, {len(client.failures)} failed requests, "
            f"{client.retries} retries, the slowest took {client.slowest:.2f} s"
        )
    assert stage.secrets() == stage.first_secrets


def perform(stage: Stage, scenes: Sequence[Scene]) -> list[str]:
    """Plays the scenes, and returns what went wrong beside them."""
    problems: list[str] = []
    for scene in (the_control_plane_starts, *scenes):
        began = time.monotonic()
        try:
            scene(stage)
        finally:
            (stage.folder / "status.json").write_text(json.dumps(stage.status, indent=1))
            seen = stage.machines.incidents + [it for client in stage.clients for it in client.failures]
            for problem in [it for it in seen if it not in problems]:
                print(f"play: FAILED: {problem}")
            problems = seen
        print(f"play: {scene.__name__.replace('_', ' ')}: {time.monotonic() - began:.0f} s")
    return problems


def main() -> int:
    """Plays an act, and returns the exit code."""
    if sys.argv[1:] == ["--list"]:
        print(*ACTS)
        return 0
    if os.getpid() != 1:
        print("play: start it with `make kubernetes`, which gives it namespaces of its own", file=sys.stderr)
        return 2
    act, pspd, folder = sys.argv[1], Path(sys.argv[2]).resolve(), Path(sys.argv[3]).resolve()
    if act not in ACTS:
        print(f"play: there is no act `{act}`: choose from {', '.join(ACTS)}", file=sys.stderr)
        return 2
    os.umask(0o022)
    folder.mkdir(parents=True, mode=0o700)
    Path("/run/netns").mkdir(exist_ok=True)
    run("mount", "-t", "tmpfs", "networks", "/run/netns")
    scenes = list(ACTS[act])
    if act not in WITHOUT_MACHINES:
        scenes.insert(0, the_machines_start)
    if act not in WITHOUT_LOAD:
        scenes.append(every_write_is_read_back)
    problems = perform(Stage(pspd, folder), scenes)
    print(f"play: {len(problems)} problems; logs are in {folder}")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
