"""Renders the chart with the guides' values and commands. `make kubernetes` runs the `kubectl` commands."""

import re

import pytest
import yaml

from reader import REPOSITORY, Reader, code_blocks

# Texts that the values under a heading add to the rendered chart.
EFFECTS = {
    ("kubernetes", "Turn on TLS"): ["scheme: HTTPS", "psp-edge-admin-authority"],
    ("kubernetes", "Backups"): ["s3://my-bucket/psp", "psp-backup"],
    ("kubernetes", "Restore"): ["old-master-key", "psp-backup"],
    ("kubernetes", "Scaling"): ['scale.provider = "kubernetes"'],
    ("kubernetes", "Edges"): ["kind: Deployment", "name: psp-edge-edge\n"],
    ("monitor", "On Kubernetes"): ["kind: ServiceMonitor", "kind: PrometheusRule", "grafana_dashboard", "psp/psp-edge"],
}
COMMANDS = "".join(code_blocks("kubernetes", ""))


def render(workstation: Reader, verb: str, *added: str) -> str:
    """Return the objects of the page's `helm install` or `helm upgrade`, with these values added to its first ones."""
    values = [*code_blocks("kubernetes", "Install", "yaml"), *added]
    home = workstation.folder / "home"
    (home / "my-values.yaml").write_text("".join(values))
    if not (home / "deploy").exists():
        (home / "deploy").symlink_to(REPOSITORY / "deploy")
    (command,) = re.findall(f"^helm {verb} .*", COMMANDS, re.MULTILINE)
    workstation.run(f"{command} >objects.yaml")
    return (home / "objects.yaml").read_text()


@pytest.mark.parametrize(("page", "heading"), EFFECTS)
def test_values_take_effect(workstation: Reader, page: str, heading: str) -> None:
    before = render(workstation, "install")
    after = render(workstation, "upgrade", *code_blocks(page, heading, "yaml"))
    assert "images.example.com/psp-edge:my-tag" in before
    assert [text for text in EFFECTS[page, heading] if text in before or text not in after] == []


def test_all_values_are_rendered() -> None:
    rendered = {block for place in [("kubernetes", "Install"), *EFFECTS] for block in code_blocks(*place, "yaml")}
    assert set(code_blocks("kubernetes", "", "yaml")) <= rendered


def test_commands_name_objects_of_the_chart(workstation: Reader) -> None:
    added = code_blocks("kubernetes", "Edges", "yaml") + code_blocks("kubernetes", "Turn on TLS", "yaml")
    rendered = render(workstation, "install", *added)
    objects = {f"{it['kind'].lower()}/{it['metadata']['name']}": it for it in yaml.safe_load_all(rendered) if it}
    workloads = set(re.findall(r"(?:statefulset|deployment|cronjob)/[\w-]+", COMMANDS))
    workloads |= {f"statefulset/{name}" for name in re.findall(r"(?:exec -i|exec|pod) (\S+)-\d", COMMANDS)}
    assert workloads and workloads <= objects.keys()

    nodes = objects["statefulset/psp-edge"]["spec"]
    claims = {f"{claim['metadata']['name']}-psp-edge" for claim in nodes["volumeClaimTemplates"]}
    assert set(re.findall(r"pvc (\S+)-\d", COMMANDS)) == claims
    mounted = {volume["secret"]["secretName"] for volume in nodes["template"]["spec"]["volumes"] if "secret" in volume}
    secrets = set(re.findall(r"get secret (\S+)", COMMANDS))
    assert secrets and secrets <= mounted


def test_pspd_knows_the_options(workstation: Reader) -> None:
    commands = re.findall(r"\bk?(pspd [a-z].*)", COMMANDS)
    assert commands
    for command in commands:
        workstation.run(f"{command.replace(' ID', ' 5')} --help")
