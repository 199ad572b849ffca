"""Identifies callers whose requests repeatedly crash or hang a model process."""

from __future__ import annotations

import threading

_QUARANTINE_S = 600.0
_NEVER = float("-inf")


class Quarantine:
    """Tracks which callers crash a model process. Thread-safe; times are monotonic seconds.

    A caller is quarantined for ten minutes if the process dies while handling only that caller's
    requests, and had already died in the previous ten minutes.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._last_exit_at = _NEVER
        self._quarantined_at: dict[int, float] = {}
        self._seen_at: dict[int, float] = {}

    def has_recent_exit(self, now: float) -> bool:
        """Returns whether the model process exited within the quarantine period."""
        return now - self._last_exit_at < _QUARANTINE_S

    def record_exit(self, callers: set[int], now: float) -> None:
        """Records that the process exited while handling these callers' requests."""
        with self._lock:
            if len(callers) == 1 and self.has_recent_exit(now):
                self._quarantined_at |= dict.fromkeys(callers, now)
            self._last_exit_at = now

    def should_isolate(self, caller: int, now: float) -> bool:
        """Returns whether a caller is quarantined while others are also using the model."""
        with self._lock:
            self._seen_at[caller] = now
            return self._is_quarantined(caller, now) and any(
                now - seen_at < _QUARANTINE_S and not self._is_quarantined(other_caller, now)
                for other_caller, seen_at in self._seen_at.items()
            )

    def _is_quarantined(self, caller: int, now: float) -> bool:
        return now - self._quarantined_at.get(caller, _NEVER) < _QUARANTINE_S
