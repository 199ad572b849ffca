"""Raises alerts for hosted language models and adapters that fail."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from tondo.app.catalog.language_models import DEGRADED, FAILED, STARTING
from tondo.app.catalog.resources import StoredResource
from tondo.app.check_failures import Unknown
from tondo.app.monitoring.alerts.policy.findings import Alert, Finding


def language_model_alerts(resources: Iterable[StoredResource]) -> Iterator[Finding]:
    """Yields an alert for each one that is failed or degraded. It stays open during a retry."""
    for stored in resources:
        address, condition = stored.resource.address, stored.status.condition("Ready")
        if stored.status.phase in (DEGRADED, FAILED) and condition is not None:
            yield Alert(address, "language", condition.message, condition.hint)
        elif stored.status.phase == STARTING:
            yield Unknown(address)
