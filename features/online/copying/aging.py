"""Reports stored features as stale once their copy has gone too long without an update."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from tondo.features.definitions.plan import ServicePlan
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.derived import Row
from tondo.features.online.reads.outage import FallbackPolicy
from tondo.features.online.served import Served
from tondo.features.online.store import OnlineReads

if TYPE_CHECKING:
    from tondo.features.online.reads.function_calls import FunctionRunner


class AgingReader(FeatureReader):
    """A reader that marks every stored feature ``stale`` while ``is_outdated`` returns True.

    The values do not change. On its own, a reader notices only gaps that exceed a window or the
    service's ``max_staleness``, so a total from last year would look current.
    """

    def __init__(
        self,
        plan: ServicePlan,
        store: OnlineReads,
        *,
        is_outdated: Callable[[], bool],
        **options: Any,
    ) -> None:
        super().__init__(plan, store, **options)
        self._is_outdated = is_outdated
        self._is_stored = FallbackPolicy(plan, [{} for _ in plan.views]).stored_outputs()

    def read(self, rows: Sequence[Row], q: Sequence[int]) -> Sequence[Served]:
        results = FeatureReader.read(self, rows, q)
        return [*map(self._mark_stale, results)] if self._is_outdated() else results

    def read_ready(self, rows: list[Row], query_time: int) -> ServedBlock | Collection[int]:
        return range(len(rows)) if self._is_outdated() else super().read_ready(rows, query_time)

    def read_with_functions(
        self, rows: Sequence[Row], q: Sequence[int], runner: FunctionRunner
    ) -> Sequence[Served]:
        results = super().read_with_functions(rows, q, runner)
        return [*map(self._mark_stale, results)] if self._is_outdated() else results

    def _mark_stale(self, row: Served) -> Served:
        substitutes = [
            "stale" if is_stored and substitute == "none" and state != "error" else substitute
            for is_stored, state, substitute in zip(
                self._is_stored, row.states, row.substitutes, strict=True
            )
        ]
        return replace(row, substitutes=substitutes, is_plain=False)
