"""Materializes the views, waits for the deployment, and requests the first prediction."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.catalog.resources import StoredResource
from tondo.app.data.features import materialize as materialize_view
from tondo.app.errors import Unavailable
from tondo.examples.demo.replay import first_requests, next_period
from tondo.examples.demo.report import DemoStepResult
from tondo.examples.demo.stage import (
    DEPLOYMENT,
    FAMILY,
    SERVICE,
    DemoContext,
    ReplayPeriod,
    format_local_time,
)
from tondo.examples.demo.traffic import TimedResponse, open_prediction_client
from tondo.features.definitions.library import resolve

_DEPLOY_TIMEOUT_S, _POLL_INTERVAL_S = 120.0, 0.25


@dataclass(frozen=True, slots=True)
class MaterializeStepResult(DemoStepResult):
    """Each view's new online version and entity count, as of the start of ``period``."""

    period: ReplayPeriod
    keys: Mapping[str, int]
    versions: Mapping[str, int]

    @property
    def held(self) -> bool:
        """Whether every view has entities."""
        return bool(self.keys) and all(self.keys.values())

    @property
    def lines(self) -> tuple[str, ...]:
        """A report line with the entity count for each view."""
        views = ", ".join(f"{view} {count:,}" for view, count in self.keys.items())
        total = sum(self.keys.values())
        return (
            f"{total:,} entities in the online store as of {format_local_time(self.period.start)}: "
            f"{views}",
        )


@dataclass(frozen=True, slots=True)
class ServeStepResult(DemoStepResult):
    """The first prediction. ``since_up_s`` is the time since ``tondo up`` started."""

    version: int
    prediction: float | None
    level: int
    problem: str
    steady_s: float
    since_up_s: float

    @property
    def held(self) -> bool:
        """Whether the prediction request succeeded."""
        return not self.problem

    @property
    def lines(self) -> tuple[str, ...]:
        """Report lines with the model version, prediction and timings, or the error."""
        if self.problem:
            return (f"the first prediction failed: {self.problem}",)
        return (
            f"deployed in {self.steady_s:.1f} s; {FAMILY}:{self.version} predicts "
            f"{self.prediction:.4f} (degradation level {self.level})",
            f"{self.since_up_s:.1f} s after `tondo up` started, including ingestion and training",
        )


def materialize(stage: DemoContext) -> MaterializeStepResult:
    """Materializes the feature service's views as of the start of the replay period."""
    plan, period = resolve(stage.platform.library(), SERVICE), next_period(stage)
    results = {
        view.view.name: materialize_view(stage.platform, view.view, period.start, stage.advance)
        for view in plan.views
    }
    return MaterializeStepResult(
        period=period,
        keys={view: result["keys"] for view, result in results.items()},
        versions={view: result["version"] for view, result in results.items()},
    )


def serve(context: DemoContext, up_started_at: float, period: ReplayPeriod) -> ServeStepResult:
    """Waits until the champion is served, and requests one prediction.

    ``up_started_at`` is the ``time.monotonic()`` value when ``tondo up`` started.
    """
    start_time = time.monotonic()
    response, serving_since = first_prediction(context, period)
    finished_at = time.monotonic()
    return ServeStepResult(
        version=response.version,
        prediction=response.prediction,
        level=response.level,
        problem=response.problem,
        steady_s=serving_since - start_time,
        since_up_s=finished_at - up_started_at,
    )


def first_prediction(context: DemoContext, period: ReplayPeriod) -> tuple[TimedResponse, float]:
    """Returns the champion's first prediction and the monotonic time when serving started."""
    (request,) = first_requests(context, period, 1, period.start)
    wait_until_served(context)
    serving_since = time.monotonic()
    with open_prediction_client(context.platform, FAMILY) as predict:
        return predict(request), serving_since


def wait_until_served(context: DemoContext) -> int:
    """Waits for the champion to be fully rolled out and returns its version number."""
    context.advance("waiting for the deployment", 0, 0)
    champion = context.champion()
    if champion is None:
        raise Unavailable(
            f"model family {FAMILY} has no champion", "Check the training run's report."
        )

    deadline = time.monotonic() + _DEPLOY_TIMEOUT_S
    while True:
        with context.platform.catalog() as catalog:
            deployment = catalog.get("Deployment", DEPLOYMENT)
        if is_serving(deployment, champion):
            return champion
        if time.monotonic() > deadline:
            ready_condition = deployment.status.condition("Ready")
            message = (
                f": {ready_condition.message}"
                if ready_condition and ready_condition.message
                else ""
            )
            phase, address = deployment.status.phase or "Pending", deployment.resource.address
            raise Unavailable(
                f"{address} is still {phase} after {_DEPLOY_TIMEOUT_S:g} s{message}",
                f"Run: tondo why {address}",
            )
        time.sleep(_POLL_INTERVAL_S)


def is_serving(deployment: StoredResource, version: int) -> bool:
    """Returns whether the deployment is in the Steady phase and serving ``version``."""
    status = deployment.status
    serving_detail: Mapping[str, Any] = status.detail.get("serving") or {}
    return (
        status.phase == "Steady"
        and status.observed_generation >= deployment.generation
        and serving_detail.get("version") == version
    )
