"""The operator's key, the cluster secret and the authority are replaced as docs/operate/kubernetes.md says."""

import base64
import json
import secrets
from collections.abc import Callable

from control_plane import CORE, Json, run, until
from stage import NAME, NODES, Stage

FIRST = f"{NAME}-0"


def put(stage: Stage, secret: str, file: str, text: str) -> None:
    """Replaces a file of a secret."""
    patch = json.dumps({"stringData": {file: text}})
    stage.api.kubectl("patch", "secret", f"{NAME}-{secret}", "--patch-file=/dev/stdin", text=patch)
    stage.first_secrets[secret][file] = base64.b64encode(text.encode()).decode()


def until_all(stage: Stage, what: str, holds: Callable[[Json], bool]) -> None:
    """Waits until `pspd cluster credentials` succeeds, and says this of three nodes and an edge."""

    def agree() -> bool:
        try:
            nodes = json.loads(stage.pspd_in(FIRST, "cluster", "credentials", "--output=json"))["nodes"]
        except RuntimeError as error:
            stage.status = {"credentials": str(error)}
            return False
        stage.status = {"credentials": nodes}
        return len(nodes) == 4 and all(map(holds, nodes))

    until(what, agree, 90)


def ask_for_token(address: str, key: str) -> int:
    """The status of a change on an admin port."""
    options = ["--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]
    request = ["--header", f"Authorization: Bearer {key.strip()}", "--json", '{"minutes": 1}']
    return int(run("curl", *options, *request, f"http://{address}:7400/admin/v1/join-tokens"))


def renew_edge_token(stage: Stage) -> str:
    """Runs the CronJob now, and returns the id of the token."""
    stage.api.kubectl("create", "job", "token", f"--from=cronjob/{NAME}-edge-token")
    stage.api.kubectl("wait", "job/token", "--for=condition=complete", "--timeout=1m")
    stage.api.kubectl("delete", "job", "token")
    return base64.b64decode(stage.api.call("GET", f"{CORE}/secrets/{NAME}-edge-token")["data"]["id"]).decode()


def restart(stage: Stage) -> None:
    """Restarts the nodes, and then the edges with a valid token."""
    stage.api.kubectl("rollout", "restart", NODES)
    stage.api.kubectl("rollout", "status", NODES, "--timeout=3m")
    renew_edge_token(stage)
    stage.api.kubectl("rollout", "restart", f"deployment/{NAME}-edge")
    stage.api.kubectl("rollout", "status", f"deployment/{NAME}-edge", "--timeout=2m")


def the_rendered_chart_is_applied(stage: Stage) -> None:
    """The claims exist before the job makes the secrets."""
    stage.apply()
    stage.settle(3)
    stage.begin_load()


def the_operators_key_is_replaced(stage: Stage) -> None:
    """Neither a node nor an edge takes a change without it. `kubectl exec` uses the new one."""
    old, new = stage.key("operator-key"), secrets.token_hex(32)
    node, edge = (stage.machines.endpoints[it][0] for it in (NAME, f"{NAME}-edge"))
    assert [ask_for_token(it, stage.key("api-key")) for it in (node, edge)] == [401, 401]
    put(stage, "keys", "operator-key", f"{old}{new}\n")
    until_all(stage, "the nodes have two keys", lambda node: len(node["operatorKeys"]) in (0, 2))
    stage.pspd_in(FIRST, "node", "join-token")
    put(stage, "keys", "operator-key", new)
    until_all(stage, "the nodes have one key", lambda node: len(node["operatorKeys"]) < 2)
    assert ask_for_token(node, old) == 401
    assert ask_for_token(node, new) < 300
    stage.pspd_in(FIRST, "node", "join-token")


def the_cluster_secret_is_replaced(stage: Stage) -> None:
    """No pod restarts for it."""
    put(stage, "keys", "cluster-secret", f"{stage.key('cluster-secret')}{secrets.token_hex(32)}\n")
    until_all(stage, "the first secret ends", lambda node: node["secrets"][0].get("ends") is not None)


def a_revoked_token_for_edges_is_replaced(stage: Stage) -> None:
    """A valid one is kept."""
    token = renew_edge_token(stage)
    assert renew_edge_token(stage) == token
    stage.pspd_in(FIRST, "node", "revoke-token", token)
    assert renew_edge_token(stage) != token


def the_authority_is_replaced(stage: Stage) -> None:
    """Each step changes one file of the secret, and restarts the pods."""
    folder, ids = stage.folder / "new-ca", stage.ids()
    run(stage.pspd, "node", "init-ca", f"--cluster={NAME}", f"--out={folder}")
    old = base64.b64decode(stage.secrets()["authority"]["ca.crt"]).decode()
    old_issuer = json.loads(stage.pspd_in(FIRST, "cluster", "credentials", "--output=json"))["nodes"][0]["issuer"]
    new = (folder / "ca.crt").read_text()
    put(stage, "authority", "ca.crt", new + old)
    restart(stage)
    until_all(stage, "all trust both", lambda node: len(set(node["trusted"])) == 2)
    put(stage, "authority", "ca.key", (folder / "ca.key").read_text())
    restart(stage)
    until_all(stage, "all have a new certificate", lambda node: node["issuer"] != old_issuer)
    put(stage, "authority", "ca.crt", new)
    restart(stage)
    until_all(stage, "none trusts the old authority", lambda node: old_issuer not in node["trusted"])
    assert stage.ids() == ids


SCENES = [
    the_rendered_chart_is_applied,
    the_operators_key_is_replaced,
    the_cluster_secret_is_replaced,
    a_revoked_token_for_edges_is_replaced,
    the_authority_is_replaced,
]
