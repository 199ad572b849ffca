"""Operations that materialize features, read them online, and compute their statistics."""

from __future__ import annotations

from typing import Annotated, Any

from pydantic import BaseModel, ConfigDict, Field

from tondo.app.access.roles import Identity, Role
from tondo.app.data.results.online import MaterializeResult, OnlineValues, OutageSnapshot
from tondo.app.data.results.statistics import ComputedStatistics
from tondo.app.data.service import online, outage_snapshots, statistics
from tondo.app.data.service.caller_features import resolve_caller_plan
from tondo.app.data.service.ingest import parse_request_row, validate_request_row
from tondo.app.data.service.materializing import materialize_with_older_versions
from tondo.app.errors import usage
from tondo.app.installation import entry_point
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import retry_after_erasures
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.reading import (
    name_features,
    returns_data,
)
from tondo.app.operations.requests import Until, parse_cutoff, parse_optional_time
from tondo.features.definitions.library import resolve
from tondo.features.findings import Finding
from tondo.features.findings.results import with_findings
from tondo.features.system.progress import ProgressCallback


class Values(BaseModel):
    """A request for one entity's online features.

    If ``text`` is true, keys and request fields are parsed from strings.
    """

    model_config = ConfigDict(extra="forbid")

    features: Annotated[str, Field(description="A feature service, or `view:feature,view:*`.")]
    keys: dict[str, Any]
    request: dict[str, Any] = {}
    at: str | None = None
    explain: bool = False
    text: bool = False


class MaterializeRequest(Until):
    """A request to materialize a view. With ``full``, it is rebuilt from its entire history.

    ``force`` confirms that it may become empty, or replace another installation's values.
    """

    full: bool = False
    force: bool = False


class Sample(BaseModel):
    """A request for a view's statistics, with the time range and the maximum sample size."""

    model_config = ConfigDict(extra="forbid")

    since: Annotated[str | None, Field(alias="from")] = None
    until: str | None = None
    rows: Annotated[int, Field(ge=1)] = 50_000


@operation("POST", "/views/{view}/materialization", Role.DEVELOPER, noted="FeatureView")
def materialize(
    platform: Platform, view: str, request: MaterializeRequest, advance: ProgressCallback
) -> MaterializeResult:
    """Loads a view's history into the online store."""
    until = parse_cutoff(platform.clock, request.until) if request.until else None

    def load() -> MaterializeResult:
        return materialize_with_older_versions(
            platform, view, until, advance, full=request.full, force=request.force
        )

    # A schedule would otherwise raise an alert, and not try again before its next time.
    return retry_after_erasures(platform.home, load) if entry_point.is_background else load()


@operation("POST", "/views/{view}/statistics", Role.DEVELOPER)
def compute_statistics(
    platform: Platform, view: str, request: Sample, advance: ProgressCallback
) -> ComputedStatistics:
    """Computes and stores statistics of a view's features."""
    with usage():
        time_range = parse_optional_time(request.since), parse_optional_time(request.until)
    return statistics.compute_view_statistics(
        platform, platform.library(), view, time_range, request.rows, advance
    )


@operation("POST", "/snapshots", Role.OPERATOR)
def take_snapshot(platform: Platform, advance: ProgressCallback) -> list[OutageSnapshot]:
    """Saves the features of tier 1 models as a fallback for online store outages."""

    def take() -> list[OutageSnapshot]:
        return outage_snapshots.take_snapshots(platform, platform.library(), advance)

    return retry_after_erasures(platform.home, take) if entry_point.is_background else take()


@operation("POST", "/values", Role.VIEWER, Scope.CHOSEN, changes=False)
@returns_data("look up")
def read_values(platform: Platform, who: Identity, request: Values) -> OnlineValues:
    """Returns one entity's online feature values and the state of each value."""
    library = platform.library()
    with usage():
        timestamp = parse_optional_time(request.at)
        plan = resolve_caller_plan(platform, who, library, request.features)
        parse_row = parse_request_row if request.text else validate_request_row
        row = parse_row(plan, request.keys, request.request)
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


@operation("GET", "/services/{service}/offline", Role.VIEWER, metadata_only=True)
def offline_views(platform: Platform, service: str) -> list[str]:
    """Lists the service's views that have not been materialized."""
    return online.unmaterialized_views(platform.online(), resolve(platform.library(), service))
