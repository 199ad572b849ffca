"""Evaluates a view on in-memory rows with the production code, without a lake or cluster."""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import TYPE_CHECKING, Any
from uuid import UUID

import numpy as np
import pyarrow as pa

from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.definitions.facts import ARRIVAL_COLUMN, EARLIEST_VALID_FROM, VALID_FROM_COLUMN
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.durations import SECOND, from_timedelta, to_plain_number
from tondo.features.errors import BadInput, ValueStateError
from tondo.features.frames.frame import is_table, read_row, read_rows
from tondo.features.frames.values import is_nan, python_value
from tondo.features.language.compile_row import compile_row
from tondo.features.language.derivation import feature_references
from tondo.features.language.types import NULL, infer_dtype
from tondo.features.language.units import Units, quantity_of_test_value
from tondo.features.language.units.quantities import PLAUSIBLE_TIME_RANGE
from tondo.features.language.values import validate_value
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import BadColumn, ColumnContext
from tondo.features.reading.format import Format
from tondo.features.system.boundary import boundary
from tondo.features.values.dtypes import DType, dtype_of, element_dtype, to_arrow
from tondo.features.values.naming import did_you_mean

if TYPE_CHECKING:
    from tondo.features.definitions.views import FeatureView, RequestView

_log = logging.getLogger("tondo")


@boundary
def test_view(view: FeatureView, rows: Any, at: Any, key: Any) -> dict[str, Any]:
    """Computes one entity's features at a point in time; see ``FeatureView.test``.

    Raises BadInput for rows that do not fit the source, or a missing key.
    """
    rows = _source_rows(view, rows)
    events = events_table(view.source, rows, view.source.view_columns)
    for name in dict.fromkeys((view.source.event_time, view.source.available_at)):
        if null_count := events.column(name).null_count:
            _log.warning("ignoring %d row(s) where column %s is null", null_count, name)
    columns = dict(zip(view.entity.keys, _resolve_key(view, rows, key), strict=True))
    types = dict(zip(view.entity.keys, view.entity.types, strict=True))
    spine = {name: pa.array([columns[name]], to_arrow(types[name])) for name in types}
    spine[AS_OF_COLUMN] = pa.array([_parse_as_of(at)], to_arrow("time"))
    plan = ViewPlan.from_view(view.name, view, view.entity.keys, tuple(view.features))
    result = features_as_of(plan, events, pa.table(spine))
    return {name: _first_value(column) for name, column in result.columns.items()}


@boundary
def test_request(view: RequestView, row: Any, at: Any) -> dict[str, Any]:
    """Computes a request's features; see ``RequestView.test``. Invalid rows raise BadInput."""
    referenced_features = {
        name for f in view.features.values() for name in feature_references(f) if ":" in name
    }
    row = read_row("row", row, {*view.request, *referenced_features})
    for name in (*view.request, *sorted(referenced_features)):
        if name not in row:
            raise BadInput(
                f"view {view.name} requires {name!r} in the row",
                "Add the field; its value may be None.",
            )
    row |= {
        name: from_timedelta(row[name])
        for name in referenced_features
        if isinstance(row[name], timedelta)
    }
    schema = dict(view.request)
    schema |= {f"@{name}": _infer_dtype(row[name]) for name in referenced_features}
    values = {n: _coerce_value(n, row[n.removeprefix("@")], dtype) for n, dtype in schema.items()}
    query_time = _parse_as_of(at)
    failed_columns: set[str] = set()
    units = Units(
        view.request,
        {
            name: quantity_of_test_value(name, row[name], schema[f"@{name}"])
            for name in referenced_features
        },
    )
    features = units.convert_all(view.name, view.features, view.evaluation_order())
    for name in view.evaluation_order():
        expr, column = features[name], f"@{name}"
        schema[column], values[column] = infer_dtype(expr, schema), None
        try:
            if failed_columns.isdisjoint(expr.names()):
                values[column] = compile_row(expr, schema)(values, query_time)
                continue
        except ValueStateError:
            pass
        failed_columns.add(column)
    columns = {n: pa.array([values[f"@{n}"]], to_arrow(schema[f"@{n}"])) for n in view.features}
    return {name: _first_value(column) for name, column in columns.items()}


def _source_rows(view: FeatureView, rows: Any) -> list[dict[str, Any]]:
    """Converts rows to dictionaries. Tables may have extra columns, which are dropped."""
    types = view.source.view_columns
    records = read_rows(rows, types)
    required_columns = {*view.columns_read(), *view.entity.keys, view.source.event_time}
    required_columns = {
        name for name in required_columns if not name.startswith("__")
    }  # skip internal columns
    if not (is_table(rows) and records):
        return records
    for name in sorted(required_columns - records[0].keys()):
        hint = did_you_mean(name, records[0], "columns")
        raise BadInput(f"column {name!r} not found in the input rows", hint)
    return [{name: value for name, value in row.items() if name in types} for row in records]


def _parse_as_of(at: Any) -> int:
    timestamp: int | None = _coerce_value("at", python_value(at), "time")
    if timestamp is None:
        raise BadInput(f"at: expected a timestamp, got {at!r}", "Use a datetime with a time zone.")
    min_time, max_time = PLAUSIBLE_TIME_RANGE
    if isinstance(at, int) and timestamp % SECOND and min_time < timestamp * SECOND < max_time:
        raise BadInput(
            f"at: {at} looks like seconds, but numeric timestamps must be in epoch microseconds",
            "Use a datetime with a time zone.",
        )
    return timestamp


def _coerce_value(field: str, value: Any, dtype: DType, format: Format | None = None) -> Any:
    """Validates and converts a value, accepting the same forms as ingestion."""
    if dtype.startswith("list<") and isinstance(value, list):
        return [_coerce_value(field, item, element_dtype(dtype), format) for item in value]
    if dtype != "float" and is_nan(value):
        return None
    is_timezone_aware = isinstance(value, datetime) and value.utcoffset() is not None
    if dtype == "time" and isinstance(value, str | date) and not is_timezone_aware:
        return _parse_time(field, value, format or Format())
    if dtype == "str" and isinstance(value, UUID):
        return str(value)
    if dtype == "float" and isinstance(value, Decimal):
        return float(value)
    if dtype == "int" and isinstance(value, float | Decimal) and _is_exact_integer(value):
        return int(value)
    return validate_value(field, value, dtype)


def _is_exact_integer(number: float | Decimal) -> bool:
    limit = 2**53 if isinstance(number, float) else 2**63  # larger floats may have been rounded
    return -limit <= number < limit and number == int(number)


def _parse_time(field: str, value: str | date, format: Format) -> int | None:
    try:
        times = cast_column(ColumnContext("rows", field, format=format), pa.array([value]), "time")
    except BadColumn:
        reason = (
            "is not a valid timestamp, or has no time zone"
            if isinstance(value, str)
            else "is naive (has no time zone)"
        )
        hint = "Use a datetime with a time zone, such as tzinfo=UTC."
        raise BadInput(f"{field}: {value!r} {reason}", hint) from None
    micros: int | None = times[0].value
    return micros


def _infer_dtype(value: Any) -> DType:
    """Infers the dtype of a referenced feature from the test value supplied for it."""
    if isinstance(value, np.ndarray):
        value = value.tolist()
    if value is None:
        return NULL
    if isinstance(value, list):
        item_dtypes = {_infer_dtype(item) for item in value} - {NULL}
        return f"list<{item_dtypes.pop() if len(item_dtypes) == 1 else 'float'}>"
    if isinstance(value, datetime | Decimal):  # pandas has a subclass of datetime
        return "time" if isinstance(value, datetime) else "float"
    return dtype_of(type(to_plain_number(value)))


def events_table(
    source: Source, rows: Sequence[Mapping[str, Any]], types: Mapping[str, DType] | None = None
) -> pa.Table:
    """Builds an Arrow table from event rows, filling missing values with null.

    ``types`` defaults to the source's schema. Raises BadInput for unknown columns and type
    mismatches.
    """
    types, time_column = types or source.columns, source.event_time
    for row in rows:
        if not isinstance(row, Mapping):
            raise BadInput(
                f"invalid row: expected a mapping, got {row!r}",
                "Pass each row as {'column': value}.",
            )
        for name in row:
            if name not in types:
                raise BadInput(
                    f"source {source.name!r} has no column {name!r}",
                    did_you_mean(name, types, "columns"),
                )
    arrays = {}
    for name, dtype in types.items():
        if name in (VALID_FROM_COLUMN, ARRIVAL_COLUMN):  # each row replaces those before it
            arrays[name] = pa.array(
                range(EARLIEST_VALID_FROM, EARLIEST_VALID_FROM + len(rows)), to_arrow(dtype)
            )
            continue
        field = time_column if name == APPENDED_AT_COLUMN else name
        values = [_coerce_value(field, row.get(field), dtype, source.format) for row in rows]
        arrays[name] = pa.array(values, to_arrow(dtype))
    return pa.table(arrays)


def _resolve_key(view: FeatureView, rows: Sequence[Mapping[str, Any]], key: Any) -> tuple[Any, ...]:
    if key is not None:
        key = python_value(key)
        parts = key if isinstance(key, (tuple, list)) else (key,)
        if len(parts) != len(view.entity.keys):
            raise BadInput(
                f"{key!r} is not a valid key for entity {view.entity.name!r}",
                f"Pass a value for each of {', '.join(view.entity.keys)}.",
            )
        pairs = zip(view.entity.keys, parts, view.entity.types, strict=True)
        return tuple(_coerce_value(name, part, dtype) for name, part, dtype in pairs)
    types = dict(zip(view.entity.keys, view.entity.types, strict=True))
    keys = {
        tuple(_coerce_value(n, row.get(n), dtype) for n, dtype in types.items()) for row in rows
    }
    if len(keys) != 1:
        raise BadInput(
            f"expected rows for one entity, got {len(keys)} entities",
            "Select an entity with key='…'.",
        )
    return keys.pop()


def _first_value(column: pa.Array) -> Any:
    return column[0].as_py(maps_as_pydicts="strict")
