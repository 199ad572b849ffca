"""Nodes issue certificates that OpenSSL accepts, and the doctor knows when they expire."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.authority import Authority
from tondo.app.errors import BadInput
from tondo.app.installation.node_certificate import issue_node_certificate
from tondo.app.installation.settings import TlsSettings
from tondo.app.monitoring.diagnostics.service.certificates import check_certificates
from tondo.features.durations import DAY
from tondo.features.system.clock import SystemClock


def settings(ca: Path, ca_key: Path, certificate: object = "", key: object = "") -> TlsSettings:
    return TlsSettings(
        certificate_file=str(certificate),
        key_file=str(key),
        local_port=8480,
        node_ca_file=str(ca),
        node_ca_key_file=str(ca_key),
    )


def succeeds(folder: Path, command: str) -> bool:
    done = subprocess.run(command.split(), cwd=folder, capture_output=True, check=False)
    return done.returncode == 0


def test_a_second_run_keeps_the_key_and_the_names(tmp_path: Path) -> None:
    authority, node = Authority(tmp_path), tmp_path / "node"
    tls = settings(authority.certificate, authority.key)
    issue_node_certificate(tls, node, ["head.test", "192.0.2.1"])
    key = (node / "node.key").read_text()
    issue_node_certificate(tls, node)
    assert (node / "node.key").read_text() == key
    assert (node / "node.key").stat().st_mode & 0o077 == 0
    for name in ("hostname head.test", "ip 192.0.2.1", "ip 127.0.0.1", "hostname other.test"):
        is_valid = succeeds(node, f"openssl verify -CAfile ca.crt -verify_{name} node.crt")
        assert is_valid == ("other" not in name)


def test_the_hint_for_a_wrong_ca_creates_a_good_one(tmp_path: Path) -> None:
    with pytest.raises(BadInput, match="root CA") as refusal:
        issue_node_certificate(settings(*Authority(tmp_path).issue("server")), tmp_path / "node")
    assert succeeds(tmp_path, refusal.value.hint.partition(": ")[2])
    tls = settings(tmp_path / "node-ca.crt", tmp_path / "node-ca.key")
    assert issue_node_certificate(tls, tmp_path / "node")["RAY_USE_TLS"] == "1"


def test_an_extended_ca_works_beside_the_old_one(tmp_path: Path) -> None:
    """The doctor gives notice until the node has its new certificate."""
    authority = Authority(tmp_path, days=365)
    tls = settings(authority.certificate, authority.key, *authority.issue("server", days=90))

    def states(days: int, node: str = "old") -> list[str]:
        checks = check_certificates(tls, SystemClock().now() + days * DAY, tmp_path / node)
        return [check.state for check in checks]

    issue_node_certificate(tls, tmp_path / "old")
    assert states(65) == ["ok", "ok", "ok"]
    assert states(80) == ["notice", "ok", "ok"]
    assert states(320) == ["broken", "notice"]
    assert succeeds(tmp_path, "openssl x509 -in ca.crt -signkey ca.key -days 3650 -out new.crt")
    (tmp_path / "new.crt").replace(authority.certificate)
    issue_node_certificate(tls, tmp_path / "new")
    assert states(320) == ["broken", "ok", "notice"]
    assert states(320, "new") == ["broken", "ok", "ok"]
    assert succeeds(tmp_path, "openssl verify -CAfile old/ca.crt new/node.crt")
    assert succeeds(tmp_path, "openssl verify -CAfile new/ca.crt old/node.crt")
