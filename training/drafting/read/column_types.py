"""Infers the parsing options that columns need, and the types that those make possible.

Types without options, the parsers and what counts as a code come from ``features.reading``.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.casts import cast_column
from tondo.features.reading.cells import replace_values
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.format import SERIAL_DATES, Format
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.type_inference import (
    infer_logical_type,
    infer_text_type,
    to_logical_type,
)
from tondo.training.drafting.read.inferred_types import (
    NO_VALUES_REASON,
    RARE_FRACTION,
    InferredType,
    ValueCounts,
)
from tondo.training.drafting.read.number_columns import are_integers, infer_numeric_type
from tondo.training.drafting.read.raw_columns import RawColumn
from tondo.training.drafting.read.short_dates import (
    detect_unparsed_time,
    infer_short_date_format,
    short_date_strings,
)
from tondo.training.drafting.read.spellings import normalize_labels
from tondo.training.drafting.read.time_columns import (
    infer_date_order,
    infer_numeric_time_type,
    infer_time_type,
    invalid_time_numbers,
    looks_like_dates,
    placeholder_mask,
)
from tondo.training.drafting.tables import DraftColumn, UnparsedTime

_MIN_EPOCH_SECONDS = 3_000
"""Numbers below this are years, months or days, and not seconds since 1970."""
ColumnPredicate = Callable[[RawColumn], bool]
"""A predicate that checks whether a command-line option refers to a column."""


@dataclass(frozen=True, slots=True)
class TableTypes:
    """A table's inferred column types, and the options that its files need.

    ``unread_times`` lists the columns that look like timestamps but were not parsed.
    """

    types: dict[str, InferredType]
    format: Format
    findings: list[Finding]
    unread_times: list[UnparsedTime]


def infer_table_types(
    columns: Sequence[RawColumn],
    format: Format,
    is_time: ColumnPredicate,
    is_outcome: ColumnPredicate,
) -> TableTypes:
    """Infers column types. Raises BadInput, suggesting an option, for ambiguous values."""
    values = {raw.name: ValueCounts.of(*raw.count_strings()) for raw in columns if raw.parts}
    findings: list[Finding] = []
    if format.dates is None:
        dates = [raw for raw in columns if raw.parts and looks_like_dates(values[raw.name])]
        order, findings = infer_date_order(
            [(raw, _parse_context(raw, format), values[raw.name]) for raw in dates]
        )
        format = replace(format, dates=order)
    short_dates = {
        raw.name: strings
        for raw in columns
        if not is_outcome(raw)
        and (strings := short_date_strings(raw, is_required=is_time(raw))) is not None
    }
    types: dict[str, InferredType] = {}
    for raw in columns:
        # Short dates are tried last, since other columns may decide their order.
        is_required = is_time(raw) and raw.name not in short_dates
        inferred = _infer_type(raw, format, values.get(raw.name), is_required, is_outcome(raw))
        if inferred.dtype in ("int", "float") and not is_outcome(raw):
            inferred = _as_times(raw, format, inferred, is_time(raw), is_required)
        if inferred.is_serial:
            decimal = "," if raw.decimal == "," else format.decimal
            format = replace(format, dates=SERIAL_DATES, decimal=decimal)
        types[raw.name] = inferred
    for raw in (each for each in columns if types[each.name].dtype != "time"):
        if raw.name in short_dates:
            is_fixed = format.dates is not None and any(t.dtype == "time" for t in types.values())
            context, strings = _parse_context(raw, format), short_dates[raw.name]
            result = infer_short_date_format(raw, context, strings, is_fixed=is_fixed)
            if not isinstance(result, UnparsedTime):
                format, types[raw.name] = replace(format, dates=result[0]), result[1]
            elif is_time(raw):
                raise BadInput(result.problem, result.remedy)
            else:
                types[raw.name].unread_time = result
        elif types[raw.name].dtype == "str" and not is_outcome(raw):
            types[raw.name].unread_time = detect_unparsed_time(raw)
    findings += [finding for inferred in types.values() for finding in inferred.findings]
    unread_times = [each.unread_time for each in types.values() if each.unread_time]
    # Those that need a corrected file or --dates are the likeliest to be times.
    return TableTypes(types, format, findings, sorted(unread_times, key=lambda t: not t.remedy))


def _as_times(
    raw: RawColumn, format: Format, numbers: InferredType, is_named: bool, is_required: bool
) -> InferredType:
    """Returns the type of a numeric column that may have timestamps."""
    times = _parse_numeric_times(raw, format, numbers, is_required=is_required)
    if times is None and is_named:
        with suppress(BadInput):
            times = _parse_numeric_times(raw, format, numbers, is_required=True)
    if times is None:
        return numbers
    if times.dtype is None:
        problem = f"{raw.files[0].name}: {times.why}"
        return replace(numbers, unread_time=UnparsedTime(raw.name, problem))
    return replace(
        times, read_as=numbers.read_as | times.read_as, findings=numbers.findings + times.findings
    )


def _parse_context(raw_column: RawColumn, format: Format) -> ColumnContext:
    """Returns the context for test-parsing a column. The time zone is validated later."""
    format = replace(format, times=format.times or "UTC")
    return ColumnContext(
        raw_column.files[0].name, raw_column.name, 1, format, format.decimal or raw_column.decimal
    )


def _infer_type(
    raw_column: RawColumn,
    format: Format,
    values: ValueCounts | None,
    is_time: bool,
    is_outcome: bool,
) -> InferredType:
    """Infers one type for a column that may be text in one file and typed in another."""
    if raw_column.problem:
        return InferredType(None, raw_column.problem)
    candidates = [_infer_from_typed(raw_column, part) for part in raw_column.typed]
    if values is not None:
        candidates.insert(
            0,
            _infer_from_text(
                raw_column, _parse_context(raw_column, format), values, is_time, is_outcome
            ),
        )
    if not candidates:
        return InferredType(None, NO_VALUES_REASON)
    types = {inferred.dtype for inferred in candidates}
    if types == {"int", "float"}:
        return replace(candidates[0], dtype="float")
    if len(types) > 1 or (raw_column.has_numbers and types == {"str"}):
        return InferredType(None, "it mixes types. Use one type in all rows and files.")
    return candidates[0]


def _infer_from_typed(raw_column: RawColumn, values: pa.Array) -> InferredType:
    dtype, reason = infer_logical_type(values)
    if dtype and dtype.startswith("map"):
        return InferredType(None, "init does not support maps. Give each key its own column.")
    if pa.types.is_list(values.type) and pa.types.is_struct(values.type.value_type):
        return InferredType(
            None, "it contains lists of objects. Store the objects as rows in a separate file."
        )
    if pa.types.is_duration(values.type):
        return InferredType(None, "it contains durations. Store them as numbers, such as seconds.")
    if pa.types.is_float64(values.type) and are_integers(values):
        # pandas stores whole numbers as floats as soon as one is missing.
        has_missing = values.null_count or values.is_nan().true_count
        dtype = "int" if has_missing or is_named_like_an_id(raw_column.name) else dtype
    return InferredType(dtype, "" if dtype else reason)


def _infer_from_text(
    raw_column: RawColumn,
    column: ColumnContext,
    values: ValueCounts,
    is_time: bool,
    is_outcome: bool,
) -> InferredType:
    if not len(values.texts):
        return InferredType(None, NO_VALUES_REASON)
    inferred = None
    if looks_like_dates(values):
        inferred = infer_time_type(raw_column, column, values, is_required=is_time)
    elif not raw_column.is_text:
        inferred = infer_numeric_type(raw_column, column, values)
    if inferred is not None and inferred.dtype != "str":
        return inferred
    if is_time:
        return infer_time_type(raw_column, column, values, is_required=True)
    strings, _ = raw_column.count_strings()
    if not raw_column.is_text and _infer_basic_type(column, strings) == "bool":
        return InferredType("bool")
    labels = normalize_labels(raw_column, is_outcome=is_outcome)
    if labels.read_as and not raw_column.is_text:
        dtype = _infer_basic_type(column, replace_values(strings, labels.read_as))
        labels.dtype = dtype if dtype in ("bool", "int") else "str"
    labels.findings += inferred.findings if inferred and labels.dtype == "str" else []
    return labels


def _infer_basic_type(column: ColumnContext, strings: pa.Array) -> str | None:
    return to_logical_type(infer_text_type(column, strings))[0]


def _parse_numeric_times(
    raw_column: RawColumn, format: Format, inferred: InferredType, *, is_required: bool
) -> InferredType | None:
    """Parses a numeric column as timestamps. If ``is_required``, failure raises BadInput."""
    if inferred.unit or inferred.dtype is None:
        return None
    column = _parse_context(raw_column, format)
    parts = (
        [replace_values(raw_column.concat_strings(), inferred.read_as)] if raw_column.parts else []
    )
    numbers = pa.concat_arrays(
        [cast_column(column, part, inferred.dtype) for part in (*parts, *raw_column.typed)]
    )
    if DraftColumn(
        "", inferred.dtype, numbers
    ).has_years:  # they stay numbers, and a time is added beside them
        return None
    times = infer_numeric_time_type(raw_column.name, column, numbers, is_required=is_required)
    if times is None:
        times = _parse_times_leniently(raw_column, column, numbers, is_required=is_required)
    if is_required and (times is None or times.dtype is None):
        hint = "If they are Unix timestamps, specify the unit with --times s, ms, us or ns."
        if pc.max(numbers).as_py() < _MIN_EPOCH_SECONDS:
            hint = (
                "Pass a date column, or date part columns starting with a four-digit year, as in "
                "--time year,month. To continue without an event time, use --time none."
            )
        raise BadInput(
            f"{raw_column.files[0].name}: cannot parse numbers such as {numbers.drop_null()[0]} in "
            f"column {raw_column.name} as timestamps",
            hint,
        )
    return times


def _parse_times_leniently(
    raw_column: RawColumn, column: ColumnContext, numbers: pa.Array, *, is_required: bool
) -> InferredType | None:
    """Parses numbers as timestamps, tolerating placeholders and a few invalid values."""
    is_placeholder = placeholder_mask(numbers)
    if not len(real_values := numbers.filter(pc.invert(is_placeholder)).drop_null()):
        return None
    is_invalid = pc.is_in(numbers, invalid_time_numbers(real_values))
    is_unusable = pc.or_(is_placeholder, is_invalid)
    if not is_unusable.true_count or is_invalid.true_count > RARE_FRACTION * len(numbers):
        return None
    valid_numbers = numbers.filter(pc.invert(is_unusable))
    times = infer_numeric_time_type(raw_column.name, column, valid_numbers, is_required=is_required)
    if times is None or times.dtype is None:
        # Amounts are often 0, so a mere resemblance to times only counts if gaps are rare.
        return times if is_unusable.true_count <= RARE_FRACTION * len(numbers) else None
    if raw_column.typed:  # a source's read_as= only applies to text
        raise BadInput(
            f"{raw_column.files[0].name}: column {raw_column.name} mixes timestamps such as "
            f"{valid_numbers.drop_null()[0]} with invalid values such as "
            f"{numbers.filter(is_unusable)[0]}",
            "Use null for missing timestamps.",
        )
    times.treat_as_null(
        raw_column,
        raw_column.concat_strings().filter(is_unusable).unique().to_pylist(),
        "not a time",
    )
    return times
