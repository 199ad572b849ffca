"""Writes head updates of any size to Redis atomically.

A script blocks all other Redis clients, so only a small flush runs as a single script. A large
flush is written in batches to a separate piece, which then atomically overlays the head: readers
prefer its cells and use its position. Its cells are then copied into the head in batches, which
readers do not notice, and the overlay is removed. If the writer dies, the next write finishes the
merge.
"""

from __future__ import annotations

import contextlib
import itertools
import secrets
from collections.abc import Iterable, Mapping

import redis

from tondo.features.online.catalog import (
    Entries,
    encode_entries,
    get_entry,
    referenced_files,
    with_head,
)
from tondo.features.online.provenance import Head, Version
from tondo.features.online.redis.scripts import (
    ATTACH_OVERLAY_SCRIPT,
    MARKER_FIELD,
    MERGE_OVERLAY_SCRIPT,
    STATUS_DATA_LOST,
    STATUS_STALE,
    WRITE_HEAD_SCRIPT,
)
from tondo.features.online.redis.versions import (
    HEAD,
    MAX_ATTEMPTS,
    BatchLimits,
    PendingPiece,
    StoredVersions,
    VersionCatalog,
    contention_error,
    referenced_pieces,
    split_layers,
)
from tondo.features.online.sealing import damaged_data_error, pack_head, seal_cell
from tondo.features.online.store import Cell

_INITIAL_COPY_BATCH, _MAX_COPY_BATCH = 16, 512  # cells


class RedisHeadWriter:
    """Writes head cells and positions to Redis. Errors from redis-py are not translated."""

    def __init__(
        self,
        client: redis.Redis,
        versions: VersionCatalog,
        batch_limits: BatchLimits,
        written_offsets: dict[str, int],
    ) -> None:
        self._client = client
        self._versions = versions
        self._portion = batch_limits
        self._written_offsets = written_offsets
        self._write_script = client.register_script(WRITE_HEAD_SCRIPT)
        self._attach_script = client.register_script(ATTACH_OVERLAY_SCRIPT)
        self._merge_script = client.register_script(MERGE_OVERLAY_SCRIPT)

    def write(self, version: Version, partition: int, cells: Iterable[Cell], head: Head) -> None:
        """Upserts head cells and sets the position. Raises DamagedData if Redis lost data."""
        batches = self._portion.encode_batches(cells)
        first_batch = next(batches, {})
        second_batch = next(batches, None)
        if second_batch is None:
            self._write_in_place(version, partition, first_batch, head)
        else:
            self._write_as_overlay(
                version, partition, itertools.chain((first_batch, second_batch), batches), head
            )

    def merge_overlays(self, view: str) -> StoredVersions:
        """Merges all pending overlays into their heads and returns the view's versions.

        This includes overlays left behind by crashed writers.
        """
        for _ in range(MAX_ATTEMPTS):
            stored_versions = self._versions.now(view)
            if referenced_pieces(stored_versions.entries) == referenced_files(
                stored_versions.entries
            ):
                return stored_versions
            for entry in stored_versions.entries:
                for partition in range(len(entry.heads)):
                    self._merge_overlay(entry.version, partition)
        raise contention_error(view)

    def _write_in_place(
        self, version: Version, partition: int, cells: Mapping[bytes, bytes], head: Head
    ) -> None:
        view, fields = version.view, [part for pair in cells.items() for part in pair]
        for _ in range(MAX_ATTEMPTS):
            stored_versions, name = self._merge_overlay(version, partition)
            if name is None:
                self._create_head(version, partition)
                continue
            status = self._write_script(
                keys=[self._versions.key(view), self._versions.piece_key(name)],
                args=[*self._script_args(stored_versions, name, head), *fields],
            )
            if self._check_write_status(view, name, head, status):
                return
        raise contention_error(view)

    def _write_as_overlay(
        self,
        version: Version,
        partition: int,
        batches: Iterable[Mapping[bytes, bytes]],
        head: Head,
    ) -> None:
        overlay = _new_head_name()
        try:
            cell_count = self._versions.fill(overlay, batches)
            self._cover(version, partition, overlay, cell_count, head)
        finally:
            with contextlib.suppress(redis.RedisError):  # it expires, or the next write merges it
                if overlay in referenced_pieces(self._versions.now(version.view).entries):
                    self._merge_overlay(version, partition)
                else:
                    self._client.unlink(self._versions.piece_key(overlay))

    def _cover(
        self, version: Version, partition: int, overlay: str, cell_count: int, head: Head
    ) -> None:
        """Attaches a completed piece as a head's overlay, unless the head's offset is higher."""
        view = version.view
        for _ in range(MAX_ATTEMPTS):
            stored_versions, name = self._merge_overlay(version, partition)
            layer_names = overlay if name is None else f"{overlay} {name}"
            new_entries = encode_entries(
                with_head(stored_versions.entries, version, partition, layer_names)
            )
            base_key = self._versions.piece_key(name or overlay)
            status = self._attach_script(
                keys=[self._versions.key(view), base_key, self._versions.piece_key(overlay)],
                args=[
                    *self._script_args(stored_versions, name or overlay, head),
                    new_entries,
                    cell_count,
                ],
            )
            if self._check_write_status(view, name or overlay, head, status):
                return
        raise contention_error(view)

    def _script_args(
        self, stored_versions: StoredVersions, name: str, head: Head
    ) -> list[bytes | int]:
        """Builds the script arguments: versions, offset, minimum stored offset and position."""
        position = seal_cell(MARKER_FIELD, pack_head(head))
        return [
            stored_versions.raw or b"",
            head.offset,
            self._written_offsets.get(name, 0),
            position,
        ]

    def _check_write_status(self, view: str, name: str, head: Head, status: int) -> bool:
        """Checks a script's result. Returns False if the versions changed, to request a retry."""
        if status == STATUS_DATA_LOST:
            raise damaged_data_error(f"a head of {view}")
        if status == STATUS_STALE:
            return False
        self._versions.replication.confirm_writes()
        if status == 1:
            self._written_offsets[name] = head.offset
        return True

    def _merge_overlay(self, version: Version, partition: int) -> tuple[StoredVersions, str | None]:
        """Merges any overlay into a head, and returns the view's versions and the head's name."""
        for _ in range(MAX_ATTEMPTS):
            stored_versions = self._versions.now(version.view)
            name = get_entry(stored_versions.entries, version).heads[partition]
            if name is None or len(split_layers(name)) == 1:
                return stored_versions, name
            if self._copied(version.view, stored_versions, *split_layers(name)):
                self._remove_overlay(version, partition, name)
        raise contention_error(version.view)

    def _copied(self, view: str, stored_versions: StoredVersions, overlay: str, base: str) -> bool:
        """Copies an overlay into its head; returns False if the versions have changed."""
        keys = [self._versions.key(view), *map(self._versions.piece_key, (overlay, base))]
        cursor, batch_size = b"0", _INITIAL_COPY_BATCH
        while True:
            reply = self._merge_script(
                keys=keys, args=[stored_versions.raw or b"", cursor, batch_size]
            )
            if reply == STATUS_STALE:
                return False
            cursor, size = reply
            if cursor == b"0":
                return True
            capacity = batch_size * self._portion.size // max(size, 1)
            batch_size = max(1, min(capacity, 2 * batch_size, _MAX_COPY_BATCH))

    def _remove_overlay(self, version: Version, partition: int, name: str) -> None:
        def without_overlay(entries: Entries) -> Entries:
            is_unchanged = get_entry(entries, version).heads[partition] == name
            base_name = split_layers(name)[-1]
            return with_head(entries, version, partition, base_name) if is_unchanged else entries

        self._versions.change(version.view, without_overlay)

    def _create_head(self, version: Version, partition: int) -> None:
        """Creates an empty head if the partition does not have one."""
        name = _new_head_name()
        initial_position = seal_cell(MARKER_FIELD, pack_head(Head(0, None, version.cut)))

        def with_new_head(entries: Entries) -> Entries:
            has_head = get_entry(entries, version).heads[partition] is not None
            return entries if has_head else with_head(entries, version, partition, name)

        self._versions.change(
            version.view, with_new_head, PendingPiece(HEAD, name, initial_position)
        )


def _new_head_name() -> str:
    return f"{HEAD}:{secrets.token_hex(8)}"
