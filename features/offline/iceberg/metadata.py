"""Parses and serializes table metadata incrementally.

A metadata file lists every retained snapshot, and each commit writes a new file. The lists are
usually only appended to, so their prefix is reused from the previous file.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any

import orjson
from pyiceberg.table.metadata import TableMetadata, TableMetadataUtil
from pyiceberg.table.refs import SnapshotRefType
from pyiceberg.table.snapshots import Snapshot as IcebergSnapshot

from tondo.features.offline.lake import (
    COMMIT_KIND_KEY,
    COMMIT_TIME_KEY,
    DIGEST_KEY,
    REMOVED_ROWS_KEY,
    REPEATED_ROWS_KEY,
    ExpiredSnapshots,
    Snapshot,
    SnapshotHistory,
    summary_digests,
)

_GROWING_LISTS = {"snapshots": "snapshots", "snapshot-log": "snapshot_log"}
"""Maps JSON keys to attribute names for the lists that grow with each commit."""


@dataclass(frozen=True, slots=True)
class SerializedList:
    """A metadata list, cached together with its serialized JSON and its snapshots' digests.

    The JSON excludes the enclosing brackets.
    """

    items: list[Any]
    text: bytes = b""
    digests: frozenset[str] = frozenset()

    def extend(self, items: list[Any], text: bytes) -> SerializedList:
        """Returns a copy of this list with ``items`` appended."""
        summaries = (snapshot_summary(item) for item in items if isinstance(item, IcebergSnapshot))
        digests = {digest for summary in summaries for digest in summary_digests(summary)}
        combined_json = b",".join(filter(None, [self.text, text]))
        return SerializedList([*self.items, *items], combined_json, self.digests | digests)


type SerializedLists = Mapping[str, SerializedList]
EMPTY_LISTS: SerializedLists = dict.fromkeys(_GROWING_LISTS, SerializedList([]))


@dataclass(frozen=True)
class StoredMetadata:
    """Table metadata with cached JSON for its snapshot list and snapshot log."""

    metadata: TableMetadata
    lists: SerializedLists

    @classmethod
    def parse(cls, content: bytes, cached_lists: SerializedLists) -> StoredMetadata:
        """Parses a metadata file, reusing ``cached_lists`` from a previous file."""
        prefixes = {}
        for name, cached_list in cached_lists.items():
            head, matched_prefix, tail = content.partition(_list_prefix(name) + cached_list.text)
            if matched_prefix:
                prefixes[name] = cached_list
                content = head + _list_prefix(name) + tail.removeprefix(b",")
        data = orjson.loads(content)
        metadata = TableMetadataUtil.parse_obj(data)
        lists = {
            name: prefixes.get(name, EMPTY_LISTS[name]).extend(
                getattr(metadata, attribute), orjson.dumps(data.get(name, []))[1:-1]
            )
            for name, attribute in _GROWING_LISTS.items()
        }
        full_lists = {
            _GROWING_LISTS[name]: cached_list.items for name, cached_list in lists.items()
        }
        return cls(metadata.model_copy(update=full_lists), lists)

    @classmethod
    def from_metadata(cls, metadata: TableMetadata, earlier: SerializedLists) -> StoredMetadata:
        """Wraps metadata for writing, reusing the previously serialized lists in ``earlier``."""
        return cls(metadata, dict(_extend_lists(metadata, earlier)))

    def content(self) -> Iterator[bytes]:
        """Yields the serialized metadata file in chunks."""
        base_metadata = self.metadata.model_copy(
            update={name: [] for name in _GROWING_LISTS.values()}
        )
        tail = base_metadata.model_dump_json().encode()
        for name in sorted(self.lists, key=lambda name: tail.index(_list_prefix(name))):
            head, list_prefix, tail = tail.partition(_list_prefix(name))
            yield from (head, list_prefix, self.lists[name].text)
        yield tail

    @cached_property
    def digests(self) -> frozenset[str]:
        """The digests of all appended data, used to detect duplicate appends."""
        return read_expired_snapshots(self.metadata).digests | self.lists["snapshots"].digests

    @cached_property
    def history(self) -> SnapshotHistory:
        """The retained snapshots. The table name is left empty."""
        return read_history(self.metadata)


def _extend_lists(
    metadata: TableMetadata, cached_lists: SerializedLists
) -> Iterator[tuple[str, SerializedList]]:
    for name, attribute in _GROWING_LISTS.items():
        items, prefix = getattr(metadata, attribute), cached_lists[name]
        if items[: len(prefix.items)] != prefix.items:
            prefix = EMPTY_LISTS[name]
        new_items = items[len(prefix.items) :]
        yield (
            name,
            prefix.extend(
                new_items, b",".join(item.model_dump_json().encode() for item in new_items)
            ),
        )


def _list_prefix(name: str) -> bytes:
    # Quotes inside JSON strings are escaped, so this can only match the list itself.
    return f'"{name}":['.encode()


EXPIRED_SNAPSHOTS_KEY = "tondo.past"


def snapshot_summary(snapshot: IcebergSnapshot | None) -> dict[str, str]:
    """Returns a snapshot's summary properties, or an empty dict."""
    if snapshot is None or snapshot.summary is None:
        return {}
    return dict(snapshot.summary.additional_properties)


def read_history(metadata: TableMetadata) -> SnapshotHistory:
    """Returns the retained snapshots. The table name is left empty."""
    tags: dict[int, list[str]] = {}
    for tag, ref in metadata.refs.items():
        if ref.snapshot_ref_type == SnapshotRefType.TAG:
            tags.setdefault(ref.snapshot_id, []).append(tag)
    snapshots = [
        build_snapshot(
            snapshot.snapshot_id,
            snapshot.timestamp_ms,
            snapshot_summary(snapshot),
            tags.get(snapshot.snapshot_id, ()),
        )
        for snapshot in metadata.snapshots
    ]
    return SnapshotHistory.from_snapshots("", snapshots, read_expired_snapshots(metadata))


def build_snapshot(
    snapshot_id: int, timestamp_ms: int, summary: Mapping[str, str], tags: Iterable[str] = ()
) -> Snapshot:
    """Builds a ``Snapshot`` from the fields of an Iceberg snapshot."""
    return Snapshot(
        id=snapshot_id,
        at=int(summary.get(COMMIT_TIME_KEY, timestamp_ms * 1_000)),
        rows=int(summary.get("total-records", 0)),
        kind=summary.get(COMMIT_KIND_KEY, "append"),
        files=int(summary.get("total-data-files", 0)),
        bytes=int(summary.get("total-files-size", 0)),
        tags=tuple(sorted(tags)),
        digest=summary.get(DIGEST_KEY, ""),
        removed_rows=int(summary.get(REMOVED_ROWS_KEY, 0)),
        removed_bytes=int(summary.get("removed-files-size", 0)),
        repeated_rows=int(summary.get(REPEATED_ROWS_KEY, 0)),
    )


def read_expired_snapshots(metadata: TableMetadata) -> ExpiredSnapshots:
    """Returns the table's record of expired snapshots."""
    return parse_expired_snapshots(metadata.properties)


def parse_expired_snapshots(properties: Mapping[str, str]) -> ExpiredSnapshots:
    """Parses the record of expired snapshots from table properties."""
    text = properties.get(EXPIRED_SNAPSHOTS_KEY)
    if text is None:
        return ExpiredSnapshots()
    data = orjson.loads(text)
    end_times = {int(snapshot_id): end for snapshot_id, end in data["until"].items()}
    return ExpiredSnapshots(data["begun"], end_times, frozenset(data["digests"]))


def serialize_expired_snapshots(expired_snapshots: ExpiredSnapshots) -> str:
    """Serializes the record of expired snapshots as a table property."""
    end_times = {str(snapshot_id): end for snapshot_id, end in expired_snapshots.until.items()}
    data = {
        "begun": expired_snapshots.begun,
        "until": end_times,
        "digests": sorted(expired_snapshots.digests),
    }
    return orjson.dumps(data).decode()
