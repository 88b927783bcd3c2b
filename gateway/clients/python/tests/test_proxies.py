"""Both clients behind proxies, and with a private certificate authority."""

import os
import re
from collections.abc import Iterator
from typing import Any
from unittest.mock import patch

import httpx
import pytest
from conftest import MakeClient
from support import started

from psp_edge import PSPError
from psp_edge._proxies import proxy_for


@pytest.fixture(scope="module")
def network() -> Iterator[Any]:
    yield from started("network", "startNetwork()")


def outcome(client: MakeClient, case: dict[str, Any], trust: str = "SSL_CERT_FILE", **more: str) -> str:
    env = {trust if name == "CA" else name: value for name, value in case["env"].items()}
    with patch.dict(os.environ, env | more, clear=True):
        try:
            client(endpoint=case["endpoint"], attempts=2).save(case["name"], [])
        except PSPError as error:
            return str(error)
    return "saved"


def test_a_save_works_or_names_the_cause(client: MakeClient, network: Any) -> None:
    for case in network["cases"]:
        said = outcome(client, case)
        assert re.search(case["says"], said) and "secret" not in said, said


def test_the_bundle_of_requests_counts_and_a_missing_file_is_named(client: MakeClient, network: Any) -> None:
    assert outcome(client, network["cases"][0], "REQUESTS_CA_BUNDLE") == "saved"
    assert "SSL_CERT_FILE is 'gone.pem'" in outcome(client, network["cases"][0], SSL_CERT_FILE="gone.pem")


def test_no_proxy_is_understood_in_its_usual_spellings(network: Any) -> None:
    for node, naming, others in network["exceptions"]:
        for value in naming + others:
            with patch.dict(os.environ, HTTPS_PROXY="proxy.test:3128", NO_PROXY=value, clear=True):
                assert (proxy_for(httpx.URL(node)) is None) == (value in naming), value


def test_an_invalid_proxy_is_refused(client: MakeClient, network: Any) -> None:
    said = outcome(client, network["cases"][0], HTTPS_PROXY="ftp://ada:secret@proxy.test")
    assert re.search(r"write it as http://HOST:PORT.* Nothing was sent\.$", said) and "secret" not in said
