"""Pure functions that determine whether a deployment is serving, regardless of its phase."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from tondo.app.catalog.deployment_status import STEADY, progress_from_status
from tondo.app.catalog.platform_parts import FRONT_DOOR, ONLINE_STORE, PREDICTORS
from tondo.app.catalog.resources import Status
from tondo.app.monitoring.slo import HealthState, ServiceLevels, SloCounts
from tondo.app.serving.deployments.results import AttentionItem
from tondo.features.durations import MINUTE

NOT_SERVING_MESSAGE = "nothing is served"


class Health(NamedTuple):
    """A deployment's health state, with a description of the problem if it is unhealthy."""

    state: HealthState = "ok"
    problem: str = ""


@dataclass(frozen=True, slots=True)
class HealthSignals:
    """The inputs used to compute deployment health.

    ``unobserved`` is the length (µs) of an ongoing gap in request metrics, or 0. ``last_minute``
    maps models to request counts. ``alerts`` maps resources to the text of their open alerts, and
    ``unserved`` maps deployments and chains to the reason they are not serving.
    """

    is_running: bool = True
    is_proxy_up: bool = True
    unobserved: int = 0
    last_minute: Mapping[str, SloCounts] = field(default_factory=dict)
    alerts: Mapping[str, str] = field(default_factory=dict)
    unserved: Mapping[str, str] = field(default_factory=dict)

    def health(self, model: str, address: str, target: float) -> Health:
        """Returns the health of a deployment or chain, given its availability SLO."""
        if not self.is_running:
            return Health("down", "the platform is not running")
        if self.unobserved:
            minutes = self.unobserved // MINUTE
            return Health("unknown", f"no request metrics recorded for {minutes:,} min")
        if not self.is_proxy_up:
            return Health("down", "the HTTP proxy is not responding")
        if address in self.unserved:
            return Health("down", self.unserved[address])
        counts = self.last_minute.get(model)
        if counts is not None and counts.answered < counts.requests * target:
            failure_summary = f"{counts.failed:,} of {counts.requests:,} requests"
            return Health("failing", f"{failure_summary} failed in the last minute")
        if address in self.alerts:
            return Health("at risk", self.alerts[address])
        # The text of these alerts may mention resources in other projects.
        for component in (FRONT_DOOR, PREDICTORS, ONLINE_STORE):
            if component in self.alerts:
                return Health("at risk", f"{component} has an open alert")
        return Health()


def not_serving_reason(status: Status) -> str:
    """Returns why a deployment is not serving, or "" if it is."""
    if status.phase == STEADY:
        return ""
    progress = progress_from_status(status)
    if progress.serving is not None:
        return progress.outage and f"{NOT_SERVING_MESSAGE}: {progress.outage}"
    message, detail = (
        progress.message.replace(f"; {NOT_SERVING_MESSAGE}", ""),
        progress.operator_message,
    )
    reason = message if detail in message else f"{message} ({detail})"
    return (
        f"{NOT_SERVING_MESSAGE}: "
        f"{reason or 'the control loop has not processed the deployment yet'}"
    )


def add_unhealthy_deployments(
    items: Sequence[AttentionItem], service_levels: Iterable[ServiceLevels]
) -> list[AttentionItem]:
    """Extends a list of attention items with any unhealthy deployments not yet listed.

    ``service_levels`` contains the rows of ``tondo slo``. A platform-wide problem is added once,
    so that users without access to platform alerts still see it.
    """
    item_keys = {(row["kind"], row["name"]) for row in items}
    extra_items: dict[tuple[str, str], AttentionItem] = {}
    for row in service_levels:
        kind, name, state = row["kind"], row["deployment"], row["state"]
        if state == "ok" or (kind, name) in item_keys:
            continue
        if state == "failing":
            hint = "Run: tondo slo"
        elif row["problem"].startswith(NOT_SERVING_MESSAGE):
            hint = f"Run: tondo why {kind}/{name}" if kind == "Deployment" else "Run: tondo status"
        elif items and state != "unknown":
            continue
        else:
            kind, name, hint = "Platform", "serving", "Run: tondo status"
        item: AttentionItem = {
            "kind": kind,
            "name": name,
            "text": row["problem"],
            "hint": hint,
            "since": None,
        }
        extra_items.setdefault((kind, name), item)
    return [*items, *extra_items.values()]
