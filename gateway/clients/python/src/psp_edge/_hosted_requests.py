"""What the requests for hosted browsers, their checks and their proxies have in common."""

import re
from dataclasses import replace
from typing import Any

from ._base import encode
from ._retries import Request
from ._sharing.client import Sharing


def with_json(request: Request, body: object) -> Request:
    return replace(request, headers={"Content-Type": "application/json"}, body=encode(body))


def with_name(text: str, name: str) -> str:
    """Fills in the placeholder `NAME`. A sandbox does not know the name of its login."""
    return re.sub(r'(psp-edge \w+ |Session ")NAME\b', lambda found: found[1] + name, text)


async def ask(sharing: Sharing, request: Request, *fields: str) -> dict[str, Any]:
    """The body of the response. One without these fields is not from PSP Edge."""
    answer = await sharing.runtime.send(sharing.cluster, request)
    body = answer.members()
    if not body.keys() >= set(fields):
        raise answer.unexpected()
    return body
