"""Beyond loopback, Tondo generates the certificates that neither settings nor a proxy provide."""

from __future__ import annotations

import os
import ssl
from contextlib import suppress
from pathlib import Path

import pytest

from tondo.app.cluster.lifecycle.service.tls import check_running_tls, prepare_tls
from tondo.app.errors import Conflict, SettingsError
from tondo.app.installation import node_environment
from tondo.app.installation.cluster import Cluster, write_cluster
from tondo.app.installation.compose import open_platform
from tondo.app.installation.generated_tls import trust_hint, with_machine_certificate
from tondo.app.installation.home import Home
from tondo.app.installation.settings import load_settings
from tondo.serving.tls.options import TLS_VARIABLE


@pytest.fixture(autouse=True)
def _beyond_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    inherited = {name: value for name, value in os.environ.items() if not name.startswith("RAY_")}
    monkeypatch.setattr(os, "environ", inherited | {"TONDO_HTTP_HOST": "0.0.0.0"})


def shake_hands(certificate: str, key: str, authority: str, name: str) -> None:
    """Raises SSLError unless a strict client that trusts ``authority`` accepts the server."""
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(certificate, key)
    client_context = ssl.create_default_context(cadata=authority)
    client_context.verify_flags |= ssl.VERIFY_X509_STRICT
    requests, responses = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(responses, requests, server_hostname=name)
    for side in (client, server_context.wrap_bio(requests, responses, server_side=True)):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    client.do_handshake()


def test_clients_keep_trusting_a_machine_that_restarts_with_another_name():
    hint = trust_hint(with_machine_certificate(load_settings()))
    authority = Path(hint.partition("SSL_CERT_FILE=")[2]).read_text()
    os.environ["TONDO_TLS_NAMES"] = "ml.example.com, 192.0.2.7"
    tls = with_machine_certificate(load_settings()).tls
    for name in ("localhost", "ml.example.com", "192.0.2.7"):
        shake_hands(tls.certificate_file, tls.key_file, authority, name)
    with pytest.raises(ssl.SSLError, match="mismatch"):
        shake_hands(tls.certificate_file, tls.key_file, authority, "other.example.com")


@pytest.mark.parametrize(
    "changed", [{"TONDO_TLS_PROXY": "true"}, {"TONDO_HTTP_HOST": "127.0.0.2"}], ids=str
)
def test_nothing_is_generated_behind_a_proxy_or_on_loopback(changed: dict[str, str]):
    settings = load_settings(environ={**os.environ, **changed})
    assert with_machine_certificate(settings) == settings
    assert TLS_VARIABLE not in node_environment.node_environment(settings)


def test_nodes_trust_each_other_only_with_the_same_token(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    def start_node(name: str, token: str) -> dict[str, str]:
        monkeypatch.setattr(node_environment, "LOCAL", str(tmp_path / name))
        os.environ["RAY_AUTH_TOKEN"] = token
        return node_environment.machine_environment(load_settings(), None, [name])

    def connect(node: dict[str, str], name: str) -> None:
        shake_hands(node["RAY_TLS_SERVER_CERT"], node["RAY_TLS_SERVER_KEY"], authority, name)

    head = start_node("head", "a" * 43)
    assert '"between_nodes":true' in head[TLS_VARIABLE]
    authority = Path(head["RAY_TLS_CA_CERT"]).read_text()
    connect(start_node("worker", "a" * 43), "worker")
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_VERIFY_FAILED"):
        connect(start_node("stranger", "b" * 43), "stranger")


def test_a_cluster_without_certificates_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    for module in (node_environment.__name__, prepare_tls.__module__):
        monkeypatch.setattr(f"{module}.LOCAL", str(tmp_path / "node"))
    with pytest.raises(Conflict, match="no TLS certificate"):
        prepare_tls(node_environment.with_node_tls(load_settings()).tls, is_cluster=True)
    os.environ["RAY_AUTH_MODE"] = "disabled"
    with pytest.raises(SettingsError, match="needs Ray's token or a CA"):
        node_environment.machine_environment(load_settings(), None)


def test_a_platform_that_runs_without_tls_needs_a_declared_proxy():
    settings = load_settings()
    saved = settings.model_dump(mode="json", exclude={"tls": {"proxy", "names"}})
    cluster = Cluster(
        id="old", address="", dashboard="", home=str(settings.home), settings=saved, environment={}
    )
    write_cluster(Home(settings.home).cluster, cluster)
    with pytest.raises(Conflict, match="without TLS") as refusal:
        check_running_tls(open_platform().settings)
    name, value = refusal.value.hint.split()[-1].split("=")
    os.environ[name] = value
    check_running_tls(open_platform().settings)
