"""Reads Iceberg tables of other tools. Columns are found by their ids, whatever they are called."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

import pyarrow as pa
from pyiceberg.exceptions import NoSuchTableError
from pyiceberg.expressions import BooleanExpression
from pyiceberg.io.pyarrow import ArrowScan, schema_to_pyarrow
from pyiceberg.schema import Schema
from pyiceberg.table import StaticTable, Table
from pyiceberg.table.snapshots import Snapshot
from pyiceberg.types import NestedField

from tondo.features.definitions.sources import Source
from tondo.features.errors import NotFound
from tondo.features.offline.iceberg.catalogs import HINT, catalog_called, storage_properties
from tondo.features.offline.iceberg.tables import pushed
from tondo.features.offline.lake import Condition
from tondo.features.offline.null_counts import NullCounts
from tondo.features.outside.places import Iceberg
from tondo.features.outside.table import OutsideTable, Shape, Types, reaching


class IcebergEvents(OutsideTable):
    """A table in a catalog, or that of a metadata file."""

    def __init__(self, source: Source, place: Iceberg) -> None:
        super().__init__(source)
        self._place = place

    def schema(self) -> pa.Schema:
        """The columns that the table has now."""
        return schema_to_pyarrow(self._table().schema(), include_field_ids=False)

    def latest(self) -> int:
        """The id of the current snapshot; 0 if the table is empty."""
        snapshot = self._table().current_snapshot()
        return 0 if snapshot is None else snapshot.snapshot_id

    def as_of(self, moment: int) -> int:
        """The id of the snapshot that was the current one at a time; 0 if there was none.

        Raises NotFound if that snapshot may have expired.
        """
        table, moment_ms = self._table(), moment // 1_000
        snapshot = table.snapshot_as_of_timestamp(moment_ms)
        later = [entry.snapshot_id for entry in table.history() if entry.timestamp_ms > moment_ms]
        if later and _has_expired_between(table, snapshot, table.snapshot_by_id(later[0])):
            raise NotFound(
                f"{self.address} no longer has its snapshots from that time",
                "The table's own maintenance has expired them. Use a later time.",
            )
        return 0 if snapshot is None else snapshot.snapshot_id

    def rows(self, snapshot: int, types: Types, where: Sequence[Condition]) -> Iterator[pa.Table]:
        """The rows of a snapshot. Files are skipped by partition and statistics."""
        if snapshot == 0:
            return
        table = self._table()
        fields = {field.name: field for field in _fields(table, snapshot)}
        schema = schema_to_pyarrow(Schema(*fields.values()), include_field_ids=False)
        shape = Shape.of(self.source, schema)
        read = Schema(*(fields[name] for name in shape.needed(types)))
        chosen = _filter(table.schema(), fields, shape.bounds(where))
        with reaching(self.address, HINT, Exception):
            scan = ArrowScan(table.metadata, table.io, read, chosen)
            # One file at a time: given several, it reads them all before the first is asked for.
            for task in table.scan(row_filter=chosen, snapshot_id=snapshot).plan_files():
                for batch in scan.to_record_batches([task]):
                    yield shape.typed(batch, types, self._remarks)

    def null_counts(
        self, snapshot: int, columns: Sequence[str], others: Sequence[str] = ()
    ) -> NullCounts:
        """The nulls in some columns, from the statistics of the data files if these are exact."""
        if snapshot == 0:
            return NullCounts()
        table = self._table()
        fields = {field.name: field for field in _fields(table, snapshot)}
        schema = schema_to_pyarrow(Schema(*fields.values()), include_field_ids=False)
        shape = Shape.of(self.source, schema)
        with reaching(self.address, HINT, Exception):
            tasks = list(table.scan(snapshot_id=snapshot).plan_files())
        if not shape.keeps_nulls(columns) or any(task.delete_files for task in tasks):
            return super().null_counts(snapshot, columns)
        counts = NullCounts(sum(task.file.record_count for task in tasks))
        for name in columns:
            field_id = fields[shape.names[name]].field_id
            nulls = [(task.file.null_value_counts or {}).get(field_id) for task in tasks]
            if None in nulls:
                return super().null_counts(snapshot, columns)
            counts.nulls[name] = sum(filter(None, nulls))
        return counts

    def _table(self) -> Table:
        place = self._place
        with reaching(self.address, HINT, Exception):
            try:
                if place.is_file:
                    return StaticTable.from_metadata(str(place.table), storage_properties())
                return catalog_called(place.catalog).load_table(place.table)
            except (NoSuchTableError, FileNotFoundError):
                raise NotFound(f"there is no Iceberg table {place}", HINT) from None


def _has_expired_between(table: Table, earlier: Snapshot | None, later: Snapshot | None) -> bool:
    """Whether snapshots are missing between two neighbors in the table's history."""
    if later is None:
        return True
    if later.parent_snapshot_id is not None:
        return table.snapshot_by_id(later.parent_snapshot_id) is None
    # PyIceberg clears the link to a parent that it expires, so only the numbering shows the gap.
    previous_number = earlier.sequence_number if earlier else 0
    return (later.sequence_number or 0) > (previous_number or 0) + 1


def _fields(table: Table, snapshot: int) -> list[NestedField]:
    """The columns that can be read of a snapshot: by their names of today, and by those of then."""
    state = table.snapshot_by_id(snapshot)
    if snapshot and state is None:
        what = f"{table.name()[-1]} no longer has snapshot {snapshot}"
        raise NotFound(what, "The table's own maintenance has expired it.")
    today = table.schema()
    then = today if state is None else table.schemas().get(state.schema_id, today)
    return list({field.name: field for field in (*then.fields, *today.fields)}.values())


def _filter(
    today: Schema, fields: Mapping[str, NestedField], where: Sequence[Condition]
) -> BooleanExpression:
    """The conditions on columns that the table still has, by their names of today."""
    names = {each.column: today.find_column_name(fields[each.column].field_id) for each in where}
    return pushed(
        [
            Condition(name, each.operator, _literal(each.value))
            for each in where
            if (name := names[each.column]) is not None
        ]
    )


def _literal(value: Any) -> Any:
    """Times and days as text, which Iceberg converts to the type of the column."""
    return value if isinstance(value, int | str) else value.isoformat()
