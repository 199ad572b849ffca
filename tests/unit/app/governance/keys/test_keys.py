"""API keys: shown once, kept as digests, private, and safe against writers at once."""

from __future__ import annotations

import hashlib
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from tondo.app.access.keys import KeyFile, ensure_operator_key
from tondo.app.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.features.system.files import write_private_file
from tondo.features.testing import ManualClock
from tondo.genai_gateway.keys import FileKeyStore as GatewayKeys
from tondo.serving.web.access import FileKeyValidator


@pytest.fixture
def keys(tmp_path: Path) -> KeyFile:
    """An installation without keys."""
    return KeyFile(tmp_path / "keys" / "keys.json", ManualClock(7))


def test_a_key_is_known_by_its_text_alone(keys: KeyFile, tmp_path: Path) -> None:
    """The file has the digest, never the text; only its owner can read it."""
    text = keys.create("bob")
    file = tmp_path / "keys" / "keys.json"
    assert keys.is_unrestricted(text)
    assert not keys.is_unrestricted("bob")
    assert text not in file.read_text()
    assert stat.S_IMODE(file.stat().st_mode) == 0o600
    assert stat.S_IMODE(file.parent.stat().st_mode) == 0o700
    assert [(key.name, key.created_at) for key in keys.list()] == [("bob", 7)]


def test_replicas_read_what_is_written(keys: KeyFile, tmp_path: Path) -> None:
    """The check in a replica accepts a key that was made here, and none that was revoked."""
    clock = ManualClock()
    check = FileKeyValidator(tmp_path / "keys" / "keys.json", clock)
    header = f"Bearer {keys.create('bob')}".encode()
    assert check.allows(header)
    keys.revoke("bob")
    clock.advance(1_000_000)
    assert not check.allows(header)


def test_a_name_is_taken_once(keys: KeyFile) -> None:
    """A second key of a name is refused until the first is revoked; then it is another key."""
    first = keys.create("bob")
    with pytest.raises(Conflict, match="already"):
        keys.create("bob")
    keys.revoke("bob")
    assert keys.create("bob") != first
    assert not keys.is_unrestricted(first)


@pytest.mark.parametrize("name", ["", "Bob", "a b", "../x", "-x", "x" * 64, "é"])
def test_names_are_plain(keys: KeyFile, name: str) -> None:
    """A name that could confuse a log or a path is refused."""
    with pytest.raises(BadInput):
        keys.create(name)


def test_an_unknown_key_cannot_be_revoked(keys: KeyFile) -> None:
    """NotFound names the nearest."""
    keys.create("alice")
    with pytest.raises(NotFound) as caught:
        keys.revoke("alic")
    assert "alice" in caught.value.hint


def test_writers_at_once_lose_no_key(keys: KeyFile) -> None:
    """Keys made by several threads at once are all in force."""
    with ThreadPoolExecutor(8) as threads:
        texts = list(threads.map(lambda number: keys.create(f"k{number}"), range(8)))
    assert all(keys.is_unrestricted(text) for text in texts)


@pytest.mark.parametrize("content", ["{", "[1]", '[{"name": "x"}]', "3", "{}x"])
def test_a_damaged_file_is_told_and_left_alone(keys: KeyFile, tmp_path: Path, content: str) -> None:
    """What cannot be read is never overwritten."""
    file = tmp_path / "keys" / "keys.json"
    file.parent.mkdir()
    file.write_text(content)
    with pytest.raises(DamagedData):
        keys.create("bob")
    assert file.read_text() == content


def test_the_operator_has_one_key_that_is_mended(keys: KeyFile, tmp_path: Path) -> None:
    """It is made once; a lost or foreign file gets a new key, and the old one is out of force."""
    path = tmp_path / "keys" / "operator"
    assert ensure_operator_key(keys, path)
    assert not ensure_operator_key(keys, path)
    first = path.read_text()
    path.write_text("foreign")
    assert ensure_operator_key(keys, path)
    assert keys.is_unrestricted(path.read_text())
    assert not keys.is_unrestricted(first)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_a_private_file_is_whole_or_as_it_was(tmp_path: Path) -> None:
    """A write that fails leaves the old content, and what it left behind is no whole file."""
    path = tmp_path / "file"
    write_private_file(path, "old")
    with pytest.raises(UnicodeEncodeError):
        write_private_file(path, "\udc80")
    assert path.read_text() == "old"


@pytest.mark.parametrize("only", ["fraud", "models/", "modles/fraud", "/fraud"])
def test_a_limit_names_a_kind(keys: KeyFile, only: str) -> None:
    """A key that could be used for nothing is not made."""
    with pytest.raises(BadInput, match="invalid key pattern"):
        keys.create("bob", [only])


def test_a_limited_key_is_no_operator(keys: KeyFile, tmp_path: Path) -> None:
    """The command line gets a key for everything, whatever is in its file."""
    file = tmp_path / "operator"
    for limits in ({"only": ["models/x"]}, {"length": 1}):
        write_private_file(file, keys.create("bob", **limits))
        assert ensure_operator_key(keys, file)
        assert keys.is_unrestricted(file.read_text())
        keys.revoke("bob")


def test_keys_from_the_command_line(tondo: Any) -> None:
    """A key is shown once, on standard output alone; the list says what for, and until when."""
    made = tondo("keys", "create", "partner", "--only", "models/fraud*", "--for", "90d")
    assert (made.out.startswith("tondo_"), made.out.count("\n")) == (True, 1)
    (key,) = tondo("keys", "list", "-o", "json").data
    assert made.out.strip() not in str(key)
    assert (key["only"], key["expiresAt"][:2]) == (["models/fraud*"], "20")
    assert "models/fraud*" in tondo("keys", "list").out
    assert tondo("keys", "create", "other", "--only", "fraud").code == 2
    everywhere = tondo("keys", "create", "op", "--role", "operator", "--project", "shop")
    assert (everywhere.code, "all projects" in everywhere.err) == (2, True)
    assert tondo("keys", "create", "partner").code == 1
    assert tondo("keys", "revoke", "partner").code == 0
    assert tondo("keys", "list", "-o", "json").data == []


def test_a_limited_key_opens_no_language_models(keys: KeyFile, tmp_path: Path) -> None:
    """The gateway reads the same file; a key for some predictions is unknown to it."""
    digests = {
        name: hashlib.sha256(keys.create(name, only).encode()).hexdigest()
        for name, only in (("partner", ["models/fraud*"]), ("free", []))
    }
    gateway = GatewayKeys([tmp_path / "keys" / "keys.json"], ManualClock(7))
    assert gateway.find(digests["partner"]) is None
    free = gateway.find(digests["free"])
    assert free is not None
    assert (free.key, free.expires_at) == ("free", 0)


def test_an_expired_key_is_gone(keys: KeyFile, tmp_path: Path) -> None:
    """It is not listed, and its name is free again."""
    keys.create("bob", length=1)
    later = KeyFile(tmp_path / "keys" / "keys.json", ManualClock(8))
    assert later.list() == ()
    assert later.is_unrestricted(later.create("bob"))
