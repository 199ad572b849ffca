"""Keeps the certificate that clients see up to date with its files."""

from __future__ import annotations

import logging
import ssl
import threading
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from tondo.features.durations import SECOND
from tondo.features.errors import BadInput
from tondo.features.system.clock import Clock
from tondo.serving.tls.certificates import KeyPair, read_key_pair

_RETRY_INTERVAL = 30 * SECOND
"""How often rejected files are checked although they have not changed. They may become valid."""
_log = logging.getLogger("tondo.serving")


@dataclass(frozen=True, slots=True)
class ServerCertificate:
    """A certificate that OpenSSL accepts, and the context that serves it."""

    pair: KeyPair
    context: ssl.SSLContext


def load_server_certificate(certificate_file: str, key_file: str, now: int) -> ServerCertificate:
    """Reads a certificate and its key. Raises BadInput if a server cannot use them at ``now``."""
    pair = read_key_pair(certificate_file, key_file, now)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    try:
        context.load_cert_chain(certificate_file, key_file)
    except OSError as error:
        raise BadInput(
            f"the certificate in {certificate_file} cannot be used: {error}",
            "Put the server's certificate first in the file, followed by those of its issuers.",
        ) from None
    return ServerCertificate(pair, context)


class RenewedCertificate:
    """The last valid content of two files that may be replaced at any time. Threads may share it.

    If they are invalid from the start, it uses ``copy_file``, which has a certificate and its key.
    Without a valid one, it raises BadInput.
    """

    def __init__(
        self, certificate_file: str, key_file: str, clock: Clock, copy_file: str = ""
    ) -> None:
        self._files, self._clock = (certificate_file, key_file), clock
        self._lock = threading.Lock()
        self._contents = self._read_contents()
        self._problem, self._checked_at = "", clock.now()
        try:
            self._current = load_server_certificate(*self._files, clock.now())
        except BadInput as error:
            try:
                self._current = load_server_certificate(copy_file, copy_file, clock.now())
            except BadInput:
                raise error from None
            self._report(error)

    def current(self) -> ServerCertificate:
        """Checks the files, and returns the certificate for new connections."""
        with self._lock:
            contents, now = self._read_contents(), self._clock.now()
            is_retry_due = self._problem and now >= self._checked_at + _RETRY_INTERVAL
            if contents != self._contents or is_retry_due:
                self._contents, self._checked_at = contents, now
                try:
                    self._current, self._problem = load_server_certificate(*self._files, now), ""
                except BadInput as error:
                    self._report(error)
            return self._current

    def server_context(self) -> ssl.SSLContext:
        """Returns a context that uses the current certificate for each new connection."""

        def choose(connection: ssl.SSLSocket | ssl.SSLObject, *_: object) -> None:
            connection.context = self.current().context

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.sni_callback = choose  # also called if the client sends no name
        return context

    def _read_contents(self) -> list[bytes]:
        with suppress(OSError):
            return [Path(file).read_bytes() for file in self._files]
        return []

    def _report(self, error: BadInput) -> None:
        if error.what != self._problem:
            self._problem = error.what
            _log.warning("keeping the previous TLS certificate: %s. %s", error.what, error.hint)
