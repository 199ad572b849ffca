"""Applies ``rows_per_day`` and ``stored_gb`` to events, without a measurement for each request.

A project is measured every few seconds. In between, the events that were admitted are added.
"""

from __future__ import annotations

import logging
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace

from tondo.app.catalog.store import Catalog
from tondo.app.errors import QuotaUsedUp, TondoError, Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.quotas.policy.data import (
    Addition,
    DataQuotas,
    DataUsage,
    QuotaViolation,
    data_quotas_of,
    find_quota_violation,
)
from tondo.app.quotas.service.data_usage import UsageMeter
from tondo.features.durations import MINUTE, SECOND
from tondo.serving.errors import OverQuota, TooLargeForQuota

_MAX_AGE = 5 * SECOND
_MAX_AGE_TO_REFUSE = SECOND
_PAUSE_FACTOR = 10
"""The minimum pause between measurements, as a multiple of the last one's duration."""
_IDLE_TIMEOUT = 10 * MINUTE
_log = logging.getLogger("tondo.events")


class EventQuotas:
    """Admits or rejects batches of events based on quotas. Thread-safe."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._quotas: dict[str, tuple[str, DataQuotas]] = {}
        self._budgets: dict[str, _Budget] = {}

    def of(self, catalog: Catalog, project: str) -> DataQuotas:
        """The quotas that limit a project's data, read again only after the catalog changed."""
        revision, cached = catalog.revision(), self._quotas.get(project)
        if cached is None or cached[0] != revision:
            quotas = data_quotas_of(catalog.resources("Quota"), project)
            cached = self._quotas[project] = (revision, quotas)
        return cached[1]

    @contextmanager
    def admit_batch(self, project: str, quotas: DataQuotas, batch: Addition) -> Iterator[None]:
        """Reserves room for a batch that is appended inside the block.

        Raises OverQuota if it will fit later, TooLarge if it exceeds the daily limit by itself,
        Conflict if there will be no room, and Unavailable if the usage cannot be measured.
        """
        if not quotas:
            if budget := self._budgets.get(project):
                budget.expire()  # these events are not added to it
            yield
            return
        budget = self._budgets.setdefault(project, _Budget(self._platform, project))
        budget.reserve(quotas, batch)
        try:
            yield
        finally:
            budget.finish(batch)

    def close_idle(self) -> None:
        """Closes the logs that were opened to measure projects which no longer send events."""
        for budget in list(self._budgets.values()):
            budget.close_if_idle()


class _Budget:
    """The last measurement of a project, and the events that it may not include."""

    def __init__(self, platform: Platform, project: str) -> None:
        self._project = project
        self._clock = platform.clock
        self._meter = UsageMeter(platform)
        self._lock = threading.Lock()
        self._usage: DataUsage | None = None
        self._measured_at = self._pause = 0
        self._is_expired = True
        self._in_flight = self._unmeasured = Addition()

    def reserve(self, quotas: DataQuotas, batch: Addition) -> None:
        with self._lock:
            refusal = self._refusal(quotas, batch, _MAX_AGE)
            if refusal is not None:
                refusal = self._refusal(quotas, batch, _MAX_AGE_TO_REFUSE)
            if refusal is not None:
                raise _error_of(refusal)
            self._in_flight = _add(self._in_flight, batch)
            self._unmeasured = _add(self._unmeasured, batch)

    def finish(self, batch: Addition) -> None:
        with self._lock:
            self._in_flight = _add(self._in_flight, Addition(-batch.rows, -batch.bytes))

    def expire(self) -> None:
        self._is_expired = True

    def close_if_idle(self) -> None:
        if not self._lock.acquire(blocking=False):
            return
        try:
            if self._clock.now() - self._measured_at >= _IDLE_TIMEOUT:
                self._usage = None
                self._meter.close()
        finally:
            self._lock.release()

    def _refusal(self, quotas: DataQuotas, batch: Addition, max_age: int) -> QuotaViolation | None:
        measured, recent, now = self._measure(max_age), self._unmeasured, self._clock.now()
        usage = replace(
            measured,
            rows_since=lambda start: measured.rows_since(start) + recent.rows * (start <= now),
            log_bytes=measured.log_bytes + recent.bytes,
        )
        # The size of a request says little about its size in the lake.
        return find_quota_violation(quotas, self._project, usage, Addition(batch.rows), now)

    def _measure(self, max_age: int) -> DataUsage:
        """Returns a recent measurement, or the last successful one if the lake is down."""
        started = self._clock.now()
        is_recent = 0 <= started - self._measured_at < max(max_age, self._pause)
        if self._usage is not None and is_recent and not self._is_expired:
            return self._usage
        self._is_expired = False
        try:
            self._usage = self._meter.measure(self._project)
            # Appends in flight may or may not be in the measurement, so they count until the next.
            self._unmeasured = self._in_flight
        except Unavailable as error:
            message = f"cannot check the quota for project {self._project}: {error.what}"
            if self._usage is None:
                raise Unavailable(message, "No events were appended. Send them again.") from None
            _log.warning("%s", message)
        self._measured_at = self._clock.now()
        self._pause = _PAUSE_FACTOR * (self._measured_at - started)
        return self._usage


def _add(left: Addition, right: Addition) -> Addition:
    return Addition(left.rows + right.rows, left.bytes + right.bytes)


def _error_of(refusal: QuotaViolation) -> TondoError:
    hint = f"{refusal.hint} No event was appended."
    if refusal.wait_s:
        return OverQuota(refusal.what, hint, refusal.wait_s)
    return (TooLargeForQuota if refusal.is_too_large else QuotaUsedUp)(refusal.what, hint)
