"""Reads a database table or query that has no event time."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from tondo.features.offline.external.query import QueryEvents
from tondo.features.offline.external.table import ExternalSchema, ExternalTable
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.changes import Changes, UnknownChanges


class QueryFacts(QueryEvents):
    """Its snapshot id is a checksum of the rows. Every snapshot reads the current rows."""

    def latest(self) -> int:
        """Returns a checksum of the declared columns, from the database if it can compute one."""
        schema = ExternalSchema.from_source(self.source, self.schema())
        if self._row_hash:
            names = sorted(schema.required_columns(schema.names))
            return _hash(self._aggregate(schema, names, [], ()))
        batches = self.rows(0, self.source.given_columns, ())
        return _hash(sum(_hash(row) for rows in batches for row in rows.to_pylist()))

    def as_of(self, moment: int) -> int:
        """Returns the only snapshot, since the rows hold for all time."""
        return self.latest()

    def check(self) -> None:
        """Checks the declared columns. There is no change column."""
        ExternalTable.check(self)

    def bookmark(self, snapshot: int) -> str:
        """Returns the id, which already identifies the rows."""
        return str(snapshot)

    def changes(
        self,
        old: int,
        new: int,
        bookmark: str,
        columns: Sequence[str],
        where: Sequence[Condition] = (),
    ) -> Changes:
        """Always raises UnknownChanges, because rows may change after their checksum is taken."""
        raise UnknownChanges(f"table {self.address} has no times by which to find its new rows")

    def _available_by(self, snapshot: int) -> list[Condition]:
        return []


def _hash(value: object) -> int:
    return int.from_bytes(hashlib.sha256(repr(value).encode()).digest()[:6], "big")
