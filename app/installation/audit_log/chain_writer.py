"""Appends entries to a hash-chained file."""

from __future__ import annotations

import os
from collections.abc import Iterable
from dataclasses import asdict

from tondo.app.installation.audit_log.entries import AuditChange
from tondo.genai_gateway.records.chain import encode_chained_line, last_line


class ChainWriter:
    """Writes to a hash-chained file while its lock is held. Methods raise OSError on failure."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor
        self._last_hash, self.end = last_line(descriptor)

    def append(self, changes: Iterable[AuditChange]) -> None:
        """Appends entries atomically and syncs them to disk."""
        last_hash, data = self._last_hash, bytearray()
        for change in changes:
            last_hash, line = encode_chained_line(last_hash, asdict(change))
            data += line
        if not data:
            return
        os.ftruncate(self._descriptor, self.end)  # a crash may have left half a line
        if os.pwrite(self._descriptor, data, self.end) < len(data):
            os.ftruncate(self._descriptor, self.end)
            raise OSError("no space left on device")
        os.fsync(self._descriptor)
        self._last_hash, self.end = last_hash, self.end + len(data)
