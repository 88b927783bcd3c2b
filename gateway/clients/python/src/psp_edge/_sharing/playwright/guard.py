"""A script for each document, which leaves it only the ways of refreshing that a route can hold.

Chromium sends a held `keepalive` request or beacon when its tab closes, so they become plain requests. Playwright sees
no request of a document that unloads, or of a shared worker, so there are none. The JavaScript package has a copy.
"""

import json

from ..patterns import compile_glob

_GUARD = """(sources) => {
  const patterns = sources.map((source) => new RegExp('^(?:' + source + ')$'));
  const isRefresh = (target) => {
    try {
      const [url] = new URL(target?.url ?? target, document.baseURI).href.split('#');
      return patterns.some((pattern) => pattern.test(url) || pattern.test(url.split('?')[0]));
    } catch {
      return false;
    }
  };
  let isLeaving = false;
  addEventListener('pagehide', (event) => (isLeaving ||= event.isTrusted), true);
  addEventListener('pageshow', () => (isLeaving = false), true);
  const wrap = (owner, name, replacement) => (owner[name] = new Proxy(owner[name], {
    apply: (original, self, given) => replacement((...rest) => original.apply(self, rest), given, self),
  }));
  const send = wrap(window, 'fetch', (call, given) => {
    if (!isRefresh(given[0])) return call(...given);
    if (isLeaving) return new Promise(() => {});
    if (!(given[1]?.keepalive ?? given[0].keepalive)) return call(...given);
    return call(new Request(...given), { keepalive: false });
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
    if (!isLeaving || !isRefresh(targets.get(self))) call(...given);
  });
  delete window.SharedWorker;
}"""


def guard_script(patterns: list[str]) -> str:
    return f"({_GUARD})({json.dumps([it.pattern for it in map(compile_glob, patterns) if it])})"
