"""Compares a rollout's new and current versions on ground truth."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import orjson
import pyarrow as pa

from tondo.app.catalog.deployment_status import progress_from_status
from tondo.app.catalog.specs import DeploymentSpec, RolloutSpec
from tondo.app.data.features import request_ids
from tondo.app.errors import BadInput, Conflict, NotFound
from tondo.app.installation.home import Home
from tondo.app.installation.jobs.files import write_json_atomically
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.quality import (
    EvaluationPeriod,
    LoggedOutcomes,
    concat_outcomes,
    describe_outcomes,
    known_outcomes,
    label_mismatch,
    load_live_model,
    log_outcomes,
    read_prediction_logs,
)
from tondo.app.serving.deployments.policy.rollout import MIN_OUTCOMES, has_error_regression
from tondo.app.serving.deployments.results import RolloutOutcomes
from tondo.features.batch.queries import Ints
from tondo.features.definitions.library import resolve
from tondo.features.values.distinct import sorted_distinct
from tondo.training.canvas import CanvasModel
from tondo.training.package.arrays import Floats

_COMPARABLE_KINDS = ("probability", "value")
"""The output kinds whose errors can be compared row by row."""


@dataclass(frozen=True, slots=True)
class PredictionErrors:
    """The request ids and squared errors of a version's labeled predictions.

    Predictions with the same value in ``units`` have dependent outcomes.
    """

    ids: Any
    errors: Floats
    units: Ints

    def take(self, indices: Ints) -> PredictionErrors:
        """Selects predictions by index."""
        return PredictionErrors(self.ids[indices], self.errors[indices], self.units[indices])

    def unit_means(self) -> Floats:
        """Returns each unit's mean error, ordered by unit."""
        _, codes, counts = np.unique(self.units, return_inverse=True, return_counts=True)
        return np.bincount(codes, self.errors) / counts


def compare_outcomes(platform: MetadataAndLake, name: str) -> RolloutOutcomes:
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
    versions = progress.secondary_version.version, progress.primary_version.version
    try:
        result = _compare_versions(platform, spec, versions, progress.began)
    except (BadInput, NotFound) as error:
        result = {"began": progress.began, "new": 0, "current": 0, "worse": "", "lacks": error.what}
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


def _compare_versions(
    platform: MetadataAndLake, spec: DeploymentSpec, versions: tuple[int, int], since: int
) -> RolloutOutcomes:
    """Compares the new and the current version on predictions from ``since`` (UTC µs) onward."""
    model = load_live_model(platform, spec.family)
    for version in versions:
        if mismatch := label_mismatch(platform, model, version):
            raise BadInput(
                f"version {version} cannot be compared on outcomes: {mismatch}",
                "Compare versions that were trained on the same label.",
            )
    plan = resolve(platform.library(), model.service)
    logs = [
        (log, log_outcomes(platform, model, plan, log))
        for log in read_prediction_logs(platform, model, EvaluationPeriod(since))
    ]
    new, current = (_version_errors(platform, model, logs, version) for version in versions)
    tolerance = (spec.rollout or RolloutSpec()).abort_if.outcomes
    result: RolloutOutcomes = {
        "began": since,
        "new": len(new.ids),
        "current": len(current.ids),
        "worse": _describe_regression(new, current, tolerance),
        "lacks": "",
    }
    unit_count = min(len(sorted_distinct(errors.units)) for errors in (new, current))
    if unit_count < MIN_OUTCOMES <= min(len(new.ids), len(current.ids)):
        result["lacks"] = (
            f"repeated predictions count once, which leaves {unit_count} independent outcomes "
            f"({MIN_OUTCOMES} required)"
        )
    if model.spine.has_delay:
        outcomes = concat_outcomes(
            [
                part.take(np.flatnonzero(log["version"].to_numpy() == versions[0]))
                for log, part in logs
            ]
        )
        result["pending"] = outcomes.summarize_pending()
        result["notes"] = describe_outcomes(model, outcomes.counts)
    return result


def _version_errors(
    platform: MetadataStores,
    model: CanvasModel,
    logs: list[tuple[pa.Table, LoggedOutcomes]],
    version: int,
) -> PredictionErrors:
    ids, errors, units = [np.empty(0, object)], [np.empty(0)], [np.empty(0, np.int64)]
    for log, outcomes in logs:
        version_rows = np.flatnonzero(log["version"].to_numpy() == version)
        predictions, labels = log.take(version_rows), outcomes.take(version_rows)
        for output_spec, indices, rows in known_outcomes(platform, model, predictions, labels):
            if output_spec.kind in _COMPARABLE_KINDS:
                ids.append(request_ids(predictions).to_numpy()[indices])
                errors.append((rows.score - rows.label) ** 2)
                units.append(labels.units[indices])
    return PredictionErrors(np.concatenate(ids), np.concatenate(errors), np.concatenate(units))


def _describe_regression(
    candidate: PredictionErrors, baseline: PredictionErrors, tolerance: float
) -> str:
    """Describes a significant increase in the new version's error, or returns "".

    If both versions scored mostly the same requests, as in a shadow stage, this uses a paired test,
    which is more sensitive. The test counts each unit once, however often it was scored.
    """
    _, new_rows, current_rows = np.intersect1d(candidate.ids, baseline.ids, return_indices=True)
    if is_paired := 2 * len(new_rows) >= len(candidate.ids) > 0:
        candidate = candidate.take(new_rows)
        baseline = replace(baseline.take(current_rows), units=candidate.units)
    new_errors, current_errors = candidate.unit_means(), baseline.unit_means()
    if not has_error_regression(new_errors, current_errors, tolerance, is_paired=is_paired):
        return ""
    return (
        f"mean squared error was {new_errors.mean():.4g} over {len(candidate.ids):,} predictions, "
        f"versus {current_errors.mean():.4g} for the current version (outcomes: {tolerance:g})"
    )
