"""Converts a frame to the rows of online requests, and joins their responses."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any, cast

import orjson
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.client.arguments import to_json_row
from tondo.app.client.python_wording import rewrite_errors_for_python
from tondo.app.errors import BadInput
from tondo.features.definitions.grid import Grid
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.durations import HOUR, MINUTE
from tondo.features.findings.reporting import report_findings
from tondo.features.frames.frame import Frame, is_table, read_frame
from tondo.features.frames.inputs import cast_input, without_source_hints
from tondo.features.frames.values import is_library_instance
from tondo.features.reading.column import AmbiguousValue, ColumnContext, ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.reading.names import match_columns
from tondo.features.values.dtypes import from_arrow
from tondo.features.values.naming import did_you_mean

if TYPE_CHECKING:
    from tondo.serving.results import PredictionDegradation, PredictionResponse, RequestInputs

_TABLE = "the table"
_SAME_TIME, _MAX_UTC_OFFSET = 5 * MINUTE, 14 * HOUR
"""How far from the present a row's time may be, with and without a time zone."""
_BATCH_ROWS, _BATCH_BYTES = 1_000, 2 * 1024 * 1024
"""A frame is sent in parts, since a request is limited in size and time."""
_SAMPLE_ROWS = 100
_ROW_LISTS = {"predictions", "predicted_classes", "forecast_times", "provenance"}

type JsonRow = dict[str, Any]


def is_frame(rows: Any) -> bool:
    """Whether an argument is a table or a column, as opposed to a row such as ``frame.iloc[0]``."""
    if is_library_instance("pandas", rows, "Series"):
        return read_frame(rows).rows != 1
    return isinstance(rows, Frame) or is_table(rows)


def collect_frame(rows: Any) -> Any:
    """Returns a pandas or Polars frame, or else a ``Frame``, so that a query runs only once."""
    if is_library_instance("polars", rows, "LazyFrame"):
        return rows.collect()
    if is_library_instance("pandas", rows, "Series") and isinstance(rows.name, str):
        return rows.to_frame()
    if any(is_library_instance(library, rows, "DataFrame") for library in ("pandas", "polars")):
        return rows
    return read_frame(rows)


def collect_frames(*arguments: Any) -> list[Any]:
    """Applies ``collect_frame`` to the arguments that are frames."""
    return [collect_frame(each) if is_frame(each) else each for each in arguments]


@dataclass(frozen=True, slots=True)
class FrameReader:
    """Reads the inputs of a model or a feature service from frames."""

    inputs: RequestInputs
    format: Format = field(default_factory=Format)

    def rows(self, entities: Any, request: Any) -> list[JsonRow]:
        """Returns a request's rows. One argument is a frame; a mapping applies to all of its rows.

        A forecast's row is for its time in the training rows' time column, or in ``event_time``.
        """
        rows = self._pair(entities, request)
        for name in self._forecast_columns():
            for values in (row["request"] for row in rows):
                if (time := values.pop(name, None)) is not None:
                    values.setdefault(FORECAST_TIME, time)
        return rows

    def other_times_reason(self, entities: Any, request: Any, alternative: str) -> str:
        """Says so if the rows have times of their own, for which no online features exist."""
        if self.inputs["isForecast"] or not self.inputs["storedFeatures"]:
            return ""
        for column in read_frame(entities if is_frame(entities) else request).columns:
            if column.name in self._time_columns():
                with suppress(BadInput):  # the column holds something else
                    if count := self._count_other_times(column.name, column.stored):
                        return (
                            f"{count:,} of the rows have another time in {column.name!r}, but all "
                            f"get the current features; for past rows, use {alternative}"
                        )
        return ""

    def as_stale(self, old: PredictionDegradation | None, reason: str) -> PredictionDegradation:
        """Returns a degradation in which all features that come from a store are at least stale."""
        old = old or {"level": 0, "features": {}}
        features = dict.fromkeys(self.inputs["storedFeatures"], "stale") | old["features"]
        return {**old, "level": max(old["level"], 1), "features": features, "reason": reason}

    def _pair(self, entities: Any, request: Any) -> list[JsonRow]:
        keys, optional = self.inputs["entities"], self.inputs["optional"]
        fields = self.inputs["request"] | dict.fromkeys(self._forecast_columns(), "time")
        if not is_frame(entities):
            row = to_json_row("entities", entities)
            return [{"entities": row, "request": each} for each in self._read(request, fields)]
        if is_frame(request):
            key_rows, field_rows = self._read(entities, keys), self._read(request, fields)
            if len(key_rows) != len(field_rows) or _indexes_differ(entities, request):
                hint = "Pass one frame with both the keys and the request fields."
                raise BadInput("entities and request differ in their length or index", hint)
            pairs = zip(key_rows, field_rows, strict=True)
            return [{"entities": key, "request": values} for key, values in pairs]
        constants = to_json_row("request", request)
        fields = {
            name: dtype
            for name, dtype in fields.items()
            if name not in constants and not (name in optional and name in keys)
        }
        return [
            {
                "entities": {name: row[name] for name in keys if name in row},
                "request": {name: row[name] for name in fields if name in row} | constants,
            }
            for row in self._read(entities, keys | fields)
        ]

    def _read(self, rows: Any, dtypes: Mapping[str, str]) -> list[JsonRow]:
        """Returns the named columns of each row as JSON data."""
        frame, forecast_columns = read_frame(rows), self._forecast_columns()
        columns = {column.name: column for column in frame.columns}
        headers = match_columns(_TABLE, [*dtypes], [*columns])
        for name in dtypes:
            if name not in (*headers, *self.inputs["optional"], *forecast_columns):
                hint = did_you_mean(name, columns, "columns")
                raise BadInput(f"the table has no column {name!r}", hint)
        json_rows: list[JsonRow] = [{} for _ in range(frame.rows)]
        remarks, format, periods = ConversionWarnings(), self.format, self.inputs["forecastGrid"]
        for name in (each for each in dtypes if each in headers):
            column = columns[headers[name]]
            if column.problem:
                raise column.problem
            dtype = dtypes[name] or from_arrow(column.stored.type)
            context = ColumnContext(
                _TABLE, name, format=format, decimal=format.decimal, remarks=remarks
            )
            is_forecast_time = name in (FORECAST_TIME, *forecast_columns)
            grid = Grid(**periods) if periods and is_forecast_time else None
            with rewrite_errors_for_python(is_in_memory=True), without_source_hints():
                values = cast_input(context, column.stored, dtype, grid)
            for row, value in zip(json_rows, _to_json_values(name, values, dtype), strict=True):
                row[name] = value
        report_findings(remarks.messages())
        return json_rows

    def _time_columns(self) -> list[str]:
        return [*filter(None, dict.fromkeys([self.inputs["timeColumn"], "event_time"]))]

    def _forecast_columns(self) -> list[str]:
        own_names = self.inputs["entities"] | self.inputs["request"]
        names = self._time_columns() if self.inputs["isForecast"] else ()
        return [name for name in names if name not in own_names]

    def _count_other_times(self, name: str, values: Any) -> int:
        context = ColumnContext(_TABLE, name, format=self.format)
        try:
            times, tolerance = cast_input(context, values, "time"), _SAME_TIME
        except AmbiguousValue:
            context = replace(context, format=replace(self.format, times="UTC"))
            times, tolerance = cast_input(context, values, "time"), _MAX_UTC_OFFSET
        micros = times.drop_null().cast(pa.int64()).to_numpy()
        return int((abs(micros - self.inputs["now"]) > tolerance).sum())


def allow_omitted_inputs(inputs: RequestInputs, *arguments: Any) -> RequestInputs:
    """Makes all inputs optional, unless a frame has other columns, which may be misspelled ones."""
    names = [*inputs["entities"], *inputs["request"]]
    columns = (
        column for each in arguments if is_frame(each) for column in read_frame(each).columns
    )
    return {**inputs, "optional": names} if all(c.name in names for c in columns) else inputs


def _indexes_differ(a: Any, b: Any) -> bool:
    is_pandas = all(is_library_instance("pandas", each, "DataFrame", "Series") for each in (a, b))
    return is_pandas and len(a) > 1 and not a.index.equals(b.index)


def _to_json_values(name: str, values: pa.Array, dtype: str) -> list[Any]:
    if dtype == "time":
        values = pc.strftime(values, "%Y-%m-%dT%H:%M:%SZ")
    items: list[Any] = values.to_pylist(maps_as_pydicts="lossy" if "map<" in dtype else None)
    if dtype.endswith("time>"):
        return [to_json_row(_TABLE, {name: item})[name] for item in items]
    return items


def split_rows(rows: Sequence[JsonRow]) -> Iterator[Sequence[JsonRow]]:
    """Splits rows into the parts that are sent as one request."""
    if sample := rows[:: len(rows) // _SAMPLE_ROWS + 1]:
        size = min(_BATCH_BYTES * len(sample) // len(orjson.dumps(sample)) + 1, _BATCH_ROWS)
        yield from (rows[start : start + size] for start in range(0, len(rows), size))


def merge_responses(responses: Sequence[Mapping[str, Any]]) -> PredictionResponse:
    """Joins the responses to consecutive parts of a frame, and keeps the worst degradation."""
    merged = dict(responses[0])
    for key in merged.keys() & _ROW_LISTS:
        merged[key] = [
            value
            for response in responses  # a fallback's constant has only predictions
            for value in response.get(key) or [None] * len(response["predictions"])
        ]
    degradations = sorted((r["degradation"] for r in responses), key=lambda each: each["level"])
    features = {name: state for each in degradations for name, state in each["features"].items()}
    merged["degradation"] = {**degradations[-1], "features": features}
    return cast("PredictionResponse", merged)
