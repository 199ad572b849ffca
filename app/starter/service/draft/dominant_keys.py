"""Warns about key values, such as -1 or guest, that are probably placeholders."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.choices import DraftChoices
from tondo.app.starter.service.draft.tables import DraftColumn

_PLACEHOLDER_PATTERN = (
    r"(?i)^\s*(?:-1|-9+|null|none|nan|#?n/a|\\N|unknown|undefined|guest|anonymous|[-?])\s*$"
)
_MIN_VALUES, _MIN_ROWS, _MAX_PLACEHOLDERS = 5, 20, 3
_DOMINANCE_RATIO, _DOMINANT_FRACTION = 5, 0.25


def dominant_key_notes(choices: DraftChoices) -> Iterator[str]:
    """Warns about each view or split key that seems to contain placeholders."""
    keys = [(choices.main, choices.by)] if len(choices.by) == 1 else []
    for view in choices.views:
        keys += [(choices.main, view.columns), (view.table, view.keys)]
    columns = {(table.name, name): table.columns[name] for table, key in keys for name in key}
    for (table, name), column in columns.items():
        if counts := _suspicious_values(column):
            yield (
                f"Check: column {name} in {table} is {' or '.join(map(repr, counts))} in "
                f"{sum(counts.values()):,} of {len(column.values):,} rows, and is used like any "
                f"other {name}. If that is a placeholder, unrelated rows are grouped. Clear those "
                "cells and run init again."
            )


def _suspicious_values(column: DraftColumn) -> dict[object, int]:
    """Returns row counts for values that dominate or look like placeholders."""
    if not column.has_key_type or column.distinct_count < _MIN_VALUES:
        return {}
    values, rows = column.values.drop_null().value_counts().flatten()
    order = np.argsort(-np.asarray(rows), kind="stable")
    values, counts = values.take(order), np.asarray(rows)[order]
    is_placeholder = np.asarray(
        pc.match_substring_regex(values.cast(pa.string()), _PLACEHOLDER_PATTERN)
    )
    is_dominant = counts >= max(
        _DOMINANT_FRACTION * column.non_null_count, _DOMINANCE_RATIO * float(np.median(counts))
    )
    # Popularity falls off gradually, whereas a placeholder is far more common than the next value.
    for rank in range(1, min(_MAX_PLACEHOLDERS, len(counts) // _MIN_VALUES) + 1):
        is_dominant[:rank] |= counts[rank - 1] >= _DOMINANCE_RATIO * counts[rank]
    is_suspicious = (is_dominant & (counts >= _MIN_ROWS)) | (is_placeholder & (counts > 1))
    return {values[int(n)].as_py(): int(counts[n]) for n in np.flatnonzero(is_suspicious)}
