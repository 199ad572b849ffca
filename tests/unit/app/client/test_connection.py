"""The headers and bodies of a remote client's requests."""

from __future__ import annotations

import json
import math
from contextlib import nullcontext

import httpx
import pytest

import tondo
from tondo.app.errors import BadInput

URL = "https://tondo.example.com"


@pytest.fixture
def sent(monkeypatch):
    options = {}
    response = nullcontext(httpx.Response(200, json={}))
    monkeypatch.setattr(httpx, "stream", lambda *_, **given: options.update(given) or response)
    return options


def test_a_key_from_a_file_works_and_is_never_shown(sent):
    tondo.connect(URL, "secret\n").models()
    assert sent["headers"]["Authorization"] == "Bearer secret"
    with pytest.raises(BadInput) as error:
        tondo.connect(URL, "secret\nmore").models()
    assert "secret" not in str(error.value)


def test_nan_and_infinity_are_sent_as_by_a_local_client(sent, reported):
    tondo.connect(URL, "key").predict("m", request={"remote_nan": math.nan, "b": math.inf})
    assert repr(json.loads(sent["content"])["request"]) == "{'remote_nan': nan, 'b': inf}"
    assert "is NaN" in "\n".join(map(str, reported))
