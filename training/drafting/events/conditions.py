"""Selects the events that count for a label: those that match --where, without refunds."""

from __future__ import annotations

import math
import re
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from operator import ge, gt, le, lt

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

import tondo.features as f
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.language.expressions import Expr
from tondo.features.values.naming import did_you_mean
from tondo.training.drafting.options.column_names import find_column
from tondo.training.drafting.profile.measures import category_values, is_numeric
from tondo.training.drafting.tables import DraftColumn, Mask, Table

_CONDITION_PATTERN = re.compile(r"\s*(.+?)\s*(!=|>=|<=|==|=|>|<)\s*(\S.*?)\s*")
_COMPARISONS = {
    ">": (pc.greater, gt),
    ">=": (pc.greater_equal, ge),
    "<": (pc.less, lt),
    "<=": (pc.less_equal, le),
}
_BOOLEANS = {"true": True, "yes": True, "1": True, "false": False, "no": False, "0": False}
_PURCHASE_PATTERN = re.compile(r"(?i)purchased?|buy|order|sale|transaction")
_VOID_PATTERN = re.compile(r"(?i)refund(ed)?|return(ed)?|cancell?ed|failed|void(ed)?|declined")
_MAX_REFUND_FRACTION = 0.25
"""With more negative amounts than this, the sign is probably a direction, as in a ledger."""


@dataclass(frozen=True, slots=True)
class Condition:
    """A condition on one column: in words, as an expression, and evaluated for each row."""

    column: str
    text: str
    expression: Expr
    matches: Mask


def parse_condition(table: Table, text: str) -> Condition:
    """Parses a --where option such as ``type=purchase,renewal`` or ``amount>0``."""
    if not (match := _CONDITION_PATTERN.fullmatch(text)):
        raise BadInput(
            f"--where {shlex.quote(text)} is not a condition",
            "Use --where COLUMN=VALUE. Quote other comparisons, as in --where 'COLUMN>0'.",
        )
    column, operator = find_column([table], match[1], "--where")[1], match[2]
    value = f.col(column.name)
    if operator in _COMPARISONS:
        if not is_numeric(column):
            raise BadInput(
                f"--where cannot compare {column.name} with {operator}, because it is not numeric",
                "Use a numeric column, or test a category with = or !=.",
            )
        number = _parse_number(column, match[3])
        compare_rows, compare = _COMPARISONS[operator]
        matches = np.asarray(compare_rows(column.values, number).fill_null(False))
        words = f"{column.name} {operator} {number}"
        return Condition(column.name, words, compare(value, number), matches)
    values = _parse_values(column, match[3])
    matches = np.asarray(pc.is_in(column.values, pa.array(values, column.values.type)))
    words = " or ".join(map(repr, values))
    if operator == "!=":  # an event without a status has not been cancelled
        expression = ~value.is_in(values).fill_null(False)
        return Condition(column.name, f"{column.name} is not {words}", expression, ~matches)
    expression = value.is_in(values) if values[1:] else value == values[0]
    return Condition(column.name, f"{column.name} is {words}", expression, matches)


def _parse_number(column: DraftColumn, text: str) -> float:
    try:
        number = int(text) if re.fullmatch(r"-?\d{1,18}", text) else float(text)
    except ValueError:
        number = math.nan
    if not math.isfinite(number):
        raise BadInput(
            f"--where compares the numeric column {column.name} with {text!r}",
            f"Use a number, as in --where '{column.name}>0'.",
        )
    return number


def _parse_values(column: DraftColumn, text: str) -> list[object]:
    """Parses comma-separated values. Raises BadInput if the column lacks one of them."""
    if not (is_numeric(column) or column.dtype in ("str", "bool")):
        raise BadInput(
            f"--where cannot test {column.name}, because its type is {column.dtype}",
            "Use a string, numeric or boolean column.",
        )
    column_values = column.values.drop_null().unique().to_pylist()
    values = []
    for part in [text] if text in column_values else [p.strip(" '\"") for p in text.split(",")]:
        value = _parse_number(column, part) if is_numeric(column) else part
        if column.dtype == "bool":
            value = _BOOLEANS.get(part.casefold(), part)
        if value not in column_values:
            raise BadInput(
                f"column {column.name} is never {part!r}",
                did_you_mean(part, [*map(str, column_values[:1_000])], "values"),
            )
        values.append(column_values[column_values.index(value)])
    return values


def refund_condition(table: Table, amount_factors: Sequence[str], rows: Mask) -> Condition | None:
    """Returns a condition that excludes refunds, if a few of ``rows`` have a negative amount."""
    for name in amount_factors:
        is_negative = table.columns[name].floats < 0
        if 0 < is_negative[rows].sum() <= _MAX_REFUND_FRACTION * rows.sum():
            expression = f.col(name).fill_null(0) >= 0
            return Condition(name, f"{name} is not negative", expression, ~is_negative)
    return None


def event_kind_findings(table: Table, rows: Mask) -> Iterator[Finding]:
    """Suggests --where if ``rows`` mix purchases with other events, such as cancellations."""
    for name, column in table.columns.items():
        if not category_values(column):
            continue
        values = sorted(column.values.filter(rows).drop_null().unique().to_pylist())
        for operator, pattern in (("=", _PURCHASE_PATTERN), ("!=", _VOID_PATTERN)):
            if 0 < len(matches := [*filter(pattern.fullmatch, values)]) < len(values):
                option = shlex.quote(f"{name}{operator}{','.join(matches)}")
                message = f"Events count for the label whatever their {name} ({', '.join(values)})"
                yield Finding(
                    "uncertain-label", message, f"To narrow that, add --where {option}.", name
                )
                break
