"""Compares a rollout's new and current versions on ground truth."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import orjson

from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.specs import DeploymentSpec, RolloutSpec
from tondo.app.data.service.served_log import request_ids
from tondo.app.deployments.policy.rollout import has_error_regression
from tondo.app.deployments.results import RolloutOutcomes
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.monitoring.service.live_quality import (
    EvaluationPeriod,
    known_outcomes,
    read_prediction_logs,
)
from tondo.app.runs.service.model_files import load_project_model, model_file
from tondo.features.definitions.library import resolve
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats

_OUTCOME_WINDOW = 7 * DAY
"""The maximum label delay. Matches the default of ``tondo monitor quality``."""
_COMPARABLE_KINDS = ("probability", "value")
"""The output kinds whose errors can be compared row by row."""


@dataclass(frozen=True, slots=True)
class PredictionErrors:
    """The request ids and squared errors of a version's labeled predictions."""

    ids: Any
    errors: Floats


def compare_outcomes(platform: Platform, name: str) -> RolloutOutcomes:
    """Compares the new and current versions on predictions with a known outcome.

    In the result, ``worse`` is the reason to roll back, if any, and ``lacks`` explains why nothing
    could be compared. Raises Conflict if no stage is in progress.
    """
    with platform.catalog() as catalog:
        deployment = catalog.get("Deployment", name)
    spec, progress = (
        DeploymentSpec.model_validate(deployment.resource.spec),
        progress_from_status(deployment.status),
    )
    if progress.secondary_version is None or progress.primary_version is None or not progress.began:
        raise Conflict(f"{name} has no active rollout stage", f"Run: tondo rollout status {name}")
    errors, problem = dict[int, PredictionErrors](), ""
    try:
        errors = _errors_by_version(platform, spec.family, progress.began)
    except (BadInput, NotFound) as error:
        problem = error.what
    no_errors = PredictionErrors(np.empty(0, str), np.empty(0))
    new_errors, current_errors = (
        errors.get(candidate.version, no_errors)
        for candidate in (progress.secondary_version, progress.primary_version)
    )
    tolerance = (spec.rollout or RolloutSpec()).abort_if.outcomes
    result: RolloutOutcomes = {
        "began": progress.began,
        "new": len(new_errors.ids),
        "current": len(current_errors.ids),
        "worse": _describe_regression(new_errors, current_errors, tolerance),
        "lacks": problem,
    }
    path = platform.home.checks / f"{name}.rollout"
    path.parent.mkdir(parents=True, exist_ok=True)
    write_json_atomically(path, result)
    return result


def latest_comparison(home: Home, name: str, started_at: int) -> RolloutOutcomes | None:
    """Returns the latest comparison for the stage that started at ``started_at``, if any."""
    path = home.checks / f"{name}.rollout"
    if not path.exists():
        return None
    result: RolloutOutcomes = orjson.loads(path.read_bytes())
    return result if result["began"] == started_at else None


def _errors_by_version(platform: Platform, family: str, since: int) -> dict[int, PredictionErrors]:
    """Returns each version's prediction errors from ``since`` (UTC µs) onward."""
    model = load_project_model(platform, model_file(platform, family))
    plan = resolve(platform.library(), model.service)
    batches_by_version: dict[int, list[PredictionErrors]] = {}
    for log in read_prediction_logs(platform.lake(), model, plan, EvaluationPeriod(since)):
        ids, versions = request_ids(log).to_numpy(), log.column("version").to_numpy()
        for output_spec, indices, rows in known_outcomes(
            platform, model, plan, log, _OUTCOME_WINDOW
        ):
            if output_spec.kind in _COMPARABLE_KINDS:
                errors = (rows.score - rows.label) ** 2
                batches_by_version.setdefault(int(versions[indices[0]]), []).append(
                    PredictionErrors(ids[indices], errors)
                )
    return {
        version: PredictionErrors(
            np.concatenate([batch.ids for batch in batches]),
            np.concatenate([batch.errors for batch in batches]),
        )
        for version, batches in batches_by_version.items()
    }


def _describe_regression(
    candidate: PredictionErrors, baseline: PredictionErrors, tolerance: float
) -> str:
    """Describes a significant increase in the new version's error, or returns "".

    If both versions scored mostly the same requests, as in a shadow stage, this uses a paired test,
    which is more sensitive.
    """
    _, new_rows, current_rows = np.intersect1d(candidate.ids, baseline.ids, return_indices=True)
    new_errors, current_errors = candidate.errors, baseline.errors
    if is_paired := 2 * len(new_rows) >= len(new_errors) > 0:
        new_errors, current_errors = new_errors[new_rows], current_errors[current_rows]
    if not has_error_regression(new_errors, current_errors, tolerance, is_paired=is_paired):
        return ""
    return (
        f"mean squared error was {new_errors.mean():.4g} over {len(new_errors):,} predictions, "
        f"versus {current_errors.mean():.4g} for the current version (outcomes: {tolerance:g})"
    )
