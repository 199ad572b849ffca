"""Operations that materialize features and compute their statistics."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Role
from tondo.app.data.features.results.online import MaterializeResult, OutageSnapshot
from tondo.app.data.features.results.statistics import ComputedStatistics
from tondo.app.data.features.service import online, outage_snapshots, statistics
from tondo.app.data.features.service.materializing import materialize_with_older_versions
from tondo.app.errors import usage
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import retry_after_erasures
from tondo.app.operations.declaring import operation
from tondo.app.operations.fields import (
    AppliedFeatures,
    AppliedView,
    Request,
    Time,
    doc,
)
from tondo.app.operations.requests import parse_cutoff, parse_optional_time
from tondo.features.definitions.library import resolve
from tondo.features.system.progress import ProgressCallback


class MaterializeRequest(Request):
    """A request to materialize a view."""

    until: Annotated[Time | None, doc("Only load rows that were available before this time.")] = (
        None
    )
    full: Annotated[bool, doc("Rebuild from the entire history, not just the new rows.")] = False
    force: Annotated[
        bool, doc("Go on if that empties the view, or takes over another installation's store.")
    ] = False


class Sample(Request):
    """A request for a view's statistics."""

    since: Annotated[Time | None, doc("Only sample events from this time on.", alias="from")] = None
    until: Annotated[Time | None, doc("Only sample events before this time.")] = None
    rows: Annotated[int, doc("Sample at most this many events.", ge=1)] = 50_000


@operation(
    "POST",
    "/views/{view}/materialization",
    Role.DEVELOPER,
    noted="FeatureView",
    python="materialize(view, until)",
)
def materialize(
    platform: Platform, view: AppliedView, request: MaterializeRequest, advance: ProgressCallback
) -> MaterializeResult:
    """Loads a view's history into the online store."""
    until = parse_cutoff(platform.clock, request.until) if request.until else None

    def load() -> MaterializeResult:
        return materialize_with_older_versions(
            platform, view, until, advance, full=request.full, force=request.force
        )

    # A schedule would otherwise raise an alert, and not try again before its next time.
    return retry_after_erasures(platform.home, load) if entry_point.is_background else load()


@operation("POST", "/views/{view}/statistics", Role.DEVELOPER, python="stats(view)")
def compute_statistics(
    platform: Platform, view: AppliedView, request: Sample, advance: ProgressCallback
) -> ComputedStatistics:
    """Computes and stores statistics of a view's features."""
    with usage():
        time_range = parse_optional_time(request.since), parse_optional_time(request.until)
    return statistics.compute_view_statistics(
        platform, platform.library(), view, time_range, request.rows, advance
    )


@operation("POST", "/snapshots", Role.OPERATOR, python="snapshot()")
def take_snapshot(platform: Platform, advance: ProgressCallback) -> list[OutageSnapshot]:
    """Saves the features of tier 1 models as a fallback for online store outages."""

    def take() -> list[OutageSnapshot]:
        return outage_snapshots.take_snapshots(platform, platform.library(), advance)

    return retry_after_erasures(platform.home, take) if entry_point.is_background else take()


@operation(
    "GET",
    "/services/{service}/offline",
    Role.VIEWER,
    metadata_only=True,
    python="offline_views(service)",
)
def offline_views(platform: Platform, service: AppliedFeatures) -> list[str]:
    """Lists the service's views that have not been materialized."""
    return online.unmaterialized_views(platform.online(), resolve(platform.library(), service))
