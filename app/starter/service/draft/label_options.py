"""Implements --blank-is-no, which treats blank labels as the negative class."""

from __future__ import annotations

from dataclasses import replace

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.guidance import InitOptions
from tondo.app.starter.service.draft.steps import ConvertToFlag
from tondo.app.starter.service.draft.tables import DraftColumn, Table

_NEGATIVE_LABELS = frozenset({"no", "n", "false", "f", "0", "0.0"})


def with_blanks_as_no(
    table: Table, label: str, guidance: InitOptions, *, is_requested: bool
) -> Table:
    """Converts a label with one value and blanks to a boolean, if the user agrees.

    Raises BadInput if the user declines, or if ``is_requested`` is set for any other kind of label.
    """
    column = table.columns[label]
    blanks = table.rows - column.non_null_count
    if column.distinct_count != 1 or not blanks:
        if is_requested:
            raise BadInput(
                "--blank-is-no requires a label with one distinct value and some blanks, but "
                f"{label} has {column.distinct_count:,} distinct values and {blanks:,} blanks",
                "Remove --blank-is-no. Rows with a blank label are then excluded from training.",
            )
        return table
    value = column.values.drop_null()[0].as_py()
    problem = (
        f"{label} is {value!r} in {column.non_null_count:,} rows and blank in the other {blanks:,}"
    )
    if str(value).strip().casefold() in _NEGATIVE_LABELS:
        raise BadInput(problem, "Fill in the positive label in the rows where it applies.")
    if not (is_requested or guidance.confirm(f"{problem}. Does blank mean no?")):
        raise BadInput(problem, "If blank means no, add --blank-is-no.")
    return replace(
        table,
        columns={**table.columns, label: DraftColumn(label, "bool", column.values.is_valid())},
        steps=(*table.steps, ConvertToFlag(label, str(value))),
        changes=(*table.changes, f"converts {label} to true for {value!r} and false for blanks"),
    )
