# compiled with mypyc
"""Marks values as ``stale`` once a deadline has passed. The values themselves do not change."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import Any

from tondo.features.algebra.cells import NEVER
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import FOREVER
from tondo.features.online.blocks import BlockReader, ServedBlock
from tondo.features.online.freshness import Deadline, Freshness
from tondo.features.online.reads.outage import view_dependencies
from tondo.features.online.served import Served
from tondo.features.system.clock import Clock


class StaleMarker:
    """Marks the outputs that depend on some of a plan's views."""

    def __init__(self, plan: ServicePlan) -> None:
        masks, _ = view_dependencies(plan, [{} for _ in plan.views])
        self._masks = [masks[output.ref] for output in plan.outputs]
        self._bits = {view.role: 1 << index for index, view in enumerate(plan.views)}

    def mark(self, row: Served, roles: Collection[str], reason: str) -> Served:
        """Returns a copy of the row in which these views are stale."""
        stale_mask = sum(self._bits[role] for role in {*roles})
        substitutes = [
            "stale"
            if mask & stale_mask and substitute == "none" and state != "error"
            else substitute
            for mask, state, substitute in zip(
                self._masks, row.states, row.substitutes, strict=True
            )
        ]
        return replace(row, substitutes=substitutes, reason=row.reason or reason)


@dataclass(slots=True)
class LatestFreshness:
    """The ``Freshness`` that a process's readers share. Any thread may replace ``value``.

    A file from an earlier release does not know its sources, so its values also age by window.
    """

    value: Freshness
    knows_sources: bool = True


class FreshnessCheck:
    """Applies the deadlines of one model, or of a service, to a reader that others may share."""

    def __init__(
        self,
        plan: ServicePlan,
        reader: BlockReader,
        latest: LatestFreshness,
        clock: Clock,
        digest: str = "",
    ) -> None:
        self._plan, self._reader, self._latest = plan, reader, latest
        self._clock, self._digest = clock, digest
        self._marker: Callable[[], StaleMarker] = cache(partial(StaleMarker, plan))
        self._state: tuple[Freshness | None, int, list[Deadline]] = None, NEVER, []

    def read(self, rows: Sequence[dict[str, Any]], q: Sequence[int]) -> ServedBlock:
        """Like ``FeatureReader.read``."""
        block = self._reader.read(rows, q)
        return self._check(block, max(q)) if q else block

    def read_ready(self, rows: list[Any], query_time: int) -> ServedBlock | Collection[int]:
        """Like ``FeatureReader.read_ready``."""
        result = self._reader.read_ready(rows, query_time)
        return self._check(result, query_time) if isinstance(result, ServedBlock) else result

    def _check(self, block: ServedBlock, query_time: int) -> ServedBlock:
        freshness, fresh_until, _ = self._state
        if freshness is self._latest.value and query_time <= fresh_until:
            return block
        deadlines = self._passed_deadlines(query_time)
        rows = [self._mark(row, deadlines) for row in block] if deadlines else []
        return block.patch({number: row for number, row in enumerate(rows) if row is not None})

    def _passed_deadlines(self, query_time: int) -> list[Deadline]:
        freshness, _, deadlines = self._state
        if freshness is not self._latest.value:
            freshness = self._latest.value
            deadlines = freshness.deadlines(self._plan, self._digest)
            # In a replay, the query time does not tell how old a copy is.
            is_unrelated = self._plan.clock == "replay" and freshness.expires_at < FOREVER
            times = [NEVER if is_unrelated else freshness.expires_at]
            fresh_until = min(times + [each.time for each in deadlines])
            self._state = freshness, fresh_until, deadlines
        passed = [each for each in deadlines if each.time < query_time]
        if self._clock.now() > freshness.expires_at:
            passed += [Deadline(NEVER, v.role, freshness.copy_reason) for v in self._plan.views]
        return passed

    def _mark(self, row: Served, deadlines: Sequence[Deadline]) -> Served | None:
        passed = [
            each
            for each in deadlines
            if each.time < row.at  # a forecast is read as of an earlier time
            and (position := row.positions.get(each.role)) is not None
            and position.cut <= each.cut
        ]
        if not passed:
            return None
        return self._marker().mark(row, [each.role for each in passed], passed[0].reason)
