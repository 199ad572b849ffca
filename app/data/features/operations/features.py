"""Operations that materialize features, read them online, and compute their statistics."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import Identity, Role
from tondo.app.data.features.results.online import MaterializeResult, OnlineValues, OutageSnapshot
from tondo.app.data.features.results.statistics import ComputedStatistics
from tondo.app.data.features.service import online, outage_snapshots, statistics
from tondo.app.data.features.service.caller_features import resolve_caller_plan
from tondo.app.data.features.service.ingest import (
    read_request_row,
)
from tondo.app.data.features.service.materializing import materialize_with_older_versions
from tondo.app.errors import usage
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import retry_after_erasures
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    AppliedFeatures,
    AppliedView,
    Request,
    Row,
    Time,
    doc,
)
from tondo.app.operations.reading import (
    name_features,
    returns_data,
)
from tondo.app.operations.requests import parse_cutoff, parse_optional_time
from tondo.features.definitions.library import resolve
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.system.progress import ProgressCallback


class Values(Request):
    """A request for one entity's online features."""

    features: AppliedFeatures
    keys: Annotated[Row, doc('The entity keys, such as `{"user_id": 7}`.')] = {}
    request: Annotated[Row, doc("The values of request fields.")] = {}
    at: Annotated[Time | None, doc("Read the values as of this time. Default: now.")] = None
    explain: Annotated[bool, doc("Show where each value came from.")] = False
    text: Annotated[bool, doc("Parse keys and request fields from strings.")] = False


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
    "POST",
    "/values",
    Role.VIEWER,
    Scope.CHOSEN,
    changes=False,
    python="get(service=features, keys)",
)
@returns_data("look up")
def read_values(platform: Platform, who: Identity, request: Values) -> OnlineValues:
    """Returns one entity's online feature ``values`` and their ``states``."""
    library = platform.library()
    with usage():
        timestamp = parse_optional_time(request.at)
        plan = resolve_caller_plan(platform, who, library, request.features)
        row = read_request_row(plan, request.keys, request.request, is_text=request.text)
    name_features(platform, plan, "", is_service=":" not in request.features)
    values = online.read_online_features(platform, plan, row, timestamp, request.explain)
    remarks = [
        Finding(
            "missing-key",
            f"key {name} is missing: features that depend on it are absent",
            subject=name,
        )
        for name in plan.key_columns.keys() - request.keys.keys()
    ]
    if "error" in values["states"].values():
        remarks += [
            Finding(
                "not-online",
                f"{view} is not online yet: tondo features materialize {view}",
                subject=view,
            )
            for view in online.unmaterialized_views(platform.online(), plan)
        ]
    return with_findings(values, remarks)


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
