"""A server keeps the last valid certificate, whatever happens to its files."""

from __future__ import annotations

import logging
from pathlib import Path
from random import Random

import pytest

from tests.support.authority import Authority, replace_files
from tondo.features.durations import DAY, MINUTE
from tondo.features.errors import BadInput
from tondo.features.system.clock import SystemClock
from tondo.features.testing import ManualClock
from tondo.serving.tls.renewal import RenewedCertificate


def test_only_complete_and_matching_files_are_used(tmp_path: Path) -> None:
    authority, random = Authority(tmp_path), Random(0)
    pairs = [authority.issue(f"server{number}") for number in range(3)]
    issuer = authority.certificate.read_text()
    contents = [(chain.read_text() + issuer, key.read_text()) for chain, key in pairs]
    files, on_disk, expected = pairs[0], [0, 0], 0
    files[0].write_text(contents[0][0])
    renewed = RenewedCertificate(*map(str, files), SystemClock())
    for _ in range(300):
        index, number = random.randrange(2), random.randrange(3)
        text, fault = contents[number][index], random.choice(["", "", "", "cut", "gone"])
        if fault == "cut":  # within the last block, since a shorter chain would be valid
            text = text[: random.randrange(text.rindex("BEGIN"), len(text) - 1)]
        files[index].write_text(text)
        if fault == "gone":
            files[index].unlink()
        on_disk[index] = -1 if fault else number
        expected = number if on_disk == [number, number] else expected
        assert renewed.current().pair.certificates_pem == contents[expected][0]


def test_a_certificate_is_used_once_it_becomes_valid(
    tmp_path: Path, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Until then, it is reported once."""
    monkeypatch.setattr(logging.getLogger("tondo"), "propagate", True)
    authority = Authority(tmp_path)
    files, second = authority.issue("first", "first"), authority.issue("second", "second")
    clock = ManualClock(SystemClock().now())
    renewed = RenewedCertificate(*map(str, files), clock)
    clock.advance(-DAY)
    replace_files(files, second)
    for _ in range(3):
        clock.advance(MINUTE)
        assert renewed.current().pair.host_names == ["first"]
    assert caplog.text.count("is valid only from") == 1
    clock.advance(DAY)
    assert renewed.current().pair.host_names == ["second"]


@pytest.mark.parametrize("key", ["rsa:1024", "ed25519"])
def test_a_key_that_some_clients_reject_is_refused(tmp_path: Path, key: str) -> None:
    files = Authority(tmp_path).issue("server", key=key)
    with pytest.raises(BadInput, match="too short or of an unsupported type"):
        RenewedCertificate(*map(str, files), SystemClock())
