"""Rate-limits audit entries for denied requests so that a flood cannot fill the disk.

The first occurrence of each distinct refusal in an hour is written immediately. Repeats are counted
and written as one summary line when the hour ends. Once a caller reaches the daily limit of 500
first occurrences, further refusals that day are grouped without details. Each caller therefore adds
at most 2 * (500 + 2 * 24) lines per day, regardless of the number of paths, invalid keys or
processes, and cannot exhaust another caller's quota.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from pathlib import Path

import orjson

from tondo.app.installation.audit_log.entries import (
    ACCESS_KIND,
    REFUSED,
    AuditChange,
    truncate_utf8,
)
from tondo.features.durations import DAY, HOUR
from tondo.serving.refusals import OVERFLOW_PATH, UNKNOWN_ACTOR

MAX_REFUSALS_PER_DAY = 500
_MAX_FIELD_BYTES = 200


@dataclass(slots=True)
class RefusalLimits:
    """Rate-limit state for refusal entries, shared by all of an installation's processes.

    ``used`` counts each caller's first-occurrence lines today. ``repeats`` holds each distinct
    refusal in this hour, with its latest time and unwritten count.
    """

    hour: int = 0
    used: Counter[str] = field(default_factory=Counter)
    repeats: dict[AuditChange, AuditChange] = field(default_factory=dict)

    @classmethod
    def load(cls, path: Path) -> RefusalLimits:
        """Reads the state from a file, or starts afresh if that is missing or malformed."""
        try:
            state = orjson.loads(path.read_bytes())
            repeats = (AuditChange(**each) for each in state["repeats"])
            return cls(
                state["hour"], Counter(state["used"]), {_dedup_key(each): each for each in repeats}
            )
        except FileNotFoundError, ValueError, KeyError, TypeError:  # truncated by power loss
            return cls()

    def to_json(self) -> bytes:
        """Serializes the state."""
        repeats = [*self.repeats.values()]
        return orjson.dumps({"hour": self.hour, "used": dict(self.used), "repeats": repeats})

    def add(self, change: AuditChange, interface: str) -> list[AuditChange]:
        """Counts a refused or failed attempt, and returns the lines to write now."""
        name, details = (
            truncate_utf8(change.name, _MAX_FIELD_BYTES),
            truncate_utf8(change.what, _MAX_FIELD_BYTES),
        )
        change = replace(change, name=name, what=details)
        # Anonymous callers share a quota per interface, so flooding one does not hide the others.
        caller = f"{UNKNOWN_ACTOR} {interface}" if change.actor == UNKNOWN_ACTOR else change.actor
        if _dedup_key(change) not in self.repeats:
            if self.used[caller] < MAX_REFUSALS_PER_DAY:
                self.used[caller] += 1
            else:
                change = _strip_details(change, interface)
        return self.count(change)

    def count(self, change: AuditChange) -> list[AuditChange]:
        """Counts an entry without any daily limit, and returns it if it is the hour's first."""
        key = _dedup_key(change)
        if key not in self.repeats:
            self.repeats[key] = replace(change, count=0)
            return [change]
        self.repeats[key] = replace(change, count=self.repeats[key].count + change.count)
        return []

    def advance(self, now: int) -> list[AuditChange]:
        """Rolls over to a new hour or day when due, and returns the lines to write now."""
        if now // HOUR == self.hour:
            return []
        if now // DAY != self.hour * HOUR // DAY:
            self.used.clear()
        lines = self.pending_entries()
        self.hour, self.repeats = now // HOUR, {}
        return lines

    def pending_entries(self) -> list[AuditChange]:
        """Returns the entries whose repeat counts have not been written yet."""
        return [change for change in self.repeats.values() if change.count]

    def take_pending(self) -> list[AuditChange]:
        """Returns the pending entries and resets their repeat counts."""
        lines = self.pending_entries()
        self.repeats = {key: replace(change, count=0) for key, change in self.repeats.items()}
        return lines


def request_action(outcome: str) -> str:
    """Returns the audit action for a request with the given outcome."""
    return "refuse" if outcome == REFUSED else "request"


def _dedup_key(change: AuditChange) -> AuditChange:
    return replace(change, at=0, count=0)


def _strip_details(change: AuditChange, interface: str) -> AuditChange:
    details, action = (
        interface if change.actor == UNKNOWN_ACTOR else "",
        request_action(change.outcome),
    )
    reason = f"more than {MAX_REFUSALS_PER_DAY} different requests today"
    return replace(
        change, action=action, kind=ACCESS_KIND, name=OVERFLOW_PATH, what=details, reason=reason
    )
