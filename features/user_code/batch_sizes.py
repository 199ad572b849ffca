"""Chooses how many rows to send to a function at once."""

from __future__ import annotations

from tondo.features.durations import SECOND
from tondo.features.user_code.specs import FunctionSpec

_FIRST_SIZE, _MAX_SIZE, _GROWTH = 16, 65_536, 8
_BATCHES_PER_PROBE = 2_000
"""A lowered limit doubles this often, so that one incident does not slow a worker for good."""
_MAX_BYTES = 2 << 20
_ROW_FUNCTION_TARGET_S = 0.25
"""A crash loses the results of the whole request, so requests are kept short."""


class BatchSizer:
    """Grows batches while they stay well within a function's limits."""

    def __init__(self, spec: FunctionSpec) -> None:
        self._max_size = self._ceiling = spec.batch_size or _MAX_SIZE
        self._target_s = spec.time_limit / SECOND / 4 if spec.is_batch else _ROW_FUNCTION_TARGET_S
        self._max_bytes = min(_MAX_BYTES, spec.memory // 100)  # Python objects are much larger
        self._successes = 0
        self.size = min(_FIRST_SIZE, self._max_size)
        self.seconds_per_row: float | None = None

    def record_success(self, row_count: int, seconds: float, byte_count: int) -> None:
        """Adapts to the time of a batch, and to the size of its arguments and results."""
        headroom = self._target_s / max(seconds, 1e-6)
        if row_count < self.size and headroom >= 1:
            return  # a remainder says little about full batches
        self.seconds_per_row = seconds / row_count
        self._successes += 1
        if self._successes % _BATCHES_PER_PROBE == 0:
            self._ceiling = min(2 * self._ceiling, self._max_size)
        if 1 / 3 < headroom < 1:
            headroom = 1  # shrinking would not help a function with a high fixed cost
        factor = min(_GROWTH, headroom, self._max_bytes / max(byte_count, 1))
        self.size = max(1, min(int(row_count * factor), self._ceiling))

    def limit(self, row_count: int) -> None:
        """Keeps batches well below a size that exceeded a limit."""
        self._ceiling = max(1, min(self._ceiling, row_count // 2))
        self.size = min(self.size, self._ceiling)

    def lift_limit(self) -> None:
        """Lets batches grow again, because the cause was a row and not their size."""
        self._ceiling = self._max_size
