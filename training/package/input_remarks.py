"""Remarks on inputs that an imported model may misread, whatever its file format is."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from tondo.features.errors import BadInput
from tondo.features.plan import ServicePlan
from tondo.training.package.columns import MatrixColumn, output_types
from tondo.training.package.file_columns import is_generic, listed
from tondo.training.package.fitted_types import FamilyRows


def position_remark(plan: ServicePlan, columns: Sequence[MatrixColumn], tensor: str = "") -> str:
    """Says which columns a model gets by position; "" if they cannot be mixed up.

    ``tensor`` is the name of its only input. Raises BadInput if that names another feature.
    """
    if len(columns) != 1:
        order = listed(column.name for column in columns)
        return f"no names of its inputs were found, so it gets them in this order: {order}"
    if is_generic(tensor):
        return ""
    (column,), name = columns, tensor.replace(":", "__")
    features = [each for each in output_types(plan) if name in (each, each.partition("__")[2])]
    if features and set(features).isdisjoint(column.expr.names()):
        raise BadInput(
            f"the model reads {tensor}, but the family's only column is {column.name}",
            f"Declare {features[0]} as columns= in model.py, or rename the model's input.",
        )
    return f"the family has no column {tensor}, so that input gets {column.name}"


def unknown_categories_remark(
    column: MatrixColumn, categories: Iterable[Any], rows: FamilyRows
) -> str:
    """A remark if most rows have a value that the model does not know, as after lowercasing."""
    known = set(categories)
    counts = rows.values(column).drop_null().value_counts().to_pylist()
    unknown = sum(each["counts"] for each in counts if each["values"] not in known)
    total = sum(each["counts"] for each in counts)
    if 2 * unknown <= total:
        return ""
    return (
        f"{unknown / total:.0%} of the values of {column.name} are not among its categories, "
        "so check that they are spelled as in its training data"
    )
