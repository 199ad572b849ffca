"""Drops the linked rows that are marked as deleted or outdated."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace

from tondo.training.drafting.profile.event_times import linked_event_time
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.running import run_step
from tondo.training.drafting.tables import DraftColumn, Table

_DELETED_PATTERN = re.compile(r"(is_?)?(deleted|removed|voided)(_?(at|on|date|flag|ind|yn))?")
_CURRENT_PATTERN = re.compile(r"is_?(current|latest)(_?(row|record|version))?|current_?(flag|ind)")


_TRUTHS = {
    **dict.fromkeys(("1", "1.0", "t", "true", "y", "yes"), True),
    **dict.fromkeys(("0", "0.0", "f", "false", "n", "no"), False),
}


def is_mark_name(name: str) -> bool:
    """Checks whether a column is named like a mark of deleted or current rows."""
    return bool(_DELETED_PATTERN.fullmatch(name) or _CURRENT_PATTERN.fullmatch(name))


def without_marked_rows(
    table: Table, is_hindsight: Callable[[DraftColumn], bool] = lambda _: False
) -> Table:
    """Drops rows with a mark such as ``is_deleted``, unless that column is kept.

    ``is_hindsight`` tells whether the times in a column such as ``deleted_at`` reveal the label.
    """
    for name, column in table.columns.items():
        if column.is_kept or not (is_mark_name(name) and table.is_complete):
            continue
        is_deleted = bool(_DELETED_PATTERN.fullmatch(name))
        values = (
            column.values.unique().drop_null().to_pylist() if column.distinct_count <= 2 else []
        )
        marks = [{"mark": v} for v in values if _TRUTHS.get(str(v).casefold()) == is_deleted]
        if column.dtype == "time" and is_deleted and not is_hindsight(column):
            marks = [{}]
        # With a time, the older versions are what earlier rows must see.
        if not marks or (not is_deleted and linked_event_time(table)):
            continue
        change = f"omits the rows that {name} marks as {'deleted' if is_deleted else 'outdated'}"
        filtered = run_step(table, functions.drop_marked, change, column=name, **marks[0])
        if 0 < filtered.rows < table.rows:
            hint = f"To count them, add --keep {'.'.join(column.origin)}"
            change += f" ({table.rows - filtered.rows:,} of {table.rows:,}). {hint}"
            table = replace(filtered, changes=(*table.changes, change))
    return table
