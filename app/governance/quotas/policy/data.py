"""Checks new data against a project's ``rows_per_day`` and ``stored_gb`` quotas."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import QuotaSpec
from tondo.app.governance.quotas.policy.usage import quotas_for_project
from tondo.features.durations import DAY, MINUTE, SECOND

GB = 1_000_000_000
RAISE_QUOTA_HINT = "ask an operator to raise the quota"
DataQuotas = Mapping[str, QuotaSpec]
"""A project's row and storage quotas, keyed by resource address."""


@dataclass(frozen=True, slots=True)
class DataUsage:
    """A project's data usage at time ``at`` (UTC µs).

    ``rows_since`` returns the number of rows received since a timestamp. ``log_bytes`` is the
    estimated size of events that have not been compressed into the lake yet. ``replaced_bytes`` is
    the size of overwritten files that older snapshots still reference.
    """

    at: int
    rows_since: Callable[[int], int]
    lake_bytes: int = 0
    log_bytes: int = 0
    replaced_bytes: int = 0

    @property
    def rows(self) -> int:
        """The number of rows received in the 24 hours before ``at``."""
        return self.rows_since(self.at - DAY)

    @property
    def bytes(self) -> int:
        """The total number of bytes that count toward ``stored_gb``."""
        return self.lake_bytes + self.log_bytes + self.replaced_bytes


@dataclass(frozen=True, slots=True)
class IncomingData:
    """The row count and stored size of incoming data. ``bytes`` is 0 if unknown."""

    rows: int = 0
    bytes: int = 0


@dataclass(frozen=True, slots=True)
class QuotaViolation:
    """The reason why a quota rejects new data.

    ``wait_s`` is the number of seconds to wait before retrying, or 0 if waiting will not help.
    ``is_too_large`` is true if the new data alone exceeds the daily limit.
    """

    what: str
    hint: str
    wait_s: int = 0
    is_too_large: bool = False


def project_data_quotas(quotas: Iterable[Resource], project: str) -> DataQuotas:
    """Returns the row and storage quotas that apply to a project."""
    return {
        address: quota
        for address, quota in sorted(quotas_for_project(quotas, project).items())
        if quota.stored_gb is not None or quota.rows_per_day is not None
    }


def find_quota_violation(
    quotas: DataQuotas, project: str, usage: DataUsage, incoming_data: IncomingData, now: int
) -> QuotaViolation | None:
    """Returns the violation that would take longest to clear, or None if the data fits."""
    violations = [
        violation
        for address, quota in quotas.items()
        for violation in (
            _check_row_limit(quota.rows_per_day, address, project, usage, incoming_data.rows, now),
            _check_storage_limit(quota.stored_gb, address, project, usage, incoming_data.bytes),
        )
        if violation is not None
    ]
    return max(
        violations, key=lambda candidate: (not candidate.wait_s, candidate.wait_s), default=None
    )


def _check_row_limit(
    limit: int | None, address: str, project: str, usage: DataUsage, rows: int, now: int
) -> QuotaViolation | None:
    if limit is None or not rows or usage.rows + rows <= limit:
        return None
    if limit == 0:
        message = f"project {project} is not allowed to ingest rows ({address})"
        return QuotaViolation(message, f"{RAISE_QUOTA_HINT.capitalize()}.")
    if rows > limit:
        return QuotaViolation(
            f"{rows:,} rows exceed the daily limit of {limit:,} for project {project} ({address})",
            f"Retrying will not help. Send fewer rows, or {RAISE_QUOTA_HINT}.",
            is_too_large=True,
        )
    wait_s = _retry_after_seconds(usage, limit - rows, now)
    hours, minutes = divmod(-(-wait_s // 60), 60)
    return QuotaViolation(
        f"project {project} has received {usage.rows:,} of {limit:,} rows in the last 24 hours "
        f"({address}); {rows:,} more would exceed the quota",
        f"Try again in {f'{hours} h ' if hours else ''}{minutes} min, or {RAISE_QUOTA_HINT}.",
        wait_s,
    )


def _retry_after_seconds(usage: DataUsage, max_rows: int, now: int) -> int:
    """Returns the seconds until the 24-hour row count drops to ``max_rows``, to within a minute."""
    window_starts = range((usage.at - DAY) // MINUTE * MINUTE, now + 2 * MINUTE, MINUTE)
    index = bisect_left(window_starts, True, key=lambda start: usage.rows_since(start) <= max_rows)
    start = window_starts[min(index, len(window_starts) - 1)]
    return max(-((now - DAY - start) // SECOND), 1)


def _check_storage_limit(
    limit_gb: float | None, address: str, project: str, usage: DataUsage, size: int
) -> QuotaViolation | None:
    # Data of unknown size needs at least one free byte.
    if limit_gb is None or usage.bytes + max(size, 1) <= limit_gb * GB:
        return None
    message = (
        f"project {project} uses {_format_gb(usage.bytes)} of {limit_gb:,g} GB in the "
        f"lake ({address})"
    )
    if size:
        message += f"; another {_format_gb(size)} GB would exceed the quota"
    if usage.bytes - usage.log_bytes + max(size, 1) <= limit_gb * GB:
        hint = f"Try again in a minute, after recent events are compressed, or {RAISE_QUOTA_HINT}."
        return QuotaViolation(message, hint, MINUTE // SECOND)
    if usage.lake_bytes + max(size, 1) <= limit_gb * GB:
        hint = (
            f"Replaced rows use {_format_gb(usage.replaced_bytes)} GB until their "
            "snapshots expire "
            f"(lake.snapshots_h). Try again then, or {RAISE_QUOTA_HINT}."
        )
        return QuotaViolation(message, hint)
    hint = (
        f"Retrying will not help. Set keep= on a source to expire old rows, or {RAISE_QUOTA_HINT}."
    )
    return QuotaViolation(message, hint)


def _format_gb(size: int) -> str:
    return f"{size / GB:,.1f}" if size >= GB else f"{size / GB:.2g}"
