"""Enforces the ``rows_per_day`` and ``stored_gb`` quotas on incoming events.

Usage is measured every few seconds rather than on every request. Events admitted since the last
measurement are added to the cached result.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from tondo.app.catalog.store import Catalog
from tondo.app.errors import QuotaUsedUp, TondoError, Unavailable
from tondo.app.governance.quotas.policy.data import (
    DataQuotas,
    DataUsage,
    IncomingData,
    QuotaViolation,
    find_quota_violation,
    project_data_quotas,
)
from tondo.app.governance.quotas.service.data_usage import UsageMeter
from tondo.app.installation.compose import Platform
from tondo.features.durations import MINUTE, SECOND
from tondo.serving.errors import OverQuota, TooLargeForQuota

_MAX_MEASUREMENT_AGE = 5 * SECOND
_MAX_AGE_FOR_REJECTION = SECOND
_PAUSE_FACTOR = 10
"""The minimum pause between measurements, as a multiple of the last one's duration."""
_IDLE_TIMEOUT = 10 * MINUTE
_log = logging.getLogger("tondo.events")


class EventQuotas:
    """Admits or rejects batches of events based on quotas. Thread-safe."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._quotas: dict[str, tuple[str, DataQuotas]] = {}
        self._trackers: dict[str, _QuotaTracker] = {}

    def for_project(self, catalog: Catalog, project: str) -> DataQuotas:
        """Returns a project's data quotas. The result is cached until a quota changes."""
        revision, cache_entry = catalog.revision("Quota"), self._quotas.get(project)
        if cache_entry is None or cache_entry[0] != revision:
            quotas = project_data_quotas(catalog.resources("Quota"), project)
            cache_entry = self._quotas[project] = (revision, quotas)
        return cache_entry[1]

    @contextmanager
    def admit_batch(self, project: str, quotas: DataQuotas, batch: IncomingData) -> Iterator[None]:
        """Reserves quota for a batch while the caller appends it.

        Raises OverQuota if a later retry can succeed, TooLarge if the batch alone exceeds the daily
        limit, Conflict if the quota is exhausted, and Unavailable if usage cannot be measured.
        """
        if not quotas:
            if tracker := self._trackers.get(project):
                tracker.expire()  # the cached usage will not include these events
            yield
            return
        tracker = self._trackers.setdefault(project, _QuotaTracker(self._platform, project))
        tracker.reserve(quotas, batch)
        try:
            yield
        finally:
            tracker.finish(batch)

    def reopen_logs(self) -> None:
        """Makes the next measurements reopen the event logs, which an erasure may have moved."""
        for tracker in list(self._trackers.values()):
            tracker.close()

    def close_idle_meters(self) -> None:
        """Closes the usage meters of projects that have stopped sending events."""
        for tracker in list(self._trackers.values()):
            tracker.close_if_idle()


class _QuotaTracker:
    """Tracks a project's last measured usage and the events admitted since then."""

    def __init__(self, platform: Platform, project: str) -> None:
        self._project = project
        self._clock = platform.clock
        self._meter = UsageMeter(platform)
        self._lock = threading.Lock()
        self._usage: DataUsage | None = None
        self._measured_at = self._min_interval = 0
        self._is_expired = True
        self._in_flight = self._unmeasured_data = IncomingData()

    def reserve(self, quotas: DataQuotas, batch: IncomingData) -> None:
        with self._lock:
            violation = self._find_violation(quotas, batch, _MAX_MEASUREMENT_AGE)
            if violation is not None:
                violation = self._find_violation(quotas, batch, _MAX_AGE_FOR_REJECTION)
            if violation is not None:
                raise _violation_error(violation)
            self._in_flight = _sum_incoming_data(self._in_flight, batch)
            self._unmeasured_data = _sum_incoming_data(self._unmeasured_data, batch)

    def finish(self, batch: IncomingData) -> None:
        with self._lock:
            self._in_flight = _sum_incoming_data(
                self._in_flight, IncomingData(-batch.rows, -batch.bytes)
            )

    def expire(self) -> None:
        self._is_expired = True

    def close(self) -> None:
        with self._lock:
            self._usage = None
            self._meter.close()

    def close_if_idle(self) -> None:
        if not self._lock.acquire(blocking=False):
            return
        try:
            if self._clock.now() - self._measured_at >= _IDLE_TIMEOUT:
                self._usage = None
                self._meter.close()
        finally:
            self._lock.release()

    def _find_violation(
        self, quotas: DataQuotas, batch: IncomingData, max_age: int
    ) -> QuotaViolation | None:
        measurement, unmeasured_data, now = (
            self._measure(max_age),
            self._unmeasured_data,
            self._clock.now(),
        )
        usage = replace(
            measurement,
            rows_since=lambda start: (
                measurement.rows_since(start) + unmeasured_data.rows * (start <= now)
            ),
            log_bytes=measurement.log_bytes + unmeasured_data.bytes,
        )
        # Only check the row count: request size is a poor estimate of compressed size.
        return find_quota_violation(quotas, self._project, usage, IncomingData(batch.rows), now)

    def _measure(self, max_age: int) -> DataUsage:
        """Returns a recent measurement, or the last successful one if the lake is down."""
        start_time = self._clock.now()
        is_recent = 0 <= start_time - self._measured_at < max(max_age, self._min_interval)
        if self._usage is not None and is_recent and not self._is_expired:
            return self._usage
        self._is_expired = False
        try:
            self._usage = self._meter.measure(self._project)
            # Appends in flight may or may not be in the measurement, so they count until the next.
            self._unmeasured_data = self._in_flight
        except Unavailable as error:
            message = f"cannot check the quota for project {self._project}: {error.what}"
            if self._usage is None:
                raise Unavailable(message, "No events were appended. Send them again.") from None
            _log.warning("%s", message)
        self._measured_at = self._clock.now()
        self._min_interval = _PAUSE_FACTOR * (self._measured_at - start_time)
        return self._usage


def _sum_incoming_data(left: IncomingData, right: IncomingData) -> IncomingData:
    return IncomingData(left.rows + right.rows, left.bytes + right.bytes)


def _violation_error(violation: QuotaViolation) -> TondoError:
    hint = f"{violation.hint} No events were appended."
    if violation.wait_s:
        return OverQuota(violation.what, hint, violation.wait_s)
    return (TooLargeForQuota if violation.is_too_large else QuotaUsedUp)(violation.what, hint)
