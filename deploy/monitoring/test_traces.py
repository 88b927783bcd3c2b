"""The traces of real nodes, decoded by OpenTelemetry's own definitions."""

import json
import os
import secrets
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from time import monotonic, time_ns
from typing import Any
from unittest.mock import patch
from urllib.error import HTTPError
from urllib.request import Request

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
    ExportTraceServiceResponse,
)
from opentelemetry.proto.trace.v1.trace_pb2 import Span

from live import fetch, free_ports, running, until

NAME, VALUE, TOKEN = "private-name", "private-value", "cHJpdmF0ZQ=="
COOKIES = [{"name": "sid", "value": VALUE, "domain": "private.example", "path": "/"}]
HEADER_LIST = f"team=a,Authorization=Basic%20{TOKEN}"
CALLER = bytes.fromhex("00f067aa0ba902b7")


@dataclass
class Step:
    """A span, and the attributes of the span and of its node."""

    span: Span
    attributes: dict[str, Any]


@dataclass
class Traced:
    """A cluster, and what its receiver has got."""

    dev: Any = None
    status: int = 200
    response: bytes = b""
    arrivals: list[float] = field(default_factory=list)
    bodies: list[bytes] = field(default_factory=list)

    def steps(self) -> Iterator[Step]:
        """All spans."""
        for body in list(self.bodies):
            for node in ExportTraceServiceRequest.FromString(body).resource_spans:
                for span in node.scope_spans[0].spans:
                    pairs = [*node.resource.attributes, *span.attributes]
                    yield Step(span, {it.key: it.value.string_value or it.value.int_value for it in pairs})

    def of(self, trace: bytes, name: str = "") -> list[Step]:
        """The spans of a trace whose names begin so."""
        return [it for it in self.steps() if it.span.trace_id == trace and it.span.name.startswith(name)]

    def call(self, node: int, method: str, name: str = NAME, flags: str = "01") -> bytes:
        """Saves or loads a login, and returns the id of the trace."""
        trace = secrets.token_bytes(16)
        headers = {
            "Authorization": f"Bearer {self.dev['keys']['enterprise']}",
            "Content-Type": "application/json",
            "X-Request-Id": VALUE,
            "traceparent": f"00-{trace.hex()}-{CALLER.hex()}-{flags}",
        }
        body = json.dumps([{**COOKIES[0], "value": VALUE + trace.hex()}]).encode() if method == "PUT" else None
        fetch(Request(f"{self.dev['nodes'][node]['http']}/api/v2/sessions/@{name}", body, headers, method=method))
        return trace


@contextmanager
def cluster(folder: Path, *options: str, header_line: str | None = f"Authorization: Basic {TOKEN}") -> Iterator[Traced]:
    """Without `header_line`, only OpenTelemetry's variables name the receiver and its headers."""
    traced = Traced()

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = self.rfile.read(int(self.headers["Content-Length"]))
            sent = (self.path, self.headers["Content-Type"], self.headers["Authorization"])
            status = traced.status if sent == ("/v1/traces", "application/x-protobuf", f"Basic {TOKEN}") else 400
            if status == 200:
                traced.bodies.append(body)
            traced.arrivals.append(monotonic())
            self.send_response(status)
            self.send_header("Retry-After", "2")
            self.end_headers()
            self.wfile.write(traced.response)

    data, headers = folder / "cluster", folder / "headers"
    headers.touch(0o600)
    headers.write_text(f"{header_line}\r\n")
    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as receiver:
        Thread(target=receiver.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{receiver.server_port}"
        command = [os.environ["PSPD"], "dev", f"--data={data}", f"--port={free_ports()}", *options]
        variables = {}
        if header_line:
            command += [f"--set=traces.endpoint={url}", f"--set=secrets.traces_headers={headers}"]
        else:
            variables = {"OTEL_EXPORTER_OTLP_ENDPOINT": url, "OTEL_EXPORTER_OTLP_TRACES_HEADERS": HEADER_LIST}
        with patch.dict(os.environ, variables), running(command):
            assert until((data / "dev.json").exists), "the cluster does not start"
            check = [os.environ["PSPD"], "cluster", "status", "--check", f"--data={data}"]
            assert until(lambda: subprocess.run(check, capture_output=True, timeout=60).returncode == 0)
            traced.dev = json.loads((data / "dev.json").read_text())
            yield traced
        receiver.shutdown()


def nodes_of(steps: list[Step]) -> set[str]:
    return {it.attributes["service.instance.id"] for it in steps}


def test_a_write_has_spans_of_three_nodes_and_none_has_a_secret(tmp_path: Path) -> None:
    with cluster(tmp_path, "--nodes=3", "--set=traces.one_in=0") as traced:
        unsampled, began = traced.call(0, "PUT", flags="00"), time_ns()
        writes = [traced.call(node, "PUT") for node in range(3)]
        with pytest.raises(HTTPError):
            traced.call(0, "GET", name=f"{NAME}-missing")
        assert until(lambda: all(len(nodes_of(traced.of(trace, "apply"))) == 3 for trace in writes))
        assert until(lambda: any(it.attributes.get("http.response.status_code") == 404 for it in traced.steps()))

        # A node that stops sends its last spans.
        read = traced.call(1, "GET")
    assert traced.of(read, "read barrier")
    assert not traced.of(unsampled)
    for trace in writes:
        [request] = traced.of(trace, "PUT /api/v2/sessions/{id}")
        assert (request.span.parent_span_id, request.span.kind) == (CALLER, Span.SPAN_KIND_SERVER)
        assert request.attributes["http.response.status_code"] == 200
        assert len(nodes_of(traced.of(trace, "log append"))) == 3
        ids = {CALLER, *(it.span.span_id for it in traced.of(trace))}
        for step in traced.of(trace):
            assert step.span.parent_span_id in ids
            assert began - 10**7 < step.span.start_time_unix_nano <= step.span.end_time_unix_nano < time_ns()
    # The leader is one of the three nodes that were asked.
    assert any(nodes_of(traced.of(trace, "propose")) != nodes_of(traced.of(trace, "PUT")) for trace in writes)
    for private in ("private", traced.dev["keys"]["enterprise"], "enterprise"):
        assert private.encode() not in b"".join(traced.bodies)


def test_a_trace_crosses_regions_and_a_failing_receiver_fails_no_request(tmp_path: Path) -> None:
    with cluster(tmp_path, "--regions=eu,us", "--nodes=1", "--set=traces.one_in=1") as traced:
        traced.call(0, "PUT")
        far = traced.call(1, "PUT")
        assert until(lambda: "eu" in {it.attributes["psp.region"] for it in traced.of(far, "apply")})
        assert until(lambda: [it.attributes["psp.region"] for it in traced.of(far, "PUT")] == ["us"])

        fetch(f"{traced.dev['nodes'][0]['http']}/health")
        assert until(lambda: any(not it.span.parent_span_id for it in traced.steps())), "no trace of its own"

        traced.status = 500
        traced.call(0, "PUT")
        metrics, log = f"{traced.dev['nodes'][0]['admin']}/metrics", tmp_path / "cluster/node-0/pspd.log"
        assert until(lambda: "the receiver has answered 500" in log.read_text())
        assert b'psp_trace_spans_total{outcome="dropped"} 0\n' not in fetch(metrics)
        assert b'psp_trace_spans_total{outcome="dropped"}' in fetch(metrics)


def test_a_list_of_headers_is_sent_from_a_system_without_authorities(tmp_path: Path) -> None:
    without = patch.dict(os.environ, SSL_CERT_FILE=os.devnull, SSL_CERT_DIR=str(tmp_path / "none"))
    with without, cluster(tmp_path, "--nodes=1", header_line=HEADER_LIST) as traced:
        trace = traced.call(0, "PUT")
        assert until(lambda: bool(traced.of(trace)))


def test_the_usual_variables_are_enough(tmp_path: Path) -> None:
    variables = {
        "OTEL_SERVICE_NAME": "logins",
        "OTEL_RESOURCE_ATTRIBUTES": "service.name=other,stage=a%2Cb",
        "OTEL_TRACES_SAMPLER": "parentbased_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG": "1.0",
        "OTEL_EXPORTER_OTLP_TIMEOUT": "soon",
    }
    with patch.dict(os.environ, variables), cluster(tmp_path, "--nodes=1", header_line=None) as traced:
        fetch(f"{traced.dev['nodes'][0]['http']}/health")
        assert until(lambda: bool(traced.bodies))
        assert {(it.attributes["service.name"], it.attributes["stage"]) for it in traced.steps()} == {("logins", "a,b")}
        assert "OTEL_EXPORTER_OTLP_TIMEOUT is ignored" in (tmp_path / "cluster/node-0/pspd.log").read_text()


def test_a_throttled_batch_is_sent_again_later_and_rejected_spans_are_counted(tmp_path: Path) -> None:
    with cluster(tmp_path, "--nodes=1", "--set=traces.one_in=0") as traced:
        traced.status = 429
        trace = traced.call(0, "PUT")
        assert until(lambda: bool(traced.arrivals))
        response = ExportTraceServiceResponse()
        response.partial_success.rejected_spans = 1
        traced.response = response.SerializeToString()
        traced.status = 200
        traced.call(0, "PUT")
        assert until(lambda: len(traced.arrivals) > 1)
        assert traced.arrivals[1] - traced.arrivals[0] >= 2
        assert traced.of(trace)
        metrics = f"{traced.dev['nodes'][0]['admin']}/metrics"
        assert until(lambda: f'{{outcome="dropped"}} {len(traced.bodies)}\n'.encode() in fetch(metrics))
