"""Keys let requests in, and their file is followed."""

import hashlib
import json
import os
import re
from pathlib import Path
from typing import Any

import pytest

from tondo.app.access.keys import KeyFile
from tondo.features.testing import ManualClock
from tondo.serving.web.access import FileKeyValidator, OpenAccess
from tondo.serving.web.routes import ROUTES, HttpRoute
from tondo.serving.web.shell import PredictionApp

SECOND = 1_000_000


def write_keys(path: Path, *keys: bytes, stamp: int) -> None:
    """Writes a keys file with a modification time of its own."""
    entries = [{"name": "k", "sha256": hashlib.sha256(key).hexdigest()} for key in keys]
    path.write_text(json.dumps(entries))
    os.utime(path, ns=(stamp, stamp))


@pytest.fixture
def clock() -> ManualClock:
    """A clock at one second."""
    return ManualClock(SECOND)


def test_a_known_key_is_let_in_and_others_are_not(tmp_path: Path, clock: ManualClock) -> None:
    """Only a bearer key whose digest is listed is let in."""
    write_keys(tmp_path / "keys.json", b"secret", stamp=1)
    keys = FileKeyValidator(tmp_path / "keys.json", clock)
    assert keys.allows(b"Bearer secret")
    assert keys.allows(b"bearer secret")
    assert not keys.allows(b"Bearer other")
    assert not keys.allows(b"Basic secret")
    assert not keys.allows(b"")


@pytest.mark.parametrize("later", [SECOND, -60 * SECOND])
def test_a_revoked_key_is_out_within_a_second(
    tmp_path: Path, clock: ManualClock, later: int
) -> None:
    """When the file changes, remembered keys are checked again, also if the clock is set back."""
    path = tmp_path / "keys.json"
    write_keys(path, b"old", stamp=1)
    keys = FileKeyValidator(path, clock)
    assert keys.allows(b"Bearer old")
    write_keys(path, b"new", stamp=2)
    clock.advance(later)
    assert not keys.allows(b"Bearer old")
    assert keys.allows(b"Bearer new")


def test_a_torn_file_keeps_the_keys_known_before(tmp_path: Path, clock: ManualClock) -> None:
    """While the file cannot be read, nobody new comes in and nobody known is shut out."""
    path = tmp_path / "keys.json"
    write_keys(path, b"secret", stamp=1)
    keys = FileKeyValidator(path, clock)
    assert keys.allows(b"Bearer secret")
    path.write_text("[{")
    clock.advance(SECOND)
    assert keys.allows(b"Bearer secret")
    assert not keys.allows(b"Bearer other")


def test_without_a_file_nobody_is_let_in(tmp_path: Path, clock: ManualClock) -> None:
    """No keys file means no access, never open access."""
    assert not FileKeyValidator(tmp_path / "none.json", clock).allows(b"Bearer x")


def test_open_access_is_open() -> None:
    """Authentication is off only where it was told so."""
    assert OpenAccess().allows(b"")


@pytest.mark.parametrize(
    ("host", "status"),
    [("127.0.0.1:8000", 200), ("localhost", 200), ("[::1]:1", 200), ("evil.example:8000", 403)],
)
def test_without_access_control_no_page_elsewhere_gets_in(
    replica: Any, host: str, status: int
) -> None:
    """Its own name may point to this machine, and browsers then let it read all answers."""
    headers = [(b"host", host.encode())]
    assert replica.ask("/v1/models/late/predict", headers=headers)[0] == status


def test_a_limited_key_is_refused_on_every_other_route(replica: Any, tmp_path: Path) -> None:
    """Of all routes, it may use those of its model; the open ones need no key at all."""
    keys = KeyFile(tmp_path / "keys.json", replica.clock)
    limited, free = keys.create("partner", ["models/late"]), keys.create("all")
    app = PredictionApp(
        replica.predictor, FileKeyValidator(tmp_path / "keys.json", replica.clock), replica.metrics
    )

    def status(route: HttpRoute, name: str, key: str) -> int:
        path = re.sub(r"{\w+}", name, route.path)
        headers = [(b"authorization", f"Bearer {key}".encode())] if key else []
        body = [{"type": "http.request", "body": b"{}"}]
        return int(replica.call(app, route.method, path, body, headers=headers)[0])

    for route in ROUTES:
        is_about_models = "{model}" in route.path
        for name in ("late", "late2"):
            found = [status(route, name, key) for key in (limited, free, "", "tondo_other")]
            denied = [code in (401, 403) for code in found]
            is_covered = is_about_models and name == "late"
            if route.is_open:
                assert denied == [False] * 4, route
            else:
                assert denied == [not is_covered, False, True, True], route
                assert found[2:] == [401, 401]


@pytest.mark.parametrize("kind", ["application/json", "application/x-ndjson"])
def test_a_limited_key_learns_no_other_names(replica: Any, tmp_path: Path, kind: str) -> None:
    """It gets a general hint, because the usual one names the models that are served."""
    key = KeyFile(tmp_path / "keys.json", replica.clock).create("partner", ["models/lat"])
    replica.app.handler.keys = FileKeyValidator(tmp_path / "keys.json", replica.clock)
    header = f"Bearer {key}".encode()
    status, _, body = replica.raw("/v1/models/lat/predict", kind, b"{}", authorization=header)
    hint = "Check the name, or ask its owner to run: tondo status"
    assert (status, json.loads(body)["hint"]) == (404, hint)


@pytest.mark.parametrize(
    ("path", "is_covered"),
    [
        ("/v1/models/shop.fraud/predict", True),
        ("/v1/models/shop%2Efraud/predict", True),
        ("/v1/models/shop.fraud@canary/predict", True),
        ("/v2/models/shop.fraud/versions/3/infer", True),
        ("/v1/features/spending", True),
        ("/v1/features/spending2", False),
        ("/v1/models/shops/predict", False),
        ("/v1/models/late/predict", True),
        ("/v1/models/late@canary/predict", False),
        ("/v1/sources/shop.fraud/events", False),
        ("/v1/models", False),
        ("/openapi.json", False),
    ],
)
def test_patterns_name_what_a_key_is_for(
    tmp_path: Path, clock: ManualClock, path: str, is_covered: bool
) -> None:
    """Kind and name must match, however the name is written."""
    text = KeyFile(tmp_path / "k", clock).create(
        "k", ["models/shop.*", "models/late", "features/spending"]
    )
    keys, header = FileKeyValidator(tmp_path / "k", clock), f"Bearer {text}".encode()
    assert keys.allows(header)
    assert keys.allows_path(header, path) == is_covered


def test_a_key_ends_on_time(tmp_path: Path, clock: ManualClock) -> None:
    """To the microsecond, although it was accepted just before."""
    text = KeyFile(tmp_path / "k", clock).create("k", length=5_000_000)
    keys, header = FileKeyValidator(tmp_path / "k", clock), f"Bearer {text}".encode()
    clock.advance(4_999_999)
    assert keys.allows(header)
    clock.advance(1)
    assert not keys.allows(header)
