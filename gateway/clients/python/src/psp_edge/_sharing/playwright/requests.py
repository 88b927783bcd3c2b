"""Shows the engine a context's requests: those of its pages, and those that Playwright sends itself."""

import base64
import inspect
import json
from collections.abc import Callable
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode, urljoin

from ..._tabs import origins_of
from ..block import Block
from ..runtime import AsyncRuntime
from .hooks import Hooks


def pass_requests(context: Any, tell: Callable[..., None], hooks: Hooks, *, only_documents: bool) -> None:
    """Tells the engine when the pages' requests begin and end."""

    def begin(request: Any) -> None:
        places, is_visit = {"request": id(request), "context": id(context)}, request.is_navigation_request()
        # A popup's first navigation has no frame.
        with suppress(Exception):
            places |= {"frame": id(request.frame), "tab": id(request.frame.page)}
            is_visit = is_visit and not request.frame.parent_frame
        if (kind := request.resource_type) == "document" or (not only_documents and kind in ("script", "fetch", "xhr")):
            tell("begun", {**places, "type": kind, "url": request.url, "headers": request.headers, "isVisit": is_visit})

    def end(what: object) -> None:
        tell("ended", id(what))

    def follow(page: Any) -> None:
        hooks.on(page, "framenavigated" if only_documents else "close", end)

    hooks.on(context, "request", begin)
    hooks.on(context, "requestfailed", end)
    hooks.on(context, "page", follow)
    for page in context.pages:
        follow(page)
    if only_documents:
        return
    hooks.on(context, "requestfinished", end)
    # A request whose body the page does not read never finishes.
    hooks.on(context, "response", lambda it: end(it.request) if it.request.resource_type == "fetch" else None)


def _body_of(options: dict[str, Any]) -> bytes:
    data, form, request = options.get("data"), options.get("form"), options.get("request")
    if data is not None:
        return data if isinstance(data, bytes) else (data if isinstance(data, str) else json.dumps(data)).encode()
    if form:
        return urlencode(getattr(form, "_fields", form)).encode()
    return (request and not options.get("multipart") and request.post_data_buffer) or b""


def _request_of(options: dict[str, Any], base_url: str) -> dict[str, Any]:
    """The engine's `SiteRequest`."""
    request, params, body = options.get("request"), options.get("params"), _body_of(options)
    url = urljoin(base_url, options.get("url") or (request.url if request else ""))
    if params:
        url += ("&" if "?" in url else "?") + (params if isinstance(params, str) else urlencode(params, doseq=True))
    kind = "application/x-www-form-urlencoded" if options.get("form") else "application/json"
    given = options.get("headers") or (request.headers if request else {})
    headers = ({"content-type": kind} if body else {}) | {name.lower(): str(value) for name, value in given.items()}
    method = options.get("method") or (request.method if request else "GET")
    return {"url": url, "method": method.upper(), "headers": headers, "body": body.decode("latin1")}


def pass_calls(context: Any, use: Block, hooks: Hooks) -> bool:
    """Lets the engine decide when Playwright's own requests leave. Returns False if this Playwright hides them."""
    # `context.request`, `page.request` and `route.fetch()` of both APIs end in this coroutine.
    sender, base_url = context.request._impl_obj, context._impl_obj._options.get("baseURL") or ""
    if not (fetch := getattr(sender, "_inner_fetch", None)):
        return False
    signature = inspect.signature(fetch)
    max_redirects = "maxRedirects" if "maxRedirects" in signature.parameters else "max_redirects"

    async def pass_call(*arguments: Any, **keywords: Any) -> Any:
        options = dict(signature.bind(*arguments, **keywords).arguments)
        # A routed request has the cookies from before its turn. Without them, Playwright adds the newest.
        if routed := options.get("request"):
            given = (options.get("headers") or routed.headers).items()
            options["headers"] = dict(it for it in given if it != ("cookie", routed.headers.get("cookie")))
        try:
            request = _request_of(options, base_url)
        except (TypeError, ValueError, AttributeError):
            request = {"url": ""}
        # Playwright has the better message for a wrong argument.
        if not origins_of([request["url"]]):
            return await fetch(**options)
        responses: list[Any] = []
        failures: list[Exception] = []

        async def send(changed: dict[str, Any] | None = None) -> object:
            if changed:
                options["headers"] = changed["headers"]
                if changed["url"] != request["url"]:
                    options.update({"url": changed["url"], "params": None, max_redirects: 0})
                if changed["body"] != request["body"]:
                    options.update({"data": changed["body"].encode("latin1"), "form": None, max_redirects: 0})
            try:
                responses.append(await fetch(**options))
            except Exception as failure:
                failures.append(failure)
                return None
            return {"status": responses[0].status, "headers": responses[0].headers}

        async def body() -> str:
            return base64.b64encode(await responses[0].body() if responses else b"").decode()

        block = Block(use.sidecar, AsyncRuntime(), {"send": send, "body": body})
        await block.run("call", use=use.id, request=request)
        if failures:
            raise failures[0]
        return responses[0] if responses else await fetch(**options)

    hooks.replace(sender, "_inner_fetch", pass_call)
    return True
