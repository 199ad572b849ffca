"""Presents the map entries that a model reads to drift checks and to clients.

Keys can be personal ids. Drift checks therefore name an entry by its position, as in
``view__feature[3]``, which keeps keys out of alerts and metrics, where they could not be erased.
"""

from __future__ import annotations

from collections.abc import Sequence

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.training.package.columns import MatrixColumn, compute_column, input_names, output_types
from tondo.training.package.output_definitions import gathered_keys, gathered_output


def map_columns(columns: Sequence[MatrixColumn]) -> dict[str, MatrixColumn]:
    """Returns, for each map output, the last column that reads its entries."""
    return {output: column for column in columns if (output := gathered_output(column.expr))}


def map_entry_names(columns: Sequence[MatrixColumn]) -> tuple[str, ...]:
    """Returns the names under which drift checks know the entries."""
    return tuple(
        f"{output}[{index}]"
        for output, column in map_columns(columns).items()
        for index in range(len(gathered_keys(column.expr)))
    )


def with_maps_as_lists(
    plan: ServicePlan, columns: Sequence[MatrixColumn], rows: pa.Table
) -> pa.Table:
    """Replaces each map output that the model reads by the list of those entries."""
    for output, column in map_columns(columns).items():
        entries = compute_column(column.expr, output_types(plan), rows)
        rows = rows.set_column(rows.column_names.index(output), output, entries)
    return rows


def client_input_names(columns: Sequence[MatrixColumn]) -> tuple[str, ...]:
    """Returns ``input_names`` with map entries named by key, since positions vary by version."""
    names: list[str] = []
    for column in columns:
        keys = gathered_keys(column.expr) if column.length else ()
        names += [f"{column.name}[{key}]" for key in keys] or input_names([column])
    return tuple(names)
