"""A script for each document, which leaves it only the ways of refreshing that a route can hold.

Chromium sends a held `keepalive` request or beacon when its tab closes, so they become plain requests. Playwright sees
no request of a document that unloads, or of a shared worker, so there are none. The JavaScript package has a copy.
"""

import json

from ..patterns import compile_glob

_PADDING_HEADER = "psp-held"
"""Chromium outlives its agent for a moment, without routes. So each refresh has this header of 64 KiB, for which web
servers refuse it. The package removes the header from what it sends."""

_GUARD = """(sources, padding) => {
  const patterns = sources.map((source) => new RegExp('^(?:' + source + ')$'));
  const isRefresh = (target) => {
    try {
      const [url] = new URL(target?.url ?? target, document.baseURI).href.split('#');
      return patterns.some((pattern) => pattern.test(url) || pattern.test(url.split('?')[0]));
    } catch {
      return false;
    }
  };
  const oversized = 'x'.repeat(65536);
  let isLeaving = false;
  addEventListener('pagehide', (event) => (isLeaving ||= event.isTrusted), true);
  addEventListener('pageshow', () => (isLeaving = false), true);
  const wrap = (owner, name, replacement) => (owner[name] = new Proxy(owner[name], {
    apply: (original, self, given) => replacement((...rest) => original.apply(self, rest), given, self),
  }));
  const send = wrap(window, 'fetch', (call, given) => {
    if (!isRefresh(given[0])) return call(...given);
    if (isLeaving) return new Promise(() => {});
    const request = new Request(...given);
    if (padding) request.headers.set(padding, oversized);
    return request.keepalive ? call(request, { keepalive: false }) : call(request);
  });
  wrap(Navigator.prototype, 'sendBeacon', (call, given) => {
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
  delete window.SharedWorker;
}"""


def guard_script(patterns: list[str], *, pads: bool = False) -> str:
    """With `pads`, a route must remove the padding from each request that matches."""
    sources = [it.pattern for it in map(compile_glob, patterns) if it]
    return f"({_GUARD})(...{json.dumps([sources, pads and _PADDING_HEADER])})"


def unpadded(headers: dict[str, str]) -> dict[str, str]:
    """The headers as the page has meant them."""
    return {name: value for name, value in headers.items() if name != _PADDING_HEADER}
