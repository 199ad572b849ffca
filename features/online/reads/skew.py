"""Finds the values that differ from those of a join because of a service's ``lag``.

A join hides the events that are younger than the lag, but cells cannot forget events. Sets of
outputs are bitmasks, and times are in UTC µs.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from functools import cached_property
from graphlib import TopologicalSorter

from tondo.features.algebra.cells import NEVER
from tondo.features.definitions.plan import ServicePlan, ViewPlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import FOREVER, duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.derivation import feature_references
from tondo.features.language.expressions import Col, Expr, uses_query_time
from tondo.features.language.previous import previous_nodes, previous_reach
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Version
from tondo.features.online.reads.entries import CachedEntity
from tondo.features.online.reads.staleness import LatestFreshness
from tondo.features.online.served import Served

_TWO_CLOCKS = (
    "an earlier release trained this version with a lag that moved its windows but not "
    "query_time(), so features that depend on the time differ from training. Train it again. If it "
    "is a forecast, first run tondo init --ahead again, or replace the service's lag with "
    "Spine(horizon=Horizon(days(7), step=days(1)))"
)


class SkewCheck:
    """Marks the outputs of a plan with a ``delay``, or with the ``lag`` of an earlier release."""

    def __init__(self, plan: ServicePlan, freshness: LatestFreshness | None = None) -> None:
        self._plan, self._freshness, self._readers = plan, freshness, _outputs_by_feature(plan)
        self._always = 0
        for ref in _clock_features(plan) if plan.lag else ():
            self._always |= self._readers[ref]
        self.reason = (
            _TWO_CLOCKS
            if plan.lag
            else f"the service has a lag of {duration(plan.delay)}, but newer events may count"
        )

    @cached_property
    def always_skewed(self) -> list[str]:
        """The outputs that differ from training whatever the events are, as ``view:feature``."""
        return [each.ref for i, each in enumerate(self._plan.outputs) if self._always >> i & 1]

    def young_events(
        self, view_index: int, result: EntityCells, entry: CachedEntity
    ) -> Sequence[tuple[int, int]]:
        """Returns until when an entity may have events that are too young for which outputs.

        Raises DamagedData.
        """
        if not (self._plan.delay and entry.blobs):
            return ()
        view = self._plan.views[view_index]
        heads = zip(result.positions, result.heads, strict=True)
        arrivals = [
            NEVER if head.newest is None else head.newest
            for head, cell in heads
            if cell is not None
        ]
        if result.version and result.tail is not None:
            arrivals.append(self._last_tail_arrival(result.version))
        last_arrival = min([max(arrivals), *_entity_arrivals(view.view.source, entry)])
        outputs = defaultdict[int, int](int)
        for name in view.aggregations:
            until = self._skewed_until(view, entry, name, last_arrival)
            outputs[until] |= self._readers[f"{view.role}:{name}"]
        return [*outputs.items()]

    def _last_tail_arrival(self, version: Version) -> int:
        known = self._freshness.value.views.get(version.view) if self._freshness else None
        if known is None or known.cut != version.cut or known.newest is None:
            return version.cut - 1
        return min(known.newest, version.cut - 1)

    def _skewed_until(
        self, view: ViewPlan, entry: CachedEntity, name: str, last_arrival: int
    ) -> int:
        slots, delay = entry.coverage.slots, self._plan.delay
        slot, lateness = slots[slots.index_by_name[name]], _lateness(view.view.source)
        spec = view.aggregations[name]
        if view.view.source.before_image or (spec.includes_request and [*previous_nodes(spec)]):
            return last_arrival + delay  # events that left no trace in the aggregation matter too
        if (spec.ending or 0) >= lateness + delay:
            return NEVER
        if (time := _newest_time(name, entry)) == NEVER:
            return NEVER
        leaves_at = FOREVER if spec.lookback is None else time + spec.lookback + (slot.hop or 0)
        return min(min(last_arrival, time + lateness) + delay, leaves_at)

    def mark(self, row: Served, entries: Iterable[CachedEntity | None]) -> None:
        """Marks the values of a row that may differ from the join, and have no worse problem."""
        outputs = self._always
        for entry in filter(None, entries):
            for until, young_outputs in entry.young_events:
                if row.at <= until:
                    outputs |= young_outputs
        if outputs:
            for index, state in enumerate(row.states):
                if outputs >> index & 1 and state != "error" and row.substitutes[index] == "none":
                    row.substitutes[index], row.reason = "skewed", self.reason


def _lateness(source: Source) -> int:
    """Returns how long after its own time an event can become available."""
    if source.available_at == source.event_time:
        return 0
    return FOREVER if source.lateness is None else source.lateness


def _newest_time(name: str, entry: CachedEntity) -> int:
    """Returns a time after which the cells have no event for an aggregation."""
    slots, times = entry.coverage.slots, [NEVER]
    slot = slots.stored(name)
    for cell in entry.cells():
        times += [order[0] for order, row in cell.waiting or () if row[slot.index] is not None]
        if slot.group.hop:
            if (table := cell.hops(slot.group)).count:
                times.append(table.hop(table.count - 1) + slot.group.hop - 1)
        elif cell.unwindowed(slot.group):
            # A null adds its key to a map, but does not advance the time.
            times.append(
                cell.newest_time(slot) if slots[slot.index].spec.group is None else FOREVER
            )
    return max(times)


def _entity_arrivals(source: Source, entry: CachedEntity) -> Iterator[int]:
    """Yields times by which all events had arrived, from the aggregations that take every event."""
    for slot in () if source.before_image else entry.coverage.slots:
        if slot.hop is None and _takes_all_events(slot.spec, source):
            yield _newest_time(slot.name, entry) + _lateness(source)


def _takes_all_events(spec: Aggregation, source: Source) -> bool:
    is_time = isinstance(spec.of, Col) and spec.of.name in (source.event_time, source.available_at)
    is_plain = spec.condition is None and spec.group is None and spec.against is None
    return is_plain and (spec.of is None or is_time)


def _clock_features(plan: ServicePlan) -> Iterator[str]:
    """Yields the features that read the query time themselves, as ``role:feature``."""
    for view in plan.views:
        source = view.view.source
        has_timed_key = any(uses_query_time(key.expr) for key in plan.keys_of(view.role))
        for name, spec in view.aggregations.items():
            times = {source.event_time, source.available_at}.intersection(spec.columns())
            has_request_time = spec.includes_request and (times or previous_reach(spec))
            ages = spec.window or view.view.ttl or spec.kind == "decayed_sum"
            if ages or has_request_time or has_timed_key:
                yield f"{view.role}:{name}"
    yield from (f"{role}:{name}" for role, name, expr in _derived(plan) if uses_query_time(expr))


def _derived(plan: ServicePlan) -> Iterator[tuple[str, str, Expr]]:
    yield from ((view.role, *feature) for view in plan.views for feature in view.derived)
    yield from ((each.view.name, *feature) for each in plan.requests for feature in each.derived)


def _outputs_by_feature(plan: ServicePlan) -> defaultdict[str, int]:
    """Maps each ``role:feature`` to the outputs that depend on it, also through their keys."""
    inputs = {
        f"{view.role}:{name}": plan.key_references(view.role)
        for view in plan.views
        for name in view.aggregations
    }
    for role, name, expr in _derived(plan):
        refs = feature_references(expr)
        inputs[f"{role}:{name}"] = {ref if ":" in ref else f"{role}:{ref}" for ref in refs}
    outputs = defaultdict(int, {each.ref: 1 << i for i, each in enumerate(plan.outputs)})
    for ref in reversed([*TopologicalSorter(inputs).static_order()]):
        for input_ref in inputs.get(ref, ()):
            outputs[input_ref] |= outputs[ref]
    return outputs
