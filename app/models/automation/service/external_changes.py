"""Watches external tables for the schedules that have ``new_data``.

The checks run in the background. The lake records what they last saw, so that a restart neither
misses a change nor reports one.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

import orjson

from tondo.app.check_failures import Unknown
from tondo.app.errors import Unavailable
from tondo.app.installation.stores.offline import OfflineStores
from tondo.app.monitoring.alerts import (
    NO_RESULT_YET,
    BackgroundCheck,
    CheckTiming,
    refresh,
)
from tondo.features.definitions.sources import Source
from tondo.features.durations import HOUR, MINUTE
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.external.table import short_digest
from tondo.features.offline.stored_events import with_input_schema

_TIMING = CheckTiming(shortest=MINUTE, longest=HOUR, timeout=10 * MINUTE)


@dataclass(frozen=True, slots=True)
class _WatchedVersion:
    snapshot: int
    bookmark: str
    changed_at: int


class ExternalChanges:
    """Checks a table only while a schedule asks about it, and waits ``wait`` µs for the check."""

    def __init__(self, platform: OfflineStores, wait: int = 0) -> None:
        self._platform, self._wait = platform, wait
        self._checks: dict[Source, BackgroundCheck[int]] = {}

    def changed_at(self, source: Source) -> int | None:
        """Returns when a change was last noticed (UTC µs), or None before the first check ends.

        Raises Unavailable if the last check failed or timed out.
        """
        source = source.external_part
        if source not in self._checks:
            clock = self._platform.clock
            self._checks[source] = BackgroundCheck(partial(self._check, source), clock, _TIMING)
        refresh(self._checks[source], wait=self._wait)
        if not isinstance(result := self._checks[source].result, Unknown):
            return result
        if result.why != NO_RESULT_YET:
            raise Unavailable(
                f"source {source.name!r} could not be checked for new data: {result.why}",
                "Check that the platform's head node can reach the table, and has its credentials.",
            )
        version = self._read_version(source)
        return version.changed_at if version else None

    def _check(self, source: Source) -> int:
        lake, previous = self._platform.lake(), self._read_version(source)
        table = open_external(with_input_schema(lake, source))
        snapshot = table.latest()
        bookmark = table.bookmark(snapshot)
        if previous and (previous.snapshot, previous.bookmark) == (snapshot, bookmark):
            return previous.changed_at
        changed_at = self._platform.clock.now()
        if previous and not table.has_new_data(previous.snapshot, previous.bookmark):
            changed_at = previous.changed_at  # a compaction, after which the old snapshot expires
        version = _WatchedVersion(snapshot, bookmark, changed_at)
        lake.write_document(_document_name(source), orjson.dumps(version).decode())
        return changed_at

    def _read_version(self, source: Source) -> _WatchedVersion | None:
        text = self._platform.lake().read_document(_document_name(source))
        return _WatchedVersion(**orjson.loads(text)) if text else None


def _document_name(source: Source) -> str:
    """Includes the columns, because a bookmark covers only those that the source declares."""
    return f"watched-{short_digest([source.name, source.table, sorted(source.schema or ())])}"
