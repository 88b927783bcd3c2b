r"""Tells refresh requests from others. A pattern is a glob as in Playwright: `**`, `*`, `{a,b}`, and `\` to escape."""

import functools
import re


@functools.lru_cache(maxsize=256)
def compile_glob(glob: str) -> re.Pattern[str] | None:
    """The expression for a glob; None if its braces do not match."""
    port = ":443" if glob.startswith("https") else ":80"
    glob = re.sub(r"^https?://[^/*]+(?=/)", lambda origin: origin[0].lower().removesuffix(port), glob)
    # The path of a pattern must not be found in a query, as in /log?failed=/api/refresh.
    path_end = 0 if re.search("[?=]", glob) else glob.rfind("/")
    depth = 0

    def translate(match: re.Match[str]) -> str:
        nonlocal depth
        part = match[0]
        anything, segment = ("[^?]*", "[^/?]*") if match.start() < path_end else (".*", "[^/]*")
        if part.startswith("**"):
            return f"(?:{anything}/)?" if part.endswith("/") else anything
        if part == "*":
            return segment
        if part in ("{", "}"):
            depth += 1 if part == "{" else -1
            return "(?:" if part == "{" else ")"
        return "|" if part == "," and depth > 0 else re.escape(part[-1])

    try:
        return re.compile(re.sub(r"\\.|(?<=/)\*{2,}/|\*+|\W", translate, glob))
    except re.error:
        return None


def endpoint_of(url: str) -> str:
    """A URL without its query, which may hold a token or change with each request."""
    return re.split(r"[?#]", url)[0]


def matches(pattern: str, url: str) -> bool:
    """Whether a pattern matches a URL, with its query or without."""
    expression = compile_glob(pattern)
    return bool(expression and (expression.fullmatch(url) or expression.fullmatch(endpoint_of(url))))
