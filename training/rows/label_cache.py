"""Keeps regular rows and their labels in the step cache, since they do not depend on features."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast

import pyarrow as pa

from tondo.features.definitions.serial import to_canonical_json, to_data
from tondo.features.errors import DamagedData
from tondo.features.offline.joining.spine import PART_ROWS
from tondo.features.offline.lake import Lake
from tondo.features.values.naming import is_lake_table
from tondo.training.caching.cache import StepCache
from tondo.training.caching.keys import digest_with_environment


@dataclass(frozen=True, slots=True)
class LabelCache:
    """Caches what is computed from ``snapshots``. Entries have no family, so erasures drop all."""

    cache: StepCache | None
    lake: Lake
    snapshots: Mapping[str, int]

    def __call__[T](self, inputs: Sequence[Any], compute: Callable[[], T]) -> T:
        """Returns the result of ``compute``. ``inputs`` are definitions, tables and plain data."""
        if self.cache is None or not (key := self._key(inputs)):
            return compute()
        with suppress(DamagedData, OSError):
            if output := self.cache.get(key, None):
                return cast(T, output.value)
        value = compute()
        with suppress(OSError):
            self.cache.put(key, value)
        return value

    def _key(self, inputs: Sequence[Any]) -> str:
        list_files = getattr(self.lake, "files", None)
        if list_files is None or not all(map(is_lake_table, self.snapshots)):
            return ""
        data = [_digest(each) if isinstance(each, pa.Table) else to_data(each) for each in inputs]
        if b'"python_function"' in to_canonical_json(data):  # a failure may not happen again
            return ""
        # An erasure rewrites a snapshot's files and keeps its id.
        files = {
            table: [snapshot, *sorted(file.path for file in list_files(table, snapshot=snapshot))]
            for table, snapshot in self.snapshots.items()
            if snapshot
        }
        return digest_with_environment("labels", data, files)


def _digest(rows: pa.Table) -> str:
    digest = hashlib.sha256()
    for start in range(0, len(rows) or 1, PART_ROWS):
        with pa.ipc.new_stream(sink := pa.BufferOutputStream(), rows.schema) as writer:
            writer.write_table(rows.slice(start, PART_ROWS).combine_chunks())
        digest.update(sink.getvalue())
    return digest.hexdigest()
