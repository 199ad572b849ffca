"""An online store's metadata for a view: its versions and their pieces.

A piece is a whole tail or one partition's head. It is a file in an embedded store, and a named set
of cells on a server. Names are never reused.
"""

from __future__ import annotations

import dataclasses
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

import orjson

from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.features.online.store import Version


@dataclass(frozen=True, slots=True)
class TailFile:
    """The name, size and CRC-32 of a completed tail.

    File-based stores measure the size in bytes. Server-based stores measure it in cells and set the
    CRC-32 to 0.
    """

    name: str
    size: int
    checksum: int


@dataclass(frozen=True, slots=True)
class VersionEntry:
    """A catalog entry that links a version to its stored tail and heads.

    ``heads`` contains each partition's head name, or None if that head has not been written.
    """

    version: Version
    tail: TailFile | None = None
    heads: tuple[str | None, ...] = ()
    published: bool = False


Entries = tuple[VersionEntry, ...]
"""A view's versions in order: current, previously published, unpublished."""


def get_entry(entries: Entries, version: Version) -> VersionEntry:
    """Returns a version's entry, or an empty entry if the version is not listed."""
    matching_entries = (entry for entry in entries if entry.version == version)
    return next(matching_entries, VersionEntry(version, heads=(None,) * version.partitions))


def with_tail(entries: Entries, version: Version, tail: TailFile) -> Entries:
    """Returns the entries with a new tail, dropping failed attempts at the same version number."""
    entry = dataclasses.replace(get_entry(entries, version), tail=tail)
    remaining_entries = (
        e
        for e in entries
        if e.published or e.version == version or e.version.number != version.number
    )
    return _upsert_entry(tuple(remaining_entries), entry)


def with_head(entries: Entries, version: Version, partition: int, name: str) -> Entries:
    """Returns a copy of the entries with the partition's head set to ``name``."""
    entry = get_entry(entries, version)
    heads = (*entry.heads[:partition], name, *entry.heads[partition + 1 :])
    return _upsert_entry(entries, dataclasses.replace(entry, heads=heads))


def with_current_version(entries: Entries, version: Version) -> Entries:
    """Returns the entries with ``version`` as current, dropping older versions without a tail.

    Raises NotFound if it has no tail.
    """
    entry = get_entry(entries, version)
    if entry.tail is None:
        raise NotFound(
            f"version {version.number} of {version.view} has no tail",
            "Materialize the view first.",
        )
    retained_entries = (e for e in entries if e.tail or e.version.number > version.number)
    current_entry = dataclasses.replace(entry, published=True)
    return (current_entry, *(e for e in retained_entries if e.version != version))


def without_version(entries: Entries, version: Version) -> Entries:
    """Returns the entries without ``version``. Raises Conflict if it is the current version."""
    if published_versions(entries)[:1] == (version,):
        raise Conflict(
            f"version {version.number} of {version.view} is the current version",
            "Publish another version before you drop it.",
        )
    return tuple(entry for entry in entries if entry.version != version)


def published_versions(entries: Entries) -> tuple[Version, ...]:
    """Returns the published versions, starting with the current one."""
    return tuple(entry.version for entry in entries if entry.published)


def referenced_files(entries: Iterable[VersionEntry]) -> set[str]:
    """Returns the names of all files that the entries reference."""
    return {name for entry in entries for name in part_names(entry)}


def encode_entries(entries: Entries) -> bytes:
    """Serializes entries as a checksum followed by JSON."""
    text = orjson.dumps(entries)
    return zlib.crc32(text).to_bytes(4, "big") + text


def decode_entries(raw: bytes) -> Entries:
    """Deserializes entries. Raises DamagedData on a checksum mismatch."""
    if zlib.crc32(raw[4:]).to_bytes(4, "big") != raw[:4]:
        raise DamagedData(
            "a view's version list is damaged",
            "Materialize the view into an empty online store.",
        )
    return tuple(
        VersionEntry(
            Version(**item["version"]),
            TailFile(**item["tail"]) if item["tail"] else None,
            tuple(item["heads"]),
            item["published"],
        )
        for item in orjson.loads(raw[4:])
    )


def part_names(entry: VersionEntry) -> list[str]:
    """Returns the names of a version's tail and heads, in that order."""
    tail_names = [entry.tail.name] if entry.tail else []
    return tail_names + [name for name in entry.heads if name]


def _upsert_entry(entries: Entries, entry: VersionEntry) -> Entries:
    if all(other.version != entry.version for other in entries):
        return (*entries, entry)
    return tuple(entry if other.version == entry.version else other for other in entries)


def version_at(versions: Sequence[Version], query_time: int) -> Version | None:
    """Selects the current or the previous version for a query time (UTC µs)."""
    if len(versions) > 1 and versions[1].cut <= query_time < versions[0].cut:
        return versions[1]
    return versions[0] if versions else None


def check_partition(version: Version, partition: int) -> None:
    """Raises BadInput if the version has no such partition."""
    if not 0 <= partition < version.partitions:
        raise BadInput(
            f"version {version.number} of {version.view} has no partition {partition}",
            f"The partition number must be at least 0 and less than {version.partitions}.",
        )
