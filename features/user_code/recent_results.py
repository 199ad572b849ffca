"""Remembers functions' latest results by their arguments, so that threads compute a row once."""

from __future__ import annotations

import hashlib
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field

import numpy as np
import pyarrow as pa

from tondo.features.user_code.interception import Interceptor
from tondo.features.user_code.messages import ColumnResults, concatenate, to_rows
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_MAX_BYTES, _ROW_BYTES, _BATCH_BYTES = 64 << 20, 200, 3_000
_EXCEPTION_TTL_S, _INTERRUPTION_TTL_S = 5.0, 300.0
"""A failure may have a passing cause. Hangs and crashes are expensive to repeat, though."""


@dataclass(slots=True, eq=False)
class _Batch:
    """Rows that one thread computes. ``results`` stays None if the function was unavailable."""

    keys: list[bytes] = field(default_factory=list)
    results: ColumnResults | None = None
    done: threading.Event = field(default_factory=threading.Event)
    done_at: float = 0.0

    @property
    def size(self) -> int:
        arrays = () if self.results is None else self.results.arrays
        return _BATCH_BYTES + _ROW_BYTES * len(self.keys) + sum(int(a.nbytes) for a in arrays)

    def provides(self, index: int) -> bool:
        if self.results is None:
            return not self.done.is_set()
        if (failure := self.results.failures.get(index)) is None:
            return True
        ttl_s = _INTERRUPTION_TTL_S if failure.ended_process else _EXCEPTION_TTL_S
        return time.monotonic() - self.done_at < ttl_s


_Entry = tuple[_Batch, int]


class RecentResults:
    """A thread-safe cache in front of ``compute``, which forgets the oldest results first."""

    def __init__(self, compute: Interceptor, max_bytes: int = _MAX_BYTES) -> None:
        self._compute, self._free_bytes = compute, max_bytes
        self._entries: dict[bytes, _Entry] = {}
        self._batches: deque[_Batch] = deque()
        self._lock = threading.Lock()

    def __call__(
        self,
        spec: FunctionSpec,
        dtypes: tuple[DType, ...],
        arrays: Sequence[pa.Array],
        waiting: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> ColumnResults:
        """Returns the results for one or more rows. Anything slow happens within ``waiting``."""
        prefix = _digest((spec, dtypes))
        keys = [prefix + _digest(row) for row in to_rows(arrays)]
        while True:
            new_batch = _Batch()
            entries, new_rows = self._claim(keys, new_batch)
            batches = {batch for batch, _ in entries}
            if any(batch.results is None for batch in batches):
                with waiting():
                    if new_rows:
                        self._fill(new_batch, spec, dtypes, [a.take(new_rows) for a in arrays])
                    for batch in batches:
                        batch.done.wait()
            # Another thread's call may have failed because of rows that this one does not need.
            if all(batch.results is not None for batch in batches):
                return _gather(entries)

    def _claim(self, keys: Sequence[bytes], new_batch: _Batch) -> tuple[list[_Entry], list[int]]:
        """Returns each row's entry, and the rows that were added to ``new_batch``."""
        entries, new_rows = list[_Entry](), list[int]()
        with self._lock:
            for row, key in enumerate(keys):
                entry = self._entries.get(key)
                if entry is None or not entry[0].provides(entry[1]):
                    entry = self._entries[key] = new_batch, len(new_rows)
                    new_batch.keys.append(key)
                    new_rows.append(row)
                entries.append(entry)
        return entries, new_rows

    def _fill(
        self, batch: _Batch, spec: FunctionSpec, dtypes: tuple[DType, ...], arrays: list[pa.Array]
    ) -> None:
        try:
            results = self._compute(spec, dtypes, arrays)
            batch.done_at, batch.results = time.monotonic(), results
        finally:
            batch.done.set()
            with self._lock:
                self._free_bytes -= batch.size
                while self._batches and self._free_bytes < 0:
                    self._forget(self._batches.popleft())
                self._batches.append(batch)

    def _forget(self, batch: _Batch) -> None:
        self._free_bytes += batch.size
        for index, key in enumerate(batch.keys):
            if self._entries.get(key) == (batch, index):
                del self._entries[key]


def _digest(value: object) -> bytes:
    """Unlike ``==``, this tells −0.0 from 0.0, and matches NaN."""
    return hashlib.blake2b(repr(value).encode(), digest_size=16).digest()


def _gather(entries: Sequence[_Entry]) -> ColumnResults:
    rows_by_batch: dict[_Batch, list[int]] = {}
    for row, (batch, _) in enumerate(entries):
        rows_by_batch.setdefault(batch, []).append(row)
    indexes = np.array([index for _, index in entries])
    parts = [b.results.take(indexes[rows]) for b, rows in rows_by_batch.items() if b.results]
    return concatenate(parts).take(np.argsort(np.concatenate([*rows_by_batch.values()])))
