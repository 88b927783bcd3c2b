"""The operator's key, the cluster secret and the authority are replaced as docs/operate/kubernetes.md says."""

import base64
import json
import secrets
from collections.abc import Callable

from control_plane import CORE, Json, run, until
from guide import block, follow
from stage import NAME, Stage

FIRST = f"{NAME}-0"


def with_helpers(stage: Stage, commands: str) -> None:
    """Runs commands that use the page's `put` and `restart`."""
    follow(stage, block("Rotate secrets") + commands)


def put(stage: Stage, secret: str, file: str, text: str) -> None:
    """Replaces a file of a secret."""
    (stage.folder / file).write_text(text)
    with_helpers(stage, f"put {secret} {file} {file}")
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
    *prepare, trust_both, switch_key, trust_new = block("Rotate secrets", number=2).splitlines()
    ids = stage.ids()
    old_issuer = json.loads(stage.pspd_in(FIRST, "cluster", "credentials", "--output=json"))["nodes"][0]["issuer"]
    with_helpers(stage, "\n".join([*prepare, trust_both]))
    until_all(stage, "all trust both", lambda node: len(set(node["trusted"])) == 2)
    with_helpers(stage, switch_key)
    until_all(stage, "all have a new certificate", lambda node: node["issuer"] != old_issuer)
    with_helpers(stage, trust_new)
    until_all(stage, "none trusts the old authority", lambda node: old_issuer not in node["trusted"])
    assert stage.ids() == ids
    for file in ("ca.crt", "ca.key"):
        stage.first_secrets["authority"][file] = base64.b64encode((stage.folder / "new" / file).read_bytes()).decode()


SCENES = [
    the_rendered_chart_is_applied,
    the_operators_key_is_replaced,
    the_cluster_secret_is_replaced,
    a_revoked_token_for_edges_is_replaced,
    the_authority_is_replaced,
]
