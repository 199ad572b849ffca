"""Turns the TLS settings into URLs, certificates and environment variables."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from tondo.app.errors import BadInput
from tondo.features.system.clock import SystemClock
from tondo.serving.environment import TLS_ENV
from tondo.serving.tls.options import TLS_VARIABLE, TlsOptions

if TYPE_CHECKING:
    from tondo.app.installation.settings import Settings, TlsSettings
    from tondo.serving.tls.renewal import RenewedCertificate


def tls_environment(tls: TlsSettings, folder: str, *, is_cluster: bool = True) -> dict[str, str]:
    """Returns what overrides Serve's environment if TLS is on. ``folder`` is HAProxy's."""
    between_nodes = is_cluster and bool(tls.node_ca_file)
    if not tls.certificate_file and not between_nodes:
        return {}
    options = TlsOptions(tls.certificate_file, tls.key_file, tls.local_port, between_nodes, folder)
    return {**TLS_ENV, TLS_VARIABLE: options.to_json()}


def local_url(settings: Settings) -> str:
    """Returns the URL at which Tondo's own processes reach the proxy of their node.

    They bypass TLS, so that they depend neither on the certificate's name nor on its renewal.
    """
    if settings.tls.certificate_file:
        return f"http://127.0.0.1:{settings.tls.local_port}"
    return f"http://{_reachable_host(settings)}:{settings.http.port}"


def public_url(settings: Settings) -> str:
    """Returns the URL for clients. With TLS, it has the certificate's first name."""
    tls, names = settings.tls, []
    if not tls.certificate_file:
        return local_url(settings)
    from tondo.serving.tls.certificates import read_key_pair

    with suppress(BadInput):
        names = read_key_pair(tls.certificate_file, tls.key_file, SystemClock().now()).host_names
    host = next((name for name in names if "*" not in name), _reachable_host(settings))
    return f"https://{host}:{settings.http.port}"


def open_certificate(tls: TlsSettings) -> RenewedCertificate | None:
    """Returns the certificate for clients, or None without TLS. Raises BadInput if invalid."""
    if not tls.certificate_file:
        return None
    from tondo.serving.tls.renewal import RenewedCertificate

    copy_file = TlsOptions.from_environment().copy_file
    return RenewedCertificate(tls.certificate_file, tls.key_file, SystemClock(), copy_file)


def _reachable_host(settings: Settings) -> str:
    return "127.0.0.1" if settings.http.host == "0.0.0.0" else settings.http.host
