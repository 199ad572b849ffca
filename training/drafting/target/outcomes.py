"""Infers the task from the label column: binary, multiclass or regression."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import BadInput
from tondo.training.drafting.profile.ids import RECOMMENDER_HINT, is_category, is_id_label
from tondo.training.drafting.tables import DraftColumn, Floats

_MAX_CLASSES, _MAX_GRADES = 100, 10
_POSITIVE_LABELS = frozenset(
    {"yes", "y", "true", "t", "positive", "success", "won", "spam", "fraud"}
)
"""Strings that denote the positive class."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The label column and the model's output type (``answer``).

    ``happened`` is the positive class of a binary label, or None if the column is a bool.
    """

    column: DraftColumn
    answer: str
    happened: str | float | None = None

    def numbers(self) -> Floats:
        """Returns the labels as a float matrix, one-hot if multiclass. Missing labels are NaN."""
        column = self.column
        if self.answer == "classes":
            classes = column.codes[:, None] == np.arange(column.distinct_count)
        elif self.happened is not None:
            is_positive = pc.equal(column.values, pa.scalar(self.happened, column.values.type))
            classes = np.asarray(is_positive.fill_null(False))[:, None]
        else:
            return column.floats[:, None]
        return np.where(np.isnan(column.floats)[:, None], np.nan, classes)


def infer_outcome(column: DraftColumn, output_type: str = "") -> Outcome:
    """Infers the prediction task for a column. ``output_type`` overrides the output type.

    Raises BadInput if the column is constant or incompatible with the output type.
    """
    if column.is_list:
        raise BadInput(
            f"column {column.name} contains lists, which cannot be predicted",
            "Set --predict to a column with one value per row.",
        )
    if output_type != "value" and is_id_label(column):
        # A few strings are classes under any name.
        is_sparse = not (output_type or column.dtype == "str" or is_category(column))
        if is_sparse or column.distinct_count > _MAX_CLASSES:
            raise _too_many_ids_error(column)
        output_type = output_type or "classes"
    if output_type != "classes":
        _require_exact_numbers(column)
    outcome = _default_outcome(column)
    if output_type in ("", outcome.answer):
        return outcome
    if output_type not in (allowed_types := _allowed_outputs(outcome)):
        raise BadInput(
            f"--answer {output_type} is not valid for column {column.name} (type {column.dtype}, "
            f"{column.distinct_count:,} distinct values)",
            f"Use --answer {' or '.join(allowed_types)}.",
        )
    return Outcome(column, output_type)


def _too_many_ids_error(column: DraftColumn) -> BadInput:
    hints = [RECOMMENDER_HINT]
    if column.distinct_count <= _MAX_CLASSES:
        hints.append("To predict each value as a class anyway, add --answer classes.")
    if column.dtype != "str":
        hints.append("If it is a quantity, add --answer value.")
    return BadInput(
        f"target column {column.name!r} looks like an identifier, and its "
        f"{column.distinct_count:,} distinct {'strings' if column.dtype == 'str' else 'values'} "
        "are too many for classes",
        " ".join(hints),
    )


def _require_exact_numbers(column: DraftColumn) -> None:
    """Raises BadInput if a numeric label contains censored values such as <5."""
    if column.dtype != "str" or column.distinct_count <= _MAX_GRADES:
        return
    strings = column.values.drop_null().unique()
    non_numeric_values = strings.filter(
        pc.invert(pc.match_substring_regex(strings, r"^-?[\d.,]+$"))
    )
    censored_values = non_numeric_values.filter(
        pc.match_substring_regex(non_numeric_values, r"^[<>≤≥*]|\+$")
    )
    if len(censored_values) and len(non_numeric_values) <= len(strings) / 5:
        classes_hint = " To predict each value as a class, add --answer classes."
        raise BadInput(
            f"column {column.name} mixes numbers with values such as "
            f"{censored_values[0].as_py()!r}",
            "Replace these values with numbers, or leave them blank."
            + (classes_hint if column.distinct_count <= _MAX_CLASSES else ""),
        )


def _allowed_outputs(outcome: Outcome) -> list[str]:
    column = outcome.column
    allowed_by_type = {
        "probability": outcome.answer == "probability",
        "classes": column.has_key_type and 2 < column.distinct_count <= _MAX_CLASSES,
        "value": column.dtype in ("int", "float"),
    }
    return [output_type for output_type in allowed_by_type if allowed_by_type[output_type]]


def _default_outcome(column: DraftColumn) -> Outcome:
    values = [value for value in column.values.unique().to_pylist()[:64] if value is not None]
    if column.distinct_count < 2:
        raise BadInput(
            f"target column {column.name!r} has the same value in all rows",
            "Choose a column that varies.",
        )
    if column.dtype == "bool":
        return Outcome(column, "probability")
    if column.distinct_count == 2 and column.dtype in ("str", "int", "float"):
        return Outcome(column, "probability", _positive_class(column, values))
    if column.dtype == "str":
        if column.distinct_count > _MAX_CLASSES:
            raise BadInput(
                f"target column {column.name!r} has {column.distinct_count:,} distinct strings",
                f"At most {_MAX_CLASSES} classes are supported. Choose another column.",
            )
        return Outcome(column, "classes")
    if column.dtype == "int" and max(values) - min(values) + 1 == len(values):
        is_grade = (
            column.distinct_count <= _MAX_GRADES
            and column.distinct_count**2 < column.non_null_count
        )
        return Outcome(column, "classes" if is_grade else "value")
    if column.dtype in ("int", "float"):
        return Outcome(column, "value")
    raise BadInput(
        f"target column {column.name!r} has unsupported type {column.dtype}",
        "Choose a numeric, bool or string column.",
    )


def _positive_class(column: DraftColumn, values: list[Any]) -> Any:
    """Picks the positive class: a word such as "yes", the larger number or the rarer string."""
    if column.dtype != "str":
        return max(values)
    for value in values:
        if str(value).strip().casefold() in _POSITIVE_LABELS:
            return value
    counts = {value: int(pc.sum(pc.equal(column.values, value)).as_py()) for value in values}
    return min(sorted(counts, key=str), key=lambda value: counts[value])
