"""A usage sink as docs/reference/billing.md describes it."""

import base64
import hmac
import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from cluster import PORT, Json


class Sink(ThreadingHTTPServer):
    """Keeps the data of each event by its id. `options` point a cluster at it."""

    def __init__(self, folder: Path) -> None:
        super().__init__(("127.0.0.1", PORT + 900), Handler)
        self.secret, file = os.urandom(32), folder / "sink-secret"
        self.events: dict[str, Json] = {}
        self.faults: list[str] = []
        file.touch(0o600)
        file.write_bytes(b"whsec_" + base64.b64encode(self.secret))
        self.options = [f"--set=usage.sink=http://127.0.0.1:{PORT + 900}/", f"--set=secrets.usage_sink_secret={file}"]
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Handler(BaseHTTPRequestHandler):
    """Takes one batch."""

    server: Sink

    def do_POST(self) -> None:
        """Notes a wrong signature, and an event that comes again with other data."""
        length = int(self.headers["Content-Length"])
        if len(body := self.rfile.read(length)) < length:
            return
        signed = f"{self.headers['webhook-id']}.{self.headers['webhook-timestamp']}.".encode() + body
        signature = base64.b64encode(hmac.digest(self.server.secret, signed, "sha256")).decode()
        if self.headers["webhook-signature"] != f"v1,{signature}":
            self.server.faults.append(f"the sink's batch {self.headers['webhook-id']} has a wrong signature")
        for event in json.loads(body):
            if self.server.events.setdefault(event["id"], event["data"]) != event["data"]:
                self.server.faults.append(f"the sink got {event['id']} again with other data: {event['data']}")
        self.send_response_only(204)
        self.end_headers()
