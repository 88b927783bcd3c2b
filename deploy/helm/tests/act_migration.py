"""A StatefulSet of 0.9.0 keeps its pods through a forced apply and an interrupted migration. No pod needs to run."""

import os
import shutil
from functools import partial

from control_plane import APPS, CORE, NAMESPACE, Json, until
from stage import CHART, NAME, NODES, Stage, refusal

PATH = f"{APPS}/statefulsets/{NAME}"
SAVED = f"{CORE}/configmaps/{NAME}-migration"
IMMUTABLE = "updates to statefulset spec"
EXEMPT = f"label statefulset {NAME} psp-edge/guard=off"


def apply(stage: Stage, *flags: str, is_old: bool = False) -> None:
    """Applies only the StatefulSet."""
    chart = stage.old_chart() if is_old else CHART
    manifest = stage.helm("template", flags=["--show-only=templates/nodes.yaml"], chart=chart)
    stage.api.kubectl("apply", *flags, "--filename=-", text=manifest)


def pods_of(stage: Stage, count: int) -> dict[str, str]:
    """Waits until the StatefulSet's status has this many pods, all of its revision, and returns them."""

    def has_them() -> bool:
        status = stage.api.call("GET", PATH)["status"]
        return bool(status["replicas"] == status.get("updatedReplicas") == len(stage.running()) == count)

    until(f"the StatefulSet has {count} pods", has_them, 30)
    return stage.running()


def clear(stage: Stage) -> None:
    """Removes the StatefulSet, the account and the pods of the scene before."""
    if stage.api.find(PATH):
        stage.api.call("PATCH", PATH, {"metadata": {"labels": {"psp-edge/guard": "off"}}})
        stage.api.call("DELETE", PATH)
    stage.api.call("DELETE", f"{CORE}/serviceaccounts?fieldSelector=metadata.name={NAME}")
    stage.api.call("DELETE", f"{CORE}/pods")
    until("all pods are gone", lambda: not stage.pods(), 30)


def begin(stage: Stage, *flags: str, count: int = 3) -> dict[str, str]:
    """Makes a StatefulSet of 0.9.0, whose manifest says three nodes, and returns its pods."""
    clear(stage)
    stage.api.call("POST", f"{CORE}/serviceaccounts", {"metadata": {"name": NAME}})
    apply(stage, *flags, is_old=True)
    stage.api.call("PATCH", f"{PATH}/scale", {"spec": {"replicas": count}})
    return pods_of(stage, count)


def install(stage: Stage) -> dict[str, str]:
    """The same with Helm."""
    clear(stage)
    stage.helm("install", flags=["--no-hooks"], chart=stage.old_chart())
    return pods_of(stage, 3)


def interrupt(stage: Stage, command: str) -> None:
    """Runs the script with a kubectl that fails at this command."""
    kubectl = stage.folder / "failing/kubectl"
    kubectl.parent.mkdir(exist_ok=True)
    failure = f'case "$*" in *"{command}"*) echo interrupted >&2; exit 1 ;; esac'
    kubectl.write_text(f'#!/bin/sh\n{failure}\nexec "{shutil.which("kubectl")}" "$@"\n')
    kubectl.chmod(0o755)
    error = refusal(lambda: stage.migrate(path=f"{kubectl.parent}:{os.environ['PATH']}"))
    assert "interrupted" in error, error


def owners(stage: Stage) -> Json:
    """The fields of the specification that each server-side apply owns, but for the number of nodes."""
    entries = stage.api.call("GET", PATH)["metadata"]["managedFields"]
    applied = (it for it in entries if it["operation"] == "Apply")
    return {it["manager"]: it["fieldsV1"]["f:spec"] | {"f:replicas": None} for it in applied}


def a_release_without_guards_is_warned_and_migrated(stage: Stage) -> None:
    """No policy exists yet."""
    pods = install(stage)
    upgrade = partial(stage.helm, "upgrade", "guards.enabled=false", flags=["--no-hooks"])
    assert "--force-replace" in refusal(upgrade)
    assert "add --without-guards" in refusal(stage.migrate)
    stage.migrate("--without-guards")
    assert pods_of(stage, 3) == pods
    upgrade()
    assert stage.replicas() == 3
    stage.api.helm("uninstall", NAME)


def an_upgrade_by_helm_leaves_the_release_free_to_uninstall(stage: Stage) -> None:
    """Only the policy for deletions would refuse that."""
    install(stage)
    manifest = stage.helm("upgrade", flags=["--dry-run=server"])
    assert f"name: size.{NAME}" in manifest
    assert f"name: deletion.{NAME}" not in manifest
    stage.api.helm("uninstall", NAME)


def a_forced_apply_is_refused(stage: Stage) -> None:
    """It follows an apply that has created the policies."""
    pods = begin(stage)
    templates = [f"--show-only=templates/{it}.yaml" for it in ("nodes", "guards")]
    manifest = stage.helm("template", flags=templates)
    assert IMMUTABLE in refusal(lambda: stage.api.kubectl("apply", "--filename=-", text=manifest))
    # Its binding is the last one.
    lower = partial(stage.api.kubectl, "patch", NODES, '--patch={"spec": {"replicas": 1}}', "--dry-run=server")
    until("the policies act", lambda: refusal(lower), 30)
    error = refusal(lambda: apply(stage, "--force"))
    stage.stays(pods, 2)
    assert f"scripts/migrate.sh {NAMESPACE} {NAME}" in error, error


def the_old_chart_cannot_record_its_number_again(stage: Stage) -> None:
    """The number is the present one, so no policy refuses it."""
    pods = begin(stage)
    stage.migrate()
    assert IMMUTABLE in refusal(lambda: apply(stage, is_old=True))
    stage.stays(pods, 1)
    apply(stage)
    assert stage.replicas() == 3


def a_migration_resumes_without_a_statefulset(stage: Stage) -> None:
    """What an earlier attempt has saved before the deletion is not used: the region has grown since."""
    begin(stage)
    interrupt(stage, "delete --raw")
    stage.api.call("PATCH", f"{PATH}/scale", {"spec": {"replicas": 5}})
    pods = pods_of(stage, 5)
    interrupt(stage, "create --raw")
    assert not stage.api.find(PATH)
    stage.migrate()
    assert pods_of(stage, 5) == pods
    assert not stage.api.find(SAVED)


def a_migration_resumes_after_the_creation(stage: Stage) -> None:
    """The fields get their owners back, so a server-side apply has no conflict."""
    flags = ["--server-side", "--field-manager=sync"]
    pods, before = begin(stage, *flags, count=5), owners(stage)
    interrupt(stage, "patch statefulset")
    stage.migrate()
    assert owners(stage) == before
    assert pods_of(stage, 5) == pods
    assert not stage.api.find(SAVED)
    apply(stage, *flags)
    assert stage.replicas() == 5


def a_rollout_that_is_stuck_is_undone_as_the_script_says(stage: Stage) -> None:
    """No pod becomes ready here."""
    begin(stage)
    stage.api.kubectl("set", "image", NODES, "pspd=missing")
    until("a rollout has begun", lambda: stage.api.call("GET", PATH)["status"].get("updatedReplicas") != 3, 30)
    error = refusal(stage.migrate)
    assert f"kubectl -n {NAMESPACE} rollout undo {NODES}" in error, error
    stage.api.kubectl("rollout", "undo", NODES)
    pods_of(stage, 3)
    stage.migrate()


def a_release_is_uninstalled_as_the_refusal_says(stage: Stage) -> None:
    """Also after a first attempt has failed."""
    pods = install(stage)
    assert EXEMPT in refusal(lambda: stage.api.kubectl("delete", NODES))
    assert refusal(lambda: stage.api.helm("uninstall", NAME))
    stage.stays(pods, 1)
    stage.api.kubectl(*EXEMPT.split())
    stage.api.helm("uninstall", NAME)
    until("all pods are gone", lambda: not stage.pods(), 30)


def a_migrated_release_refuses_the_old_chart_and_is_uninstalled(stage: Stage) -> None:
    """It had no last applied manifest. It needs no label."""
    install(stage)
    stage.migrate()
    assert IMMUTABLE in refusal(lambda: apply(stage, is_old=True))
    apply(stage)
    assert stage.replicas() == 3
    stage.api.helm("uninstall", NAME)
    until("all pods are gone", lambda: not stage.pods(), 30)


def a_deleted_namespace_can_be_emptied(stage: Stage) -> None:
    """The play has no controller for namespaces."""
    begin(stage)
    stage.api.call("DELETE", CORE)
    until("the StatefulSet is deleted", lambda: not refusal(lambda: stage.api.kubectl("delete", NODES)), 10)


SCENES = [
    a_release_without_guards_is_warned_and_migrated,
    an_upgrade_by_helm_leaves_the_release_free_to_uninstall,
    a_forced_apply_is_refused,
    the_old_chart_cannot_record_its_number_again,
    a_migration_resumes_without_a_statefulset,
    a_migration_resumes_after_the_creation,
    a_rollout_that_is_stuck_is_undone_as_the_script_says,
    a_release_is_uninstalled_as_the_refusal_says,
    a_migrated_release_refuses_the_old_chart_and_is_uninstalled,
    a_deleted_namespace_can_be_emptied,
]
