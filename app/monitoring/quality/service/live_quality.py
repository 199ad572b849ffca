"""Measures each version's live quality by joining logged predictions with their outcomes.

An outcome is the ground truth label. For ranking metrics, rows are grouped by request.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.data.features import load_version_package
from tondo.app.errors import NotFound
from tondo.app.installation.stores.definitions import MetadataAndLake
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.models.batch import ScoredTable
from tondo.app.monitoring.quality.results.quality import LiveQuality, VersionQuality
from tondo.app.monitoring.quality.service.logged_outcomes import LoggedOutcomes, describe_outcomes
from tondo.app.monitoring.quality.service.outcome_versions import (
    label_mismatch,
    log_outcomes,
    logged_services,
)
from tondo.app.monitoring.quality.service.outcomes import load_live_model, resolve_within
from tondo.app.monitoring.quality.service.recommenders import (
    RETURNED_ITEM_METRICS,
    RETURNED_ITEMS_NOTE,
)
from tondo.app.monitoring.quality.service.scored_rows import (
    event_id_types,
    sample_as_log,
    tables_of_family,
)
from tondo.app.times import format_time
from tondo.features.definitions.library import resolve
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.distinct import sorted_distinct
from tondo.serving.monitoring.quality_sample import (
    Stratum,
    StratumCount,
    count_strata,
    sample_strata,
    split_by_stratum,
)
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import prediction_tables
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import label_values
from tondo.training.package.answer import PREDICTION, PROBABILITY, SCALAR_KINDS, Answer
from tondo.training.rows.weights import is_valid_weight
from tondo.training.scoring.metrics import Outcomes, compute_metrics, single_output
from tondo.training.scoring.scores import expected_metrics, is_calibrated

_LOG_COLUMNS = ["request_id", "row", "version", "at", "entities", "request", PREDICTION]
_UNMEASURABLE_REMARK = (
    "the version's output type does not match the model file's labels, or its package is missing"
)


@dataclass(frozen=True, slots=True)
class EvaluationPeriod:
    """The time range [start, end) of the predictions to evaluate, in UTC µs.

    ``every`` is the reporting interval in µs, or 0 to report on the whole range.
    """

    start: int | None = None
    end: int | None = None
    every: int = 0


def live_quality(
    platform: MetadataAndLake,
    family: str,
    period: EvaluationPeriod,
    within: int | None,
    on_progress: ProgressCallback,
) -> LiveQuality:
    """Computes metrics on labeled predictions for each version of a model family.

    ``within`` is the maximum label delay in µs, or None for the model's. Raises NotFound if no
    predictions were logged, and BadInput if ``within`` conflicts with the label. Large logs are
    sampled.
    """
    model = load_live_model(platform, family)
    max_delay, filters = resolve_within(model, within), _log_filters(platform, model, period)
    outcome_counts = Counter[str]()
    plan, lake = resolve(platform.library(), model.service), platform.lake()
    # A batch has no requests, which a ranking's metrics need.
    scored = [] if model.answer_kind == "ranking" else tables_of_family(platform, model.family)
    tables: list[str | ScoredTable] = [*prediction_tables(lake, table_name(model.family)), *scored]
    rows = list[VersionQuality]()
    unweighted_count = 0
    for index, table in enumerate(tables):
        on_progress("read the prediction log", 3 * index, 3 * len(tables))
        ids = {} if isinstance(table, str) else event_id_types(platform, table, model.spine.place)
        if isinstance(table, str):
            log, counts = _sample_log_table(lake, table, model, filters, period)
        else:
            bounds = [each for each in filters if each.column == "at"]
            log, counts = sample_as_log(platform, table, bounds, period.every, model.spine.place)
        if counts:
            on_progress("join outcomes", 3 * index + 1, 3 * len(tables))
            outcomes = log_outcomes(
                platform, model, plan, log, ids=ids, within=within, may_use_cluster=True
            )
            outcome_counts += outcomes.counts
            if outcomes.weights is not None:
                unweighted_count += int(
                    (outcomes.is_known & ~is_valid_weight(outcomes.weights)).sum()
                )
            on_progress("measure", 3 * index + 2, 3 * len(tables))
            for row in _measure_versions(platform, model, log, outcomes, counts, period):
                rows.append(row if isinstance(table, str) else {**row, "table": table.table})
    if not rows:
        raise _no_predictions_error(model.family)
    rows.sort(key=lambda row: (row["version"], row["from"]))
    result: LiveQuality = {
        "family": family,
        "metric": "precision" if model.candidates else str(model.metric),
        "within": max_delay,
        "versions": rows,
    }
    notes = [RETURNED_ITEMS_NOTE] if model.candidates else []
    if any("table" in row for row in rows):
        notes.append("batch predictions count only for rows newer than the version's training data")
    if weight := model.spine.weight_text():
        notes.append(f"the metrics weight each prediction by {weight}")
    if unweighted_count:
        notes.append(
            f"{unweighted_count:,} prediction{'s' * (unweighted_count != 1)}: no row of "
            f"{model.spine.place} with a valid weight, so not measured"
        )
    if notes := notes + describe_outcomes(model, outcome_counts):
        result["notes"] = notes
    return result


def read_prediction_logs(
    platform: MetadataAndLake, model: CanvasModel, period: EvaluationPeriod
) -> list[pa.Table]:
    """Returns the predictions by log table. Versions with the same schema share a table."""
    lake, filters = platform.lake(), _log_filters(platform, model, period)
    tables = prediction_tables(lake, table_name(model.family))
    scans = (lake.scan(name, columns=_LOG_COLUMNS, where=filters) for name in tables)
    logs = [log for log in scans if log.num_rows]
    if not logs:
        raise _no_predictions_error(model.family)
    return logs


def _sample_log_table(
    lake: Lake, table: str, model: CanvasModel, filters: list[Condition], period: EvaluationPeriod
) -> tuple[pa.Table, dict[Stratum, StratumCount]]:
    """Returns a sample of a log table's predictions, and exact counts of all of them."""
    log = LakeEvents(lake, table)
    # Ranking metrics need all rows of a request.
    unit = ["request_id"] if model.answer_kind == "ranking" else ["request_id", "row", "at"]
    snapshot = log.latest()
    with lake.reading(table, snapshot):
        counts = count_strata(log.pieces(snapshot, ["version", "at"], filters), period.every)
        batches = log.pieces(snapshot, _LOG_COLUMNS, filters)
        return sample_strata(batches, counts, period.every, unit), counts


def _log_filters(
    platform: MetadataStores, model: CanvasModel, period: EvaluationPeriod
) -> list[Condition]:
    bounds = ((">=", period.start), ("<", period.end))
    filters = [Condition("at", op, time) for op, time in bounds if time is not None]
    services = logged_services(platform, model.family, model.service)
    return [*filters, Condition("service", "in", services)]


def _no_predictions_error(family: str) -> NotFound:
    return NotFound(
        f"no predictions were logged for {family} in this period",
        "Send a request, score rows newer than its training into a table, or change the period.",
    )


def known_outcomes(
    platform: MetadataStores, model: CanvasModel, log: pa.Table, outcomes: LoggedOutcomes
) -> Iterator[tuple[Answer, Any, Outcomes]]:
    """Yields each version's output type, row indices and outcomes for the labeled log rows."""
    labels, has_label = outcomes.labels, outcomes.is_known
    versions = log.column("version").to_numpy()
    for version in sorted_distinct(versions).tolist():
        output_type = _output_type(platform, model, version)
        indices = np.flatnonzero(has_label & (versions == version))
        if output_type is not None and len(indices):
            yield (
                output_type,
                indices,
                _to_outcomes(log.take(indices), labels.take(indices), output_type),
            )


def has_label_type(model: CanvasModel, answer: Answer) -> bool:
    """Whether a version's predictions can be measured against the model's labels."""
    return answer.kind == model.answer_kind != "retrieval" and answer.kinds == model.output_kinds


def _output_type(platform: MetadataStores, model: CanvasModel, version: int) -> Answer | None:
    """Returns a version's output type, or None if it is incompatible with the model's labels."""
    with platform.gallery() as gallery:
        package = load_version_package(platform.artifacts(), gallery, (model.family, version))
    if package is not None:
        output_type = package.manifest.answer
        return output_type if has_label_type(model, output_type) else None
    return Answer(model.answer_kind) if model.answer_kind in SCALAR_KINDS else None


def _calibration_error(platform: MetadataStores, family: str, version: int) -> float:
    """Returns a version's calibration error on its test set, or 1 if it is unknown."""
    with platform.gallery() as gallery:
        try:
            error = gallery.get(family, version).metric("calibration_error")
        except NotFound:
            error = None
    return 1.0 if error is None else error


def _measure_versions(
    platform: MetadataStores,
    model: CanvasModel,
    log: pa.Table,
    outcomes: LoggedOutcomes,
    counts: Mapping[Stratum, StratumCount],
    period: EvaluationPeriod,
) -> Iterator[VersionQuality]:
    """Yields the quality metrics for each version and time step."""
    indices_by_stratum = dict(split_by_stratum(log, period.every))
    labels, has_label, weights = outcomes.labels, outcomes.is_known, outcomes.weights
    if weights is not None:
        has_label = has_label & is_valid_weight(weights)
    output_types = {v: _output_type(platform, model, v) for v in {s.version for s in counts}}
    mismatches = {version: label_mismatch(platform, model, version) for version in output_types}
    for stratum, count in counts.items():
        version = stratum.version
        output_type = None if mismatches[version] else output_types[version]
        indices = indices_by_stratum.get(stratum, np.empty(0, dtype=np.int64))
        labeled_indices = pa.array(indices[has_label[indices]])
        metrics, expected_values = dict[str, float | None](), dict[str, float | None]()
        if output_type is not None and len(labeled_indices):
            rows = _to_outcomes(
                log.take(labeled_indices), labels.take(labeled_indices), output_type
            )
            if weights is not None:
                rows = replace(rows, weight=weights[labeled_indices.to_numpy()])
            metrics = _compute_metrics(model, rows, output_type)
        # A weight arrives with the outcome, so nothing can be expected before that.
        if output_type == PROBABILITY and weights is None and len(indices):
            scores = log.column(PREDICTION).take(indices).to_numpy()
            if is_calibrated(_calibration_error(platform, model.family, version), scores):
                expected_values = expected_metrics(scores)
        row: VersionQuality = {
            "version": version,
            "from": format_time(stratum.start if period.every else count.first_time),
            "predictions": count.predictions,
            "labelled": len(labeled_indices),
            "metrics": metrics,
            "expected": expected_values,
        }
        if len(indices) < count.predictions:
            row["sampled"] = len(indices)
        if model.spine.has_delay:
            row["pending"] = outcomes.take(indices).summarize_pending()
        if output_type is None:
            row["remark"] = mismatches[version] or _UNMEASURABLE_REMARK
        yield row


def _compute_metrics(model: CanvasModel, rows: Outcomes, answer: Answer) -> dict[str, float | None]:
    if model.candidates:
        return {name: formula(rows, answer) for name, formula in RETURNED_ITEM_METRICS.items()}
    metrics = compute_metrics(rows, answer, model.declared_metrics)
    for index in range(1, len(answer.kinds)):  # the overall metrics are the first output's
        for name, value in compute_metrics(*single_output(rows, answer, index)).items():
            metrics[f"{answer.names[index]}.{name}"] = value
    return metrics


def _to_outcomes(log: pa.Table, labels: pa.ChunkedArray, output_type: Answer) -> Outcomes:
    requests = log.column("request_id").combine_chunks().dictionary_encode().indices
    return Outcomes(
        label_values(output_type, labels),
        output_type.scores(log.column(PREDICTION)),
        np.asarray(requests, dtype=np.int64),
    )
