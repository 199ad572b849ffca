"""The per-view ledger, which tracks versions, in-progress tails and parts awaiting deletion.

A ledger is updated atomically, so no part can be orphaned: each part is recorded before its first
cell is written and remains until its last cell is deleted.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, replace

import orjson

from tondo.features.errors import Conflict
from tondo.features.online.catalog import (
    Entries,
    TailFile,
    VersionEntry,
    decode_entries,
    encode_entries,
    get_entry,
)
from tondo.features.online.loading.tail_layers import TailUpdate
from tondo.features.online.sealing import seal_cell, unseal_cell

ABANDONED_AFTER_US = 86_400_000_000
"""The age (µs) at which an unfinished tail is considered abandoned."""


@dataclass(frozen=True, slots=True)
class VersionPart:
    """A tail or head that belongs to version ``number`` of a view.

    ``since`` is the timestamp (UTC µs) of the part's last status change.
    """

    number: int
    name: str
    since: int


@dataclass(frozen=True, slots=True)
class ViewLedger:
    """A view's versions, in-progress tails and parts awaiting deletion.

    ``lacking`` lists a (data center, tail name) pair for each incomplete copy of a tail.
    """

    entries: Entries = ()
    building: tuple[VersionPart, ...] = ()
    garbage: tuple[VersionPart, ...] = ()
    lacking: tuple[tuple[str, str], ...] = ()

    def complete_versions(self, data_center: str) -> Entries:
        """Returns the published versions whose tail is complete in a data center, current first."""
        incomplete_tails = {tail for name, tail in self.lacking if name == data_center}
        return tuple(
            entry
            for entry in self.entries
            if entry.published and not any(layer.name in incomplete_tails for layer in entry.layers)
        )

    def parts(self) -> list[VersionPart]:
        """Returns all live, in-progress and garbage parts, in that order."""
        live_parts = [
            VersionPart(number, name, 0) for number, name in _referenced_parts(self.entries)
        ]
        return [*live_parts, *self.building, *self.garbage]

    def with_new_tail(self, tail: VersionPart) -> ViewLedger:
        """Returns a copy with ``tail`` in progress and any abandoned tails marked as garbage."""
        if tail in self.building:
            return self
        cutoff = tail.since - ABANDONED_AFTER_US
        abandoned_tails = tuple(
            replace(p, since=tail.since) for p in self.building if p.since < cutoff
        )
        pending_tails = tuple(part for part in self.building if part.since >= cutoff)
        return replace(
            self, building=(*pending_tails, tail), garbage=(*self.garbage, *abandoned_tails)
        )

    def with_complete_tail(
        self,
        update: TailUpdate,
        tail: VersionPart,
        cell_count: int,
        now: int,
        incomplete_data_centers: Collection[str] = (),
    ) -> ViewLedger:
        """Returns a copy in which ``tail`` is marked as complete.

        ``incomplete_data_centers`` lists the data centers that missed part of the write. Raises
        Conflict if the tail has already been marked as abandoned.
        """
        version, file = update.version, TailFile(tail.name, cell_count, 0)
        if get_entry(self.entries, version).tail == file:
            return self
        if tail not in self.building:
            raise Conflict(
                f"writing the tail of {version.view} took longer than a day and was abandoned",
                "Materialize the view again.",
            )
        pending_tails = tuple(part for part in self.building if part != tail)
        ledger = self.with_missed_writes(tail, incomplete_data_centers)
        ledger = replace(ledger, building=pending_tails)
        return ledger.with_entries(update.commit(self.entries, file), now)

    def with_missed_writes(self, tail: VersionPart, data_centers: Collection[str]) -> ViewLedger:
        """Returns a copy in which ``data_centers`` lack part of ``tail``, if it is in progress."""
        if tail not in self.building:
            return self
        pairs = ((name, tail.name) for name in sorted(data_centers))
        return replace(self, lacking=tuple(dict.fromkeys((*self.lacking, *pairs))))

    def with_failed_tail(self, tail: VersionPart, now: int) -> ViewLedger:
        """Returns a copy with the in-progress ``tail`` marked as garbage."""
        if tail not in self.building:
            return self
        pending_tails = tuple(part for part in self.building if part != tail)
        return replace(
            self, building=pending_tails, garbage=(*self.garbage, replace(tail, since=now))
        )

    def with_entries(self, entries: Entries, now: int) -> ViewLedger:
        """Returns the ledger with new versions; unreferenced parts become garbage."""
        live_parts = set(_referenced_parts(entries))
        obsolete_parts = (
            VersionPart(n, name, now)
            for n, name in _referenced_parts(self.entries)
            if (n, name) not in live_parts
        )
        names = {name for _, name in live_parts} | {part.name for part in self.building}
        return replace(
            self,
            entries=entries,
            garbage=(*self.garbage, *obsolete_parts),
            lacking=tuple(pair for pair in self.lacking if pair[1] in names),
        )

    def without_garbage(self, removed_parts: Collection[VersionPart]) -> ViewLedger:
        """Returns a copy without the garbage parts in ``removed_parts``."""
        return replace(self, garbage=tuple(p for p in self.garbage if p not in removed_parts))


def pack_ledger(view: str, ledger: ViewLedger) -> bytes:
    """Serializes a ledger with a checksum."""
    encoded_entries = encode_entries(ledger.entries)
    parts_json = orjson.dumps([ledger.building, ledger.garbage, ledger.lacking])
    return seal_cell(
        view.encode(), len(encoded_entries).to_bytes(4, "big") + encoded_entries + parts_json
    )


def unpack_ledger(view: str, raw: bytes) -> ViewLedger:
    """Decodes a ledger. Raises DamagedData if the checksum does not match."""
    payload = unseal_cell(view.encode(), raw, f"the version list of view {view}")
    end = 4 + int.from_bytes(payload[:4], "big")
    pending_tails, garbage, *optional_fields = orjson.loads(payload[end:])
    return ViewLedger(
        decode_entries(payload[4:end]),
        tuple(VersionPart(**part) for part in pending_tails),
        tuple(VersionPart(**part) for part in garbage),
        tuple((name, tail) for name, tail in (optional_fields[0] if optional_fields else ())),
    )


def version_parts(entry: VersionEntry) -> list[tuple[int, str]]:
    """Returns the version number and name under which each tail layer and head is stored."""
    number = entry.version.number
    layers = [(layer.written_by or number, layer.name) for layer in entry.layers]
    return layers + [(number, name) for name in entry.heads if name]


def _referenced_parts(entries: Entries) -> list[tuple[int, str]]:
    return list(dict.fromkeys(part for entry in entries for part in version_parts(entry)))
