"""Converts frames to prediction requests, and responses to frames, without importing pandas."""

from __future__ import annotations

import sys
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, Any, cast

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.client.arguments import to_json_row
from tondo.app.client.python_wording import rewrite_errors_for_python
from tondo.app.errors import BadInput
from tondo.features.algebra.view import to_micros_array
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.durations import HOUR, MINUTE
from tondo.features.findings.reporting import report_findings
from tondo.features.frames.frame import Frame, is_table, read_frame
from tondo.features.frames.inputs import cast_input, without_source_hints
from tondo.features.frames.values import is_library_instance
from tondo.features.reading.column import AmbiguousValue, ColumnContext, ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.reading.names import match_columns
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean
from tondo.serving.inputs.degradation import LEVEL_COLUMN, REASON_COLUMN
from tondo.serving.inputs.fields import compile_field
from tondo.training.package.answer import PREDICTED_CLASS, PREDICTION, Answer

if TYPE_CHECKING:
    from tondo.features.definitions.grid import Grid
    from tondo.serving.inputs.fields import Field
    from tondo.serving.inputs.plan import RequestShape
    from tondo.serving.results import PredictionResponse


_TABLE = "the table"
_SAME_TIME, _MAX_UTC_OFFSET = 5 * MINUTE, 14 * HOUR
"""How far from the present a row's time may be, with and without a time zone."""


def is_frame(rows: Any) -> bool:
    """Whether an argument is a table or a column, as opposed to a row such as ``frame.iloc[0]``."""
    if is_library_instance("pandas", rows, "Series"):
        return read_frame(rows).rows != 1
    return isinstance(rows, Frame) or is_table(rows)


def request_rows(
    plan: RequestShape,
    entities: Any,
    request: Any,
    format: Format,
    grids: Mapping[str, Grid | None] = FrozenMap(),
) -> list[dict[str, Any]]:
    """Returns a request's rows. One argument is a frame; a mapping applies to all of its rows.

    ``grids`` has a forecast's periods for each field with the time that it is for.
    """
    read = partial(_read_fields, format=format, grids=grids)
    if is_frame(request) and not is_frame(entities):
        keys = to_json_row("entities", entities)
        return [{"entities": keys, "request": row} for row in read(request, plan.fields)]
    if is_frame(request):
        key_rows, field_rows = read(entities, plan.keys), read(request, plan.fields)
        if len(key_rows) != len(field_rows) or _indexes_differ(entities, request):
            hint = "Pass one frame with both the keys and the request fields."
            raise BadInput("entities and request differ in their length or index", hint)
        return [{"entities": k, "request": f} for k, f in zip(key_rows, field_rows, strict=True)]
    constants, key_names = to_json_row("request", request), [key.name for key in plan.keys]
    fields = [
        field
        for field in plan.fields
        if field.name not in constants and not (field.is_optional and field.name in key_names)
    ]
    return [
        {
            "entities": {name: row[name] for name in key_names if name in row},
            "request": {f.name: row[f.name] for f in fields if f.name in row} | constants,
        }
        for row in read(entities, [*plan.keys, *fields])
    ]


def forecast_rows(
    plan: RequestShape, entities: Any, request: Any, format: Format, time_column: str
) -> list[dict[str, Any]]:
    """Like ``request_rows``. A row is for its time in ``time_column`` or ``event_time``."""
    inputs = {each.name for each in (*plan.keys, *plan.fields)}
    names = [n for n in dict.fromkeys([time_column, "event_time"]) if n and n not in inputs]
    fields = (*plan.fields, *(compile_field(name, "time", is_optional=True) for name in names))
    grids = dict.fromkeys([FORECAST_TIME, *names], plan.forecast.grid if plan.forecast else None)
    rows = request_rows(replace(plan, fields=fields), entities, request, format, grids)
    for values in (row["request"] for row in rows):
        for name in names:
            if (time := values.pop(name, None)) is not None:
                values.setdefault(FORECAST_TIME, time)
    return rows


def other_times_reason(rows: Any, names: Collection[str], format: Format, now: int) -> str:
    """Says so if a frame's rows have times of their own, for which a file has no features."""
    for column in read_frame(rows).columns if is_frame(rows) else ():
        if column.name in names:
            context = ColumnContext(_TABLE, column.name, format=format)
            with suppress(BadInput):  # the column holds something else
                try:
                    times, tolerance = cast_input(context, column.stored, "time"), _SAME_TIME
                except AmbiguousValue:
                    context = replace(context, format=replace(format, times="UTC"))
                    times, tolerance = cast_input(context, column.stored, "time"), _MAX_UTC_OFFSET
                values = times.drop_null()
                if count := int((abs(to_micros_array(values) - now) > tolerance).sum()):
                    return (
                        f"{count:,} of the rows have another time in {column.name!r}, but all get "
                        "the current features; for past rows, use store.predict_rows"
                    )
    return ""


def _indexes_differ(a: Any, b: Any) -> bool:
    is_pandas = all(is_library_instance("pandas", each, "DataFrame", "Series") for each in (a, b))
    return is_pandas and len(a) > 1 and not a.index.equals(b.index)


def _read_fields(
    rows: Any, fields: Sequence[Field], format: Format, grids: Mapping[str, Grid | None]
) -> list[dict[str, Any]]:
    """Returns the fields of each row as JSON data, ignoring other columns."""
    frame = read_frame(rows)
    columns = {column.name: column for column in frame.columns}
    headers = match_columns(_TABLE, [field.name for field in fields], [*columns])
    for field in fields:
        if field.name not in headers and not field.is_optional:
            hint = did_you_mean(field.name, columns, "columns")
            raise BadInput(f"the table has no column {field.name!r}", hint)
    json_rows: list[dict[str, Any]] = [{} for _ in range(frame.rows)]
    remarks = ConversionWarnings()
    for field in (each for each in fields if each.name in headers):
        column = columns[headers[field.name]]
        if column.problem:
            raise column.problem
        context = ColumnContext(
            _TABLE, field.name, format=format, decimal=format.decimal, remarks=remarks
        )
        with rewrite_errors_for_python(is_in_memory=True), without_source_hints():
            values = cast_input(context, column.stored, field.dtype, grids.get(field.name))
        for row, value in zip(json_rows, _to_json_values(values, field), strict=True):
            row[field.name] = value
    report_findings(remarks.messages())
    return json_rows


def _to_json_values(values: pa.Array, field: Field) -> list[Any]:
    if field.dtype == "time":
        values = pc.strftime(values, "%Y-%m-%dT%H:%M:%SZ")
    items: list[Any] = values.to_pylist(maps_as_pydicts="lossy" if "map<" in field.dtype else None)
    if field.dtype.endswith("time>"):
        return [to_json_row(_TABLE, {field.name: item})[field.name] for item in items]
    return items


def merge_responses(responses: Sequence[Mapping[str, Any]]) -> PredictionResponse:
    """Joins the responses to consecutive parts of a frame, and keeps the worst degradation."""
    merged = dict(responses[0])
    for key in merged.keys() & {"predictions", "predicted_classes", "forecast_times", "provenance"}:
        merged[key] = [value for response in responses for value in response[key]]
    degradations = sorted((r["degradation"] for r in responses), key=lambda each: each["level"])
    features = {name: state for each in degradations for name, state in each["features"].items()}
    merged["degradation"] = {**degradations[-1], "features": features}
    return cast("PredictionResponse", merged)


def collect_frame(rows: Any) -> Any:
    """Returns a pandas or Polars frame, or else a ``Frame``, so that a query runs only once."""
    if is_library_instance("polars", rows, "LazyFrame"):
        return rows.collect()
    if is_library_instance("pandas", rows, "Series") and isinstance(rows.name, str):
        return rows.to_frame()
    if any(is_library_instance(library, rows, "DataFrame") for library in ("pandas", "polars")):
        return rows
    return read_frame(rows)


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
