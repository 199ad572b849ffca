"""Converts the columns of rows that are joined or scored, by the rules of ingestion."""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.durations import DAY
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import BadColumn, ColumnContext, ConversionWarnings
from tondo.features.reading.times import NAIVE_TIMESTAMP, times_from_local
from tondo.features.values.dtypes import DType, to_arrow

if TYPE_CHECKING:
    from tondo.features.definitions.grid import Grid
    from tondo.features.definitions.periods import Times


@contextmanager
def without_source_hints() -> Iterator[None]:
    """Removes what errors say about a source, since its options do not apply to such rows."""
    try:
        yield
    except BadColumn as error:
        what = error.what.replace("the source declares", "the features need")
        hint = re.sub(
            r", or (with times= in the source|correct the source's schema)", "", error.hint
        )
        raise type(error)(what, hint, error.column, error.index) from None


def cast_input(column: ColumnContext, values: Any, dtype: DType, grid: Grid | None = None) -> Any:
    """Converts a key, a request field or a time. Raises BadColumn for the first invalid value.

    ``grid`` has the model's periods, if the values are the times that forecasts are for.
    """
    if values.null_count == len(values):  # the type of a column without values means nothing
        return pa.nulls(len(values), to_arrow(dtype))
    if pa.types.is_struct(values.type) and dtype.startswith("map<"):
        # Arrow reads dictionaries as structs, which it pads with the keys of other rows.
        values = [
            row and {key: value for key, value in row.items() if value is not None}
            for row in values.to_pylist()
        ]
    if grid is None or column.format.unit:
        return cast_column(column, values, dtype)
    return _cast_forecast_times(column, values, grid)


def _cast_forecast_times(column: ColumnContext, values: Any, grid: Grid) -> pa.Array:
    """As in a request, a date names the period that has its whole day, whatever ``times`` is.

    So does a midnight without a zone, which is how pandas holds a date.
    """

    def in_zone(zone: str | None) -> ColumnContext:
        format = replace(column.format, times=zone or "UTC")
        return replace(column, format=format, remarks=ConversionWarnings())

    # A time with a zone is the same in all three readings.
    calendar, starts = in_zone(grid.zone), cast_column(in_zone(grid.zone), values, "time")
    if starts.null_count == len(starts):
        return starts
    local = _to_micros(cast_column(in_zone("UTC"), values, "time"))
    ends = times_from_local(calendar, pa.array(local + DAY, NAIVE_TIMESTAMP))
    first_period = grid.floor_all(_to_micros(starts))
    is_date = (local % DAY == 0) & (first_period == grid.floor_all(_to_micros(ends) - 1))
    others = values.take(pc.if_else(is_date, None, np.arange(len(values))))
    return pc.if_else(is_date, starts, cast_column(column, others, "time"))


def _to_micros(times: pa.Array) -> Times:
    """Fills nulls with another of the times, since a grid lists all periods in their range."""
    return np.asarray(times.fill_null(pc.min(times)).cast(pa.int64()))
