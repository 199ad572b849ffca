"""Adds predictions to a frame, without importing pandas."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.frames.frame import read_frame
from tondo.features.frames.values import is_library_instance
from tondo.features.values.dtypes import to_arrow
from tondo.serving.inputs.degradation import LEVEL_COLUMN, REASON_COLUMN
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION, Answer

if TYPE_CHECKING:
    from tondo.serving.results import PredictionResponse


def with_predictions(frame: Any, response: PredictionResponse, answer: Answer) -> Any:
    """Returns a copy of a collected frame with the prediction columns."""
    dtype = answer.arrow
    if pa.types.is_map(dtype):  # Polars has no maps, and pandas reads structs as dictionaries
        dtype = pa.struct([(name, pa.float64()) for name in answer.names])
    columns = {PREDICTION: pa.array(response["predictions"], dtype)}
    if answer.kind == "classes":
        columns[PREDICTED_CLASS] = pa.array(response.get("predicted_classes", []), pa.string())
    if "degradation" in response and (reason := response["degradation"].get("reason")):
        columns[LEVEL_COLUMN] = pa.repeat(
            response["degradation"]["level"], len(columns[PREDICTION])
        )
        columns[REASON_COLUMN] = pa.repeat(reason, len(columns[PREDICTION]))
    if "forecast_times" in response:
        columns[FORECAST_TIME] = pa.array(response["forecast_times"]).cast(to_arrow("time"))
    if is_library_instance("pandas", frame, "DataFrame"):
        return frame.assign(**{n: c.to_pandas().array for n, c in columns.items()})
    if is_library_instance("polars", frame, "DataFrame"):
        return frame.with_columns(sys.modules["polars"].Series(*each) for each in columns.items())
    return pa.table({each.name: each.values for each in read_frame(frame).columns} | columns)
