"""Measures each version's live quality by joining logged predictions with their outcomes.

An outcome is the ground truth label. Outcomes are joined by request id if the model's spine has
one. Otherwise, each prediction gets its entity's first label at or after the prediction time. For
ranking metrics, rows are grouped by request.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.data.service.derived_state import (
    check_derived_table,
)
from tondo.app.data.service.large_work import join_in_small_tasks
from tondo.app.data.service.prediction_table import prediction_tables
from tondo.app.data.service.served_log import load_version_package, request_ids, spine_from_log
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.results.quality import LiveQuality, VersionQuality
from tondo.app.monitoring.service.quality_sample import (
    Stratum,
    StratumCount,
    count_strata,
    sample_strata,
    split_by_stratum,
)
from tondo.app.runs.service.model_files import load_project_model, model_file
from tondo.app.times import format_time
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import LakeEvents
from tondo.features.offline.labels import Label, label_plan
from tondo.features.offline.lake import Condition, Lake, with_table_schema
from tondo.features.online.consistency import REQUEST_TIME_COLUMN
from tondo.features.system.progress import ProgressCallback
from tondo.serving.prediction_logs.buffer import table_name
from tondo.training.canvas import CanvasModel, Spine
from tondo.training.dataset import label_values
from tondo.training.metrics import Outcomes, compute_metrics
from tondo.training.package.answer import PREDICTION, SCALAR_KINDS, Answer
from tondo.training.scores import expected_metrics, is_calibrated
from tondo.training.spine import label_column

_LABEL_COLUMN = "__outcome"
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
    platform: Platform,
    family: str,
    period: EvaluationPeriod,
    max_label_delay: int,
    on_progress: ProgressCallback,
) -> LiveQuality:
    """Computes metrics on labeled predictions for each version of a model family.

    ``max_label_delay`` is the maximum label delay in µs. Raises NotFound if no predictions were
    logged. Large logs are sampled.
    """
    model = load_project_model(platform, model_file(platform, family))
    plan, lake = resolve(platform.library(), model.service), platform.lake()
    tables, rows = prediction_tables(lake, table_name(model.family)), list[VersionQuality]()
    for index, table in enumerate(tables):
        on_progress("read the prediction log", 3 * index, 3 * len(tables))
        log, counts = _sample_log_table(lake, table, model, plan, period)
        if counts:
            on_progress("join outcomes", 3 * index + 1, 3 * len(tables))
            labels = _join_labels(platform, model, plan, log, max_label_delay, may_use_cluster=True)
            on_progress("measure", 3 * index + 2, 3 * len(tables))
            rows += _measure_versions(platform, model, log, labels, counts, period)
    if not rows:
        raise _no_predictions_error(model.family)
    rows.sort(key=lambda row: (row["version"], row["from"]))
    return {"family": family, "metric": model.metric, "within": max_label_delay, "versions": rows}


def read_prediction_logs(
    lake: Lake, model: CanvasModel, plan: ServicePlan, period: EvaluationPeriod
) -> list[pa.Table]:
    """Returns the predictions by log table. Versions with the same schema share a table."""
    tables, filters = prediction_tables(lake, table_name(model.family)), _log_filters(plan, period)
    scans = (lake.scan(name, columns=_LOG_COLUMNS, where=filters) for name in tables)
    logs = [log for log in scans if log.num_rows]
    if not logs:
        raise _no_predictions_error(model.family)
    return logs


def _sample_log_table(
    lake: Lake, table: str, model: CanvasModel, plan: ServicePlan, period: EvaluationPeriod
) -> tuple[pa.Table, dict[Stratum, StratumCount]]:
    """Returns a sample of a log table's predictions, and exact counts of all of them."""
    log, filters = LakeEvents(lake, table), _log_filters(plan, period)
    # Ranking metrics need all rows of a request.
    unit = ["request_id"] if model.answer_kind == "ranking" else ["request_id", "row", "at"]
    snapshot = log.latest()
    with lake.reading(table, snapshot):
        counts = count_strata(log.pieces(snapshot, ["version", "at"], filters), period.every)
        batches = log.pieces(snapshot, _LOG_COLUMNS, filters)
        return sample_strata(batches, counts, period.every, unit), counts


def _log_filters(plan: ServicePlan, period: EvaluationPeriod) -> list[Condition]:
    bounds = ((">=", period.start), ("<", period.end))
    filters = [Condition("at", op, time) for op, time in bounds if time is not None]
    return [*filters, Condition("service", "==", plan.name)]


def _no_predictions_error(family: str) -> NotFound:
    return NotFound(
        f"no predictions were logged for {family} in this period",
        "Send a request first, or choose another period.",
    )


def _join_labels(
    platform: Platform,
    model: CanvasModel,
    plan: ServicePlan,
    log: pa.Table,
    max_label_delay: int,
    *,
    may_use_cluster: bool = False,
) -> pa.ChunkedArray:
    """Returns each log row's label, encoded as for training, or null if it is unknown."""
    spine = model.spine
    if spine.served:
        rows = pa.table({spine.served: request_ids(log), REQUEST_TIME_COLUMN: log.column("at")})
    else:
        rows = spine_from_log(log, plan)
    check_derived_table(platform, spine.place)
    source = with_table_schema(_label_source(spine), platform.lake())
    fields = (*plan.key_columns, *plan.request_columns)
    # Float fields, such as a distance, cannot be join keys.
    keys = tuple(name for name in fields if source.columns.get(name, "float") != "float")
    join_keys = (spine.served,) if spine.served else keys
    if not join_keys:
        raise BadInput(
            f"{spine.place} has no column that can be joined to predictions",
            "Set served= in the model's spine to the request ID column.",
        )
    names = {name: f"{_LABEL_COLUMN}{name}" for name in spine.labels()}
    for name, value in spine.labels().items():
        label = Label(
            source, value, max_label_delay, join_keys, bool(spine.served), names[name], spine.where
        )
        rows = join_in_small_tasks(
            platform, label_plan(label), rows, REQUEST_TIME_COLUMN, may_use_cluster=may_use_cluster
        )
    rows = rows.combine_chunks()
    return label_column(model, {name: rows.column(column) for name, column in names.items()})


def _label_source(spine: Spine) -> Source:
    """Wraps the label table in a source whose rows are available at their event time."""
    table = spine.table
    if isinstance(table, str) or table.at is None:
        return Source("outcomes", table=spine.place, event_time=spine.time)
    return replace(
        table,
        name="outcomes",
        event_time=spine.time,
        available_at=spine.time,
        sequence=None,
        event_id=None,
        lateness=None,
        before_image=None,
    )


def known_outcomes(
    platform: Platform, model: CanvasModel, plan: ServicePlan, log: pa.Table, max_label_delay: int
) -> Iterator[tuple[Answer, Any, Outcomes]]:
    """Yields each version's output type, row indices and outcomes for the labeled log rows."""
    labels = _join_labels(platform, model, plan, log, max_label_delay)
    has_label = np.asarray(pc.invert(pc.is_null(labels, nan_is_null=True)))
    versions = log.column("version").to_numpy()
    for version in np.unique(versions).tolist():
        output_type = _output_type(platform, model, version)
        indices = np.flatnonzero(has_label & (versions == version))
        if output_type is not None and len(indices):
            yield (
                output_type,
                indices,
                _to_outcomes(log.take(indices), labels.take(indices), output_type),
            )


def _output_type(platform: Platform, model: CanvasModel, version: int) -> Answer | None:
    """Returns a version's output type, or None if it is incompatible with the model's labels."""
    with platform.gallery() as gallery:
        package = load_version_package(platform.artifacts(), gallery, (model.family, version))
    if package is not None:
        output_type = package.manifest.answer
        return output_type if output_type.kind == model.answer_kind != "retrieval" else None
    return Answer(model.answer_kind) if model.answer_kind in SCALAR_KINDS else None


def _calibration_error(platform: Platform, family: str, version: int) -> float:
    """Returns a version's calibration error on its test set, or 1 if it is unknown."""
    with platform.gallery() as gallery:
        try:
            error = gallery.get(family, version).metric("calibration_error")
        except NotFound:
            error = None
    return 1.0 if error is None else error


def _measure_versions(
    platform: Platform,
    model: CanvasModel,
    log: pa.Table,
    labels: pa.ChunkedArray,
    counts: Mapping[Stratum, StratumCount],
    period: EvaluationPeriod,
) -> Iterator[VersionQuality]:
    """Yields the quality metrics for each version and time step."""
    indices_by_stratum = dict(split_by_stratum(log, period.every))
    has_label = np.asarray(pc.invert(pc.is_null(labels, nan_is_null=True)))
    output_types = {v: _output_type(platform, model, v) for v in {s.version for s in counts}}
    for stratum, count in counts.items():
        version, output_type = stratum.version, output_types[stratum.version]
        indices = indices_by_stratum.get(stratum, np.empty(0, dtype=np.int64))
        labeled_indices = pa.array(indices[has_label[indices]])
        metrics, expected_values = dict[str, float | None](), dict[str, float | None]()
        if output_type is not None and len(labeled_indices):
            metrics = compute_metrics(
                _to_outcomes(log.take(labeled_indices), labels.take(labeled_indices), output_type),
                output_type,
            )
        if output_type is not None and output_type.kind == "probability" and len(indices):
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
        if output_type is None:
            row["remark"] = _UNMEASURABLE_REMARK
        yield row


def _to_outcomes(log: pa.Table, labels: pa.ChunkedArray, output_type: Answer) -> Outcomes:
    requests = log.column("request_id").combine_chunks().dictionary_encode().indices
    return Outcomes(
        label_values(output_type, labels),
        output_type.scores(log.column(PREDICTION)),
        np.asarray(requests, dtype=np.int64),
    )
