"""Materializes the views, waits for the deployment, and requests the first prediction."""

from __future__ import annotations

import time
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from tondo.app.catalog.resources import StoredResource
from tondo.app.data.service import online as online_jobs
from tondo.app.errors import Unavailable
from tondo.examples.demo.replay import first_requests, next_period
from tondo.examples.demo.report import Result
from tondo.examples.demo.stage import (
    DEPLOYMENT,
    FAMILY,
    SERVICE,
    DemoContext,
    Period,
    format_local_time,
)
from tondo.examples.demo.traffic import TimedResponse, open_model
from tondo.features.definitions.library import resolve

_STEADY_S, _POLL_S = 120.0, 0.25


@dataclass(frozen=True, slots=True)
class MaterializeStepResult(Result):
    """The new online versions of the views, as of the start of ``period``; keys by view."""

    period: Period
    keys: Mapping[str, int]
    versions: Mapping[str, int]

    @property
    def held(self) -> bool:
        """Whether every view has entities."""
        return bool(self.keys) and all(self.keys.values())

    @property
    def lines(self) -> tuple[str, ...]:
        """The number of entities by view."""
        views = ", ".join(f"{view} {count:,}" for view, count in self.keys.items())
        total = sum(self.keys.values())
        return (
            f"{total:,} entities in the online store as of {format_local_time(self.period.start)}: "
            f"{views}",
        )


@dataclass(frozen=True, slots=True)
class ServeStepResult(Result):
    """The first prediction; ``since_up_s`` counts from the start of ``up``."""

    version: int
    prediction: float | None
    level: int
    problem: str
    steady_s: float
    since_up_s: float

    @property
    def held(self) -> bool:
        """Whether the request was answered."""
        return not self.problem

    @property
    def lines(self) -> tuple[str, ...]:
        """The version, its prediction and the times."""
        if self.problem:
            return (f"the first prediction failed: {self.problem}",)
        return (
            f"deployed in {self.steady_s:.1f} s; {FAMILY}:{self.version} predicts "
            f"{self.prediction:.4f} (degradation level {self.level})",
            f"{self.since_up_s:.1f} s after the start of `tondo up`, with ingestion and training",
        )


def materialize(stage: DemoContext) -> MaterializeStepResult:
    """Materializes every view of the service with the data known before the replay starts."""
    plan, period = resolve(stage.platform.library(), SERVICE), next_period(stage)
    results = {
        view.view.name: online_jobs.materialize(
            stage.platform, view.view, period.start, stage.advance
        )
        for view in plan.views
    }
    return MaterializeStepResult(
        period=period,
        keys={view: result["keys"] for view, result in results.items()},
        versions={view: result["version"] for view, result in results.items()},
    )


def serve(stage: DemoContext, up_since: float, period: Period) -> ServeStepResult:
    """Waits until the champion is served, and requests one prediction.

    ``up_since`` is when ``up`` began, on the monotonic clock.
    """
    started = time.monotonic()
    response, steady_s = first_prediction(stage, period)
    ended = time.monotonic()
    return ServeStepResult(
        version=response.version,
        prediction=response.prediction,
        level=response.level,
        problem=response.problem,
        steady_s=steady_s - started,
        since_up_s=ended - up_since,
    )


def first_prediction(stage: DemoContext, period: Period) -> tuple[TimedResponse, float]:
    """Returns the champion's first prediction and when serving started (monotonic, s)."""
    (request,) = first_requests(stage, period, 1, period.start)
    wait_until_served(stage)
    steady = time.monotonic()
    with open_model(stage.platform, FAMILY) as predict:
        return predict(request), steady


def wait_until_served(stage: DemoContext) -> int:
    """Waits until the deployment is steady with the champion; returns the champion's number."""
    stage.advance("waiting for the deployment", 0, 0)
    champion = stage.champion()
    if champion is None:
        raise Unavailable(f"{FAMILY} has no champion", "See the report of its training run.")

    deadline = time.monotonic() + _STEADY_S
    while True:
        with stage.platform.catalog() as catalog:
            stored = catalog.get("Deployment", DEPLOYMENT)
        if serves(stored, champion):
            return champion
        if time.monotonic() > deadline:
            ready = stored.status.condition("Ready")
            message = f": {ready.message}" if ready and ready.message else ""
            phase, address = stored.status.phase or "Pending", stored.resource.address
            raise Unavailable(
                f"{address} is still {phase} after {_STEADY_S:g} s{message}",
                f"Run: tondo why {address}",
            )
        time.sleep(_POLL_S)


def serves(stored: StoredResource, version: int) -> bool:
    """Whether a deployment is steady with that version."""
    status = stored.status
    serving: Mapping[str, Any] = status.detail.get("serving") or {}
    return (
        status.phase == "Steady"
        and status.observed_generation >= stored.generation
        and serving.get("version") == version
    )
