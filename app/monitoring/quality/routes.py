"""HTTP routes for monitor results and logged predictions."""

from __future__ import annotations

from typing import Annotated

from fastapi import Query

from tondo.app.access.roles import Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.monitoring.quality.results.drift import RecordedDriftCheck
from tondo.app.monitoring.quality.results.served import LoggedPrediction, PredictionRecord
from tondo.app.monitoring.quality.service.history import load_monitor_history
from tondo.app.monitoring.quality.service.latest_predictions import read_latest_predictions
from tondo.app.monitoring.quality.service.served_check import get_prediction_record
from tondo.app.operations.data_access import logged_features_filter
from tondo.app.operations.declaring import Scope
from tondo.app.operations.reading import (
    name_data,
    returns_data,
)

routes = RouteGroup("Observations")


@routes.add("GET", "/monitors/{monitor}/results", Role.VIEWER)
def drift(platform: PlatformDep, monitor: str) -> list[RecordedDriftCheck]:
    """Returns a monitor's recent check results, oldest first."""
    return load_monitor_history(platform.home, monitor)


@routes.add("GET", "/record", Role.VIEWER, Scope.CHOSEN)
@returns_data("inspect")
def prediction_record(
    platform: PlatformDep,
    who: Caller,
    request: str,
    recompute: Annotated[bool, Query(description="Also compute the features offline.")] = False,
) -> PredictionRecord:
    """Returns the model version and feature values that served this ``request_id``."""
    is_visible = logged_features_filter(platform, who)
    record = get_prediction_record(
        platform, request, has_recomputed=recompute, is_visible=is_visible
    )
    name_data(platform, record["model"], "prediction log")
    return record


@routes.add("GET", "/families/{family}/predictions", Role.VIEWER, reads_data=False)  # no features
@returns_data("inspect")
def latest_predictions(
    platform: PlatformDep, family: str, limit: Annotated[int, Query(ge=1, le=1_000)] = 20
) -> list[LoggedPrediction]:
    """Returns a model family's latest logged predictions, newest first."""
    name_data(platform, family, "prediction log")
    return read_latest_predictions(platform.lake(), family, limit)
