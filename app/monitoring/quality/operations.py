"""Operations that check models in production: drift, quality, skew and health."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import usage
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.quality.results.drift import MonitorCheck
from tondo.app.monitoring.quality.results.quality import LiveQuality, ModelHealth
from tondo.app.monitoring.quality.results.served import ConsistencyCheck
from tondo.app.monitoring.quality.service import monitor_checks, served_check
from tondo.app.monitoring.quality.service.live_quality import EvaluationPeriod, live_quality
from tondo.app.monitoring.quality.service.model_health import model_health
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Accepts,
    Duration,
    Family,
    Request,
    Time,
    doc,
)
from tondo.app.operations.permissions import filter_visible, require_visible
from tondo.app.operations.project_lookup import projects_by_family
from tondo.app.operations.requests import parse_cutoff
from tondo.app.times import parse_time
from tondo.features.durations import parse_duration
from tondo.features.system.progress import ProgressCallback


class Until(Request):
    """A request to check a monitor."""

    until: Annotated[Time | None, doc("The end of the monitor's window. Default: now.")] = None


class Quality(Request):
    """A request to evaluate live quality."""

    since: Annotated[Time | None, doc("Ignore predictions before this time.", alias="from")] = None
    until: Annotated[Time | None, doc("Use only predictions before this time.")] = None
    every: Annotated[Duration | None, doc("Group by this interval, such as `1d` or `6h`.")] = None
    within: Annotated[
        Duration | None,
        doc("The maximum delay from prediction to outcome. Default: the label's, or else `7d`."),
    ] = None


@operation(
    "POST",
    "/monitors/{monitor}/check",
    Role.VIEWER,
    changes=False,
    python="check_monitor(monitor, until)",
)
def check_monitor(
    platform: Platform, monitor: str, request: Until, advance: ProgressCallback
) -> MonitorCheck:
    """Checks for drift by comparing recent data with the champion's training data."""
    return monitor_checks.check_monitor(
        platform, monitor, parse_cutoff(platform.clock, request.until), advance
    )


@operation(
    "POST", "/families/{family}/quality", Role.VIEWER, changes=False, python="quality(family)"
)
def quality(
    platform: Platform, family: Family, request: Quality, advance: ProgressCallback
) -> LiveQuality:
    """Evaluates each version's logged predictions against ground truth."""
    with usage():
        start, end = (parse_time(t) if t else None for t in (request.since, request.until))
        period = EvaluationPeriod(start, end, parse_duration(request.every) if request.every else 0)
        within = None if request.within is None else parse_duration(request.within)
    return live_quality(platform, family, period, within, advance)


@operation("POST", "/services/{service}/check", Role.VIEWER, python="check(service)")
def check(
    platform: Platform,
    service: Annotated[str, Accepts("applied", "str | FeatureService")],
    advance: ProgressCallback,
) -> ConsistencyCheck:
    """Compares served feature values with their offline recomputation."""
    return served_check.check_consistency(platform, platform.library(), service, advance)


@operation("GET", "/health", Role.VIEWER, Scope.CHOSEN, python="model_health(family)")
def health(
    platform: Platform,
    who: Identity,
    family: Annotated[Family, doc("A model family. Default: all.")] = "",
) -> list[ModelHealth]:
    """Returns the health findings for each champion, least healthy first."""
    if family:
        require_visible(who, platform, {"family": family})
    family_projects = projects_by_family(platform)
    rows = model_health(platform, family)
    return filter_visible(
        rows, who, lambda row: family_projects.get(row["model"].partition(":")[0], "")
    )
