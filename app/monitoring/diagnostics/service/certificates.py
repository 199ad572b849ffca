"""Checks the TLS certificates for ``tondo doctor``."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from datetime import timedelta
from pathlib import Path

from tondo.app.errors import BadInput
from tondo.app.installation.node_certificate import node_files, read_authority
from tondo.app.installation.node_environment import LOCAL
from tondo.app.installation.settings import TlsSettings
from tondo.app.monitoring.diagnostics.results.status import CheckOutcome
from tondo.serving.tls.certificates import KeyPair, read_key_pair, to_datetime
from tondo.serving.tls.renewal import load_server_certificate

_NOTICE_SHARE, _MAX_NOTICE = 1 / 6, timedelta(days=60)
"""When expiry is reported. Tools such as certbot renew with a third of the lifetime left."""
_RESTART_HINT = 'Run eval "$(tondo env)" and start Ray again, on one node after the other.'


def check_certificates(
    tls: TlsSettings, now: int, node_folder: Path = Path(LOCAL, "tls")
) -> Iterator[CheckOutcome]:
    """Reports whether this machine's certificates are usable at ``now``, and when they expire."""
    if tls.certificate_file:
        yield _check(
            "certificate",
            lambda: load_server_certificate(tls.certificate_file, tls.key_file, now).pair,
            now,
            f"Replace {tls.certificate_file} and its key on every node. No restart is needed.",
        )
    if tls.node_ca_file:
        hint = f"Renew {tls.node_ca_file} with the same key. {_RESTART_HINT}"
        yield (authority := _check("node CA", lambda: read_authority(tls, now), now, hint))
        files = node_files(node_folder)
        if authority.state == "ok" and Path(files.certificate).exists():
            # It may date from before the CA's renewal.
            yield _check(
                "node certificate",
                lambda: read_key_pair(files.certificate, files.key, now),
                now,
                _RESTART_HINT,
            )


def _check(name: str, read: Callable[[], KeyPair], now: int, hint: str) -> CheckOutcome:
    try:
        certificate = read().certificate
    except BadInput as error:
        return CheckOutcome(name, "broken", error.what, error.hint)
    start, end = certificate.not_valid_before_utc, certificate.not_valid_after_utc
    if end - to_datetime(now) < min((end - start) * _NOTICE_SHARE, _MAX_NOTICE):
        return CheckOutcome(name, "notice", f"expires soon, on {end:%Y-%m-%d %H:%M} UTC", hint)
    return CheckOutcome(name, "ok", f"valid until {end:%Y-%m-%d %H:%M} UTC")
