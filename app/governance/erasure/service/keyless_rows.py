"""Matches copies of an entity's rows by value when the key column was not copied.

For example, the training set of a shop model may contain the timestamp, shop and label of a
customer's orders, but not the customer ID.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.row_origins import RowLineage
from tondo.app.governance.erasure.service.survey import Survey, covering_snapshots
from tondo.features.definitions.subject import is_compound, match_known_rows
from tondo.features.offline.training_set import read_parquet_schema


def keyless_rows(survey: Survey, origins: Iterable[RowLineage], path: Path) -> Iterator[pa.Table]:
    """Yields the entity's rows from each origin, cast to the schema of the Parquet file ``path``.

    Rows identical to another entity's rows are skipped, because a copy could belong to either.
    """
    for origin in (origin for origin in origins if origin.table in survey.changed):
        lake, schema = survey.platform.lake(), read_parquet_schema(path)
        if origin.table not in lake.tables():  # an external table
            continue
        source_schema = lake.describe(origin.table).schema
        subject = survey.scope.subject.with_key_columns(
            survey.scope.lineage.table(origin.table).erased
        )
        keys = set(chain(*subject.keys_by_columns(source_schema)))
        fields = [
            field
            for field in schema
            if origin.columns.get(field.name) == field.name
            and field.name in source_schema.names
            and not is_compound(field.type)
        ]
        names = [field.name for field in fields]
        if not names or keys.issubset(names):
            continue
        for snapshot in covering_snapshots(lake.history(origin.table).snapshots):
            rows = lake.scan(origin.table, columns=[*keys.union(names)], snapshot=snapshot)
            mask, rows = subject.row_mask(rows), rows.select(names)
            entity_rows, other_rows = rows.filter(mask), rows.filter(pc.invert(mask))
            duplicates = other_rows.filter(match_known_rows(other_rows, entity_rows))
            yield cast_to_schema(
                entity_rows.filter(pc.invert(match_known_rows(entity_rows, duplicates))),
                pa.schema(fields),
            )


def cast_to_schema(rows: pa.Table, schema: pa.Schema) -> pa.Table:
    """Casts rows to ``schema``. Rows that cannot be cast were never copied, and are dropped."""
    cast_rows = [schema.empty_table()]
    for index in range(rows.num_rows):
        with suppress(pa.ArrowInvalid):
            cast_rows.append(rows.slice(index, 1).cast(schema))
    return pa.concat_tables(cast_rows).combine_chunks()
