"""Finds deployments that serve nothing, or whose new version failed: pure functions."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from tondo.app.alerts.policy.findings import Alert, Finding
from tondo.app.catalog.deployment_status import (
    ROLLED_BACK,
    ROLLING_BACK,
    STEADY,
    RolloutProgress,
    progress_of,
)
from tondo.app.catalog.resources import StoredResource
from tondo.app.check_failures import Unknown
from tondo.app.deployments.policy.serving_health import why_unserved
from tondo.app.deployments.policy.state_machine import OUTAGES
from tondo.features.durations import MINUTE

SERVING_TIMEOUT = 3 * MINUTE
"""How long a deployment may wait for its first version, or for any replica."""
RELOAD_TIMEOUT = MINUTE
"""How long running replicas may take to load a version that was served before."""


def rollout_alerts(deployments: Iterable[StoredResource]) -> Iterator[Finding]:
    """Yields an alert for each rejected or rolled-back version while another is serving."""
    for address, progress in _unsteady_deployments(deployments):
        if progress.serving is None or progress.target is None:
            continue
        if progress.phase in (ROLLING_BACK, ROLLED_BACK) or _is_refused(progress):
            version = progress.target.version
            yield Alert(address, "rollout", progress.message, progress.hint, version)
        elif progress.retries:
            yield Unknown(address)


def unserved_alerts(
    deployments: Iterable[StoredResource], training: Collection[str], started: int, now: int
) -> Iterator[Finding]:
    """Yields an alert for each deployment that is not serving requests.

    ``training`` lists the families with a run in progress. The wait for a version to load is
    measured from when the control loop ``started`` (UTC µs), because nothing loads while the
    platform is down. The wait for a version to exist is not, or restarts could postpone the alert
    forever.
    """
    for stored in deployments:
        if not (why := why_unserved(stored.status)):
            continue
        address, progress = stored.resource.address, progress_of(stored.status)
        hint = f"Run: tondo why {address}"
        if progress.serving is not None:
            serving = stored.status.condition("Serving")
            waited = now - max(serving.at if serving else 0, started)
            is_due = waited >= (SERVING_TIMEOUT if progress.outage in OUTAGES else RELOAD_TIMEOUT)
        else:
            since, hint = progress.since or stored.created_at, progress.hint or hint
            lacks_version = bool(stored.status.phase) and progress.target is None
            waited = now - (since if lacks_version else max(since, started))
            is_due = _is_refused(progress) or waited >= SERVING_TIMEOUT
            if lacks_version and stored.resource.spec["family"] in training:
                hint = "A version is being trained. To see its progress: tondo runs list"
        yield Alert(address, "unserved", why, hint) if is_due else Unknown(address)


def _unsteady_deployments(
    deployments: Iterable[StoredResource],
) -> Iterator[tuple[str, RolloutProgress]]:
    for stored in deployments:
        if stored.status.phase != STEADY:
            yield stored.resource.address, progress_of(stored.status)


def _is_refused(progress: RolloutProgress) -> bool:
    """Returns whether the target was rejected permanently, or again after a retry."""
    verdict = progress.verdict
    if verdict is None or not verdict.refused:
        return False
    return not verdict.again or progress.retries > 0
