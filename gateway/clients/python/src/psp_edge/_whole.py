"""How the server is asked for the parts of a login that Playwright's storage state lacks."""

import re

WHOLE = {"whole": "true"}
"""The query parameter of a load whose caller restores sessionStorage and the browser's identity."""


def without_ignored(warnings: list[str]) -> list[str]:
    """An older server warns that it ignores the parameter. It still gives out the parts that a package has saved."""
    return [it for it in warnings if not re.match(r"unknown query parameters are ignored: \W?whole\W?;", it)]
