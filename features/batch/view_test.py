"""Evaluates a view on in-memory rows with the production code, without a lake or cluster."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import date, datetime, timedelta
from decimal import Decimal
from itertools import islice, product
from typing import TYPE_CHECKING, Any
from uuid import UUID

import numpy as np
import pyarrow as pa

from tondo.features.algebra.collections import format_map_key
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.batch.bad_value_remarks import (
    error_remarks,
    function_failure_cause,
    key_failure_remarks,
    rounding_remarks,
    view_error_causes,
)
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.definitions.facts import ARRIVAL_COLUMN, EARLIEST_VALID_FROM, VALID_FROM_COLUMN
from tondo.features.definitions.mistakes.drafts import local_draft_warnings
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.sources import APPENDED_AT_COLUMN, Source
from tondo.features.durations import SECOND, from_timedelta, to_plain_number
from tondo.features.errors import BadInput, DefinitionError, ValueStateError
from tondo.features.findings import Finding
from tondo.features.findings.reporting import report_findings
from tondo.features.frames.columns import FrameColumn
from tondo.features.frames.frame import Frame, is_table, read_frame, read_row, read_rows
from tondo.features.frames.values import is_nan, python_value
from tondo.features.language.compile_row import compile_row
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Expr
from tondo.features.language.types import NULL, infer_dtype
from tondo.features.language.units.conversion import Units
from tondo.features.language.units.map_keys import guess_keys
from tondo.features.language.units.quantities import (
    PLAUSIBLE_TIME_RANGE,
    Origin,
    Quantity,
    quantity_of_test_value,
)
from tondo.features.language.values import validate_value
from tondo.features.reading.casts import arrow_type_kind, cast_column
from tondo.features.reading.column import BadColumn, ColumnContext
from tondo.features.reading.format import Format
from tondo.features.reading.type_inference import is_naive_time_type, to_logical_type
from tondo.features.system.boundary import boundary
from tondo.features.user_code.failures import FailureExamples, collect_failures
from tondo.features.user_code.sharing import shared_calls
from tondo.features.values.dtypes import DType, as_list, dtype_of, element_dtype, to_arrow
from tondo.features.values.integers import convert_whole_number
from tondo.features.values.naming import did_you_mean

if TYPE_CHECKING:
    from tondo.features.definitions.views import FeatureView, RequestView

_DURATION_HINT = (
    "Columns cannot hold durations. Convert them to seconds, as with .dt.total_seconds(), and "
    "write col('…') * seconds(1) where you need a duration."
)
_MAX_TYPE_GUESSES = 10_000
_LOSSLESS_CASTS = frozenset(
    {("bool", "bool"), ("text", "str"), ("uuid", "str"), ("bytes", "str"), ("int", "str")}
    | {(kind, dtype) for kind in ("int", "float", "decimal") for dtype in ("int", "float", "bool")}
    | {(kind, "time") for kind in ("time", "local time", "day", "text")}
)
"""The (column kind, type) pairs for which a cast gives the same values as ``_coerce_value``."""


def read_test_inputs(
    view: FeatureView, rows: Any, at: Any, key: Any, times: str | None
) -> tuple[FeatureView, pa.Table, dict[str, pa.Array], int]:
    """Returns the view with a schema, its events, the key as columns, and the time in µs.

    Raises BadInput for rows that do not fit the source, or a missing key.
    """
    format = Format(times=times).over(view.source.format)
    if times is not None:
        view = replace(view, source=replace(view.source, times=times))
    if view.source.schema is None:
        rows = read_frame(rows)
        view = _with_inferred_schema(view, rows)
    if isinstance(rows, Frame) or is_table(rows):
        events = _frame_events(view, read_frame(rows))
    else:
        column_types = view.source.view_columns
        events = events_table(view.source, read_rows(rows, column_types), column_types)
    for name in dict.fromkeys((view.source.event_time, view.source.available_at)):
        if null_count := events.column(name).null_count:
            message = f"ignoring {null_count} row(s) where column {name} is null"
            report_findings([Finding("rows-without-key", message, subject=view.name)])
    columns = dict(zip(view.entity.keys, _resolve_key(view, events, key), strict=True))
    types = dict(zip(view.entity.keys, view.entity.types, strict=True))
    keys = {name: pa.array([columns[name]], to_arrow(types[name])) for name in types}
    return view, events, keys, _parse_as_of(at, format)


@boundary
def test_view(
    view: FeatureView, rows: Any, at: Any, key: Any, request: Any, times: str | None
) -> dict[str, Any]:
    """Computes one entity's features at a point in time; see ``FeatureView.test``."""
    view, events, spine, time = read_test_inputs(view, rows, at, key, times)
    report_findings(local_draft_warnings(view))
    spine[AS_OF_COLUMN] = pa.array([time], to_arrow("time"))
    plan = ViewPlan.from_view(view.name, view, view.entity.keys, tuple(view.features))
    with collect_failures() as failures:
        result = features_as_of(plan, events, pa.table(spine | _request_columns(plan, request)))
    coarse_refs = [f"{view.name}:{name}" for name in result.coarse]
    report_findings(rounding_remarks(coarse_refs) + key_failure_remarks([view], failures))
    failed = [n for n in result.columns if n in result.errors and result.errors[n].any()]
    if failed:
        causes = view_error_causes(plan)
        _report_errors(
            view.name, {name: causes[f"{view.name}:{name}"] for name in failed}, failures
        )
    return {name: _first_value(column) for name, column in result.columns.items()}


def _report_errors(
    view: str, causes: Mapping[str, tuple[str, ...]], failures: FailureExamples
) -> None:
    by_ref = {f"{view}:{name}": each for name, each in causes.items()}
    report_findings(error_remarks(by_ref, dict.fromkeys(by_ref, 1), "1 row", failures=failures))


def _request_columns(plan: ViewPlan, request: Any) -> dict[str, pa.Array]:
    """Converts the request of ``FeatureView.test`` to spine columns."""
    types = plan.request_columns | plan.request_ids
    row = {} if request is None else read_row("request", request, {*types})
    if row and not plan.request_aggregations:
        raise BadInput(
            f"no feature of {plan.view.name} reads the request",
            "Remove request=, or add including_request() to an aggregation.",
        )
    for name in row.keys() - plan.view.source.columns.keys():
        raise BadInput(f"unknown request field {name!r}", did_you_mean(name, types, "fields"))
    if missing := [name for name in plan.request_columns if name not in row]:
        fields = ", ".join(f"{name!r}: …" for name in plan.request_columns)
        raise BadInput(
            f"view {plan.view.name} includes the request, which needs {missing[0]!r}",
            f"Pass request={{{fields}}}.",
        )
    return {
        name: pa.array(
            [_coerce_value(name, row.get(name), dtype, plan.view.source.format)], to_arrow(dtype)
        )
        for name, dtype in types.items()
    }


@boundary
@shared_calls()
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
    report_findings(local_draft_warnings(view))
    causes: dict[str, tuple[str, ...]] = {}
    failures: FailureExamples = {}
    units = Units(
        view.request,
        {name: _test_quantity(name, row[name], schema[f"@{name}"]) for name in referenced_features},
    )
    features = units.convert_all(view.name, view.features, view.evaluation_order())
    for name in view.evaluation_order():
        expr, column = features[name], f"@{name}"
        for ref, dtype in _guess_empty_dtypes(expr, schema, row).items():
            schema[ref], values[ref] = dtype, _coerce_value(ref, row[ref[1:]], dtype)
        schema[column], values[column] = infer_dtype(expr, schema), None
        if inherited := [c for ref in feature_references(expr) for c in causes.get(ref, ())]:
            causes[name] = tuple(dict.fromkeys(inherited))
            continue
        try:
            with collect_failures() as new_failures:
                values[column] = compile_row(expr, schema)(values, query_time)
        except ValueStateError as error:
            causes[name] = tuple(map(function_failure_cause, new_failures)) or (error.what,)
            failures |= new_failures
    _report_errors(view.name, causes, failures)
    columns = {n: pa.array([values[f"@{n}"]], to_arrow(schema[f"@{n}"])) for n in view.features}
    return {name: _first_value(column) for name, column in columns.items()}


def _test_quantity(name: str, value: Any, dtype: DType) -> Quantity:
    origin = Origin(dtype, guess_keys(_as_map(value) or ()))
    return replace(quantity_of_test_value(name, value, dtype), origin=origin)


def _guess_empty_dtypes(
    expr: Expr, schema: Mapping[str, DType], row: Mapping[str, Any]
) -> dict[str, DType]:
    """Finds types that fit an expression for referenced values that have none: None, [] and {}."""
    maps = [f"map<str,{dtype}>" for dtype in ("float", "int", "str", "time")]
    lists = [f"list<{element_dtype(dtype)}>" for dtype in maps]  # Arrow gives [] for a map, too
    candidates = {
        f"@{name}": [schema[f"@{name}"], *maps, *([] if row[name] == {} else lists)]
        for name in feature_references(expr)
        if ":" in name and row[name] in (None, [], {})
    }
    for dtypes in islice(product(*candidates.values()), _MAX_TYPE_GUESSES):
        guess = dict(zip(candidates, dtypes, strict=True))
        with suppress(DefinitionError):
            infer_dtype(expr, {**schema, **guess})
            return guess
    return {}


def _check_columns(view: FeatureView, frame: Frame) -> None:
    names = [column.name for column in frame.columns]
    for name in sorted({*view.columns_read()}.difference(names)):
        if not name.startswith("__"):  # Tondo adds these columns
            hint = did_you_mean(name, names, "columns")
            raise BadInput(f"column {name!r} not found in the input rows", hint)


def _with_inferred_schema(view: FeatureView, frame: Frame) -> FeatureView:
    """Returns the view with a source whose column types are those of the frame."""
    _check_columns(view, frame)
    source, entity = view.source, view.entity
    required_columns = {*view.columns_read(), *source.named_columns}
    known_types = {
        **{
            n: dtype
            for n, dtype in zip(entity.keys, entity.types, strict=True)
            if n not in view.key
        },
        **dict.fromkeys((source.event_time, source.available_at), "time"),
    }
    schema = {}
    for column in (each for each in frame.columns if each.name not in source.joined):
        name, arrow_type = column.name, column.stored.type
        dtype, reason = to_logical_type(arrow_type)
        dtype = known_types.get(name, dtype)
        if dtype is None and name in required_columns:
            raise BadInput(
                f"cannot infer the type of column {name!r}: {reason}",
                _DURATION_HINT
                if pa.types.is_duration(arrow_type)
                else f"Declare schema={{…}} in source {source.name!r}.",
            )
        # Other columns only break ties between duplicates, and must not cause an error.
        is_usable = (arrow_type_kind(arrow_type), dtype) in _LOSSLESS_CASTS and not (
            column.problem or is_naive_time_type(arrow_type) or name.startswith("__")
        )
        if dtype is not None and (name in required_columns or is_usable):
            schema[name] = dtype
    return replace(view, source=source.with_schema(schema))


def _frame_events(view: FeatureView, frame: Frame) -> pa.Table:
    """Converts a frame to events, column by column. Columns that the source lacks are dropped."""
    if frame.rows:
        _check_columns(view, frame)
    columns = {column.name: column for column in frame.columns}

    def convert(name: str, dtype: DType) -> pa.Array:
        if name not in columns:
            return pa.nulls(frame.rows, to_arrow(dtype))
        return _convert_column(columns[name], dtype, view.source.format)

    return _build_events(view.source, view.source.view_columns, frame.rows, convert)


def _convert_column(column: FrameColumn, dtype: DType, format: Format) -> pa.Array:
    name, values = column.name, column.stored
    arrow_type = values.type.value_type if pa.types.is_dictionary(values.type) else values.type
    is_castable = (arrow_type_kind(arrow_type), dtype) in _LOSSLESS_CASTS
    if column.problem is None and (is_castable or arrow_type == to_arrow(dtype)):
        # As for a list of rows, the options for reading files apply only to times.
        context = ColumnContext("rows", name, format=format if dtype == "time" else Format())
        with suppress(BadInput):  # converting each value below names the one that is wrong
            return cast_column(context, values, dtype)
    rows = read_rows(Frame([column], len(values)))
    return pa.array(
        [_coerce_value(name, row[name], dtype, format) for row in rows], to_arrow(dtype)
    )


def _parse_as_of(at: Any, format: Format | None = None) -> int:
    timestamp: int | None = _coerce_value("at", python_value(at), "time", format)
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
    if dtype.startswith("map<") and (entries := _as_map(value)) is not None:
        return {
            _map_key(field, key): _coerce_value(field, item, element_dtype(dtype), format)
            for key, item in entries.items()
        }
    if dtype != "float" and is_nan(value):
        return None
    if isinstance(value, timedelta):
        raise BadInput(f"{field}: {value!r} is not of type {dtype}", _DURATION_HINT)
    is_timezone_aware = isinstance(value, datetime) and value.utcoffset() is not None
    if dtype == "time" and isinstance(value, str | date) and not is_timezone_aware:
        return _parse_time(field, value, format)
    if dtype == "str" and isinstance(value, UUID):
        return str(value)
    if dtype == "float" and isinstance(value, Decimal):
        return float(value)
    if dtype == "int" and isinstance(value, Decimal) and value.is_finite() and value == int(value):
        return int(value)
    return validate_value(field, convert_whole_number(value, dtype), dtype)


def _as_map(value: Any) -> Mapping[Any, Any] | None:
    """Returns a dict, or the pairs that Arrow and pandas make of a map, as a mapping."""
    if isinstance(value, list) and all(
        isinstance(item, list | tuple) and len(item) == 2 and isinstance(item[0], str)
        for item in value
    ):
        return dict(value)
    return value if isinstance(value, Mapping) else None


def _map_key(field: str, key: Any) -> str:
    key = python_value(key)
    return format_map_key(_coerce_value(field, key, _infer_dtype(key)))


def _parse_time(field: str, value: str | date, format: Format | None) -> int | None:
    context = ColumnContext("rows", field, format=format or Format())
    try:
        times = cast_column(context, pa.array([value]), "time")
    except BadColumn:
        reason = (
            "is not a valid timestamp, or has no time zone"
            if isinstance(value, str)
            else "is naive (has no time zone)"
        )
        hint = "Use a datetime with a time zone, such as tzinfo=UTC."
        if format is not None and format.zone is None:
            hint += " Or name the zone of naive times and dates: test(…, times='UTC')."
        raise BadInput(f"{field}: {value!r} {reason}", hint) from None
    micros: int | None = times[0].value
    return micros


def _infer_dtype(value: Any) -> DType:
    """Infers the dtype of a referenced feature from the test value supplied for it."""
    if isinstance(value, np.ndarray):
        value = value.tolist()
    if value is None:
        return NULL
    if value != [] and (entries := _as_map(value)) is not None:
        return f"map<str,{_item_dtype(entries.values())}>"
    if isinstance(value, list):
        return f"list<{_item_dtype(value)}>"
    if isinstance(value, datetime | Decimal):  # pandas has a subclass of datetime
        return "time" if isinstance(value, datetime) else "float"
    return dtype_of(type(to_plain_number(value)))


def _item_dtype(items: Iterable[Any]) -> DType:
    dtypes = {_infer_dtype(item) for item in items} - {NULL}
    return dtypes.pop() if len(dtypes) == 1 else "float"


def events_table(
    source: Source, rows: Sequence[Mapping[str, Any]], types: Mapping[str, DType] | None = None
) -> pa.Table:
    """Builds an Arrow table from event rows, filling missing values with null.

    ``types`` defaults to the source's schema. Raises BadInput for unknown columns and type
    mismatches.
    """
    types = types or source.columns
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

    def convert(name: str, dtype: DType) -> pa.Array:
        format = source.format
        values = [_coerce_value(name, row.get(name), dtype, format) for row in rows]
        return pa.array(values, to_arrow(dtype))

    return _build_events(source, types, len(rows), convert)


def _build_events(
    source: Source,
    types: Mapping[str, DType],
    row_count: int,
    convert: Callable[[str, DType], pa.Array],
) -> pa.Table:
    """Builds a table from converted input columns and the time columns that Tondo adds."""
    arrays = {}
    for name, dtype in types.items():
        if name in (VALID_FROM_COLUMN, ARRIVAL_COLUMN):  # each row replaces those before it
            arrays[name] = pa.array(EARLIEST_VALID_FROM + np.arange(row_count), to_arrow(dtype))
        else:
            arrays[name] = convert(source.event_time if name == APPENDED_AT_COLUMN else name, dtype)
    return pa.table(arrays)


def _resolve_key(view: FeatureView, events: pa.Table, key: Any) -> tuple[Any, ...]:
    if isinstance(key, Mapping):
        if {*key} != {*view.entity.keys}:
            fields = ", ".join(f"{name!r}: …" for name in view.entity.keys)
            raise BadInput(
                f"{key!r} is not a valid key for entity {view.entity.name!r}",
                f"Pass key={{{fields}}}.",
            )
        key = [python_value(key[name]) for name in view.entity.keys]
    if key is not None:
        key = python_value(key)
        parts = key if isinstance(key, (tuple, list)) else (key,)
        if len(parts) != len(view.entity.keys):
            raise BadInput(
                f"{key!r} is not a valid key for entity {view.entity.name!r}",
                f"Pass a value for each of {', '.join(view.entity.keys)}.",
            )
        pairs = zip(view.entity.keys, parts, view.entity.types, strict=True)
        return tuple(
            _coerce_value(name, part, dtype, view.source.format) for name, part, dtype in pairs
        )
    if not view.entity.keys:
        return ()
    keys = set(zip(*map(as_list, event_keys(view, events)), strict=True))
    if len(keys) != 1:
        raise BadInput(
            f"expected rows for one entity, got {len(keys)} entities",
            "Select an entity with key='…'.",
        )
    return keys.pop()


def _first_value(column: pa.Array) -> Any:
    return column[0].as_py(maps_as_pydicts="strict")
