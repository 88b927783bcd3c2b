"""Follows the section Backups of docs/operate/kubernetes.md, with a mock of S3 in the play's own network."""

import json
import subprocess

from act_guide import the_chart_is_installed, write_values
from control_plane import ADDRESS, CORE, NAMESPACE, run, until
from guide import FIRST, as_operator, block, follow
from kubelet import get
from stage import NAME, ROOT, Stage

RESTORE = "Restore into a new cluster"
S3_PORT = 9000
S3 = f"http://{ADDRESS}:{S3_PORT}"
VARIABLES = f"""\
AWS_ACCESS_KEY_ID=test
AWS_SECRET_ACCESS_KEY=test
AWS_REGION=us-east-1
AWS_ENDPOINT_URL={S3}
AWS_EC2_METADATA_DISABLED=true
"""
COOKIE = "sid=1"


def as_tenant(stage: Stage, commands: str) -> str:
    """Runs commands outside the pods, with the tenant's key."""
    address = stage.machines.pod(FIRST).sandbox.address
    return follow(stage, f"export PSP_ENDPOINT=http://{address}:7300 PSP_API_KEY=$(cat acme-key)\n{commands}")


def schedule(stage: Stage, added: str = "") -> None:
    """Applies the page's values, and waits until the first scheduled run has succeeded."""

    def is_verified() -> bool:
        curl = ["curl", "-sS", "--cacert", "/etc/pspd/admin-authority/admin-ca.crt"]
        header = f"Authorization: Bearer {stage.key('operator-key').strip()}"
        url = "https://localhost:7400/admin/v1/backups"
        stage.status = json.loads(stage.machines.pod(FIRST).sandbox.execute(*curl, "--header", header, url))
        return "runs" in stage.status and stage.status["runs"]["verify"]["lastSuccess"] is not None

    write_values(stage, block("Backups", "yaml") + added)
    follow(stage, block("Upgrade"))
    until("a scheduled backup is verified", is_verified, 240)


def the_bucket_is_created(stage: Stage) -> None:
    """Not a test of the chart."""
    with (stage.folder / "moto.log").open("w") as log:
        command = [f"{ROOT}/.run/aws/bin/moto_server", f"--host={ADDRESS}", f"--port={S3_PORT}"]
        subprocess.Popen(command, stdout=log, stderr=log, env={"AWS_EC2_METADATA_DISABLED": "true"})
    until("the mock of S3 responds", lambda: get(ADDRESS, S3_PORT, "/", 60)[0])
    run("curl", "-fsS", "--noproxy", "*", "--request", "PUT", f"{S3}/my-bucket")
    (stage.folder / "backup.env").write_text(VARIABLES)


def a_tenant_saves_a_login(stage: Stage) -> None:
    """Its key must work after the restore, too."""
    stage.pspd_in(FIRST, "tenant", "make", "acme", "--plan=enterprise")
    created = stage.pspd_in(FIRST, "key", "make", "acme", "--name=admin", "--role=owner")
    (stage.folder / "acme-key").write_text(json.loads(created)["key"])
    as_tenant(stage, f"echo {COOKIE} | pspd session save shop - --url https://shop.example/")


def the_pods_take_a_backup(stage: Stage) -> None:
    """It passes a drill with the copy of the master key."""
    follow(stage, block("Backups"))
    schedule(stage)
    follow(stage, block("Add operators"))
    assert "yes" in as_operator(stage, block("Backups", number=2))
    as_operator(stage, block("Backups", number=3))


def the_namespace_is_lost(stage: Stage) -> None:
    """The play has no controller that empties a deleted namespace."""
    stage.api.helm("uninstall", NAME)
    stage.api.kubectl("delete", "statefulsets,jobs,pvc,secrets", "--all")
    stage.api.call("DELETE", CORE)
    stage.api.call("PUT", f"{CORE}/finalize", stage.api.call("GET", CORE) | {"spec": {}})
    until(f"{NAMESPACE} is gone", lambda: not stage.api.find(CORE))


def a_new_cluster_is_restored(stage: Stage) -> None:
    """Only the bucket, the master key and the tenant's key have survived."""
    write_values(stage, block(RESTORE, "yaml"))
    follow(stage, block(RESTORE) + block("Install"))
    follow(stage, block("Add operators"))
    assert "acme" not in stage.pspd_in(FIRST, "tenant", "ls")
    assert "acme" in as_operator(stage, block(RESTORE, number=2))
    assert COOKIE in as_tenant(stage, "pspd session load shop --format cookie-header --url https://shop.example/")


def backups_resume(stage: Stage) -> None:
    """The values keep the old master key."""
    as_operator(stage, block(RESTORE, number=3))
    master_key, _ = block(RESTORE, "yaml").splitlines()
    schedule(stage, master_key)


SCENES = [
    the_bucket_is_created,
    the_chart_is_installed,
    a_tenant_saves_a_login,
    the_pods_take_a_backup,
    the_namespace_is_lost,
    a_new_cluster_is_restored,
    backups_resume,
]
