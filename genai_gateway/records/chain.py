"""Hash-chained log files: each record's hash covers the previous hash, to detect tampering."""

from __future__ import annotations

import hashlib
import os
import re
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

_INITIAL_HASH = "0" * 64
_LINE_PATTERN = re.compile(rb'\{"hash":"([0-9a-f]{64})","record":(.*)\}\n?')
_TAIL_BYTES = 1 << 16


def encode_chained_line(previous_hash: str, record: Any) -> tuple[str, bytes]:
    """Returns a record's hash and log line, given the previous record's hash."""
    body = orjson.dumps(record, option=orjson.OPT_SORT_KEYS).decode()
    digest = _chain_hash(previous_hash, body)
    return digest, f'{{"hash":"{digest}","record":{body}}}\n'.encode()


def last_line(descriptor: int, size: int | None = None) -> tuple[str, int]:
    """Returns the hash and end offset of the last complete line, within ``size`` bytes if set."""
    size, length = os.fstat(descriptor).st_size if size is None else size, _TAIL_BYTES
    while True:
        start = max(0, size - length)
        lines = os.pread(descriptor, size - start, start).splitlines(keepends=True)
        complete_lines = [line for line in lines if line.endswith(b"\n")]
        if len(complete_lines) > 1 or not start:
            break
        length *= 2
    if not complete_lines:
        return _INITIAL_HASH, 0
    end = size - (len(lines[-1]) if lines[-1] is not complete_lines[-1] else 0)
    match = _LINE_PATTERN.fullmatch(complete_lines[-1])
    return (match[1].decode() if match else _INITIAL_HASH), end


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of verifying an audit log.

    ``records`` is the number of valid records. ``broken_at`` is the number of the first invalid
    line, or 0 if the log is intact.
    """

    records: int
    broken_at: int = 0

    @property
    def is_intact(self) -> bool:
        """Whether the hash chain is intact."""
        return not self.broken_at


def verify_audit(path: Path) -> Verdict:
    """Verifies an audit log's hash chain from the first record."""
    previous_hash, count = _INITIAL_HASH, 0
    with path.open("rb") as file:
        for count, line in enumerate(file, start=1):
            match = _LINE_PATTERN.fullmatch(line)
            digest, body = match.groups() if match else (b"", b"")
            if digest.decode() != _chain_hash(previous_hash, body.decode("utf-8", "replace")):
                return Verdict(count - 1, count)
            previous_hash = digest.decode()
    return Verdict(count)


def _chain_hash(previous_hash: str, body: str) -> str:
    return hashlib.sha256(f"{previous_hash}{body}".encode()).hexdigest()
