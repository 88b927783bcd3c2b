"""The scripts of the jobs that make the secrets and raise the scale. A stub of curl stands in for the API server."""

import json
import subprocess
from pathlib import Path

import pytest

from chart import Json, render
from test_start import Pod

# It answers from files, and notes each change that is no dry run.
CURL = """for argument; do url=$argument; done
case $* in
    *POST*)
        name=$(jq -r .metadata.name "$ROOT/run/pspd/secret")
        if grep -qx "$name" "$ROOT/secrets"; then printf 409; exit; fi
        case $url in *dryRun=All) ;; *) echo "$name" >>"$ROOT/changes" ;; esac
        printf 201 ;;
    *PATCH*) echo "$*" | grep -o '"replicas":[0-9]*' >>"$ROOT/changes" ;;
    *) url=${url%%\\?*}; cat "$ROOT/${url##*/}" ;;
esac"""
SECRETS = ["psp-edge-master-key", "psp-edge-keys", "psp-edge-authority"]


def listed(prefix: str, created: dict[int, str]) -> str:
    """A list of objects with these ordinals, created at these minutes and seconds."""
    names = ({"name": f"{prefix}-{it}", "creationTimestamp": f"2026-01-01T00:{at}Z"} for it, at in created.items())
    return json.dumps({"items": [{"metadata": it} for it in names]})


def run_job(root: Path, combination: str, component: str, answers: dict[str, str]) -> tuple[int, list[str]]:
    """The exit code of a job's container, and its changes."""
    pod = Pod(root)
    (job,) = (
        it
        for it in render(combination)
        if it["kind"] == "Job" and it["metadata"]["labels"]["app.kubernetes.io/component"] == component
    )
    container: Json = job["spec"]["template"]["spec"]["containers"][0]
    files = {"changes": "", "var/run/secrets/kubernetes.io/serviceaccount/namespace": "test"}
    for name, text in (files | answers).items():
        pod.write(name, text)
    pod.write("bin/curl", f"#!/bin/sh\n{CURL}\n").chmod(0o700)
    variables = {it["name"]: it["value"] for it in container["env"]} | pod.variables()
    ended = subprocess.run(list(map(pod.moved, container["command"])), env=variables, timeout=30)
    return ended.returncode, (root / "changes").read_text().split()


@pytest.mark.parametrize("missing", SECRETS)
@pytest.mark.parametrize("pending", [{}, {0: "10:00"}], ids=["pod runs or is gone", "a later pod waits"])
def test_no_secret_is_made_anew_for_a_cluster_that_exists(
    tmp_path: Path, missing: str, pending: dict[int, str]
) -> None:
    answers = {"persistentvolumeclaims": listed("data-psp-edge", {0: "00:00"}), "pods": listed("psp-edge", pending)}
    answers["secrets"] = "\n".join(it for it in SECRETS if it != missing)
    assert run_job(tmp_path, "defaults", "secrets", answers) == (78, [])


@pytest.mark.parametrize(
    ("spec", "is_bound_by_controller", "code"),
    [
        ({"dataSource": {"kind": "VolumeSnapshot"}}, False, 78),
        ({"volumeName": "disk"}, False, 78),
        ({"volumeName": "pvc-former"}, True, 78),
        ({"volumeName": "pvc-own"}, True, 0),
    ],
)
def test_a_restored_claim_counts_although_its_pod_is_new(
    tmp_path: Path, spec: Json, is_bound_by_controller: bool, code: int
) -> None:
    claims = json.loads(listed("data-psp-edge", {0: "00:00"}))
    annotations = {"pv.kubernetes.io/bound-by-controller": "yes"} if is_bound_by_controller else {}
    claims["items"][0]["metadata"] |= {"uid": "own", "annotations": annotations}
    claims["items"][0]["spec"] = spec
    answers = {"persistentvolumeclaims": json.dumps(claims), "pods": listed("psp-edge", {0: "00:00"}), "secrets": ""}
    assert run_job(tmp_path, "defaults", "secrets", answers) == (code, [] if code else SECRETS)


@pytest.mark.parametrize(
    ("claims", "pending", "present", "made"),
    [
        (listed("data-psp-edge-staging", {0: "00:00"}), {}, [], SECRETS),
        (listed("data-psp-edge", {0: "00:00"}), {0: "00:01"}, SECRETS[:1], SECRETS[1:]),
        (listed("data-psp-edge", {0: "00:00"}), {}, SECRETS, []),
    ],
    ids=["another release's claim", "the first pod waits", "all are there"],
)
def test_the_job_makes_what_a_new_cluster_lacks(
    tmp_path: Path, claims: str, pending: dict[int, str], present: list[str], made: list[str]
) -> None:
    answers = {"persistentvolumeclaims": claims, "pods": listed("psp-edge", pending), "secrets": "\n".join(present)}
    assert run_job(tmp_path, "defaults", "secrets", answers) == (0, made)


@pytest.mark.parametrize(
    ("present", "claims", "raised"),
    [(1, [0], 3), (1, [0, 1, 2, 10], 11), (3, [0, 1, 2, 3], None), (7, [], None)],
    ids=["new", "installed again", "a forgotten claim", "grown"],
)
def test_the_scale_is_raised_and_never_lowered(
    tmp_path: Path, present: int, claims: list[int], raised: int | None
) -> None:
    answers = {"persistentvolumeclaims": listed("data-psp-edge", dict.fromkeys(claims, "00:00"))}
    answers["scale"] = json.dumps({"metadata": {"resourceVersion": "1"}, "spec": {"replicas": present}})
    assert run_job(tmp_path, "defaults", "size", answers) == (0, [f'"replicas":{raised}'] if raised else [])
