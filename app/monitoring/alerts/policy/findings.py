"""Pure functions that derive alerts from the platform's state."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, get_args

from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.resources import StoredResource
from tondo.app.catalog.served_models import project_specs, served_models
from tondo.app.catalog.version_facts import AlertKind
from tondo.app.check_failures import Unknown
from tondo.app.monitoring.slo import (
    RECENT_WINDOW,
    SLO_WINDOW,
    SloCounts,
    budget_usage,
    is_budget_exhausted,
)
from tondo.app.row_values import redact_row_values
from tondo.features.durations import DAY, MINUTE

FAST_BURN_RATE = 14.4
"""The burn rate threshold for alerts, equal to 2% of the error budget per hour."""


OutageKind = Literal["replicas", "store", "stream", "catalog", "door", "disk", "service"]
"""Alert kinds for platform component outages."""
AutomationKind = Literal[
    "derivation", "materialization", "prediction", "repair", "step", "training", "waiting"
]
"""Alert kinds for jobs triggered by a schedule, a rule or the platform."""
REOPEN_WINDOWS: Mapping[str, int] = {
    **dict.fromkeys(get_args(OutageKind), 10 * MINUTE),
    "budget": RECENT_WINDOW,
    "fallback": 10 * MINUTE,
    "late": RECENT_WINDOW,
    "spent": DAY,
}
"""The ``Alert.pause`` (µs) for each alert kind that is prone to flapping."""
NO_RESULT_YET = "no result yet"
"""The reason reported until a check finishes for the first time."""


@dataclass(frozen=True, slots=True)
class Alert:
    """An ongoing problem with a resource, such as ``Deployment/NAME``.

    ``version`` is set if each model version gets a separate alert. An alert that fires again within
    ``pause`` µs of being resolved is reopened.
    """

    resource: str
    kind: (
        AlertKind
        | OutageKind
        | AutomationKind
        | Literal["check", "erasure", "follower", "job", "language", "region", "rule"]
    )
    text: str
    hint: str = ""
    version: int = 0
    pause: int = 0

    def __post_init__(self) -> None:
        # Alerts go to external systems, where personal data cannot be erased.
        object.__setattr__(self, "text", redact_row_values(self.text))


Finding = Alert | Unknown


def drift_alerts(monitors: Iterable[StoredResource]) -> Iterator[Finding]:
    """Yields each monitor's drift alert, and ``Unknown`` if the monitor's last check failed."""
    for monitor in monitors:
        resource, detail = monitor.resource, monitor.status.detail
        if text := detail.get("alert"):
            hint = f"Run: tondo monitor check {resource.name}"
            yield Alert(resource.address, "drift", text, hint)
        if problem := detail.get("problem"):
            yield Unknown(resource.address, problem)


def budget_alerts(
    stored_resources: Sequence[StoredResource],
    hourly_counts: Mapping[str, SloCounts],
    monthly_counts: Mapping[str, SloCounts],
    estimates: Mapping[int, Mapping[str, int]],
) -> Iterator[Alert]:
    """Yields SLO alerts for the given chains, deployments and projects.

    ``hourly_counts`` and ``monthly_counts`` map each model to its request counts for the last hour
    and for the SLO window. ``estimates`` contains the failures estimated for downtime, keyed by
    window length and then by model.
    """
    failing_models = {
        model for model, counts in hourly_counts.items() if counts.failed or counts.is_slow
    }
    failing_models |= {model for model, counts in monthly_counts.items() if counts.failed}
    if not failing_models:
        return  # checking thousands of deployments takes time
    resources = [entry.resource for entry in stored_resources]
    projects = project_specs(resources)
    for model, resource in {**served_models(resources), **chains_by_model_name(resources)}.items():
        if model not in failing_models:
            continue
        counts, target = (
            hourly_counts.get(model, SloCounts()),
            projects[resource.project].slo.availability,
        )
        hint = f"Run: tondo slo {resource.project}".strip()
        burn_rate = budget_usage(counts, target) or 0
        if burn_rate >= FAST_BURN_RATE:
            text = (
                f"{counts.failed:,} of {counts.requests:,} requests failed in the last hour, "
                f"{burn_rate:.0f} times the rate that the SLO of {target:.6g} allows"
                f"{_estimate_note(estimates.get(RECENT_WINDOW, {}).get(model, 0))}"
            )
            yield Alert(resource.address, "budget", text, hint, pause=REOPEN_WINDOWS["budget"])
        if counts.is_slow:
            # Replicas can report late responses before the proxy has reported them at all.
            responses = max(counts.answered, counts.late)
            slow_responses = f"{counts.late / responses:.0%} of {responses:,} responses"
            latency_slo = f"the SLO of {projects[resource.project].slo.p99_ms:g} ms"
            text = f"{slow_responses} in the last hour took longer than {latency_slo}"
            yield Alert(resource.address, "late", text, hint, pause=REOPEN_WINDOWS["late"])
        totals = monthly_counts.get(model, SloCounts())
        if is_budget_exhausted(totals, target):
            text = (
                f"the error budget is exhausted: {totals.failed:,} of {totals.requests:,} requests "
                f"in {SLO_WINDOW // DAY} days failed, more than the SLO of {target:.6g} allows"
                f"{_estimate_note(estimates.get(SLO_WINDOW, {}).get(model, 0))}"
            )
            yield Alert(resource.address, "spent", text, hint, pause=REOPEN_WINDOWS["spent"])


def _estimate_note(failures: int) -> str:
    # Included even for 0, because an alert is delivered again when its wording changes.
    return f" (failures estimated for downtime: {failures:,})"
