"""Selects the pieces that a read needs, and parses their cells."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from tondo.features.online import catalog
from tondo.features.online.catalog import Entries, VersionEntry
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head
from tondo.features.online.redis import versions
from tondo.features.online.redis.scripts import MARKER_FIELD
from tondo.features.online.sealing import damaged_data_error, unpack_head, unseal_cell

_UNPUBLISHED_CELLS = EntityCells()


@dataclass(slots=True)
class ViewQuery:
    """A query for one view: the version to read and the distinct keys."""

    view: str
    entry: VersionEntry | None
    keys: dict[bytes, None] = field(default_factory=dict)

    @property
    def hash_names(self) -> list[str]:
        """The names of the Redis hashes to read: the tail's layers, then each head's pieces."""
        names = [] if self.entry is None else catalog.part_names(self.entry)
        return [piece for name in names for piece in versions.split_layers(name)]

    def parse(self, replies: Iterator[list[bytes | None]]) -> dict[bytes, EntityCells]:
        """Parses Redis replies (one per piece) into cells by key. May raise DamagedData."""
        if self.entry is None:
            return dict.fromkeys(self.keys, _UNPUBLISHED_CELLS)
        entry, version = self.entry, self.entry.version
        tail_cells = self._verify_cells(next(replies))[1:]
        for _ in entry.lower_layers:
            tail_cells = self._fill_missing(tail_cells, next(replies))
        heads: list[Sequence[bytes | None]] = []
        positions: list[Head] = []
        for name in entry.heads:
            if name is None:
                heads.append([None] * len(tail_cells))
                positions.append(Head(0, None, version.cut))
                continue
            marker, *cells = self._verify_cells(next(replies))
            positions.append(
                unpack_head(unseal_cell(MARKER_FIELD, marker or b"", f"a head of view {self.view}"))
            )
            for _ in versions.split_layers(name)[1:]:
                cells = self._fill_missing(cells, next(replies))
            heads.append(cells)
        head_cells_per_key = zip(*heads, strict=True) if heads else ((),) * len(tail_cells)
        head_positions = tuple(positions)
        return {
            key: EntityCells(version, cell, tuple(head_cells), head_positions)
            for key, cell, head_cells in zip(self.keys, tail_cells, head_cells_per_key, strict=True)
        }

    def _fill_missing(
        self, cells: list[bytes | None], lower_reply: list[bytes | None]
    ) -> list[bytes | None]:
        """Replaces absent cells with the cells of the next lower layer."""
        lower_cells = self._verify_cells(lower_reply)[1:]
        return [
            lower if cell is None else cell for cell, lower in zip(cells, lower_cells, strict=True)
        ]

    def _verify_cells(self, reply: list[bytes | None]) -> list[bytes | None]:
        """Returns a piece's marker and verified cells. A missing marker means data loss."""
        marker, *raw_cells = reply
        if not marker:
            raise damaged_data_error(f"a version of view {self.view}")
        description = f"a cell of view {self.view}"
        cells = [
            None if cell is None else unseal_cell(key, cell, description)
            for key, cell in zip(self.keys, raw_cells, strict=True)
        ]
        return [marker, *cells]


def entry_at(entries: Entries, query_time: int) -> VersionEntry | None:
    """Returns the entry to read at a query time (UTC µs), or None if nothing is published."""
    version = catalog.version_at(catalog.published_versions(entries), query_time)
    return None if version is None else catalog.get_entry(entries, version)
