"""Fallbacks for when the store is down or lagging: stale values, snapshots or defaults.

A snapshot is a separate online store on the reader's disk. Its values are computed as of the
snapshot time, because more recent windows would incorrectly appear empty. Values whose TTL has
since elapsed are served as expired.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from graphlib import TopologicalSorter
from operator import attrgetter
from typing import Any, NamedTuple

from tondo.features.algebra.interface import ValueAndState
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import DAY, FOREVER, HOUR, SECOND
from tondo.features.errors import DamagedData, Unavailable
from tondo.features.language.derivation import feature_references
from tondo.features.online.reads.derived import UNKNOWN_VALUE
from tondo.features.online.reads.entries import (
    TIER_EXPIRED_CACHE,
    TIER_SNAPSHOT,
    CachedEntity,
)
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.store import OnlineReads

OUTAGE_GRACE_US = HOUR
"""The maximum age (µs) of cached features in an outage, if ``max_staleness`` is not set.

Most outages are shorter. After a longer one a model may do better without the old values.
"""
MAX_SNAPSHOT_AGE = 7 * DAY
MIN_IDLE_TIME_US = 30 * SECOND
"""The minimum time (µs) before a source counts as stalled. Idle sources report every 10–20 s."""


class AgeLimits(NamedTuple):
    """How far the watermark of each of a plan's views may be behind, in µs.

    Attributes:
        idle: Beyond this, the shortest window may have missed all of its events.
        stalled: The same, but unlimited for a view whose age a ``FreshnessCheck`` judges.
        late: The lesser of that and the service's ``max_staleness``.
    """

    idle: list[int]
    stalled: list[int]
    late: list[int]
    max_staleness: int | None


def age_limits(plan: ServicePlan, views: Sequence[ViewReader], *, is_checked: bool) -> AgeLimits:
    """Returns the limits. ``is_checked`` is the option of ``FeatureReader``."""
    shortest_windows = (min(view.windows.values(), default=FOREVER) for view in views)
    idle = [max(span, MIN_IDLE_TIME_US) + plan.delay for span in shortest_windows]
    stalled = [
        FOREVER if is_checked and view.view.source.stream is None else span
        for view, span in zip(plan.views, idle, strict=True)
    ]
    max_staleness = FOREVER if plan.max_staleness is None else plan.max_staleness
    late = [min(span, max_staleness) for span in stalled]
    return AgeLimits(idle, stalled, late, plan.max_staleness)


class OutageFallback(NamedTuple):
    """Finds an entity that the store did not return. ``mask`` hides what is being erased."""

    views: Sequence[ViewReader]
    limits: AgeLimits
    snapshot: OnlineReads | None
    mask: Callable[[int, bytes, CachedEntity], CachedEntity | None]

    def load(
        self, index: int, key: bytes, query_time: int, expired: Iterable[CachedEntity | None]
    ) -> tuple[CachedEntity | None, str]:
        """Returns the snapshot's entry or an ``expired`` one of a cache, with its tier."""
        cached = max(filter(None, expired), key=attrgetter("since"), default=None)
        entry = cached if cached and self._is_recent(cached, query_time) else None
        if self.snapshot is None or (entry and self._covers_windows(index, entry, query_time)):
            return entry, TIER_EXPIRED_CACHE
        stored = _read_snapshot_entry(self.snapshot, self.views[index], key, query_time)
        if (stored := stored and self.mask(index, key, stored)) is None:
            return entry, TIER_EXPIRED_CACHE
        if cached is None or max(cached.coverage.through, cached.coverage.floor) >= query_time:
            return stored, TIER_SNAPSHOT
        # The cached entry is too stale to serve directly, but it may be newer than the snapshot.
        return max(stored, cached, key=attrgetter("coverage.through")), TIER_SNAPSHOT

    def _is_recent(self, entry: CachedEntity, query_time: int) -> bool:
        if self.limits.max_staleness is None:
            return query_time - entry.since <= OUTAGE_GRACE_US
        return query_time - entry.coverage.through <= self.limits.max_staleness

    def _covers_windows(self, index: int, entry: CachedEntity, query_time: int) -> bool:
        """Whether an expired entry is recent enough to have a value for every window."""
        limits = self.limits
        return limits.max_staleness is not None or query_time - entry.since <= limits.idle[index]


def _read_snapshot_entry(
    snapshot: OnlineReads, view: ViewReader, key: bytes, query_time: int
) -> CachedEntity | None:
    """Reads an entity from the snapshot for ``query_time`` (µs); None if it is unavailable.

    Only a snapshot taken within the week before ``query_time`` is used.
    """
    with suppress(Unavailable, DamagedData):
        (cells,) = snapshot.read([(view.id, key)], query_time)
        version = None if cells is None else cells.version
        if (
            cells is not None
            and version is not None
            and 0 <= query_time - version.cut <= MAX_SNAPSHOT_AGE
        ):
            return view.decode(cells, query_time)
    return None


def mask_missed_windows(
    view: ViewReader, values: Sequence[ValueAndState], outage_us: int
) -> Sequence[ValueAndState]:
    """Marks values as unknown if their window is shorter than the outage of ``outage_us`` µs.

    Such a window would otherwise look as if it had no events.
    """
    spans = [view.windows.get(name, outage_us) for name in view.names]
    return [
        v if span >= outage_us else UNKNOWN_VALUE for v, span in zip(values, spans, strict=True)
    ]


def snapshot_time(entry: CachedEntity) -> int:
    """Returns the time (µs) as of which a snapshot's entry is read."""
    return max(entry.coverage.floor + 1, entry.coverage.through)


def snapshot_values(
    view: ViewReader, entry: CachedEntity, query_time: int
) -> Sequence[ValueAndState]:
    """Returns an entity's values as of the snapshot, with TTL and decay as of ``query_time``."""
    try:
        values_at_snapshot = view.values(entry, snapshot_time(entry), decay_time=query_time)
        values_at_query = view.values(entry, query_time)
    except DamagedData:
        return view.unknown
    return [
        query_value if query_value[1] == "expired" else snapshot_value
        for snapshot_value, query_value in zip(values_at_snapshot, values_at_query, strict=True)
    ]


class FallbackPolicy:
    """Substitutes fallbacks for failed values and values that exceed the staleness limit.

    Defaults never replace ``empty``, ``absent`` or ``expired`` values, because the model was
    trained with those values unchanged.

    ``windows`` maps each view's features to their window lengths. If a source has not been updated
    for an entire window, the value is marked ``stale`` regardless of ``max_staleness``.
    """

    def __init__(self, plan: ServicePlan, windows: Sequence[Mapping[str, int]]) -> None:
        self._default_when_stale = plan.on_stale == "default"
        view_masks, window_spans = view_dependencies(plan, windows)
        self._outputs = [(output.default, view_masks[output.ref]) for output in plan.outputs]
        self._window_spans = [window_spans.get(output.ref, {}) for output in plan.outputs]

    def replace(
        self,
        values: list[Any],
        states: list[str],
        overdue: int,
        late: int,
        unheard: Mapping[int, int],
        old: int = 0,
    ) -> list[str]:
        """Applies fallbacks in place and returns the kind of substitute used for each output.

        ``overdue``, ``late`` and ``old`` are bitmasks of the views that are, respectively, served
        from expired cache entries, staler than allowed, and served from a snapshot. ``unheard``
        maps a view's index to the time (µs) since its last update, if that may exceed a window.
        """
        substitutes = []
        for index, (default, view_mask) in enumerate(self._outputs):
            substitute = "none"
            if view_mask & old and states[index] != "error":
                substitute = "snapshot"
            elif view_mask & late and states[index] != "error":
                substitute = self._apply_stale_policy(index, values, states, default)
            elif states[index] != "error" and (
                view_mask & overdue or (unheard and self._has_missed_window(index, unheard))
            ):
                substitute = "stale"
            elif states[index] == "error" and default is not None:
                values[index], substitute = default, "default"
            substitutes.append(substitute)
        return substitutes

    def mark_ambiguous(self, states: list[str], substitutes: list[str], views: int) -> None:
        """Marks the outputs of ``views`` (a bitmask), which may count the request twice."""
        for index, (_, view_mask) in enumerate(self._outputs):
            if view_mask & views and states[index] != "error" and substitutes[index] == "none":
                substitutes[index] = "ambiguous"

    def _has_missed_window(self, index: int, idle_times: Mapping[int, int]) -> bool:
        """Whether an output's source has had no updates for longer than the output's window."""
        return any(idle_times.get(j, 0) > span for j, span in self._window_spans[index].items())

    def _apply_stale_policy(
        self, index: int, values: list[Any], states: list[str], default: Any
    ) -> str:
        if not self._default_when_stale:
            values[index], states[index] = None, "error"
            return "none"
        if default is None or states[index] != "value":
            return "stale"
        values[index] = default
        return "default"


def view_dependencies(
    plan: ServicePlan, windows: Sequence[Mapping[str, int]]
) -> tuple[dict[str, int], dict[str, dict[int, int]]]:
    """Maps each ``role:feature`` to the views that it, or its entity key, depends on.

    Each result contains a bitmask of those views and the shortest window used from each view.
    """
    view_masks = {
        f"{v.role}:{name}": 1 << view_index
        for view_index, v in enumerate(plan.views)
        for name in v.dtypes
    }
    window_spans = {
        f"{view.role}:{name}": {view_index: span}
        for view_index, (view, view_windows) in enumerate(zip(plan.views, windows, strict=True))
        for name, span in view_windows.items()
    }
    inputs = {
        f"{view.role}:{name}": plan.key_references(view.role)
        for view in plan.views
        for name in view.dtypes
    }
    for request in plan.requests:
        role = request.view.name
        for feature, expr in request.derived:
            refs = feature_references(expr)
            inputs[f"{role}:{feature}"] = {n if ":" in n else f"{role}:{n}" for n in refs}
    for ref in TopologicalSorter(inputs).static_order():
        view_masks.setdefault(ref, 0)
        spans = window_spans.setdefault(ref, {})
        for input_ref in inputs[ref]:
            view_masks[ref] |= view_masks[input_ref]
            for view_index, span in window_spans[input_ref].items():
                spans[view_index] = min(span, spans.get(view_index, span))
    return view_masks, window_spans
