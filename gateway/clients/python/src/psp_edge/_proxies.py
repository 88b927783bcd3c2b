"""Chooses the environment's proxy for a node. httpx would fail on usual entries of NO_PROXY, such as `[::1]`."""

import ipaddress
import re
import urllib.request

import httpx

from ._errors import PSPError


def _covers(entry: str, node: httpx.URL) -> bool:
    """Whether an entry of NO_PROXY names a node. An entry that cannot be understood names none."""
    host = node.raw_host.decode().rstrip(".")
    if entry == "*" or (entry == "<local>" and not re.search(r"[.:]", host)):
        return True
    name = re.sub(r"^(https|all)://|/$", "", entry)
    if with_port := re.fullmatch(r"(\[.*\]|[^:]*):([0-9]+)", name):
        if with_port[2] != str(node.port or 443):
            return False
        name = with_port[1]
    name = re.sub(r"[\[\]]|\.$", "", name)
    try:
        address = ipaddress.ip_address(host)
    except ValueError:
        return f".{host}".endswith("." + name.lstrip("*."))
    if name.endswith(".*"):
        return host.startswith(name.rstrip(".*") + ".")
    try:
        return address in ipaddress.ip_network(name, strict=False)
    except ValueError:
        return False


def proxy_for(node: httpx.URL) -> httpx.URL | None:
    """The proxy for a node. A node without TLS has none, because the proxy would see the key."""
    settings = urllib.request.getproxies() if node.scheme == "https" else {}
    address = (settings.get("https") or settings.get("all") or "").strip()
    if not address or any(_covers(entry, node) for entry in re.split(r"[\s,;\"']+", settings.get("no", "").lower())):
        return None
    try:
        url = httpx.URL(address if "://" in address else f"http://{address}")
    except httpx.InvalidURL:
        url = httpx.URL()
    is_whole = url.host and (url.port or 0) <= 65535 and "@" not in url.raw_path.decode() + url.fragment
    if url.scheme in ("http", "https", "socks5", "socks5h") and is_whole:
        return url
    # The value is not shown, because it may hold a password.
    raise PSPError(
        "HTTPS_PROXY (or ALL_PROXY) is invalid: write it as http://HOST:PORT, with a percent-encoded "
        f"USER:PASSWORD@ if it needs one, or add {node.host} to NO_PROXY. Nothing was sent."
    )
