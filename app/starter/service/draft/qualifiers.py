"""Warns about columns that affect how other columns are interpreted, such as a currency."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.findings import MIN_PARSED_FRACTION, format_examples
from tondo.app.starter.service.draft.ids import looks_like_id
from tondo.app.starter.service.draft.measures import is_numeric, key_codes, to_floats
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.views import HistoryView

_UNIT_NAME_PATTERN = re.compile(
    r"(^|_)(currency|ccy|curr|waers|währung|moneda|devise)(_?(code|id|iso))?$|uom$|unit_of_meas"
    r"|^((value|result|weight|qty|quantity|dose|size|duration)_)?units?$"
)
_UNIT_VALUE_PATTERN = (
    r"usd|eur|gbp|jpy|chf|cad|aud|cny|inr|brl|sek|nok|dkk|pln|mxn|krw|\p{Sc}"
    r"|kg|mg|lbs?|oz|km|mi|miles|ml|cm|mm|ft|[km]wh|°[cf]|celsius|fahrenheit|cents|dollars"
)
_DIRECTION_PATTERNS = (
    ("debit|dr|dbit", "credit|cr|crdt"),
    ("in|inflow|income|deposit|receipt", "out|outflow|expense|withdrawal|issue"),
    ("buy", "sell"),
    ("sale|purchase|charge|payment|invoice", "refund|return|chargeback|reversal|credit.?note"),
)
_VOID_STATUS_PATTERN = "cancell?ed|void(ed)?|failed|declined|reversed|deleted|draft"
_ZONE_NAME_PATTERN = re.compile(r"(^|_)(time_?zone|tz|tzone|(utc|gmt|tz)_offset)(_|$)")
_ZONE_VALUE_PATTERN = r"(africa|america|asia|australia|europe|pacific|us)/[\w/]+"
_WEIGHT_NAME_PATTERN = re.compile(
    r"freq|n_(rows|cases|obs|records)|(sample|sampling|survey|case|row)_?(weight|wt)s?|fnlwgt"
)
_CENSORED_NAME_PATTERN = re.compile(
    r"(is_)?(cens|censor|censored|event|observed|dead|death|status)"
)
_SURVIVAL_NAME_PATTERN = re.compile(r"f?u?time|.*surviv.*|(time|days|months)_to_.*")
_FUTURE_NAME_PATTERN = re.compile(r"(^|_)(next|future|following|subsequent)(_|$)")
_DATED_NAME_PATTERN = re.compile(r"(?<!\d)((?:19|20)\d\d)(?:\d\d)?(?!\d)")
_MAX_VALUES, _MIN_STEPS = 200, 50


def qualifier_notes(choices: DraftChoices, tables: Sequence[Table]) -> Iterator[str]:
    """Yields warnings about units, time zones, weights and running totals in ``tables``."""
    main, label = choices.main, choices.outcome.column
    for table in tables:
        is_main = table.name == main.name
        amount_columns = [n for n, c in table.columns.items() if _is_quantity(c)]
        for name, column in table.columns.items():
            if 1 < column.distinct_count <= _MAX_VALUES and not (is_main and name == label.name):
                yield from _zone_notes(table, column, tables)
                if amount_columns and name not in amount_columns and column.has_key_type:
                    yield from _amount_notes(table, column, is_main=is_main)
    yield from _weight_and_censoring_notes(main, label)
    yield from _future_name_notes(choices)
    for history in choices.histories:
        if history.table.name != main.name:
            yield from _running_total_notes(history)


def _is_quantity(column: DraftColumn) -> bool:
    return is_numeric(column) and column.distinct_count > 2 and not looks_like_id(column)


def _matching_values(column: DraftColumn, pattern: str) -> list[str]:
    if column.dtype != "str":
        return []
    unique_values = column.values.drop_null().unique()
    return list(
        unique_values.filter(
            pc.match_substring_regex(unique_values, f"(?i)^({pattern})$")
        ).to_pylist()
    )


def _amount_notes(table: Table, column: DraftColumn, *, is_main: bool) -> Iterator[str]:
    prefix = f"Check: numbers in {table.name} are used as is, regardless of column {column.name}"
    has_unit_name = _UNIT_NAME_PATTERN.search(column.name) and (
        column.dtype == "str" or looks_like_id(column)
    )
    if has_unit_name or len(_matching_values(column, _UNIT_VALUE_PATTERN)) >= max(
        2, column.distinct_count / 2
    ):
        values = [str(value) for value in column.values.drop_null().unique().to_pylist()]
        yield (
            f"{prefix} ({format_examples(values)}). If that column specifies a unit, then sums, "
            "means and scores mix units: convert the numbers to one unit, and run init again."
        )
    if is_main:  # the model sees the kind of its own row
        return
    for patterns in _DIRECTION_PATTERNS:
        inflows, outflows = (_matching_values(column, pattern) for pattern in patterns)
        if inflows and outflows:
            yield f"{prefix}. For net sums, negate either {inflows[0]!r} or {outflows[0]!r}."
    if void_values := _matching_values(column, _VOID_STATUS_PATTERN):
        yield f"{prefix}. To exclude the {void_values[0]!r} rows, remove them from the file."


def _zone_notes(table: Table, column: DraftColumn, tables: Sequence[Table]) -> Iterator[str]:
    is_zone = (
        _ZONE_NAME_PATTERN.search(column.name) or _matching_values(column, _ZONE_VALUE_PATTERN)[1:]
    )
    if is_zone and any("time" in other_table.schema().values() for other_table in tables):
        yield (
            f"Check: {table.name}.{column.name} seems to be a time zone, but times and calendar "
            "features use one zone for all rows. Add a UTC offset to any local times."
        )


def _weight_and_censoring_notes(main: Table, label: DraftColumn) -> Iterator[str]:
    """Warns about columns that look like sample weights or censoring indicators."""
    for name, column in main.columns.items():
        if name != label.name and is_numeric(column) and _WEIGHT_NAME_PATTERN.fullmatch(name):
            yield (
                f"Check: {name} may be a sample weight, but all rows are weighted equally "
                "in training and in the score."
            )
        is_indicator = _CENSORED_NAME_PATTERN.fullmatch(name) and 1 < column.distinct_count <= 3
        if is_indicator and _is_quantity(label) and _SURVIVAL_NAME_PATTERN.fullmatch(label.name):
            yield (
                f"Check: if {name} indicates that {label.name} is censored, predictions will be "
                "too low, because training treats every label as final."
            )


def _future_name_notes(choices: DraftChoices) -> Iterator[str]:
    """Warns about feature names that suggest future data, such as next_visit or sales_2026."""
    if not choices.time:
        return
    first_year = choices.main.columns[choices.time].times.min().astype("M8[us]").astype("M8[Y]")
    names = [
        name
        for name in (*choices.inputs, *(n for facts in choices.facts for n in facts.features))
        if _FUTURE_NAME_PATTERN.search(name)
        or max(_DATED_NAME_PATTERN.findall(name), default="") >= str(first_year)
    ]
    if names:
        yield (
            f"Check: judging by name, {format_examples(names)} may not be known until after "
            f"{choices.time}. If so, the score is too high: remove such features from "
            "definitions.py."
        )


def _running_total_notes(history: HistoryView) -> Iterator[str]:
    table = history.table
    codes = key_codes(table, history.keys)
    order = np.lexsort((to_floats(table.columns[history.time]), codes))
    is_same_key = np.diff(codes[order]) == 0
    for name in history.numbers:
        deltas = np.diff(to_floats(table.columns[name])[order])[is_same_key]
        increase_count, decrease_count = (deltas > 0).sum(), (deltas < 0).sum()
        if increase_count >= max(
            _MIN_STEPS, 20 * decrease_count, (1 - MIN_PARSED_FRACTION) * len(deltas)
        ):
            yield (
                f"Check: {table.name}.{name} seems to be a running total, so its sum is not the "
                "amount per period. To aggregate by period, add a column with the increments."
            )
