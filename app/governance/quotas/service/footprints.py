"""Caches table footprints (sizes and row counts), so only changed tables are reread."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import orjson

from tondo.features.offline.lake import Snapshot
from tondo.features.offline.tables.footprint import Footprint
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.system.files import atomic_write, unique_temp_path


class FootprintCache:
    """A memory and disk cache of table footprints. The files in ``folder`` are safe to delete."""

    def __init__(self, lake: MaintainedLake, folder: Path) -> None:
        self._lake, self._folder = lake, folder
        self._cache: dict[str, Footprint] = {}

    def get(self, table: str, version: str) -> Footprint:
        """Returns a table's footprint at ``version`` (from ``lake.versions()``) or later."""
        footprint = self._cache.get(table) or self._load(table)
        if footprint.version != version:
            footprint = self._lake.footprint(table, footprint)
            self._save(table, footprint)
        self._cache[table] = footprint
        return footprint

    def _load(self, table: str) -> Footprint:
        with suppress(OSError, ValueError, TypeError, KeyError):
            data = orjson.loads((self._folder / f"{table}.json").read_bytes())
            tuple_fields = {
                name: tuple(data[name]) for name in ("load_times", "load_totals", "cursor")
            }
            last_snapshot = data["last"] and Snapshot(**{**data["last"], "tags": ()})
            return Footprint(**{**data, **tuple_fields, "last": last_snapshot})
        return Footprint()

    def _save(self, table: str, footprint: Footprint) -> None:
        path = self._folder / f"{table}.json"
        with suppress(OSError):
            self._folder.mkdir(parents=True, exist_ok=True)
            with atomic_write(path, unique_temp_path(path)) as temp_path:
                temp_path.write_bytes(orjson.dumps(footprint))
