"""Records requests rejected by the control API, the console and the MLflow proxy."""

from __future__ import annotations

from functools import partial

from tondo.app.installation.audit_log.record import record_refusals
from tondo.app.installation.compose import Platform
from tondo.app.operations.reading import (
    flush_reads,
)
from tondo.serving.refusals import RefusalBuffer, RejectedRequest
from tondo.serving.web.access import FileKeyValidator


class Refusals:
    """Buffers rejected requests for the audit log, so responses never block on disk I/O.

    The buffer is flushed after ``wait_s`` seconds.
    """

    def __init__(self, platform: Platform, flush_delay_s: float = 0.5) -> None:
        self._buffer = RefusalBuffer(partial(record_refusals, platform), flush_delay_s)
        self._keys = FileKeyValidator(platform.home.keys, platform.clock)

    def add(self, refusal: RejectedRequest) -> None:
        """Buffers a rejected request."""
        self._buffer.add(refusal)

    def unauthenticated_actor(self, authorization: str) -> str:
        """Returns the actor to log for an unauthenticated request.

        This is the key's name if the request used an expired API key, otherwise ``unknown``.
        """
        return self._keys.actor(authorization.encode(errors="replace"))

    def write(self) -> None:
        """Flushes the buffered requests, and this process's reads, to the audit log."""
        self._buffer.flush()
        flush_reads()
