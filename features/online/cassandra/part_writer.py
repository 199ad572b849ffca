"""Writes one task's part of a tail directly to Cassandra."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from dataclasses import dataclass

from tondo.features.errors import Conflict
from tondo.features.online.cassandra.cells import removal_timestamp
from tondo.features.online.cassandra.connection import CassandraOptions, Database
from tondo.features.online.cassandra.ledger import VersionPart
from tondo.features.online.cassandra.ledgers import Ledgers
from tondo.features.online.cassandra.parts import PartStore, chunk_cells
from tondo.features.online.cassandra.positions import NO_POSITION
from tondo.features.online.loading.tail_parts import TailPart
from tondo.features.online.store import Cell
from tondo.features.system.clock import SystemClock


@dataclass(frozen=True, slots=True)
class CassandraPartWriter:
    """A ``PartWriter`` for distinct keys. Raises Conflict once the load has ended.

    All cells have the same write timestamp. A retry therefore changes nothing, and cannot restore a
    cell that was erased in the meantime.
    """

    options: CassandraOptions
    view: str
    tail: VersionPart

    def __call__(self, cells: Iterable[Cell]) -> TailPart:
        """Writes the cells and returns their count."""
        with closing(Database(self.options)) as database:
            ledgers, parts = Ledgers(database, SystemClock(), 0), PartStore(database)
            count, incomplete_data_centers = 0, set[str]()
            for chunk in chunk_cells(cells):
                self._check_in_progress(ledgers, parts)
                acked_by = parts.write_chunk(self.view, self.tail, chunk, self.tail.since)
                incomplete_data_centers |= set(database.data_centres.all) - acked_by
                count += len(chunk)
            if incomplete_data_centers:
                ledgers.change(
                    self.view,
                    lambda ledger: ledger.with_missed_writes(self.tail, incomplete_data_centers),
                )
            if count:
                self._check_in_progress(ledgers, parts)
        return TailPart(count, count)

    def _check_in_progress(self, ledgers: Ledgers, parts: PartStore) -> None:
        ledger, tail = ledgers.now(self.view), self.tail
        if tail in ledger.building:
            return
        if all(part.name != tail.name for part in ledger.parts()):
            # The tail was already removed, so no other process would find this task's last chunk.
            parts.remove(self.view, tail, removal_timestamp(tail.name, NO_POSITION, tail.since))
        raise Conflict(
            f"the load of view {self.view} ended before this task finished",
            "Materialize the view again if the load failed.",
        )
