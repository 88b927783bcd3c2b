"""Chooses a client's cluster and key: from its options, then from variables, then from a profile in `client.toml`.

A profile's key goes only to the profile's addresses. A client that has an address and a key reads no file.
"""

import codecs
import errno
import os
import re
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ._endpoints import base_of, parse_nodes
from ._errors import PSPError

if sys.version_info >= (3, 11):
    import tomllib
else:
    import tomli as tomllib

_KEY = re.compile(r"[\s\ufeff]*([!-~]+)[\s\ufeff]*")
"""A byte order mark counts as a space, as in JavaScript: `$(cat FILE)` puts it into a variable."""


@dataclass(frozen=True)
class _Profile:
    name: str
    endpoint: str
    key_file: Path | None


def _read_text(file: Path) -> str:
    """Reads UTF-8, or UTF-16 with a byte order mark, as `>` writes it in Windows PowerShell.

    The result has no such mark, and its lines end in LF. The npm package has the same rules.
    """
    data = file.read_bytes()
    text = data.decode("utf-16" if data[:2] in (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE) else "utf-8", "replace")
    if "\0" in text:
        raise OSError(errno.EILSEQ, "unsupported encoding, save it as UTF-8")
    return re.sub(r"\r\n?", "\n", text.lstrip("\ufeff"))


def _read_profiles(file: Path) -> dict[str, Any]:
    try:
        content = tomllib.loads(_read_text(file)) if os.path.exists(file) else {}
    except (OSError, ValueError) as failure:
        # The parser's message can quote a key that does not belong in the file.
        why = failure.strerror if isinstance(failure, OSError) else "invalid TOML"
        raise PSPError(f"Cannot read {file} ({why}): correct or remove it.") from None
    profiles = content.setdefault("profiles", {})
    if isinstance(profiles, dict) and all(isinstance(profile, dict) for profile in profiles.values()):
        fields = [profile.get(field, "") for profile in profiles.values() for field in ("endpoint", "key_file")]
        if all(isinstance(value, str) for value in [content.get("default", ""), *fields]):
            return content
    raise PSPError(f"Cannot read {file}: profiles must be tables, and their fields and `default` strings.")


def _chosen_profile() -> _Profile | None:
    named = os.getenv("PSP_PROFILE")
    # As for `pspd`, these name a cluster, which need not be the default one.
    if not named and (os.getenv("PSP_ADMIN") or os.getenv("PSP_DATA")):
        return None
    folder = os.getenv("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")
    file = Path(os.getenv("PSP_CLIENT_CONFIG") or Path(folder, "pspd/client.toml"))
    content = _read_profiles(file)
    if (name := named or content.get("default")) is None:
        return None
    if (fields := content["profiles"].get(name)) is None:
        raise PSPError(f'{file} has no profile "{name}": check PSP_PROFILE, or run `psp-edge auth URL`.')
    path = fields.get("key_file", "")
    path = os.path.expanduser(path) if path.startswith("~/") else path
    return _Profile(name, fields.get("endpoint", ""), file.parent / path if path else None)


def _key_for(nodes: list[str], profile: _Profile | None) -> str:
    if not profile or not profile.key_file:
        return ""
    if not set(nodes) <= {base_of(entry.strip()) for entry in profile.endpoint.split(",")}:
        advice = "run `psp-edge auth`, or set PSP_PROFILE or PSP_API_KEY"
        raise PSPError(f'The API key is missing, and the profile "{profile.name}" is for another endpoint: {advice}.')
    try:
        text = _read_text(profile.key_file)
        if _KEY.fullmatch(text):
            return text
        why = "it has several lines, or characters that no key has" if text.strip() else "it is empty"
    except OSError as failure:
        why = str(failure.strerror)
    problem = f'Cannot read the key file of the profile "{profile.name}" ({why})'
    raise PSPError(f"{problem}: correct it, or run `psp-edge auth`.")


def read_access(endpoint: str | Sequence[str] | None, key: str | None) -> tuple[list[str], str]:
    """Returns the nodes and the key. An empty variable counts as not set; an empty option is an error."""
    if endpoint is None:
        endpoint = os.getenv("PSP_ENDPOINT") or None
    if key is None:
        key = os.getenv("PSP_API_KEY") or None
    profile = _chosen_profile() if endpoint is None or key is None else None
    if endpoint is None and profile:
        nodes = parse_nodes(profile.endpoint, f'the profile "{profile.name}"')
    else:
        nodes = parse_nodes(endpoint or "")
    found = _KEY.fullmatch(_key_for(nodes, profile) if key is None else key)
    if not found:
        advice = "run `psp-edge auth`, or set PSP_API_KEY"
        raise PSPError(f"The API key is missing, or has characters that no key has: {advice}.")
    return nodes, found[1]
