"""Recognizes key/value tables, whose values must not be aggregated across attributes."""

from __future__ import annotations

import re
from collections.abc import Collection

import numpy as np

from tondo.app.starter.service.draft.measures import (
    group_agreement,
    is_numeric,
    key_codes,
    to_floats,
)
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import DraftColumn, Table

_VALUE_NAME_PATTERN = re.compile(
    r"(?:(.*)_)?(?:value|val|result|reading|answer)(?:_?(?:num\w*|int|float))?"
)
_ATTRIBUTE_NAME_PATTERN = re.compile(
    r"(meta|meta_key|key|attr|attribute|variable|metric|measure|measurement|property|field"
    r"|param|parameter|setting|indicator|feature)(_?(name|key|id|code|type))?"
)
_RANGE_DIFFERENCE_THRESHOLD, _MIN_ROWS = 0.6, 10


def screen_key_values(table: Table, keys: Collection[str], screening: Screening) -> None:
    """Omits a key/value table's value columns, or warns if the layout is uncertain."""
    attributes = [
        name
        for name, column in table.columns.items()
        if column.has_key_type
        and name not in keys
        and 1 < column.distinct_count <= column.non_null_count / _MIN_ROWS
        if not _VALUE_NAME_PATTERN.fullmatch(name)
    ]
    for name, column in table.columns.items():
        if not (match := _VALUE_NAME_PATTERN.fullmatch(name)) or screening.is_kept(
            table.name, name
        ):
            continue
        label, prefix = screening.label(table.name, name), match[1] or ""
        # An order_value is one quantity, whatever else its table has.
        if prefix not in (
            "",
            "num",
            "numeric",
            "int",
            "float",
        ) and not _ATTRIBUTE_NAME_PATTERN.fullmatch(prefix):
            continue
        if attribute := next(filter(_ATTRIBUTE_NAME_PATTERN.fullmatch, attributes), ""):
            reason = (
                f"its meaning seems to differ for each {attribute}. Give each {attribute} its "
                f"own column, or add --keep {label} to aggregate them together"
            )
            screening.exclude(table.name, name, reason)
            screening.suspects.append(label)
        elif attribute := next(
            (n for n in attributes if _range_varies_by_attribute(table, n, column)), ""
        ):
            note = (
                f"Check: {label} has a different range for each {attribute}, but all are "
                f"aggregated together. If they are different quantities, give each {attribute} "
                "its own column."
            )
            screening.warn(table.name, name, note)


def _range_varies_by_attribute(table: Table, attribute: str, column: DraftColumn) -> bool:
    magnitudes, codes = np.arcsinh(to_floats(column)), key_codes(table, [attribute])
    return is_numeric(column) and group_agreement(codes, magnitudes) > _RANGE_DIFFERENCE_THRESHOLD
