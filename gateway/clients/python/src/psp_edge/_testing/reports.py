"""Notes the results of tests, which a fixture cannot see otherwise, and keeps passwords out of their reports."""

import re
import traceback
from typing import Any

import pytest

_TYPED = re.compile(r'(?<=\b(?:fill|type)\(").*(?="\))|(?<= value=")[^"\n]*')
"""Playwright's call log quotes typed text, and the attributes of the field."""
_FIELD = re.compile(r"^(.*?)- '?textbox\b.*(?:\n\1 .*)*", re.MULTILINE)
"""A failed `expect` has a snapshot of the page, with the content of each field."""
_HAS_SECRETS = "_psp_has_secrets"
"""The attribute that tags an error which could show a password."""


def _without_secrets(error: BaseException) -> str:
    """Python's own traceback has neither arguments nor variables. pytest's summary shows the first line."""
    start = error.__traceback__
    while start and start.tb_frame.f_globals.get("__name__", "").startswith(("_pytest.", "pluggy.")):
        start = start.tb_next
    summary = f"{type(error).__name__}: {error}".splitlines()[0]
    text = "".join([summary, "\n\n", *traceback.format_exception(type(error), error, start)])
    return _FIELD.sub(r"\1- textbox ***", _TYPED.sub("***", text))


class Reports:
    """The results of one process."""

    def __init__(self) -> None:
        self.has_secrets = False
        """Whether a failure of the running test could show a password."""

    def note_fixture_error(self, error: BaseException) -> None:
        """pytest raises the error of a class's or module's fixture again for each later test."""
        if self.has_secrets:
            vars(error)[_HAS_SECRETS] = True

    def note(self, item: Any, call: Any, report: Any) -> None:
        """Takes the report of one phase of a test, and may change it."""
        item._psp_has_passed = report.when == "call" and report.passed
        if report.failed:
            for node in item.listchain():
                node._psp_has_passed = False
        # The report of a skipped test is a tuple, without a traceback.
        if not call.excinfo or isinstance(report.longrepr, tuple):
            return
        if self.has_secrets or _HAS_SECRETS in vars(call.excinfo.value):
            report.longrepr = _without_secrets(call.excinfo.value)

    def has_passed(self, node: Any) -> bool:
        """Whether a test has passed, or no test of a class or module has failed."""
        return bool(getattr(node, "_psp_has_passed", not isinstance(node, pytest.Item)))
