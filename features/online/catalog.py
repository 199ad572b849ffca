"""An online store's metadata for a view: its versions and their pieces.

A piece is a whole tail or one partition's head. It is a file in an embedded store, and a named set
of cells on a server. Names are never reused.
"""

from __future__ import annotations

import dataclasses
import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

import orjson

from tondo.features.errors import BadInput, Conflict, DamagedData, NotFound
from tondo.features.online.provenance import Version
from tondo.features.online.store import TailSummary

_LAYERED_FORMAT = 2


@dataclass(frozen=True, slots=True)
class TailFile:
    """The name, size and CRC-32 of one immutable layer of a tail.

    File-based stores measure the size in bytes. Server-based stores measure it in cells and set the
    CRC-32 to 0. ``written_by`` is the number of the version that wrote an inherited layer, or 0.
    """

    name: str
    size: int
    checksum: int
    written_by: int = 0


@dataclass(frozen=True, slots=True)
class VersionEntry:
    """A catalog entry that links a version to its stored tail and heads.

    ``heads`` contains each partition's head name, or None if that head has not been written.
    ``tail`` is the tail's top layer, and ``lower_layers`` are below it, newest first.
    """

    version: Version
    tail: TailFile | None = None
    heads: tuple[str | None, ...] = ()
    published: bool = False
    lower_layers: tuple[TailFile, ...] = ()
    summary: TailSummary | None = None

    @property
    def layers(self) -> tuple[TailFile, ...]:
        """The tail's layers, newest first. An entity's cell is in the first layer that has one."""
        return () if self.tail is None else (self.tail, *self.lower_layers)

    @property
    def has_erasures(self) -> bool:
        """Whether cells were erased after the tail was written."""
        return self.summary is not None and self.summary.has_erasures

    def with_layers(self, layers: Iterable[TailFile]) -> VersionEntry:
        """Returns a copy whose tail consists of ``layers``."""
        layers = tuple(layers)
        return dataclasses.replace(self, tail=next(iter(layers), None), lower_layers=layers[1:])


Entries = tuple[VersionEntry, ...]
"""A view's versions in order: current, previously published, unpublished."""


def get_entry(entries: Entries, version: Version) -> VersionEntry:
    """Returns a version's entry, or an empty entry if the version is not listed."""
    matching_entries = (entry for entry in entries if entry.version == version)
    return next(matching_entries, VersionEntry(version, heads=(None,) * version.partitions))


def with_tail(entries: Entries, version: Version, *layers: TailFile) -> Entries:
    """Returns the entries with a new tail, dropping failed attempts at the same version number."""
    entry = dataclasses.replace(get_entry(entries, version).with_layers(layers), summary=None)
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


def with_current_version(
    entries: Entries, version: Version, summary: TailSummary | None = None
) -> Entries:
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
    if summary is None or entry.has_erasures:
        summary = entry.summary
    current_entry = dataclasses.replace(entry, published=True, summary=summary)
    return (current_entry, *(e for e in retained_entries if e.version != version))


def mark_erased(entry: VersionEntry) -> VersionEntry:
    """Returns the entry marked as missing cells, so that no incremental load builds on it."""
    summary = entry.summary or TailSummary(entities=0, source_rows=0, recipe="")
    return dataclasses.replace(entry, summary=dataclasses.replace(summary, has_erasures=True))


def mark_all_erased(entries: Entries) -> Entries:
    """Applies ``mark_erased`` to all of a view's versions."""
    return tuple(map(mark_erased, entries))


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
    text = orjson.dumps([_encode_entry(entry) for entry in entries])
    return zlib.crc32(text).to_bytes(4, "big") + text


def decode_entries(raw: bytes) -> Entries:
    """Deserializes entries. Raises DamagedData on a checksum mismatch."""
    if zlib.crc32(raw[4:]).to_bytes(4, "big") != raw[:4]:
        raise DamagedData(
            "a view's version list is damaged",
            "Materialize the view into an empty online store.",
        )
    return tuple(_decode_entry(item) for item in orjson.loads(raw[4:]))


def _encode_entry(entry: VersionEntry) -> dict[str, Any]:
    tail: dict[str, Any] | None = None
    if any(layer.written_by for layer in entry.layers):
        # Releases that only know format 1 fail on this, instead of serving a single layer.
        tail = {"format": _LAYERED_FORMAT, "layers": entry.layers}
    elif entry.tail:
        tail = {"name": entry.tail.name, "size": entry.tail.size, "checksum": entry.tail.checksum}
    version = dataclasses.asdict(entry.version)
    item = {
        "version": version,
        "tail": tail,
        "heads": entry.heads,
        "published": entry.published,
    }
    if layout := version.pop("layout"):  # earlier releases reject unknown fields in a version
        item["layout"] = layout
    return item if entry.summary is None else {**item, "summary": entry.summary}


def _decode_entry(item: dict[str, Any]) -> VersionEntry:
    tail = item["tail"]
    layers = tail.get("layers", [tail]) if tail else ()
    entry = VersionEntry(
        Version(**item["version"], layout=item.get("layout", "")),
        heads=tuple(item["heads"]),
        published=item["published"],
        summary=TailSummary(**item["summary"]) if "summary" in item else None,
    )
    return entry.with_layers(TailFile(**layer) for layer in layers)


def part_names(entry: VersionEntry) -> list[str]:
    """Returns the names of a version's tail layers and heads, in that order."""
    return [layer.name for layer in entry.layers] + [name for name in entry.heads if name]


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
