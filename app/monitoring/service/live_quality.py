"""Measures each version's live quality by joining logged predictions with their outcomes.

An outcome is the ground truth label. Outcomes are joined by request id if the model's spine has
one. Otherwise, each prediction gets its entity's first label at or after the prediction time. For
ranking metrics, rows are grouped by request.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.app.data.service.prediction_table import prediction_tables
from tondo.app.data.service.served_log import load_version_package, request_ids, spine_from_log
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.results.quality import LiveQuality, VersionQuality
from tondo.app.runs.service.model_files import load_project_model, model_file
from tondo.app.times import format_time
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.offline.join import create_local_join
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

_ROW_COLUMN, _LABEL_COLUMN = "__row", "__outcome"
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
    logged.
    """
    model = load_project_model(platform, model_file(platform, family))
    plan, lake = resolve(platform.library(), model.service), platform.lake()
    on_progress("read the prediction log", 0, 3)
    logs = read_prediction_logs(lake, model, plan, period)
    on_progress("join outcomes", 1, 3)
    labels = [_join_labels(lake, model, plan, log, max_label_delay) for log in logs]
    on_progress("measure", 2, 3)
    labeled_logs = zip(logs, labels, strict=True)
    rows = [
        row
        for labeled_log in labeled_logs
        for row in _measure_versions(platform, model, *labeled_log, period)
    ]
    rows.sort(key=lambda row: (row["version"], row["from"]))
    return {"family": family, "metric": model.metric, "within": max_label_delay, "versions": rows}


def read_prediction_logs(
    lake: Lake, model: CanvasModel, plan: ServicePlan, period: EvaluationPeriod
) -> list[pa.Table]:
    """Returns the predictions by log table. Versions with the same schema share a table."""
    bounds = ((">=", period.start), ("<", period.end))
    filters = [Condition("at", op, time) for op, time in bounds if time is not None]
    filters.append(Condition("service", "==", plan.name))
    columns = ["request_id", "row", "version", "at", "entities", "request", PREDICTION]
    tables = prediction_tables(lake, table_name(model.family))
    scans = (lake.scan(name, columns=columns, where=filters) for name in tables)
    logs = [log for log in scans if log.num_rows]
    if not logs:
        raise NotFound(
            f"no predictions were logged for {model.family} in this period",
            "Send a request first, or choose another period.",
        )
    return logs


def _join_labels(
    lake: Lake, model: CanvasModel, plan: ServicePlan, log: pa.Table, max_label_delay: int
) -> pa.ChunkedArray:
    """Returns each log row's label, encoded as for training, or null if it is unknown."""
    spine, rows = model.spine, spine_from_log(log, plan)
    if spine.served:
        rows = pa.table({spine.served: request_ids(log), REQUEST_TIME_COLUMN: log.column("at")})
    rows = rows.append_column(_ROW_COLUMN, pa.array(np.arange(log.num_rows)))
    source = with_table_schema(_label_source(spine), lake)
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
    with tempfile.TemporaryDirectory() as folder:
        for name, value in spine.labels().items():
            path = Path(folder) / f"{len(rows.column_names)}.parquet"
            label = Label(
                source,
                value,
                max_label_delay,
                join_keys,
                bool(spine.served),
                names[name],
                spine.where,
            )
            create_local_join(lake)(label_plan(label), rows, path, time_column=REQUEST_TIME_COLUMN)
            rows = pq.read_table(path)
    rows = rows.sort_by(_ROW_COLUMN).combine_chunks()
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
    labels = _join_labels(platform.lake(), model, plan, log, max_label_delay)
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
    period: EvaluationPeriod,
) -> Iterator[VersionQuality]:
    """Yields the quality metrics for each version and time step."""
    times = log.column("at").cast(pa.int64()).to_numpy()
    buckets = times // period.every if period.every else np.zeros(len(times), dtype=np.int64)
    versions = log.column("version").to_numpy()
    has_label = np.asarray(pc.invert(pc.is_null(labels, nan_is_null=True)))
    output_types = {v: _output_type(platform, model, v) for v in np.unique(versions).tolist()}
    for version, bucket in sorted(set(zip(versions.tolist(), buckets.tolist(), strict=True))):
        mask, output_type = (versions == version) & (buckets == bucket), output_types[version]
        labeled_indices = pa.array(np.flatnonzero(mask & has_label))
        metrics, expected_values = dict[str, float | None](), dict[str, float | None]()
        if output_type is not None and len(labeled_indices):
            metrics = compute_metrics(
                _to_outcomes(log.take(labeled_indices), labels.take(labeled_indices), output_type),
                output_type,
            )
        if output_type is not None and output_type.kind == "probability":
            scores = log.column(PREDICTION).filter(pa.array(mask)).to_numpy()
            if is_calibrated(_calibration_error(platform, model.family, version), scores):
                expected_values = expected_metrics(scores)
        row: VersionQuality = {
            "version": version,
            "from": format_time(int(bucket * period.every if period.every else times[mask].min())),
            "predictions": int(mask.sum()),
            "labelled": len(labeled_indices),
            "metrics": metrics,
            "expected": expected_values,
        }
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
