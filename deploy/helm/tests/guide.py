"""Runs the blocks of docs/operate/kubernetes.md against the play's control plane."""

import os
import shlex

from control_plane import NAMESPACE, run
from stage import NAME, ROOT, Stage

FIRST = f"{NAME}-0"
# `kubectl exec` needs a real kubelet, so the stand-in runs it. `set -e` alone ignores a failure before `&&`.
PRELUDE = f"""set -eo pipefail
kubectl() {{
    case "$*" in
        "-n {NAMESPACE} exec -i {FIRST} -- "*) in_first_pod "${{@:7}}" ;;
        "-n {NAMESPACE} exec {FIRST} -- "*) in_first_pod "${{@:6}}" </dev/null ;;
        *) command kubectl "$@" ;;
    esac || exit
}}
"""


def block(heading: str, language: str = "sh", number: int = 1) -> str:
    """A code block directly under a heading."""
    return run(ROOT / "deploy/guides/block", "operate/kubernetes", heading, language, str(number))


def follow(stage: Stage, commands: str) -> str:
    """Returns the output of commands, which must succeed. They run in the stage's folder, which is also the safe.

    `kubectl exec` works only if the first pod was ready before the commands began.
    """
    path = f"{stage.machines.folder}/bin/new:{os.environ['PATH']}"
    variables = [f"PATH={path}", f"HOME={stage.folder}", f"KUBECONFIG={stage.api.kubeconfig}"]
    script = PRELUDE
    for pod in list(stage.machines.pods.values()):
        if pod.name == FIRST and pod.is_ready:
            script += f'in_first_pod() {{ {shlex.join(pod.sandbox.exec_prefix())} "$@"; }}\n'
    script += commands.replace("/media/safe", ".")
    return run("env", "-i", f"--chdir={stage.folder}", *variables, "bash", "-c", script)


def as_operator(stage: Stage, commands: str, name: str = "alice") -> str:
    """Follows commands that use the page's `kpspd`, with this operator's key."""
    return follow(stage, block("Add operators", number=2).replace("alice", name) + commands)
