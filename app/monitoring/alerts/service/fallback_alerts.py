"""Detects frequent use of fallbacks, which the availability SLO counts as successes."""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import served_models
from tondo.app.check_failures import Unknown
from tondo.app.installation.stores.installation import Installation
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.alerts.policy.findings import REOPEN_WINDOWS, Alert, Finding
from tondo.serving.models.fallback_counts import FallbackUsage

_MIN_REQUESTS = 10
"""The minimum number of new requests needed to evaluate a model's fallback rate."""
_MAX_FALLBACK_RATE = 0.1
_TIMEOUT_S = 10.0
_log = logging.getLogger("tondo.control")


@dataclass(slots=True)
class _ResponseCounts:
    """A model's response counts since its fallback rate was last evaluated.

    ``problem`` is the result of that evaluation: the alert text, "" if the rate was acceptable, or
    None if no evaluation has run yet.
    """

    total: int = 0
    fallbacks: int = 0
    reason: str = ""
    problem: str | None = None

    def evaluate(self) -> None:
        if self.total < _MIN_REQUESTS:
            return
        text = f"the fallback served {self.fallbacks:,} of the last {self.total:,} requests"
        exceeds_threshold = self.fallbacks > _MAX_FALLBACK_RATE * self.total
        self.problem = f"{text} ({self.reason})" if exceeds_threshold else ""
        self.total = self.fallbacks = 0


class FallbackCheck:
    """Raises an alert for each deployment whose fallback serves over 10% of its requests."""

    def __init__(self, platform: MetadataStores) -> None:
        self._platform = platform
        self._response_counts: dict[str, _ResponseCounts] = {}

    def __call__(self) -> Iterator[Finding]:
        """Polls the replicas. A model without enough new requests keeps its last result."""
        with self._platform.catalog() as catalog:
            deployments = [
                resource for resource in catalog.resources("Deployment") if _has_fallback(resource)
            ]
        models = served_models(deployments)
        self._response_counts = {
            model: self._response_counts.get(model, _ResponseCounts()) for model in models
        }
        self._add_counts(take_counts(self._platform) if models else ())
        for model, deployment in models.items():
            usage, address = self._response_counts[model], deployment.address
            usage.evaluate()
            if usage.problem is None:
                yield Unknown(address)
            elif usage.problem:
                hint = f"Run: tondo why {address}"
                yield Alert(
                    address, "fallback", usage.problem, hint, pause=REOPEN_WINDOWS["fallback"]
                )

    def _add_counts(self, replica_counts: Iterable[FallbackUsage]) -> None:
        for counts in replica_counts:
            for model in counts.keys() & self._response_counts.keys():
                usage, (primary_count, fallback_count, reason) = (
                    self._response_counts[model],
                    counts[model],
                )
                usage.total += primary_count + fallback_count
                usage.fallbacks += fallback_count
                usage.reason = reason or usage.reason


def take_counts(platform: Installation) -> list[FallbackUsage]:
    """Returns and resets each replica's fallback counters, or returns [] if Serve is down."""
    if platform.cluster() is None:
        return []
    from tondo.serving.on_ray import take_fallback_counts

    try:
        return take_fallback_counts(platform.settings.serving.places, _TIMEOUT_S)
    except Exception as error:  # unresponsive replicas raise a separate alert
        _log.info("Ray Serve is not responding: %s", type(error).__name__)
        return []


def _has_fallback(deployment: Resource) -> bool:
    fallback = deployment.spec.get("fallback") or {}
    return bool(fallback.get("model")) or fallback.get("constant") is not None
