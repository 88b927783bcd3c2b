"""A script for each document and worker, which leaves it only the ways of refreshing that a route can hold.

Chromium sends a held `keepalive` request or beacon when its tab closes, so they become plain requests. Playwright sees
no request of a document that unloads, or of a shared worker, so there are none. The JavaScript package has a copy.
"""

import json

from ..patterns import compile_glob

PADDING_HEADER = "psp-held"
"""Chromium outlives its agent for a moment, without routes. So a `fetch` within its origin may use only the cache, and
has this header with `offline`. In other refreshes, the header has over 1 MiB, for which web servers refuse them."""
LATE_PADDING = {"name": "psp-waiting", "value": "x" * 1088 * 1024}
"""The same padding, for a request that the script cannot change. A CDP session adds it before the request waits."""

_GUARD = """(sources, padding) => {
  const patterns = sources.map((source) => new RegExp('^(?:' + source + ')$'));
  const isRefresh = (target) => {
    try {
      const [url] = new URL(target?.url ?? target, self.document?.baseURI ?? location.href).href.split('#');
      return patterns.some((pattern) => pattern.test(url) || pattern.test(url.split('?')[0]));
    } catch {
      return false;
    }
  };
  const oversized = 'x'.repeat(1088 * 1024);
  const { origin } = self;
  let isLeaving = false;
  addEventListener('pagehide', (event) => (isLeaving ||= event.isTrusted), true);
  addEventListener('pageshow', () => (isLeaving = false), true);
  const wrap = (owner, name, replacement) => owner && (owner[name] = new Proxy(owner[name], {
    apply: (original, self, given) => replacement((...rest) => original.apply(self, rest), given, self),
  }));
  const send = wrap(self, 'fetch', (call, given) => {
    if (!isRefresh(given[0])) return call(...given);
    if (isLeaving) return new Promise(() => {});
    const meant = new Request(...given);
    const { referrer, referrerPolicy } = meant;
    const offline = padding && new URL(meant.url).origin === origin && { mode: 'same-origin', cache: 'only-if-cached' };
    const request = new Request(meant, { referrer, referrerPolicy, keepalive: false, ...offline });
    if (padding) request.headers.set(padding, offline ? 'offline' : oversized);
    return call(request);
  });
  wrap(self.Navigator?.prototype, 'sendBeacon', (call, given) => {
    if (!isRefresh(given[0])) return call(...given);
    send(given[0], { method: 'POST', body: given[1], credentials: 'include' }).catch(() => {});
    return true;
  });
  const targets = new WeakMap();
  wrap(XMLHttpRequest.prototype, 'open', (call, given, self) => {
    targets.set(self, given[1]);
    call(...given);
  });
  wrap(XMLHttpRequest.prototype, 'send', (call, given, self) => {
    if (!isRefresh(targets.get(self))) return call(...given);
    if (padding) self.setRequestHeader(padding, oversized);
    if (!isLeaving) call(...given);
  });
  delete self.SharedWorker;
}"""


def guard_script(patterns: list[str], *, pads: bool = False) -> str:
    """With `pads`, a route must remove the padding from each request that matches."""
    sources = [it.pattern for it in map(compile_glob, patterns) if it]
    return f"({_GUARD})(...{json.dumps([sources, pads and PADDING_HEADER])})"


def unpadded(headers: dict[str, str]) -> dict[str, str]:
    """The headers as the page has meant them."""
    return {name: value for name, value in headers.items() if name not in (PADDING_HEADER, LATE_PADDING["name"])}


def entries_of(headers: dict[str, str]) -> list[dict[str, str]]:
    """The headers for a CDP session that lets a request go on. The browser adds the cookies."""
    return [{"name": name, "value": value} for name, value in headers.items() if name.lower() != "cookie"]
