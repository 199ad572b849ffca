"""Operations that check models in production: drift, quality, skew and health."""

from __future__ import annotations

from typing import Annotated

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import Identity, Role
from tondo.app.errors import usage
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.results.drift import MonitorCheck
from tondo.app.monitoring.results.quality import LiveQuality, ModelHealth
from tondo.app.monitoring.results.served import ConsistencyCheck
from tondo.app.monitoring.service import monitor_checks, served_check
from tondo.app.monitoring.service.live_quality import EvaluationPeriod, live_quality
from tondo.app.monitoring.service.model_health import model_health
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.permissions import filter_visible, require_visible
from tondo.app.operations.project_lookup import projects_by_family
from tondo.app.operations.requests import Until, parse_cutoff
from tondo.app.times import parse_time
from tondo.features.durations import parse_duration
from tondo.features.system.progress import ProgressCallback


class Quality(BaseModel):
    """A request to evaluate live quality: the time range, interval and maximum label delay."""

    model_config = ConfigDict(extra="forbid")

    since: Annotated[str | None, Field(alias="from")] = None
    until: str | None = None
    every: str | None = None
    within: str | None = None


@operation("POST", "/monitors/{monitor}/check", Role.VIEWER, changes=False)
def check_monitor(
    platform: Platform, monitor: str, request: Until, advance: ProgressCallback
) -> MonitorCheck:
    """Compares recent data with the champion's training data."""
    return monitor_checks.check_monitor(
        platform, monitor, parse_cutoff(platform.clock, request.until), advance
    )


@operation("POST", "/families/{family}/quality", Role.VIEWER, changes=False)
def quality(
    platform: Platform, family: str, request: Quality, advance: ProgressCallback
) -> LiveQuality:
    """Evaluates each version's logged predictions against ground truth."""
    with usage():
        start, end = (parse_time(t) if t else None for t in (request.since, request.until))
        period = EvaluationPeriod(start, end, parse_duration(request.every) if request.every else 0)
        within = None if request.within is None else parse_duration(request.within)
    return live_quality(platform, family, period, within, advance)


@operation("POST", "/services/{service}/check", Role.VIEWER)
def check(platform: Platform, service: str, advance: ProgressCallback) -> ConsistencyCheck:
    """Compares served feature values with their offline recomputation."""
    return served_check.check_consistency(platform, platform.library(), service, advance)


@operation("GET", "/health", Role.VIEWER, Scope.CHOSEN)
def health(platform: Platform, who: Identity, family: str = "") -> list[ModelHealth]:
    """Returns the health findings for each champion, least healthy first."""
    if family:
        require_visible(who, platform, {"family": family})
    family_projects = projects_by_family(platform)
    rows = model_health(platform, family)
    return filter_visible(
        rows, who, lambda row: family_projects.get(row["model"].partition(":")[0], "")
    )
