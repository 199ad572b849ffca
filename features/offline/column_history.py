"""Finds columns that a view reads but that the stored rows lack, as after a rename."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from tondo.features.aggregations import Aggregation
from tondo.features.definitions import FeatureView
from tondo.features.offline.lake import Lake


def missing_history(
    view: FeatureView, lake: Lake, aggregations: Mapping[str, Aggregation] | None = None
) -> Iterator[str]:
    """A sentence for each column that has no values, or that was added after rows were stored.

    ``aggregations`` are those to look at, by default all. Only file statistics are read.
    """
    source, table = view.source, view.source.table
    if source.at is not None or not hasattr(lake, "fill_counts") or table not in lake.tables():
        return
    rows = lake.describe(table).rows
    aggregations = view.aggregations if aggregations is None else aggregations
    columns = [name for name in view.columns_read(aggregations) if name not in source.joined]
    iceberg: Any = lake
    for name, (older, empty) in iceberg.fill_counts(table, columns).items() if rows else ():
        readers = [n for n, each in aggregations.items() if name in each.columns()]
        if name in (source.sequence, *source.id_columns, source.before_image) and not readers:
            continue
        features = ", ".join(f"{view.name}:{feature}" for feature in readers or ["*"])
        if empty == rows:
            yield (
                f"no row of {table} has a value in the column {name!r}, so {features} has no "
                f"history. If the column was renamed, keep its old name in the source, or "
                f"{_reload(view)}"
            )
        elif older:
            yield (
                f"{older:,} of the {rows:,} rows of {table} were stored before it had the column "
                f"{name!r}, so {features} has no values from them. To fill it, {_reload(view)}"
            )


def _reload(view: FeatureView) -> str:
    command = f"tondo features ingest {view.source.name} FILE"
    option = "--again" if view.source.has_facts else "--replace FROM/UNTIL"
    return f"load the rows again: {command} {option}"
