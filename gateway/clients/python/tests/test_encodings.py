"""A key file or client.toml in another encoding gives the clean file's result, or an error that names the cause.

The npm package has the same cases.
"""

import json
import os
from pathlib import Path

import pytest

from psp_edge import PSPError
from psp_edge._access import read_access

CASES = json.loads((Path(__file__).parents[2] / "tests/support/encodings.json").read_text())
PROFILE = "profiles.a = {endpoint = 'https://a.test', key_file = 'key'}"


@pytest.mark.parametrize("name", CASES)
def test_encoding(name: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    case, file = CASES[name], tmp_path / "client.toml"
    encoding = case.get("encoding", "utf-8")
    (tmp_path / "key").write_bytes(case["key"].encode(encoding) if "key" in case else b"secret-a")
    profiles = case.get("profiles", "default = 'a'\n") + PROFILE
    file.write_bytes(profiles.encode(encoding if "profiles" in case else "utf-8"))
    for variable in [it for it in os.environ if it.startswith("PSP_")]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("PSP_CLIENT_CONFIG", str(file))
    monkeypatch.setenv("PSP_API_KEY", case.get("variable", ""))
    if "fails" in case:
        with pytest.raises(PSPError, match=case["fails"]) as failure:
            read_access(None, None)
        assert "secret-" not in str(failure.value)
    else:
        assert read_access(None, None) == (["https://a.test"], "secret-a")
