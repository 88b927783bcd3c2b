"""Carries the sidecar's HTTPS requests, so that they have the certificate authorities and proxies of this package.

Each has a thread, and no event loop is involved. The sidecar decides on nodes, retries and timeouts.
"""

import base64
import functools
import ssl
import threading
from contextlib import closing
from typing import Any

import httpx

from .._endpoints import origin_of
from .._errors import PSPError
from .._network import Connection
from .sidecar import Call

_TIMEOUT = 600.0
"""Ends the thread of an aborted request whose kept connection is silent."""


@functools.lru_cache(maxsize=4)
def _pool(tls: ssl.SSLContext, proxy: httpx.URL | None) -> httpx.HTTPTransport:
    """A handshake for each of a page's turns would triple its time."""
    through = proxy and httpx.Proxy(proxy, ssl_context=tls if proxy.scheme == "https" else None)
    return httpx.HTTPTransport(verify=tls, proxy=through, trust_env=False, limits=httpx.Limits())


class Https:
    def __init__(self) -> None:
        self._running: dict[int, Connection] = {}

    def __call__(self, call: Call) -> None:
        exchange = call.args["exchange"]
        if call.method == "abort":
            if connection := self._running.get(exchange):
                connection.abort()
            return
        try:
            self._running[exchange] = Connection(origin_of(call.args["url"]), _TIMEOUT)
        except PSPError as error:
            return call.fail(error)
        threading.Thread(target=self._send, args=(call,), kwargs=call.args, name="psp-edge https", daemon=True).start()

    def _send(self, call: Call, *, exchange: int, url: str, method: str, body: str, headers: Any = None) -> None:
        connection, content = self._running[exchange], base64.b64decode(body)
        settings, give = connection.settings, functools.partial(call.sidecar.notify, "receive", exchange=exchange)
        try:
            extensions = {"trace": connection.trace, "timeout": settings["timeout"].as_dict()}
            headers = {"Accept-Encoding": "gzip", **(headers or {})}
            request = httpx.Request(method, url, headers=headers, content=content, extensions=extensions)
            with closing(_pool(settings["verify"], connection.proxy).handle_request(request)) as response:
                connection.attach(response.extensions["network_stream"])
                lines = [[part.decode("latin1") for part in line] for line in response.headers.raw]
                give(head={"status": response.status_code, "headers": lines})
                for chunk in response.iter_bytes():
                    give(chunk=base64.b64encode(chunk).decode())
            call.reply()
        except Exception as failure:
            call.fail(connection.unreachable(failure, len(content)))
        finally:
            del self._running[exchange]
