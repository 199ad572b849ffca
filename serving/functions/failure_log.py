"""Logs the failures of functions with their request's id, and summarizes them for statuses."""

from __future__ import annotations

import logging
import re
from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from time import monotonic

from tondo.features.online.reads.function_calls import CallFailure

WINDOW_S = 600
BURST_LINES, _LINES_PER_S = 200, 2.0
_MAX_COUNT, _MAX_REASONS = 1_000, 5
_EXCEPTION_TYPE = re.compile(r"raised \w+")
_FRAME = re.compile(r'^  File ".*", line \d+, in \S+$', re.MULTILINE)
_log = logging.getLogger("tondo.serving")


@dataclass(slots=True)
class _LineBudget:
    """A token bucket. Updates are not locked, since one line more or less is harmless."""

    lines: float = BURST_LINES
    refilled_at: float = field(default_factory=monotonic)
    skipped: int = 0

    def try_spend(self) -> bool:
        now = monotonic()
        lines = min(self.lines + (now - self.refilled_at) * _LINES_PER_S, BURST_LINES)
        self.lines, self.refilled_at = lines - (lines >= 1), now
        self.skipped += lines < 1
        return lines >= 1


class FailureLog:
    """The function failures of one ``resource``, whose project may read the log lines."""

    def __init__(self, resource: str) -> None:
        self._resource = resource
        self._recent = defaultdict[str, deque[tuple[float, str]]](lambda: deque(maxlen=_MAX_COUNT))
        # One budget per cause, so that a flood of one error does not hide another.
        self._budgets = defaultdict[tuple[str, str], _LineBudget](_LineBudget)

    def record(self, name: str, failures: Sequence[CallFailure], *, hides_values: bool) -> None:
        """Records one request's failed calls of a function, and logs the first."""
        failure = failures[0]
        reason = failure.message.removeprefix(f"function {name} ")
        details = failure.traceback or failure.message
        exception_type = _EXCEPTION_TYPE.match(reason)
        if exception_type or failure.kind in ("exception", "type"):
            # The rest of the message may quote the row, and erasure does not rewrite statuses.
            reason = exception_type[0] if exception_type else "returned an invalid value"
            if hides_values:
                details = "\n".join([*_FRAME.findall(details), reason])
        self._recent[name].append((monotonic(), reason))
        budget = self._budgets[name, reason if failure.kind == "exception" else failure.kind]
        if not budget.try_spend():
            return
        context = {"resource": self._resource, "calls": len(failures), "error": details}
        if budget.skipped:
            context["skipped_lines"], budget.skipped = budget.skipped, 0
        _log.error("function %r failed: %s", name, reason, extra=context)

    def summary(self) -> str:
        """Describes each failing function and its reasons, or returns "" if there is none."""
        cutoff = monotonic() - WINDOW_S
        summaries = [
            _summarize(name, reasons)
            for name, failures in sorted(self._recent.copy().items())
            if (reasons := Counter(reason for at, reason in [*failures] if at > cutoff))
        ]
        return f"{'; '.join(summaries)} (see tondo logs)" if summaries else ""


def _summarize(name: str, reasons: Counter[str]) -> str:
    count, common = reasons.total(), dict(reasons.most_common(_MAX_REASONS))
    if other_count := count - sum(common.values()):
        common["other reasons"] = other_count
    causes = (f"{reason} ({n})" if len(common) > 1 else reason for reason, n in common.items())
    amount = f"at least {count:,}" if count == _MAX_COUNT else str(count)
    return (
        f"function {name!r} failed in {amount} request{'s' * (count > 1)} in "
        f"{WINDOW_S // 60} minutes: {', '.join(causes)}"
    )
