"""Writes a gateway replica's audit log."""

from __future__ import annotations

import errno
import logging
import os
from collections import deque
from pathlib import Path

from tondo.genai_gateway.errors import Unavailable
from tondo.genai_gateway.records.chain import encode_chained_line, last_line
from tondo.genai_gateway.records.record import ExchangeRecord, Recorder
from tondo.genai_gateway.records.refusals import RejectionMerger

_MAX_PENDING = 10_000
_log = logging.getLogger("tondo.llm")


class AuditFile(Recorder):
    """Appends records to an audit log file. Only one process may write to the file.

    A partial last line left by a crash is truncated on open. If the disk is full, records are
    buffered in memory, and ``check_capacity`` rejects new requests once that buffer is full.
    """

    def __init__(self, path: Path) -> None:
        path.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        self._hash, self._size = last_line(self._descriptor)
        os.ftruncate(self._descriptor, self._size)
        self._waiting: deque[bytes] = deque()
        self._refusals = RejectionMerger()

    @property
    def size(self) -> int:
        """The number of bytes in the file."""
        return self._size

    @property
    def has_pending_records(self) -> bool:
        """Whether records are waiting for disk space."""
        return bool(self._waiting)

    def record(self, record: ExchangeRecord) -> None:
        if not self._refusals.try_merge(record):
            self._append(record)

    def flush_due_records(self, now: int | None) -> None:
        for record in self._refusals.pop_due(now):
            self._append(record)

    def _append(self, record: ExchangeRecord) -> None:
        self._hash, line = encode_chained_line(self._hash, record.data())
        self._waiting.append(line)
        self._write_pending()

    def check(self) -> None:
        if len(self._waiting) >= _MAX_PENDING:
            self._write_pending()
        if len(self._waiting) >= _MAX_PENDING:
            raise Unavailable(
                "the audit log cannot be written", "Ask the operator to free disk space."
            )

    def _write_pending(self) -> None:
        """Writes pending lines. A partially written line is truncated and stays queued."""
        try:
            while self._waiting:
                line = self._waiting[0]
                if os.pwrite(self._descriptor, line, self._size) < len(line):
                    os.ftruncate(self._descriptor, self._size)
                    raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
                self._size += len(line)
                self._waiting.popleft()
        except OSError as error:
            count = len(self._waiting)
            _log.error(
                "could not write the audit log (%s); %d records are pending", error.strerror, count
            )

    def close(self, *, sync: bool = True) -> None:
        """Closes the file. With ``sync``, waits until it is on the disk."""
        self.flush_due_records(None)
        self._write_pending()
        if sync:
            os.fsync(self._descriptor)
        os.close(self._descriptor)
