"""Infers column types and parsing options from the rows that were read."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.file_dates import date_order_notes
from tondo.app.starter.service.draft.findings import (
    NO_VALUES_REASON,
    RARE_FRACTION,
    InferredType,
    ValueCounts,
)
from tondo.app.starter.service.draft.label_columns import normalize_labels
from tondo.app.starter.service.draft.number_columns import (
    are_integers,
    infer_numeric_type,
    unparsed_number_note,
)
from tondo.app.starter.service.draft.raw_columns import RawColumn
from tondo.app.starter.service.draft.time_columns import (
    are_years,
    infer_date_order,
    infer_numeric_time_type,
    infer_time_type,
    invalid_time_numbers,
    looks_like_dates,
    placeholder_mask,
)
from tondo.app.starter.service.draft.unread_times import (
    UnparsedTime,
    detect_unparsed_time,
    infer_short_date_format,
    short_date_strings,
)
from tondo.features.reading.casts import cast_column
from tondo.features.reading.cells import replace_values
from tondo.features.reading.column import ColumnContext
from tondo.features.reading.format import DATE_ORDERS, SERIAL_DATES, Format
from tondo.features.reading.names import is_named_like_an_id
from tondo.features.reading.type_inference import TypeInference, to_logical_type

_MIN_EPOCH_SECONDS = 3_000
"""Numbers below this are years, months or days, and not seconds since 1970."""
ColumnPredicate = Callable[[RawColumn], bool]
"""A predicate that checks whether a command-line option refers to a column."""


@dataclass(frozen=True, slots=True)
class TableTypes:
    """A table's inferred column types, required format options and notes for the user.

    ``unread_times`` lists the columns that look like timestamps but were not parsed.
    """

    findings: dict[str, InferredType]
    format: Format
    notes: list[str]
    unread_times: list[UnparsedTime]


def infer_table_types(
    columns: Sequence[RawColumn],
    format: Format,
    is_time: ColumnPredicate,
    is_outcome: ColumnPredicate,
) -> TableTypes:
    """Infers column types. Raises BadInput, suggesting an option, for ambiguous values."""
    values = {
        raw_column.name: ValueCounts.from_strings(raw_column.concat_strings())
        for raw_column in columns
        if raw_column.parts
    }
    date_columns = [
        raw_column
        for raw_column in columns
        if raw_column.parts and looks_like_dates(values[raw_column.name])
    ]
    notes = []
    has_explicit_order = format.dates is not None
    if format.dates is None:
        order, note = infer_date_order(
            [
                (raw_column, _parse_context(raw_column, format), values[raw_column.name])
                for raw_column in date_columns
            ]
        )
        format = replace(format, dates=order)
        notes += [note] if note else []
    if format.dates in DATE_ORDERS:
        contexts = [(raw_column, _parse_context(raw_column, format)) for raw_column in date_columns]
        notes += date_order_notes(contexts, format.dates, is_named=has_explicit_order)
    findings: dict[str, InferredType] = {}
    unparsed_columns, ambiguities = [], []
    short_times = {
        raw_column.name: strings
        for raw_column in columns
        if not is_outcome(raw_column)
        and (strings := short_date_strings(raw_column, is_required=is_time(raw_column))) is not None
    }
    for raw_column in columns:
        # For short times, the other readings are tried below.
        is_required = is_time(raw_column) and raw_column.name not in short_times
        finding = _infer_type(
            raw_column, format, values.get(raw_column.name), is_required, is_outcome(raw_column)
        )
        if finding.dtype in ("int", "float") and not is_outcome(raw_column):
            times = _parse_numeric_times(raw_column, format, finding, is_required=is_required)
            if times is None and is_time(raw_column):
                with suppress(BadInput):
                    times = _parse_numeric_times(raw_column, format, finding, is_required=True)
            if times is not None and times.dtype is None:
                ambiguities += times.notes
                unparsed_columns.append(
                    UnparsedTime(raw_column.name, f"{raw_column.files[0].name}: {times.why}")
                )
            elif times is not None:
                finding = replace(
                    times,
                    read_as=finding.read_as | times.read_as,
                    notes=finding.notes + times.notes,
                )
        if finding.is_serial:
            decimal = "," if raw_column.decimal == "," else format.decimal
            format = replace(format, dates=SERIAL_DATES, decimal=decimal)
        findings[raw_column.name] = finding
    for raw_column in columns:
        if raw_column.name in short_times and findings[raw_column.name].dtype != "time":
            has_times = any(inferred_type.dtype == "time" for inferred_type in findings.values())
            has_fixed_order = has_times and format.dates is not None
            parsed_times = infer_short_date_format(
                raw_column,
                _parse_context(raw_column, format),
                short_times[raw_column.name],
                is_fixed=has_fixed_order,
            )
            if not isinstance(parsed_times, UnparsedTime):
                format, findings[raw_column.name] = (
                    replace(format, dates=parsed_times[0]),
                    parsed_times[1],
                )
            elif is_time(raw_column):
                raise BadInput(parsed_times.problem, parsed_times.remedy)
            else:
                unparsed_columns.insert(0, parsed_times)
                notes.append(f"Check: {parsed_times.problem}. {parsed_times.remedy}")
        elif (error := findings[raw_column.name].error) is not None:
            unparsed_columns.insert(0, UnparsedTime(raw_column.name, error.what, error.hint))
        elif all(
            raw_column.name != inferred_type.column for inferred_type in unparsed_columns
        ) and not is_outcome(raw_column):
            dtype = findings[raw_column.name].dtype
            if dtype in ("str", "int", "float") and (time := detect_unparsed_time(raw_column)):
                notes.append(f"Check: {time.problem}. {time.remedy}")
                unparsed_columns += (
                    [time] if dtype == "str" else []
                )  # numbers are usable as they are
        notes += findings[raw_column.name].notes
        if raw_column.parts and all(raw_column.name != time.column for time in unparsed_columns):
            notes += filter(
                None,
                [
                    unparsed_number_note(
                        raw_column, values[raw_column.name], findings[raw_column.name]
                    )
                ],
            )
    if not any(finding.dtype == "time" for finding in findings.values()):
        notes += ambiguities
    return TableTypes(findings, format, notes, unparsed_columns)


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
    typed_findings = [_infer_from_typed(raw_column, part) for part in raw_column.typed]
    if values is not None:
        typed_findings.insert(
            0,
            _infer_from_text(
                raw_column, _parse_context(raw_column, format), values, is_time, is_outcome
            ),
        )
    if not typed_findings:
        return InferredType(None, NO_VALUES_REASON)
    types = {finding.dtype for finding in typed_findings}
    if types == {"int", "float"}:
        return replace(typed_findings[0], dtype="float")
    if len(types) > 1 or (raw_column.has_numbers and types == {"str"}):
        return InferredType(None, "it mixes types. Use one type in all rows and files.")
    return typed_findings[0]


def _infer_from_typed(raw_column: RawColumn, values: pa.Array) -> InferredType:
    dtype, reason = to_logical_type(values.type)
    if dtype and dtype.startswith("map"):
        return InferredType(None, "init does not support maps. Give each key its own column.")
    if pa.types.is_list(values.type) and pa.types.is_struct(values.type.value_type):
        return InferredType(
            None, "it contains lists of objects. Store the objects as rows in a separate file."
        )
    if pa.types.is_duration(values.type):
        return InferredType(None, "it contains durations. Store them as numbers, such as seconds.")
    if pa.types.is_uint64(values.type) and pc.max(values).as_py() >= 2**63:
        return InferredType(
            None, "it contains integers of 2^63 or more. Store them as text or floats."
        )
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
    finding = None
    if looks_like_dates(values):
        finding = infer_time_type(raw_column, column, values, is_required=is_time)
    elif not raw_column.is_text:
        finding = infer_numeric_type(raw_column, column, values)
    if finding is not None and finding.dtype != "str":
        if is_outcome and pc.equal(raw_column.concat_strings(), "None").true_count:
            finding.notes.append(
                f"Check: {raw_column.name} contains 'None' ({raw_column.location_of('None')}), "
                "which is read as null. If it means zero, replace it with 0."
            )
        return finding
    if is_time:
        return infer_time_type(raw_column, column, values, is_required=True)
    if not raw_column.is_text and _infer_basic_type(column, raw_column.concat_strings()) == "bool":
        return InferredType("bool")
    labels = normalize_labels(raw_column, is_outcome=is_outcome)
    if labels.read_as and not raw_column.is_text:
        dtype = _infer_basic_type(
            column, replace_values(raw_column.concat_strings(), labels.read_as)
        )
        labels.dtype = dtype if dtype in ("bool", "int") else "str"
    labels.notes += finding.notes if finding and labels.dtype == "str" else []
    return labels


def _infer_basic_type(column: ColumnContext, strings: pa.Array) -> str | None:
    inference = TypeInference()
    inference.update(column, strings.unique())
    return to_logical_type(inference.type)[0]


def _parse_numeric_times(
    raw_column: RawColumn, format: Format, finding: InferredType, *, is_required: bool
) -> InferredType | None:
    """Parses a numeric column as timestamps. If ``is_required``, failure raises BadInput."""
    if finding.unit or finding.dtype is None:
        return None
    column = _parse_context(raw_column, format)
    parts = (
        [replace_values(raw_column.concat_strings(), finding.read_as)] if raw_column.parts else []
    )
    numbers = pa.concat_arrays(
        [cast_column(column, part, finding.dtype) for part in (*parts, *raw_column.typed)]
    )
    if are_years(numbers):  # they stay numbers, and a time is added beside them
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
