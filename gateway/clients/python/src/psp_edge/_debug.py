"""The package's User-Agent, and the log of `PSP_DEBUG`. No line has a header, a body or a query."""

import os
import platform
import sys
import time
from datetime import datetime, timezone

from ._errors import Answer, PSPError

VERSION = "0.12.0"
USER_AGENT = f"psp-edge-python/{VERSION} Python/{platform.python_version()}"


def log_request(method: str, url: str, result: Answer | PSPError, start: float) -> None:
    """Writes a line to standard error, if the variable is set. `start` is a time of `time.monotonic`."""
    if os.environ.get("PSP_DEBUG", "").lower() in ("", "0", "n", "no", "f", "false", "off"):
        return
    outcome = "no response"
    if isinstance(result, Answer):
        outcome = f"{result.status} (request {result.headers.get('x-request-id', 'without id')})"
    now = datetime.now(timezone.utc).time().isoformat("milliseconds")
    sys.stderr.write(f"psp-edge {now} {method} {url} -> {outcome} in {(time.monotonic() - start) * 1000:.0f} ms\n")
