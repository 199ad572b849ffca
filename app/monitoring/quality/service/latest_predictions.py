"""Reads a model's latest predictions from the prediction log."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import orjson
import pyarrow as pa

from tondo.app.data.features import NON_SHADOW_FILTER, request_ids
from tondo.app.monitoring.quality.results.served import LoggedPrediction
from tondo.app.times import format_time
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.maintenance import ColumnSpan, MaintainedLake
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import prediction_tables
from tondo.training.package.answer import PREDICTION

_LOG_COLUMNS = [
    *("at", "request_id", "row", "version", "entities"),
    *(PREDICTION, "degradation", "latency_us"),
]


def read_latest_predictions(
    lake: MaintainedLake, family: str, limit: int
) -> list[LoggedPrediction]:
    """Returns a family's latest predictions, newest first."""
    rows = list[dict[str, Any]]()
    for table in prediction_tables(lake, table_name(family)):
        time_filter = Condition("at", ">=", _scan_start_time(lake.spans(table, "at"), limit))
        log = lake.scan(table, columns=_LOG_COLUMNS, where=[NON_SHADOW_FILTER, time_filter])
        log = log.set_column(0, "at", log.column("at").cast(pa.int64()))
        log = log.append_column("request", request_ids(log))
        rows += log.sort_by([("at", "descending")]).slice(0, limit).to_pylist()
    rows.sort(key=lambda row: -row["at"])
    return [_to_prediction(family, row) for row in rows[:limit]]


def _scan_start_time(spans: Sequence[ColumnSpan], limit: int) -> int:
    """Returns the timestamp to scan from in order to read the latest ``limit`` rows.

    If the log has fewer rows, the scan covers the entire log.
    """
    rows, start = 0, 0
    for span in sorted(spans, key=lambda span: -span.least):
        rows, start = rows + span.rows, span.least
        if rows >= limit:
            break
    return start


def _to_prediction(family: str, row: Mapping[str, Any]) -> LoggedPrediction:
    return {
        "request": row["request"],
        "at": format_time(row["at"]),
        "model": f"{family}:{row['version']}",
        "entities": orjson.loads(row["entities"]),
        "prediction": row[PREDICTION],
        "degradation": row["degradation"],
        "latencyMs": row["latency_us"] / 1_000,
    }
