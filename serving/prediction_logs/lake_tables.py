"""Stores prediction logs in lake tables."""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.errors import NotFound
from tondo.features.offline.lake import Condition, Lake, TableSpec
from tondo.serving.prediction_logs.buffer import base_table_name
from tondo.serving.prediction_logs.records import feature_columns, without_caller

_ROW_KEY = ["logged_at", "request_id", "row", "arm", "entities"]


@dataclass(frozen=True, slots=True)
class LakePredictions:
    """A PredictionTable that stores each model family's predictions in a lake table.

    The table is created on first write. Model versions with a different feature schema are written
    to a separate table, whose name includes a hash of the schema.
    """

    lake: Lake
    drops_duplicates: bool = False

    def has_batch(self, table: str, digest: str) -> bool:
        """Checks whether the batch with this digest is already in one of the family's tables."""
        for name in prediction_tables(self.lake, table):
            with suppress(NotFound):
                if digest in self.lake.describe(name).digests:
                    return True
        return False

    def append(self, table: str, records: pa.Table, digest: str) -> None:
        """Appends a batch and records its digest for deduplication."""
        if self.drops_duplicates:
            records = self.drop_stored(table, records)
        name = self._table_for_schema(table, records.schema)
        self.lake.append(name, records, digest=digest)

    def drop_stored(self, table: str, records: pa.Table) -> pa.Table:
        """Returns the records that the family's tables do not have yet.

        Unlike ``has_batch``, this also works after a batch's snapshot has expired.
        """
        times = pc.min_max(records["logged_at"].cast(pa.int64())).as_py()
        where = (
            Condition("logged_at", ">=", times["min"]),
            Condition("logged_at", "<=", times["max"]),
        )
        keys = records.select(_ROW_KEY).append_column("index", [np.arange(records.num_rows)])
        for name in prediction_tables(self.lake, table) if records.num_rows else ():
            stored = self.lake.scan(name, columns=_ROW_KEY, where=where)
            stored = stored.cast(records.select(_ROW_KEY).schema)
            keys = keys.join(stored, _ROW_KEY, join_type="left anti")
        return records.take(np.sort(keys["index"].to_numpy()))

    def _table_for_schema(self, table: str, schema: pa.Schema) -> str:
        """Finds or creates a prediction table with exactly this schema.

        An exact match ensures that a null is always a logged value, not a missing column. Only
        the callers' column is added to an existing table.
        """
        try:
            schema_matches = _column_types(self.lake.describe(table).schema) == _column_types(
                schema
            )
        except NotFound:
            # Constants without features must not take the name that the model's rows will want.
            schema_matches = bool(feature_columns(schema))
        if not schema_matches:
            columns = without_caller(schema).to_string()
            table = f"{table}_v{hashlib.sha256(columns.encode()).hexdigest()[:8]}"
        self.lake.create(TableSpec(table, schema))
        return table


class LazyPredictions:
    """A PredictionTable that opens the lake on first use, which keeps it out of startup."""

    def __init__(self, open_lake: Callable[[], Lake]) -> None:
        self._open_lake = open_lake

    def has_batch(self, table: str, digest: str) -> bool:
        """Checks whether the batch with this digest is already in one of the family's tables."""
        return self._predictions.has_batch(table, digest)

    def append(self, table: str, records: pa.Table, digest: str) -> None:
        """Appends a batch and records its digest for deduplication."""
        self._predictions.append(table, records, digest)

    @cached_property
    def _predictions(self) -> LakePredictions:
        return LakePredictions(self._open_lake())


def _column_types(schema: pa.Schema) -> dict[str, str]:
    return {field.name: str(field.type) for field in without_caller(schema)}


def prediction_tables(lake: Lake, table: str) -> list[str]:
    """Lists a model family's prediction tables: ``table`` and its schema variants."""
    names = lake.tables()
    return [name for name in names if table in (name, base_table_name(name))]
