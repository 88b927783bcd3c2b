"""A steady client of a service, which writes new sessions and later reads them all back.

After a refused connection or a 503 it tries another ready endpoint, with the same Idempotency-Key. Any other answer, a
broken connection, or no success within five seconds is a failed request.
"""

import http.client
import json
import random
import threading
import time
import uuid
from collections.abc import Callable

LIMIT = 5.0
PAUSE = 0.05


class Client:
    """One client with one request at a time, each on a new connection."""

    def __init__(self, endpoints: Callable[[], list[str]], api_key: str) -> None:
        self.endpoints = endpoints
        self.api_key = api_key
        self.written: list[str] = []
        self.failures: list[str] = []
        self.retries = 0
        self.slowest = 0.0
        self.ends = threading.Event()
        self.thread = threading.Thread(target=self.write, daemon=True)

    def request(self, method: str, name: str, body: str | None) -> str | None:
        """The body of the answer, or None if the request failed."""
        began = time.monotonic()
        headers = {"Authorization": f"Bearer {self.api_key}", "Content-Type": "application/json"}
        if body:
            headers["Idempotency-Key"] = name
        address, outcome = "", "no endpoint is ready"
        while (left := LIMIT - (time.monotonic() - began)) > 0:
            ready = self.endpoints()
            if ready:
                address = random.choice([it for it in ready if it != address] or ready)
                connection = http.client.HTTPConnection(address, 7300, timeout=left)
                try:
                    connection.request(method, f"/api/v2/sessions/@{name}", body, headers)
                    answer = connection.getresponse()
                    text = answer.read().decode()
                    if answer.status < 300:
                        self.slowest = max(self.slowest, time.monotonic() - began)
                        return text
                    outcome = f"{answer.status} {text}"
                    if answer.status != 503:
                        break
                except (OSError, http.client.HTTPException) as error:
                    outcome = repr(error)
                    if not isinstance(error, ConnectionRefusedError):
                        break
                finally:
                    connection.close()
            self.retries += 1
            time.sleep(PAUSE)
        self.failures.append(f"{time.strftime('%T')} {method} at {address}: {outcome}")
        return None

    def write(self) -> None:
        """Writes until the client is stopped."""
        while not self.ends.wait(PAUSE):
            name = f"s-{uuid.uuid4().hex}"
            cookies = [{"name": "proof", "value": f"value-{name}", "domain": "example.com", "path": "/"}]
            if self.request("PUT", name, json.dumps(cookies)) is not None:
                self.written.append(name)

    def stop(self) -> None:
        """Ends the writes."""
        self.ends.set()
        self.thread.join()

    def read_back(self) -> None:
        """Reads every write that was acknowledged."""
        for name in self.written:
            text = self.request("GET", name, None)
            if text is not None and f"value-{name}" not in text:
                self.failures.append(f"the session {name} lacks its cookie")
