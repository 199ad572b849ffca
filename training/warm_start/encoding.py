"""Gives a warm start its parent's inputs and classes, so that the parent's weights keep meaning."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.language.expressions import Call
from tondo.features.language.types import infer_dtype
from tondo.training.package.answer import Answer
from tondo.training.package.columns import (
    MAP_DTYPES,
    NUMERIC_DTYPES,
    MatrixColumn,
    compute_column,
    frequent_strings,
    output_types,
)
from tondo.training.package.output_definitions import gathered_keys
from tondo.training.trainers.modules.spec import LENGTH_SUFFIX
from tondo.training.warm_start.parent import Parent, cannot_continue

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel

_MAX_NAMES = 5


def inherit_columns(
    model: CanvasModel,
    parent: Parent,
    plan: ServicePlan,
    fresh: Sequence[MatrixColumn],
    train_rows: pa.Table,
    max_categories: int,
) -> tuple[MatrixColumn, ...]:
    """Returns the parent's columns, with the new frequent strings after its own.

    ``fresh`` are the columns of a training from scratch. Which strings, lists and maps those have
    depends on the rows, so the parent decides that. Raises BadInput for any other difference.
    """
    schema, names = output_types(plan), {column.name for column in parent.columns}
    fresh_names = {column.name for column in fresh}

    def depends_on_rows(column: MatrixColumn) -> bool:
        name = column.name.removesuffix(LENGTH_SUFFIX)
        if model.columns is not None:
            return name in model.columns.keys() - model.left_out - fresh_names
        is_offered = name in parent.outputs and name in schema.keys() - model.left_out
        return is_offered and schema[name] not in NUMERIC_DTYPES

    old = [c for c in parent.columns if c.name in fresh_names or not depends_on_rows(c)]
    new = [c for c in fresh if c.name in names or not depends_on_rows(c)]
    problem = _name_difference(old, new) or next(
        filter(None, (_difference(model, *pair) for pair in zip(old, new, strict=True))), ""
    )
    if problem:
        raise cannot_continue(model, parent.name, problem)
    for column in parent.columns:
        if column.name not in fresh_names and not _is_readable(column, plan):
            raise cannot_continue(model, parent.name, f"column {column.name!r} has another type")
    return tuple(_grow(column, plan, train_rows, max_categories) for column in parent.columns)


def inherit_answer(model: CanvasModel, parent: Parent, classes: Iterable[str]) -> Answer:
    """Returns the parent's classes in its order. Raises BadInput if the rows have others."""
    if unknown := sorted({*classes} - {*parent.answer.names}):
        problem = f"the training rows have classes that it does not predict: {_list(unknown)}"
        raise cannot_continue(model, parent.name, problem)
    return parent.answer


def check_encoding(
    model: CanvasModel, parent: Parent, columns: Sequence[MatrixColumn], answer: Answer
) -> None:
    """Raises BadInput unless the parent's model can read these columns and give this answer."""
    problem = _name_difference(parent.columns, columns)
    for old, new in () if problem else zip(parent.columns, columns, strict=True):
        known = old.categories or ()
        if old.length != new.length or (new.categories or ())[: len(known)] != known:
            problem = f"the prepare step encodes column {old.name!r} in another way"
    if answer != parent.answer:
        problem = parent.answer.mismatch(answer) or "the prepare step has changed its classes"
    if problem:
        raise cannot_continue(model, parent.name, problem)


def _name_difference(old: Sequence[MatrixColumn], new: Sequence[MatrixColumn]) -> str:
    old_names, names = ([column.name for column in columns] for columns in (old, new))
    changes = {
        "adds": [name for name in names if name not in old_names],
        "lacks": [name for name in old_names if name not in names],
    }
    if parts := [f"{verb} {_list(each)}" for verb, each in changes.items() if each]:
        return f"their columns differ, since the model {' and '.join(parts)}"
    for old_name, name in zip(old_names, names, strict=True):
        if old_name != name:
            return f"their columns are in another order, with {name!r} in place of {old_name!r}"
    return ""


def _difference(model: CanvasModel, old: MatrixColumn, new: MatrixColumn) -> str:
    """Says how two columns of one name differ, apart from what was learned from the rows."""
    old_expr, expr = old.expr, new.expr
    declared = (model.columns or {}).get(new.name)
    has_chosen_keys = gathered_keys(expr) and not (declared is not None and gathered_keys(declared))
    if has_chosen_keys and isinstance(old_expr, Call) and isinstance(expr, Call):
        old_expr, expr, new = old_expr.args[0], expr.args[0], replace(new, length=old.length)
    if to_data(old_expr) != to_data(expr):
        return f"column {old.name!r} is computed in another way"
    if _layout(old) != _layout(new):
        return f"column {old.name!r} has another type or encoding"
    if (new.length or 0) > (old.length or 0):
        return f"column {old.name!r} now has up to {new.length} items, and it reads {old.length}"
    return ""


def _layout(column: MatrixColumn) -> object:
    length = column.length if column.expands_text else column.length is None
    return column.categories is None, length, column.tokenizer, column.binary


def _is_readable(column: MatrixColumn, plan: ServicePlan) -> bool:
    """Whether the service still returns what a column of the parent reads."""
    schema = output_types(plan)
    if not schema.keys() >= {*column.expr.names()}:
        return False
    if gathered_keys(column.expr) and isinstance(column.expr, Call):
        return infer_dtype(column.expr.args[0], schema) in MAP_DTYPES
    if column.name.endswith(LENGTH_SUFFIX):  # its list is checked
        return True
    dtype = infer_dtype(column.expr, schema)
    is_list = column.length is not None and not column.expands_text
    is_text = column.categories is not None or column.expands_text
    return (dtype.startswith("list<"), dtype in ("str", "list<str>")) == (is_list, is_text)


def _grow(
    column: MatrixColumn, plan: ServicePlan, train_rows: pa.Table, max_categories: int
) -> MatrixColumn:
    if (known := column.categories) is None or len(known) >= max_categories:
        return column
    strings = compute_column(column.expr, output_types(plan), train_rows)
    strings = strings.flatten() if column.is_category_list else strings
    unknown = strings.filter(pc.invert(pc.is_in(strings, pa.array(known, pa.string()))))
    added = frequent_strings(unknown, max_categories - len(known))
    return replace(column, categories=(*known, *added))


def _list(names: Sequence[str]) -> str:
    more = f" and {len(names) - _MAX_NAMES:,} more" if len(names) > _MAX_NAMES else ""
    return ", ".join(map(repr, names[:_MAX_NAMES])) + more
