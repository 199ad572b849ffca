"""A table's metadata and its JSON, of which only what is new is parsed or written.

A metadata file lists every snapshot that is kept, and each commit writes a new file. Usually the
lists only grow at their end, so that their beginning is taken from the file before.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any, TypeAlias

import orjson
from pyiceberg.table.metadata import TableMetadata, TableMetadataUtil
from pyiceberg.table.refs import SnapshotRefType
from pyiceberg.table.snapshots import Snapshot as IcebergSnapshot

from tondo.features.offline.lake import (
    AT,
    DIGEST,
    KIND,
    REMOVED,
    REPEATED,
    History,
    Past,
    Snapshot,
    digests_of,
)

_LONG = {"snapshots": "snapshots", "snapshot-log": "snapshot_log"}
"""The lists that grow with each commit: their names in JSON, and as attributes."""


@dataclass(frozen=True, slots=True)
class Listed:
    """The items of a list, their JSON without the brackets, and the digests in snapshots."""

    items: list[Any]
    text: bytes = b""
    digests: frozenset[str] = frozenset()

    def more(self, items: list[Any], text: bytes) -> Listed:
        """This list with other items after its own."""
        summaries = (summary_of(item) for item in items if isinstance(item, IcebergSnapshot))
        digests = {digest for summary in summaries for digest in digests_of(summary)}
        whole = b",".join(filter(None, [self.text, text]))
        return Listed([*self.items, *items], whole, self.digests | digests)


Lists: TypeAlias = Mapping[str, Listed]
NO_LISTS: Lists = dict.fromkeys(_LONG, Listed([]))


@dataclass(frozen=True)
class StoredMetadata:
    """Metadata, and the JSON of its long lists."""

    metadata: TableMetadata
    lists: Lists

    @classmethod
    def parse(cls, content: bytes, earlier: Lists) -> StoredMetadata:
        """Parses a metadata file; ``earlier`` are the lists of one before it."""
        begun = {}
        for name, listed in earlier.items():
            head, opening, tail = content.partition(_opening(name) + listed.text)
            if opening:
                begun[name] = listed
                content = head + _opening(name) + tail.removeprefix(b",")
        data = orjson.loads(content)
        metadata = TableMetadataUtil.parse_obj(data)
        lists = {
            name: begun.get(name, NO_LISTS[name]).more(
                getattr(metadata, attribute), orjson.dumps(data.get(name, []))[1:-1]
            )
            for name, attribute in _LONG.items()
        }
        whole = {_LONG[name]: listed.items for name, listed in lists.items()}
        return cls(metadata.model_copy(update=whole), lists)

    @classmethod
    def of(cls, metadata: TableMetadata, earlier: Lists) -> StoredMetadata:
        """Metadata that is not written yet."""
        return cls(metadata, dict(_grown(metadata, earlier)))

    def content(self) -> Iterator[bytes]:
        """The parts of the metadata file."""
        empty = self.metadata.model_copy(update={name: [] for name in _LONG.values()})
        rest = empty.model_dump_json().encode()
        for name in sorted(self.lists, key=lambda name: rest.index(_opening(name))):
            before, opening, rest = rest.partition(_opening(name))
            yield from (before, opening, self.lists[name].text)
        yield rest

    @cached_property
    def digests(self) -> frozenset[str]:
        """The digests of appended data, by which a repeated append is recognized."""
        return past_of(self.metadata).digests | self.lists["snapshots"].digests

    @cached_property
    def history(self) -> History:
        """The snapshots that are kept, without the name of their table."""
        return history_of(self.metadata)


def _grown(metadata: TableMetadata, earlier: Lists) -> Iterator[tuple[str, Listed]]:
    for name, attribute in _LONG.items():
        items, begun = getattr(metadata, attribute), earlier[name]
        if items[: len(begun.items)] != begun.items:
            begun = NO_LISTS[name]
        new = items[len(begun.items) :]
        yield name, begun.more(new, b",".join(item.model_dump_json().encode() for item in new))


def _opening(name: str) -> bytes:
    # In strings, quotation marks have a backslash before them, so this is always the list.
    return f'"{name}":['.encode()


PAST = "tondo.past"


def summary_of(snapshot: IcebergSnapshot | None) -> dict[str, str]:
    """The properties in a snapshot's summary."""
    if snapshot is None or snapshot.summary is None:
        return {}
    return dict(snapshot.summary.additional_properties)


def history_of(metadata: TableMetadata) -> History:
    """The snapshots that are kept, without the name of their table."""
    tags: dict[int, list[str]] = {}
    for tag, ref in metadata.refs.items():
        if ref.snapshot_ref_type == SnapshotRefType.TAG:
            tags.setdefault(ref.snapshot_id, []).append(tag)
    snapshots = [
        snapshot_of(
            one.snapshot_id, one.timestamp_ms, summary_of(one), tags.get(one.snapshot_id, ())
        )
        for one in metadata.snapshots
    ]
    return History.of("", snapshots, past_of(metadata))


def snapshot_of(
    id: int, timestamp_ms: int, summary: Mapping[str, str], tags: Iterable[str] = ()
) -> Snapshot:
    """Converts the fields of one of Iceberg's snapshots."""
    return Snapshot(
        id=id,
        at=int(summary.get(AT, timestamp_ms * 1_000)),
        rows=int(summary.get("total-records", 0)),
        kind=summary.get(KIND, "append"),
        files=int(summary.get("total-data-files", 0)),
        bytes=int(summary.get("total-files-size", 0)),
        tags=tuple(sorted(tags)),
        digest=summary.get(DIGEST, ""),
        removed_rows=int(summary.get(REMOVED, 0)),
        removed_bytes=int(summary.get("removed-files-size", 0)),
        repeated_rows=int(summary.get(REPEATED, 0)),
    )


def past_of(metadata: TableMetadata) -> Past:
    """What the table records about removed snapshots."""
    return past_in(metadata.properties)


def past_in(properties: Mapping[str, str]) -> Past:
    """The record of removed snapshots in a table's properties."""
    text = properties.get(PAST)
    if text is None:
        return Past()
    data = orjson.loads(text)
    until = {int(id): end for id, end in data["until"].items()}
    return Past(data["begun"], until, frozenset(data["digests"]))


def written(past: Past) -> str:
    """The table's property for a past."""
    until = {str(id): end for id, end in past.until.items()}
    data = {"begun": past.begun, "until": until, "digests": sorted(past.digests)}
    return orjson.dumps(data).decode()
