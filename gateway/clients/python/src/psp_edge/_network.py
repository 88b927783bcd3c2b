"""Reaches a node, directly or through a proxy, and says why that has failed."""

import functools
import os
import re
import socket
import ssl
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from importlib.util import find_spec
from typing import Any

import httpx

from ._errors import PROXY_LOGIN, PSPError
from ._idle import KEEP_SECONDS, Idle, pool
from ._proxies import proxy_for

_CONNECT_TIMEOUT = 10.0
_TRUST_VARIABLES = ("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
_LARGE_BODY = 1024 * 1024
"""The default limit of nginx."""
_NO_TLS = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
"""Without TLS, no certificates are read: this context trusts none."""
_ADVICE = {
    "mismatch": "The certificate is for another host: use a name that it has.",
    "has expired|not yet valid": "The certificate is not valid now: renew it, or correct the clock of this machine.",
    "CERTIFICATE_VERIFY": "If the certificate is of a private authority, set SSL_CERT_FILE to that one's PEM file.",
    "WRONG_VERSION|record layer": "This port does not speak TLS: use http://, or the right port.",
    "answered 407": PROXY_LOGIN,
    "answered 5": "The proxy cannot reach the node: check PSP_ENDPOINT, or add its host to NO_PROXY.",
}


@functools.lru_cache(maxsize=1)
def _tls(**paths: str) -> ssl.SSLContext:
    # Reading the certificates takes longer than a request.
    try:
        context = httpx.create_ssl_context()
    except OSError as failure:
        raise PSPError(
            f"SSL_CERT_FILE is {paths['SSL_CERT_FILE']!r}, which cannot be used ({failure.strerror}): "
            "name a file with certificates in PEM. Nothing was sent."
        ) from None
    if not paths["SSL_CERT_FILE"] and not paths["SSL_CERT_DIR"]:
        context.load_default_certs()
    # These are meant for other tools, so a wrong one must not stop a client that does not need it.
    for bundle in {paths["REQUESTS_CA_BUNDLE"], paths["CURL_CA_BUNDLE"]} - {"", paths["SSL_CERT_FILE"]}:
        with suppress(OSError):
            context.load_verify_locations(*((None, bundle) if os.path.isdir(bundle) else (bundle,)))
    return context


class Connection:
    """The way of one attempt to its node."""

    def __init__(self, node: str, timeout: float) -> None:
        url = httpx.URL(node)
        self._node = node
        self.proxy = proxy_for(url)
        self._has_sent = self._is_aborted = False
        self._socket: socket.socket | None = None
        self._handover = threading.Lock()
        tls = _NO_TLS
        if url.scheme == "https":
            tls = _tls(**{name: os.getenv(name, "") for name in _TRUST_VARIABLES})
        self.settings: dict[str, Any] = {
            "verify": tls,
            "trust_env": False,
            "timeout": httpx.Timeout(timeout, connect=min(_CONNECT_TIMEOUT, timeout)),
        }
        """The arguments for a client of httpx."""
        if self.proxy:
            if self.proxy.scheme.startswith("socks") and not find_spec("socksio"):
                raise PSPError("HTTPS_PROXY or ALL_PROXY needs SOCKS: install httpx[socks]. Nothing was sent.")
            self.settings["proxy"] = httpx.Proxy(self.proxy, ssl_context=tls if self.proxy.scheme == "https" else None)

    @contextmanager
    def client(self) -> Iterator[httpx.Client]:
        """A client that may be connected already. Its connection is kept unless the block fails or is aborted."""
        way = (self._node, self.proxy, self.settings["verify"])
        idle = pool.take(way)
        http = idle.http if idle else httpx.Client(**self.settings, limits=httpx.Limits(keepalive_expiry=KEEP_SECONDS))
        http.timeout, self._socket = self.settings["timeout"], idle.open_socket if idle else None
        try:
            if self._is_aborted:
                self.abort()
            self._limit_silence()
            yield http
        except BaseException:
            http.close()
            raise
        with self._handover:
            if self._is_aborted:
                http.close()
            else:
                pool.keep(Idle(way, http, self._socket))
            self._socket = None

    def _limit_silence(self) -> None:
        """The node of a kept connection may have died without a reset. It gets as long to take bytes as to connect."""
        if self._socket and (option := getattr(socket, "TCP_USER_TIMEOUT", None)):
            with suppress(OSError):
                self._socket.setsockopt(socket.IPPROTO_TCP, option, int(_CONNECT_TIMEOUT * 1000))

    def trace(self, event: str, details: dict[str, Any]) -> None:
        """For httpx's extension `trace`. A failure's type does not tell whether it is of the tunnel or the request."""
        if event.endswith(("connect_tcp.complete", "start_tls.complete")):
            self.attach(details["return_value"])
        if event.endswith("send_request_headers.started") and details["request"].method != b"CONNECT":
            self._has_sent = True

    def attach(self, stream: Any) -> None:
        """Notes httpcore's stream of the attempt, for `abort`."""
        self._socket = stream.get_extra_info("socket")
        if self._is_aborted:
            self.abort()

    def abort(self) -> None:
        """Makes an attempt on another thread fail: now, or as soon as it has connected."""
        with self._handover, suppress(OSError):
            self._is_aborted = True
            if self._socket:
                # The method of a TLS socket would also drop its TLS state, which the other thread uses.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def unreachable(self, failure: Exception, body_bytes: int = 0) -> PSPError:
        """The error for a request without a whole answer."""
        why = (isinstance(failure, httpx.ConnectError | ssl.SSLError) and str(failure)) or type(failure).__name__
        if isinstance(failure, httpx.ProxyError) and str(failure)[:3].isdigit():
            why = f"the proxy answered {str(failure)[:3]}"
        advice = "Check PSP_ENDPOINT, and that the cluster runs."
        if self.proxy and not self._has_sent:
            advice = "Check HTTPS_PROXY, or add the host of the node to NO_PROXY."
        advice = next((text for pattern, text in _ADVICE.items() if re.search(pattern, why)), advice)
        if self._has_sent and body_bytes > _LARGE_BODY:
            advice += f" A proxy may refuse a body of {body_bytes} bytes."
        way = f" through the proxy {self.proxy.netloc.decode()}" if self.proxy else ""
        return PSPError(
            f"No answer from {self._node}{way} ({why}). {advice}",
            code="unreachable",
            status=407 if advice == PROXY_LOGIN else None,
            outcome_unknown=self._has_sent,
        )
