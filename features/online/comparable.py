"""Decides which served values can still be recomputed from the lake, and explains the others."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import replace
from functools import partial

import numpy as np

from tondo.features.algebra.view import to_micros_array
from tondo.features.batch.queries import Mask
from tondo.features.definitions.plan import ServicePlan, ViewPlan, select_outputs
from tondo.features.definitions.sources import Source
from tondo.features.durations import DAY
from tondo.features.language.previous import previous_reach
from tondo.features.offline.events import open_event_table
from tondo.features.offline.external.opening import last_erasure
from tondo.features.offline.hybrid.boundary import read_boundary
from tondo.features.offline.ingest import ERASED_AT_KEY, REPLACED_AT_KEY
from tondo.features.offline.lake import Lake
from tondo.features.online.consistency import LoggedRows
from tondo.features.online.provenance import Version
from tondo.features.online.recomputing.backfills import Backfill, find_backfill, with_joined_views
from tondo.features.online.recomputing.boundaries import served_boundaries
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.recomputing.served_events import NEVER
from tondo.features.online.served import NOWHERE
from tondo.features.online.store import OnlineReads
from tondo.features.online.view_ids import base_view_id, online_views, view_id

_Exclusion = tuple[str, Mask, str]
"""A role, the rows for which it cannot be recomputed, and the reason."""
_NEW_REQUESTS = "Send new requests, then check again."
_NOT_SERVED = "they were errors or substitutes. To see why, run: tondo explain REQUEST_ID"


def comparable_rows(
    plan: ServicePlan,
    lake: Lake,
    rows: LoggedRows,
    now: int,
    stale: Collection[Version] = (),
    online: Collection[Version] = (),
) -> LoggedRows:
    """Leaves out the values whose events were replaced, erased or expired by ``now`` (UTC µs).

    ``stale`` are the versions that an erasure could not rebuild, and ``online`` those that exist.
    """
    not_served = sum(int((~mask).sum()) for mask in rows.checked.values())
    exclusions = [
        each for view in plan.views for each in _changed(plan, view, lake, rows, stale, online)
    ]
    exclusions += [each for view in plan.views for each in _expired(view, rows, now)]
    rows = _leave_out(plan, replace(rows, left_out=Counter({_NOT_SERVED: not_served})), exclusions)
    for view in (each for each in plan.views if each.view.source.is_hybrid):
        rows = _with_boundaries(plan, view, lake, rows)
    return rows


def _with_boundaries(plan: ServicePlan, view: ViewPlan, lake: Lake, rows: LoggedRows) -> LoggedRows:
    """Adds a reader for each served version of a view, or leaves out that version's values."""
    source, positions = view.view.source, rows.positions[view.role]
    served = {(p.version, p.cut) for p in positions if p != NOWHERE}
    boundaries = served_boundaries(plan, view, lake, served)
    snapshot = open_event_table(source, lake).latest()
    by_boundary = {
        each: partial(open_event_table(source, lake, boundary=each).pieces, snapshot)
        for each in set(boundaries.readable.values())
    }
    readers = {number: by_boundary[each] for number, each in boundaries.readable.items()}
    numbers, name = np.array([p.version for p in positions]), view.view.name
    hint = f"To compare later requests, run: tondo features materialize {name}"
    exclusions = [
        (view.role, numbers == number, f"their snapshot has expired: {reason}. {hint}")
        for number, reason in boundaries.expired.items()
    ]
    return _leave_out(plan, replace(rows, readers={**rows.readers, view.role: readers}), exclusions)


def with_backfills(
    plan: ServicePlan, lake: Lake, store: OnlineReads, rows: LoggedRows
) -> LoggedRows:
    """Records the backfilled rows that each served version lacks; returns ``rows`` if none does.

    The snapshot of a dropped version is unknown, so its values are left out if it may lack any.
    """
    backfills: dict[str, dict[int, Backfill]] = {}
    exclusions = [each for view in plan.views for each in _untracked(plan, view, lake, store, rows)]
    for view in (each for each in plan.views if each.view.source.at is None):
        table, positions = view.view.source.table, rows.positions[view.role]
        commit_times = {each.id: each.at for each in lake.history(table).snapshots}
        snapshots = {
            (version.number, version.cut): version.snapshot
            for version in _versions(plan, view, store)
            if not version.snapshot or version.snapshot in commit_times
        }
        for number, cut in sorted({(p.version, p.cut) for p in positions if p != NOWHERE}):
            earliest = [0, *(snapshot for snapshot, at in commit_times.items() if at <= cut)][-1]
            backfill = find_backfill(view, lake, snapshots.get((number, cut), earliest), cut)
            if backfill and (number, cut) in snapshots:
                backfills.setdefault(view.role, {})[number] = backfill
            elif backfill:
                reason = (
                    "they came from view versions that no longer exist, and that may have lacked "
                    f"rows backfilled into {table}. {_NEW_REQUESTS}"
                )
                is_served = np.array([(p.version, p.cut) == (number, cut) for p in positions])
                exclusions.append((view.role, is_served, reason))
    if not (backfills or exclusions):
        return rows
    return _leave_out(plan, replace(rows, backfills=backfills), exclusions)


def _versions(plan: ServicePlan, view: ViewPlan, store: OnlineReads) -> list[Version]:
    names = (name for name, each in online_views(plan).items() if each == view.view)
    return [version for name in names for version in store.versions(name)]


def _untracked(
    plan: ServicePlan, view: ViewPlan, lake: Lake, store: OnlineReads, rows: LoggedRows
) -> Iterator[_Exclusion]:
    """Finds changes to the past of external and joined tables, which the check cannot undo."""
    positions, name = rows.positions[view.role], view.view.name
    snapshots = {(each.number, each.cut): each.snapshot for each in _versions(plan, view, store)}
    for reader in with_joined_views(view):
        source, served = reader.view.source, {(p.version, p.cut) for p in positions if p != NOWHERE}
        if reader is view and not source.has_lake_table:
            latest = open_event_table(source, lake).latest()
            changed = {each for each in served if snapshots.get(each) != latest}
        elif reader is not view and source.at is None:
            changed = {each for each in served if _changed_before(reader, lake, each[1])}
        elif reader is not view and source.is_hybrid:
            boundary = read_boundary(lake, source, open_event_table(source, lake).latest())
            changed = {each for each in served if each[1] <= boundary.recorded_at}
        else:
            continue
        reason = (
            f"{source.table} changed after {name} was materialized. To compare later requests, "
            f"run: tondo features materialize {name}"
        )
        yield view.role, np.array([(p.version, p.cut) in changed for p in positions], bool), reason


def _changed_before(view: ViewPlan, lake: Lake, cut: int) -> bool:
    """Whether rows that were available before ``cut`` may have been loaded or replaced after it."""
    commits = lake.history(view.view.source.table).snapshots
    snapshot = [0, *(each.id for each in commits if each.at <= cut)][-1]
    was_replaced = any(each.kind == "replace" and each.at > cut for each in commits)
    return was_replaced or find_backfill(view, lake, snapshot, cut) is not None


def _leave_out(plan: ServicePlan, rows: LoggedRows, exclusions: list[_Exclusion]) -> LoggedRows:
    """Applies each exclusion to the outputs that read its role, directly or through a key."""
    checked, left_out = dict(rows.checked), rows.left_out.copy()
    exclusions = [(role, mask, reason) for role, mask, reason in exclusions if mask.any()]
    for role, mask, _ in exclusions:
        if (mask | np.array([p == NOWHERE for p in rows.positions[role]])).all():
            mask[:] = True  # only null keys remain, which must not make a check pass
    for column in rows.checked if exclusions else ():
        roles = {view.role for view in select_outputs(plan, [column]).views}
        for role, mask, reason in exclusions:
            if role in roles:
                left_out[reason] += int((checked[column] & mask).sum())
                checked[column] = checked[column] & ~mask
    return replace(rows, checked=checked, left_out=+left_out)


def _changed(
    plan: ServicePlan,
    view: ViewPlan,
    lake: Lake,
    rows: LoggedRows,
    stale: Collection[Version],
    online: Collection[Version],
) -> Iterator[_Exclusion]:
    name, table, positions = view.view.name, view.view.source.table, rows.positions[view.role]
    hint = f"To compare later requests, run: tondo features materialize {name}"
    if numbers := [each.number for each in stale if base_view_id(each.view) == view_id(view.view)]:
        is_stale = np.isin([p.version for p in positions], numbers)
        yield view.role, is_stale, f"an erasure has not rebuilt {name}. {hint}"
    marks = change_marks(view.view.source, lake)

    def is_cut_before(mark: str) -> Mask:
        time = int(marks[mark])
        return np.array([p.cut <= time and p != NOWHERE for p in positions], dtype=bool)

    if REPLACED_AT_KEY in marks:
        reason = f"rows of {table} were replaced after {name} was materialized. {hint}"
        # A version can have an early cut although it was built after the replacement.
        later = {s.id for s in lake.history(table).snapshots if s.at > int(marks[REPLACED_AT_KEY])}
        rebuilt = {(each.number, each.cut) for each in online if each.snapshot in later}
        is_older = np.array([(p.version, p.cut) not in rebuilt for p in positions], dtype=bool)
        yield view.role, is_cut_before(REPLACED_AT_KEY) & is_older, reason
    if ERASED_AT_KEY in marks:
        # An erasure cleans or rebuilds views at their old cuts, so later requests are comparable.
        is_earlier = is_cut_before(ERASED_AT_KEY)
        if plan.clock != "replay":  # a replayed time does not tell when the request was served
            times = to_micros_array(rows.spine.column(REQUEST_TIME_COLUMN))
            is_earlier, hint = is_earlier & (times <= int(marks[ERASED_AT_KEY])), _NEW_REQUESTS
        yield view.role, is_earlier, f"they may include events since erased from {table}. {hint}"


def change_marks(source: Source, lake: Lake) -> dict[str, str]:
    """Returns the marks of a source's lake table, with the last erasure from its external one."""
    marks = dict(lake.describe(source.table).summary) if source.table in lake.tables() else {}
    if source.at is not None and (erased_at := last_erasure(source, lake)):
        marks[ERASED_AT_KEY] = str(max(erased_at, int(marks.get(ERASED_AT_KEY, 0))))
    return marks


def expired_before(view: ViewPlan, now: int) -> int:
    """Returns the time (UTC µs) before which a view's windows reach further back than ``keep=``."""
    keep = view.view.source.keep
    if keep is None:
        return -NEVER
    ages = (each.max_event_age(view.view.hop) or 0 for each in view.aggregations.values())
    lookback = max(ages, default=0) + previous_reach(*view.aggregations.values())
    return (now - keep) // DAY * DAY + lookback


def _expired(view: ViewPlan, rows: LoggedRows, now: int) -> Iterator[_Exclusion]:
    source = view.view.source
    if source.keep is not None:
        times = to_micros_array(rows.spine.column(REQUEST_TIME_COLUMN))
        reason = f"their windows reach further back than keep= of {source.name}. {_NEW_REQUESTS}"
        yield view.role, times < expired_before(view, now), reason
