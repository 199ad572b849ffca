"""Chooses the columns of a user's network, and how each becomes numbers."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Col, Expr
from tondo.features.language.types import infer_dtype
from tondo.features.values.naming import did_you_mean
from tondo.training.canvas import CanvasModel
from tondo.training.definition.encodings import Encoding, Tokens
from tondo.training.package.columns import (
    MAX_EMBEDDING_KEYS,
    STRING_DTYPE,
    STRING_LIST_DTYPE,
    MatrixColumn,
    matrix_columns,
    output_types,
    supported_outputs,
)
from tondo.training.package.output_definitions import gathered_keys
from tondo.training.trainers.modules.spec import LENGTH_SUFFIX
from tondo.training.trainers.pretrained import pretrained_file


def module_columns(
    model: CanvasModel,
    plan: ServicePlan,
    expressions: Mapping[str, Expr] | None,
    rows: pa.Table,
    train_rows: pa.Table,
) -> tuple[MatrixColumn, ...]:
    """Returns the columns of a model with a ``module``. Raises DefinitionError for a bad encoding.

    Each list is followed by its length, because a missing item looks like padding in the matrix.
    """
    schema = output_types(plan)
    encodings = {name.replace(":", "__"): each for name, each in model.encodings.items()}
    if expressions is None:
        usual = supported_outputs(plan, train_rows, MAX_EMBEDDING_KEYS)
        expressions = {
            name: Col(name)
            for name, dtype in schema.items()
            if name in usual
            or name in encodings
            or dtype == STRING_LIST_DTYPE
            or (model.map_keys and dtype.startswith("map<") and dtype != "map<str,str>")
        }
    for name in encodings.keys() - expressions.keys() - model.left_out:
        raise DefinitionError(
            f"{model.family} has an encoding for {name!r}, which is not one of its columns",
            did_you_mean(name, expressions, "columns"),
        )
    expressions = {name: each for name, each in expressions.items() if name not in model.left_out}
    columns = []
    for column in matrix_columns(
        plan, expressions, rows, train_rows, MAX_EMBEDDING_KEYS, model.map_keys
    ):
        if column.name in encodings:
            if (dtype := infer_dtype(column.expr, schema)) != STRING_DTYPE:
                raise DefinitionError(
                    f"column {column.name!r} has type {dtype}, but its encoding reads strings",
                    "Remove it from encodings=.",
                )
            columns.append(_encoded(column, encodings[column.name]))
            continue
        columns.append(column)
        if column.length is not None and not gathered_keys(column.expr):
            columns.append(MatrixColumn(column.name + LENGTH_SUFFIX, column.expr.length()))
    return tuple(columns)


def _encoded(column: MatrixColumn, encoding: Encoding) -> MatrixColumn:
    if isinstance(encoding, Tokens):
        tokenizer = pretrained_file(encoding.pretrained, "tokenizer.json").read_text("utf-8")
        return replace(column, length=encoding.length, categories=None, tokenizer=tokenizer)
    return replace(column, length=math.prod(encoding.shape), categories=None, binary=encoding.shape)
