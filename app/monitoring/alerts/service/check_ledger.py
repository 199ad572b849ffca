"""Tracks when the alert checks last ran and which checks were inconclusive."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import asdict, dataclass, replace
from pathlib import Path

import orjson

from tondo.app.catalog.platform_parts import CHECKS
from tondo.app.check_failures import Unknown
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.monitoring.alerts.policy.findings import NO_RESULT_YET, Alert
from tondo.features.durations import MINUTE

FAILURE_GRACE_PERIOD = 2 * MINUTE
"""A check that fails for this long raises an alert."""
_FIRST_RESULT_TIMEOUT = 10 * MINUTE
"""How long a check may take to produce its first result after startup."""
_CHECK_SUBJECTS: Mapping[str, str] = {
    "budget": "error budgets",
    "catalog": "the external catalog",
    "data": "data expectations",
    "repair": "online views",
    "derivation": "scheduled derived tables",
    "disk": "free disk space",
    "service": "the gateway and the MLflow server",
    "door": "the HTTP port",
    "drift": "drift",
    "job": "background jobs",
    "materialization": "scheduled materializations",
    "replicas": "replicas",
    "rollout": "rollouts",
    "fallback": "fallbacks",
    "skew": "served features",
    "stale": "freshness",
    "store": "the online store",
    "stream": "stream workers",
    "training": "automatic training runs",
    "unserved": "deployments",
}
"""Display names of the checks. Names not listed here are control loop background tasks."""


@dataclass(frozen=True, slots=True)
class CheckGap:
    """A period during which a check produced no result.

    An empty ``resource`` means all resources. ``since`` is the start time (UTC µs), and ``lasted``
    is the duration (µs), excluding control loop downtime.
    """

    check: str
    resource: str
    why: str
    since: int
    lasted: int = 0

    @property
    def subject(self) -> str:
        """The resource address under which the gap is listed."""
        return self.resource or CHECKS

    @property
    def text(self) -> str:
        """A message that says which check failed and why."""
        if self.check not in _CHECK_SUBJECTS:
            return f"the background task {self.check} failed: {self.why}"
        return f"could not check {_CHECK_SUBJECTS[self.check]}: {self.why}"

    @property
    def hint(self) -> str:
        """A hint that suggests a command for diagnosing the failed check."""
        kind, _, name = self.resource.partition("/")
        commands = {"FeatureService": f"features check {name}", "Monitor": f"monitor check {name}"}
        return f"Run: tondo {commands.get(kind, 'status')}"

    @property
    def is_overdue(self) -> bool:
        """Whether the gap has lasted long enough to raise an alert."""
        return self.lasted >= (
            _FIRST_RESULT_TIMEOUT if self.why == NO_RESULT_YET else FAILURE_GRACE_PERIOD
        )


def read_checks(path: Path) -> tuple[int | None, list[CheckGap]]:
    """Returns the time of the last check run (UTC µs) and the open coverage gaps."""
    try:
        data = orjson.loads(path.read_bytes())
        return data["at"], [CheckGap(**gap) for gap in data["gaps"]]
    except FileNotFoundError, ValueError, KeyError, TypeError:  # truncated by a power failure
        return None, []


class CheckLedger:
    """Tracks inconclusive alert checks, and persists their state across restarts."""

    def __init__(self, path: Path, resource_exists: Callable[[str], bool]) -> None:
        self._path, self._resource_exists = path, resource_exists
        self._checked_at, gaps = read_checks(path)
        self._gaps: dict[str, dict[str, CheckGap]] = {}
        for gap in gaps:
            self._gaps.setdefault(gap.check, {})[gap.resource] = gap
        self._update_times: dict[str, int] = {}
        self._is_dirty = False

    def update(self, check: str, inconclusive_findings: Iterable[Unknown], now: int) -> None:
        """Records the resources for which a check currently has no result."""
        elapsed = max(now - self._update_times.get(check, now), 0)
        self._update_times[check] = now
        old_gaps, reasons = (
            self._gaps.get(check, {}),
            {finding.resource: finding.why for finding in inconclusive_findings if finding.why},
        )
        # If the whole check failed, carry the per-resource gaps over unchanged.
        retained_gaps = old_gaps if "" in reasons else {}
        gaps = {
            address: gap
            for address, gap in retained_gaps.items()
            if address and self._resource_exists(address)
        }
        for address, reason in reasons.items():
            old_gap = old_gaps.get(address)
            if old_gap is None or (
                old_gap.why == NO_RESULT_YET != reason and not old_gap.is_overdue
            ):
                gaps[address] = CheckGap(check, address, reason, now)
            elif reason == NO_RESULT_YET != old_gap.why:
                gaps[address] = old_gap
            else:
                gaps[address] = replace(old_gap, why=reason, lasted=old_gap.lasted + elapsed)
        self._is_dirty |= gaps.keys() != old_gaps.keys()
        self._gaps[check] = gaps

    def alerts(self) -> Iterator[Alert]:
        """Yields an alert for each resource whose checks keep failing."""
        overdue_gaps: dict[str, list[CheckGap]] = {}
        for gap in self._all_gaps():
            if gap.is_overdue:
                overdue_gaps.setdefault(gap.subject, []).append(gap)
        for address, gaps in overdue_gaps.items():
            yield Alert(address, "check", "; ".join(gap.text for gap in gaps), gaps[0].hint)

    def save(self, checked_at: int | None = None) -> None:
        """Saves the ledger if a coverage gap opened or closed, or if ``checked_at`` is set."""
        if checked_at is None and not self._is_dirty:
            return
        self._checked_at = self._checked_at if checked_at is None else checked_at
        self._path.parent.mkdir(parents=True, exist_ok=True)
        write_json_atomically(
            self._path, {"at": self._checked_at, "gaps": [asdict(gap) for gap in self._all_gaps()]}
        )
        self._is_dirty = False

    def _all_gaps(self) -> list[CheckGap]:
        return [gap for _, gaps in sorted(self._gaps.items()) for gap in gaps.values()]
