"""Finds tokens that are bound to a key which stays in its browser (DPoP), by the rules of `sharing/portability.ts`."""

import json
import re
from contextlib import suppress

_BOUND_TOKEN = re.compile(rb'token_?[tT]ype[\\",:v ]{3,24}(DPoP|dpop)\b|ImprdCI6I|Jqa3QiOi|iamt0Ijoi')
_PORTABLE_KEY = re.compile(rb'"d\\*"\s*[:,]|PRIVATE KEY')

NOT_PORTABLE = (
    "the login is not portable, because its tokens are bound to a key that cannot be exported (DPoP). "
    "Each agent must log in by itself, outside `use`."
)


def bound_origins(body: bytes) -> list[str]:
    """The origins in a save's body that have a bound token, and no key that a page could import again."""
    if not _BOUND_TOKEN.search(body):
        return []
    # The body may have another format.
    with suppress(ValueError, LookupError, TypeError):
        texts = {it["origin"]: json.dumps(it).encode() for it in json.loads(body)["origins"]}
        return [
            origin for origin, text in texts.items() if _BOUND_TOKEN.search(text) and not _PORTABLE_KEY.search(text)
        ]
    return []
