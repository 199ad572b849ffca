"""Validates tables and request rows against a model's input conversions."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.plan import ServicePlan
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import (
    MatrixColumn,
    PrepareRows,
    PrepareTable,
    RowValues,
    compile_row_converter,
    compute_column,
    error_types,
    input_names,
    output_types,
)
from tondo.training.package.conversions import Conversion


def conversions_by_input(columns: Sequence[MatrixColumn]) -> dict[str, Conversion]:
    """Maps input names to their type conversions, omitting unconverted inputs."""
    return {name: c.conversion for c in columns if c.conversion for name in input_names([c])}


def check_table(plan: ServicePlan, columns: Sequence[MatrixColumn], table: pa.Table) -> None:
    """Raises BadInput if a value in the table cannot be converted losslessly."""
    for column in columns:
        if column.conversion:
            values = compute_column(column.conversion.source, output_types(plan), table)
            values = pc.list_flatten(values) if pa.types.is_nested(values.type) else values
            column.conversion.check(column.name, pc.unique(values).to_pylist())


def with_table_checks(
    plan: ServicePlan, columns: Sequence[MatrixColumn], prepare: PrepareTable
) -> PrepareTable:
    """Wraps ``prepare`` to reject tables that cannot be converted losslessly."""

    def check_and_prepare(table: pa.Table) -> Matrix:
        check_table(plan, columns, table)
        return prepare(table)

    return check_and_prepare


def _describe_without_value(value: object) -> str:
    return "a string" if isinstance(value, str) else "a number that does not fit"


def with_row_checks(
    plan: ServicePlan, columns: Sequence[MatrixColumn], prepare: PrepareRows
) -> PrepareRows:
    """Wraps ``prepare`` to reject rows that cannot be converted losslessly.

    At least one column must have a conversion. If the plan reads stored features, errors quote no
    value, because the caller of a prediction may have no right to it.
    """
    conversions = {column.name: column.conversion for column in columns if column.conversion}
    sources = [MatrixColumn(name, conversion.source) for name, conversion in conversions.items()]
    checks = list(zip(conversions.items(), error_types(plan, sources), strict=True))

    describe = _describe_without_value if plan.views else repr

    def check(rows: Sequence[RowValues]) -> Any:
        for index, ((name, conversion), error) in enumerate(checks):
            conversion.check(name, [row[index] for row in rows], error, describe)

    check_sources = compile_row_converter(plan, sources, check)

    def check_and_prepare(rows: Sequence[RowValues]) -> Matrix:
        check_sources(rows)
        return prepare(rows)

    return check_and_prepare
