"""Writes the metrics' reference from the Rust source, without compiling it.

A metric whose name is in a `metrics.rs`, but whose help text has a form unknown here, is an error.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pages

SECTIONS = {
    "gateway/src/metrics.rs": "HTTP",
    "raft/service/src/metrics.rs": "Sessions, locks and regions",
    "raft/src/metrics.rs": "Replication and storage",
    "node/src/metrics.rs": "Process, backups, scaling and integrations",
}
NAME = r"(?:psp|pspd|process)_\w+"
KIND = r"(?P<kind>counter|gauge|histogram)"
HELP = r'"(?P<help>(?:[^"\\]|\\.)*)"'
DESCRIPTIONS = [
    rf'(?P<help>(?:///[^\n]*\n\s*)+){KIND} (?P<name>"\w+")',
    rf'describe_{KIND}!\(\s*(?P<name>"?\w+"?),\s*(?:Unit::\w+,\s*)?{HELP}',
    # The node writes these two forms as text, without the recorder.
    rf'\(\s*(?P<name>"{NAME}"),\s*"{KIND}",\s*{HELP}',
    rf'let name = (?P<name>"\w+");\s*let help = {HELP};.*?# TYPE {{name}} {KIND}',
]
TEXT_LABELS = {"pspd_build_info": {"version"}}
INTRODUCTION = """# Metrics

Each node serves these metrics at `GET /metrics` on its admin listener, in the Prometheus text format. Some appear only
when their feature is in use. No label identifies a tenant or a session. [Monitoring](../operate/monitor.md) shows how
to set up scraping, dashboards and alerts."""


@dataclass
class Metric:
    """A metric as its source describes it."""

    section: str
    kind: str
    help: str
    labels: set[str] = field(default_factory=set)


def bindings(source: str, constants: dict[str, list[str]]) -> dict[str, str]:
    """Maps the constants, and the variables of `let [a, b] = NAMES`, to the metrics' names."""
    bound = {constant: names[0] for constant, names in constants.items() if len(names) == 1}
    for variables, constant in re.findall(r"let \[([^\]]+)\] =\s*(?:\w+::)*(\w+)", source):
        bound.update(zip(re.findall(r"\w+", variables), constants.get(constant, []), strict=False))
    return bound


def read(root: Path) -> dict[str, Metric]:
    """Returns all metrics by name."""
    files = (str(file.relative_to(root)) for file in pages.source_files(root) if file.suffix == ".rs")
    sources = {name: (root / name).read_text() for name in files if "tests" not in name}
    declaring = {name: source for name, source in sources.items() if name.endswith("/metrics.rs")}
    declared = "".join(declaring.values())
    constants = {
        constant: re.findall(rf'"({NAME})"', value)
        for constant, value in re.findall(r"const (\w+): [^=]+=([^;]+);", declared)
    }
    metrics = {}
    for file, source in declaring.items():
        bound = bindings(source, constants)
        for found in (found for form in DESCRIPTIONS for found in re.finditer(form, source, re.DOTALL)):
            name = bound.get(found["name"], found["name"].strip('"'))
            text = " ".join(re.sub(r"///|\\", "", found["help"]).split())
            metrics[name] = Metric(SECTIONS[file], found["kind"], text, set(TEXT_LABELS.get(name, ())))
    if missing := set(re.findall(rf'"({NAME})"', declared)) - set(metrics):
        raise SystemExit(f"site: found no help text for {', '.join(sorted(missing))}: use `describe_metrics!`")
    for source in sources.values():
        for argument, rest in re.findall(r'!\(\s*(?:\w+::)*("?\w+"?),(\s*"\w+" =>(?:[^()]|\([^()]*\))*)', source):
            if metric := metrics.get(bindings(source, constants).get(argument, argument.strip('"'))):
                metric.labels.update(re.findall(r'"(\w+)" =>', rest))
    return metrics


def blocks() -> Iterator[str]:
    """Lists the page's paragraphs."""
    metrics = sorted(read(pages.ROOT).items())
    yield INTRODUCTION
    for section in SECTIONS.values():
        yield f"## {section}"
        for name, metric in metrics:
            if metric.section == section:
                labels = ", ".join(f"`{label}`" for label in sorted(metric.labels))
                yield f"- **`{name}`** ({metric.kind}{labels and ' by '}{labels})<br>{metric.help}"
