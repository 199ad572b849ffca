"""The rows and events of an entity that an erasure has found."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.offline.ingest import dead_letter_name


@dataclass(frozen=True, slots=True, eq=False)
class SubjectEvents:
    """The subject's events in one stream, with their partition offsets and ID digests.

    ``first`` holds each partition's earliest retained offset.
    """

    source: Source
    offsets: Mapping[int, frozenset[int]]
    ids: frozenset[bytes]
    rows: tuple[Mapping[str, Any], ...] = ()
    first: Mapping[int, int] = field(default_factory=dict)

    @property
    def tables(self) -> tuple[str, str]:
        """The stream's lake table and its dead-letter table."""
        return self.source.table, dead_letter_name(self.source)


@dataclass(slots=True, eq=False)
class FoundRows:
    """The entity's rows and events in the original installation, read before they were erased.

    A backup that shares its servers needs them to find composite keys and event IDs. Any backup
    records ``erased_at``, the time up to which the entity's rows stay out (UTC µs).
    """

    tables: list[tuple[str, pa.Table]] = field(default_factory=list)
    events: tuple[SubjectEvents, ...] = ()
    erased_at: int = 0
