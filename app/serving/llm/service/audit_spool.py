"""The audit log of a replica whose disk may be lost: local files, sent to the state database."""

from __future__ import annotations

import os
import threading
from contextlib import suppress
from dataclasses import dataclass
from itertools import count
from pathlib import Path

from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.gateway_audit import open_audit_chunks, send_chunk
from tondo.features.system.file_locks import file_lock, open_locked
from tondo.genai_gateway.records.audit import AuditFile
from tondo.genai_gateway.records.record import ExchangeRecord, Recorder

SEND_INTERVAL_S = 0.5
_MAX_FILE_BYTES = 16 << 20
_CHUNK_BYTES = 1 << 20


@dataclass(slots=True)
class _LockedFile:
    descriptor: int
    sent_bytes: int = 0


class AuditSpool(Recorder):
    """Writes a series of hash-chained files, and deletes each once all of it has been sent.

    A replica locks its files, so those without a lock were left by a dead one, and are sent too.
    """

    def __init__(self, platform: Platform, replica: str, max_bytes: int = _MAX_FILE_BYTES) -> None:
        self._folder, self._clock = platform.home.run / "gateway-audit", platform.clock
        self._folder.mkdir(parents=True, exist_ok=True, mode=0o700)
        self._names = (f"{self._clock.now()}-{replica}-{n}.jsonl" for n in count(1))
        self._chunks, self._max_bytes = open_audit_chunks(platform.settings), max_bytes
        self._files: dict[Path, _LockedFile] = {}
        self._open_paths: set[Path] = set()
        self._send_lock = threading.Lock()
        self._path, self._log = self._create_file()

    def record(self, record: ExchangeRecord) -> None:
        self._log.record(record)

    def check(self) -> None:
        self._log.check()

    def flush_due_records(self, now: int | None) -> None:
        self._log.flush_due_records(now)
        if now is None:
            with suppress(Unavailable):  # the next replica on this node sends the rest
                self.send()
            with self._send_lock:
                self._chunks.close()
        elif self._log.size >= self._max_bytes and not self._log.has_pending_records:
            with suppress(OSError):  # on a full disk, the current file has to do
                old_path, old_log = self._path, self._log
                self._path, self._log = self._create_file()
                old_log.close(sync=False)
                self._open_paths.remove(old_path)

    def send(self) -> None:
        """Sends the new records. Any thread may call it. Raises Unavailable."""
        with self._send_lock:
            with file_lock(self._folder / "lock"):
                for path in {*self._folder.glob("*.jsonl")} - self._files.keys():
                    with suppress(BlockingIOError, FileNotFoundError):
                        self._files[path] = _LockedFile(open_locked(path, wait=False, create=False))
            for path, file in self._files.copy().items():
                is_complete = path not in self._open_paths
                self._send_file(path.name, file)
                if is_complete:
                    path.unlink(missing_ok=True)
                    os.close(self._files.pop(path).descriptor)

    def _send_file(self, name: str, file: _LockedFile) -> None:
        size = os.fstat(file.descriptor).st_size
        with open(file.descriptor, "rb", closefd=False) as reader:
            while reader.seek(file.sent_bytes) < size:
                data = reader.read(_CHUNK_BYTES) + reader.readline()
                if not (lines := data[: data.rfind(b"\n") + 1]):
                    return
                send_chunk(self._chunks, name, file.sent_bytes, lines, self._clock.now())
                file.sent_bytes += len(lines)

    def _create_file(self) -> tuple[Path, AuditFile]:
        path = self._folder / next(self._names)
        with file_lock(self._folder / "lock"):  # or others could see it before it is locked
            self._open_paths.add(path)
            self._files[path] = _LockedFile(open_locked(path, mode=0o600))
        return path, AuditFile(path)
