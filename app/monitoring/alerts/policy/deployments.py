"""Pure functions that raise alerts for deployment outages and failed rollouts."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from tondo.app.catalog.deployment_status import (
    ROLLED_BACK,
    ROLLING_BACK,
    STEADY,
    RolloutProgress,
    progress_from_status,
)
from tondo.app.catalog.resources import StoredResource
from tondo.app.check_failures import Unknown
from tondo.app.monitoring.alerts.policy.findings import Alert, Finding
from tondo.app.serving.deployments import OUTAGE_MESSAGES, not_serving_reason
from tondo.features.durations import MINUTE

SERVING_TIMEOUT = 3 * MINUTE
"""Grace period before alerting on a deployment with no version or no replicas."""
RELOAD_TIMEOUT = MINUTE
"""Grace period for running replicas to reload a previously served version."""


def rollout_alerts(deployments: Iterable[StoredResource]) -> Iterator[Finding]:
    """Yields an alert for each failed rollout where the previous version is still serving."""
    for address, progress in _unsteady_deployments(deployments):
        if progress.serving is None or progress.target is None:
            continue
        if progress.phase in (ROLLING_BACK, ROLLED_BACK) or _is_target_rejected(progress):
            version = progress.target.version
            yield Alert(address, "rollout", progress.message, progress.hint, version)
        elif progress.retries:
            yield Unknown(address)


def not_serving_alerts(
    deployments: Iterable[StoredResource],
    training_families: Collection[str],
    started_at: int,
    now: int,
) -> Iterator[Finding]:
    """Yields an alert for each deployment that is not serving requests.

    ``training_families`` lists the model families with a run in progress, and ``started_at`` is the
    control loop's start time (UTC µs). The grace period for loading a version resets on restart,
    because nothing loads while the platform is down. The grace period for a missing version does
    not reset, so restarts cannot postpone that alert forever.
    """
    for deployment in deployments:
        if not (reason := not_serving_reason(deployment.status)):
            continue
        address, progress = deployment.resource.address, progress_from_status(deployment.status)
        hint = f"Run: tondo why {address}"
        if progress.serving is not None:
            serving_condition = deployment.status.condition("Serving")
            elapsed = now - max(serving_condition.at if serving_condition else 0, started_at)
            has_timed_out = elapsed >= (
                SERVING_TIMEOUT if progress.outage in OUTAGE_MESSAGES else RELOAD_TIMEOUT
            )
        else:
            down_since, hint = progress.since or deployment.created_at, progress.hint or hint
            lacks_version = bool(deployment.status.phase) and progress.target is None
            elapsed = now - (down_since if lacks_version else max(down_since, started_at))
            has_timed_out = _is_target_rejected(progress) or elapsed >= SERVING_TIMEOUT
            if lacks_version and deployment.resource.spec["family"] in training_families:
                hint = "A model version is being trained. To see its progress: tondo runs list"
        yield Alert(address, "unserved", reason, hint) if has_timed_out else Unknown(address)


def _unsteady_deployments(
    deployments: Iterable[StoredResource],
) -> Iterator[tuple[str, RolloutProgress]]:
    for deployment in deployments:
        if deployment.status.phase != STEADY:
            yield deployment.resource.address, progress_from_status(deployment.status)


def _is_target_rejected(progress: RolloutProgress) -> bool:
    """Returns whether the target version was rejected permanently or failed a retry."""
    verdict = progress.verdict
    if verdict is None or not verdict.refused:
        return False
    return not verdict.again or progress.retries > 0
