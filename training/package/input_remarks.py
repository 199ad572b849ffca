"""Warnings about inputs that an imported model may misread, for any file format."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Any

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.package.columns import MatrixColumn, output_types
from tondo.training.package.file_columns import is_generic_tensor_name, join_names
from tondo.training.package.fitted_types import FamilyRows

_MAX_UNKNOWN_FRACTION = 0.05


def position_warning(
    plan: ServicePlan, columns: Sequence[MatrixColumn], tensor: str = ""
) -> Finding | None:
    """Returns a warning that lists the columns passed by position, or None if unambiguous.

    ``tensor`` is the name of the model's only input. Raises BadInput if the name refers to a
    feature that the family's column does not use.
    """
    if len(columns) != 1:
        column_list = join_names(column.name for column in columns)
        return Finding(
            "input-order",
            f"the model has no input names, so columns are passed in this order: {column_list}",
        )
    if is_generic_tensor_name(tensor):
        return None
    (column,), name = columns, tensor.replace(":", "__")
    features = [
        output for output in output_types(plan) if name in (output, output.partition("__")[2])
    ]
    if features and set(features).isdisjoint(column.expr.names()):
        raise BadInput(
            f"the model expects input {tensor}, but the family's only column is {column.name}",
            f"Declare {features[0]} as columns= in model.py, or rename the model's input.",
        )
    return Finding(
        "input-order", f"the family has no column {tensor}, so {column.name} is used for that input"
    )


def unknown_categories_warning(
    column: MatrixColumn, categories: Iterable[Any], rows: FamilyRows
) -> Finding | None:
    """Returns a warning if many values are unknown to the model, or differ only in case."""
    known_categories = set(categories)
    pairs = rows.values(column).drop_null().value_counts().to_pylist()
    counts = Counter({pair["values"]: pair["counts"] for pair in pairs})
    unseen_counts = Counter(
        {value: count for value, count in counts.items() if value not in known_categories}
    )
    normalized_categories = {_normalize_category(value) for value in known_categories}
    has_near_match = any(
        _normalize_category(value) in normalized_categories for value in unseen_counts
    )
    if not has_near_match and unseen_counts.total() <= _MAX_UNKNOWN_FRACTION * counts.total():
        return None
    return Finding(
        "input-values",
        f"{100 * unseen_counts.total() / counts.total():.3g}% of the values in {column.name} are "
        "not among the model's categories",
        "Check that their spelling matches the training data",
        subject=column.name,
    )


def _normalize_category(value: object) -> str:
    return str(value).strip().casefold()
