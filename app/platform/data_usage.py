"""Measures the rows that a project has received and the bytes that it stores.

Nothing is recorded for this, so nothing can be lost in a restart. Events are counted in their log,
and all other rows by the lake's snapshots. Snapshots that only copy events from a log are left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass
from functools import cache, partial
from itertools import pairwise
from typing import Any

import orjson

from tondo.app.control.catalog import Catalog
from tondo.app.control.chains import homes_of_logs
from tondo.app.control.data_quotas import GB, DataUsage, data_quotas_of
from tondo.app.control.resources import Resource
from tondo.app.platform.compose import Platform
from tondo.features.durations import DAY
from tondo.features.offline.lake import MARK, History, Lake
from tondo.features.sources import DEAD_LETTERS, Source
from tondo.features.stream.landing import is_landing, landed_offsets
from tondo.features.stream.log import EventLog
from tondo.serving.prediction_logs.buffer import family_table, table_name

TABLE_PROJECT = f"{MARK}project"
"""The summary key for the project that a table of batch predictions counts towards."""
_SAMPLED_EVENTS = 32


@dataclass(frozen=True, slots=True)
class _Partition:
    """A partition of a log, with its end at the time of the measurement."""

    log: EventLog
    number: int
    end: int

    def events_since(self, start: int) -> int:
        return max(self.end - self.log.offset_at(self.number, start), 0)

    def bytes_after(self, landed: int, start: int) -> int:
        """The estimated size of the events from the offset ``landed`` and the time ``start`` on."""
        # Duplicates never land, so without a start they could count forever.
        count = min(self.end - landed, self.events_since(start))
        if count <= 0:
            return 0
        sample = self.log.read(self.number, self.end - count, _SAMPLED_EVENTS)
        size = sum(len(orjson.dumps(dict(event.row), default=str)) for event in sample)
        return size * count // max(len(sample), 1)


class UsageMeter:
    """Measures projects, for one thread at a time. A measurement is usable until ``close``."""

    def __init__(self, platform: Platform) -> None:
        self._platform = platform
        self._lake: Lake | None = None
        self._logs: dict[tuple[str, int], Any] = {}

    def measure(self, project: str) -> DataUsage:
        """The current usage of a project. Raises Unavailable if a store does not respond."""
        now = self._platform.clock.now()
        with self._platform.catalog() as catalog:
            current, former = catalog.resources("Source"), catalog.replaced("Source")
            logs = _prediction_logs(catalog)
        if self._lake is None and self._platform.has_lake:
            self._lake = self._platform.lake()
        sources = _latest([*former, *current], "table", project)
        streams = self._with_logs(project, current, former)
        # The logs are read before the lake, so that events which land meanwhile are not missed.
        partitions = [(source, self._partitions(source)) for source in streams]
        received, others = self._histories(project, sources, logs, [*former, *current])
        rows_since = partial(_rows_since, received, [p for _, some in partitions for p in some])
        return DataUsage(
            at=now,
            rows_since=cache(rows_since),
            lake_bytes=sum(h.snapshots[-1].bytes for h in (*received, *others) if h.snapshots),
            log_bytes=sum(self._log_bytes(source, some, now - DAY) for source, some in partitions),
            replaced_bytes=sum(map(_replaced_bytes, received)),
        )

    def close(self) -> None:
        """Closes the logs that were read."""
        while self._logs:
            self._logs.popitem()[1].close()

    def _with_logs(
        self, project: str, current: Sequence[Resource], former: Sequence[Resource]
    ) -> list[Source]:
        """The project's sources that may have a log. Opening any other would create it."""
        on_server = self._platform.settings.stream.log != "embedded"
        running = {source.stream for source in _latest(current, "stream", project) if on_server}
        return [
            source
            for source in _latest([*former, *current], "stream", project)
            if source.stream in running or (self._platform.home.log / str(source.stream)).exists()
        ]

    def _partitions(self, source: Source) -> list[_Partition]:
        key = (str(source.stream), source.partitions)
        if key not in self._logs:
            self._logs[key] = self._platform.event_log(*key)
        log = self._logs[key]
        return [_Partition(log, number, log.end(number)) for number in range(source.partitions)]

    def _log_bytes(self, source: Source, partitions: Sequence[_Partition], start: int) -> int:
        landed = [0] * len(partitions) if self._lake is None else landed_offsets(self._lake, source)
        return sum(each.bytes_after(landed[each.number], start) for each in partitions)

    def _histories(
        self,
        project: str,
        sources: Sequence[Source],
        logs: Mapping[str, str],
        known: Iterable[Resource],
    ) -> tuple[list[History], list[History]]:
        """The project's tables whose rows count as received, and those that only take space."""
        if (lake := self._lake) is None:
            return [], []
        own = {source.table for source in sources}
        of_sources = {r.definition.table for r in known if isinstance(r.definition, Source)}
        received, others = list[History](), list[History]()
        for name in lake.tables():
            if name in own or name.removesuffix(DEAD_LETTERS) in own:
                received.append(lake.history(name))
            elif logs.get(family_table(name)) == project:
                others.append(lake.history(name))
            elif name.removesuffix(DEAD_LETTERS) in of_sources or family_table(name) in logs:
                continue
            elif lake.describe(name).summary.get(TABLE_PROJECT) == project:
                received.append(lake.history(name))
        return received, others


def usage_under(platform: Platform, quota: Resource) -> dict[str, dict[str, float]]:
    """What each project of a quota has received and stores, if the quota limits that."""
    with platform.catalog() as catalog:
        projects = {each.project for each in catalog.resources("Source", "ModelFamily")}
    with closing(UsageMeter(platform)) as meter:
        usages = {name: meter.measure(name) for name in projects if data_quotas_of([quota], name)}
        return {
            name: {"rowsPerDay": usage.rows, "storedGb": round(usage.bytes / GB, 6)}
            for name, usage in usages.items()
        }


def _latest(resources: Iterable[Resource], field: str, project: str) -> list[Source]:
    """For each table or stream, the last source that had it, if that is the project's.

    Deleting a source leaves its data behind, so deleted ones count too.
    """
    latest = {
        getattr(source, field): (resource.project, source)
        for resource in resources
        if isinstance(source := resource.definition, Source) and getattr(source, field)
    }
    return [source for owner, source in latest.values() if owner == project]


def _prediction_logs(catalog: Catalog) -> dict[str, str]:
    """The project of each prediction log, by table."""
    homes = homes_of_logs(catalog.resources("Chain", "ModelFamily"))
    return {table_name(name): home for name, home in homes.items()}


def _rows_since(tables: Sequence[History], partitions: Sequence[_Partition], start: int) -> int:
    loaded = sum(rows for history in tables for at, rows in _loads(history) if at >= start)
    return loaded + sum(partition.events_since(start) for partition in partitions)


def _loads(history: History) -> Iterator[tuple[int, int]]:
    """When a table was given rows that did not come from a log, and how many."""
    before = 0
    for index, snapshot in enumerate(history.snapshots):
        follows_expired = index == 0 and snapshot.at != history.begun
        added = snapshot.rows - before + snapshot.removed_rows
        if added > 0 and not (follows_expired or is_landing(snapshot)):
            yield snapshot.at, added
        before = snapshot.rows


def _replaced_bytes(history: History) -> int:
    """The size of the files that loads have replaced, while the snapshot before them is kept."""
    return sum(
        after.removed_bytes
        for before, after in pairwise(history.snapshots)
        if after.removed_rows
        and after.rows + after.removed_rows > before.rows  # keep= only removes
        and before.until == after.at
    )
