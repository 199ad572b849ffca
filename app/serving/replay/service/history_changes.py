"""Finds how the lake differs from what the online store had when requests were served."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import suppress

import numpy as np
import pyarrow as pa

from tondo.app.errors import Unavailable
from tondo.app.installation.compose import Platform
from tondo.app.installation.pending_erasures import read_pending
from tondo.app.serving.replay.service.parts import LogPart
from tondo.app.serving.replay.service.reasons import Reason
from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Mask
from tondo.features.definitions.derivations import upstream_sources
from tondo.features.definitions.plan import ViewPlan
from tondo.features.offline.ingest import ERASED_AT_KEY, REPLACED_AT_KEY
from tondo.features.online.comparable import change_marks, expired_before
from tondo.features.online.recomputing.backfills import Backfill, find_backfill, with_joined_views
from tondo.features.online.recomputing.boundaries import served_boundaries
from tondo.features.online.recomputing.served_events import NEVER
from tondo.features.online.view_ids import view_id


class HistoryChanges:
    """The erasures, replacements, expiry and backfills that affect one plan's served values."""

    def __init__(self, platform: Platform, parts: Sequence[LogPart]) -> None:
        plan = parts[0].package.plan
        self._platform, self._plan, self._lake = platform, plan, platform.lake()
        sources = [each.view.source for view in plan.views for each in with_joined_views(view)]
        tables = {s.table: s for source in sources for s in (source, *upstream_sources(source))}
        self._marks = {table: change_marks(each, self._lake) for table, each in tables.items()}
        self._library = platform.library()
        stale_views = read_pending(platform.home).stale_views
        self._stale = [
            v for each in stale_views if not each.is_outage_snapshot for v in each.versions
        ]
        self.backfills = defaultdict[str, dict[int, Backfill]](dict)
        self._uncertain_versions = defaultdict[str, list[int]](list)
        served = {
            view.role: served_boundaries(plan, view, self._lake, _first_requests(parts, view.role))
            for view in plan.views
            if view.view.source.is_hybrid
        }
        self.boundaries = {role: each.readable for role, each in served.items()}
        self._expired_versions = {role: [*each.expired] for role, each in served.items()}

    def find_backfills(self, parts: Sequence[LogPart]) -> bool:
        """Looks for rows that served versions lacked, and returns whether there may be any."""
        for view in self._plan.views:
            snapshots = {}
            with suppress(Unavailable):
                versions = self._platform.online().versions(view_id(view.view))
                snapshots = {(each.number, each.cut): each.snapshot for each in versions}
            first_requests = _first_requests(parts, view.role)
            for each in with_joined_views(view):
                if each.view.source.at is None:
                    self._find_in_table(view, each, first_requests, snapshots)
        return bool(self.backfills or self._uncertain_versions)

    def _find_in_table(
        self,
        view: ViewPlan,
        reader: ViewPlan,
        first_requests: dict[tuple[int, int], int],
        snapshots: dict[tuple[int, int], int],
    ) -> None:
        """Searches the table of ``reader``, which is ``view`` or a view that its source joins."""
        commits = {s.id: s.at for s in self._lake.history(reader.view.source.table).snapshots}

        def snapshot_at(time: int) -> int:
            return [0, *(snapshot for snapshot, at in commits.items() if at <= time)][-1]

        for (number, cut), served_at in first_requests.items():
            snapshot = snapshots.get((number, cut), -1) if reader is view else -1
            if snapshot and snapshot not in commits:
                # The version is gone, but it was built between its cut and its first request.
                if not find_backfill(reader, self._lake, snapshot_at(min(cut, served_at)), cut):
                    continue
                self._uncertain_versions[view.role].append(number)
                if reader is not view or not (snapshot := snapshot_at(served_at)):
                    continue
            if backfill := find_backfill(view, self._lake, snapshot, cut):
                self.backfills[view.role][number] = backfill

    def causes(self, view: ViewPlan, part: LogPart, log: pa.Table) -> Iterator[tuple[Reason, Mask]]:
        """Yields the rows in which each kind of change can have altered a view's features."""
        positions, now = part.positions(view.role), self._platform.clock.now()
        times, served_at = to_micros_array(log["at"]), to_micros_array(log["logged_at"])
        stale = [each.number for each in self._stale if each.view == view_id(view.view)]
        yield Reason.ERASED, np.isin(positions.versions, stale)
        for each in with_joined_views(view):
            source = each.view.source
            tables = [input.table for input in (source, *upstream_sources(source))]
            for table in () if self._is_erased_whole(view) else tables:
                yield Reason.ERASED, served_at <= self._mark(table, ERASED_AT_KEY)
            yield Reason.REPLACED, positions.cuts <= self._mark(source.table, REPLACED_AT_KEY)
            yield Reason.EXPIRED, times < expired_before(each, now)
            is_pinned = source.at is None or (each is view and source.is_hybrid)
            yield Reason.EXTERNAL, np.full(len(times), not is_pinned)
        expired_versions = self._expired_versions.get(view.role, [])
        yield Reason.SNAPSHOT_EXPIRED, np.isin(positions.versions, expired_versions)
        uncertain_versions = self._uncertain_versions.get(view.role, [])
        yield Reason.BACKFILL, np.isin(positions.versions, uncertain_versions)

    def _is_erased_whole(self, view: ViewPlan) -> bool:
        """Whether an erasure removes all of a key's events and requests, or else none of them.

        It then explains no difference in the requests that remain.
        """
        definition, source = view.view, view.view.source
        keys, library = definition.entity.keys, self._library
        if len(keys) != 1 or source.derived or source.joins or self._plan.keys_of(view.role):
            return False
        views = [
            v
            for v in (*library.views(), *library.earlier_views())
            if v.source.table == source.table
        ]
        has_other_key = any(v.key or v.entity != definition.entity for v in (definition, *views))
        other_entities = (each for each in library.entities() if each.keys not in ((), keys))
        columns = source.view_columns.keys()
        return not has_other_key and not any(columns & {*each.keys} for each in other_entities)

    def _mark(self, table: str, key: str) -> int:
        return int(self._marks.get(table, {}).get(key, -NEVER))


def _first_requests(parts: Sequence[LogPart], role: str) -> dict[tuple[int, int], int]:
    """Returns when each of a role's versions was first served (UTC µs), by number and cut."""
    first_requests: dict[tuple[int, int], int] = {}
    for part in parts:
        positions, served_at = part.positions(role), to_micros_array(part.log()["logged_at"])
        rows = pa.table({"number": positions.versions, "cut": positions.cuts, "at": served_at})
        for row in rows.group_by(["number", "cut"]).aggregate([("at", "min")]).to_pylist():
            if row["number"] > 0:
                version = row["number"], row["cut"]
                first_requests[version] = min(first_requests.get(version, NEVER), row["at_min"])
    return first_requests
