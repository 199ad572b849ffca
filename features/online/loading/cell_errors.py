"""Counts feature computation errors during materialization."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain, islice

from tondo.features.algebra.bytes import encode_integer
from tondo.features.batch.bad_value_remarks import (
    ErrorCauses,
    SizeLimit,
    error_remarks,
    key_failure_remarks,
    view_error_causes,
)
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.language.python_calls import calls_python
from tondo.features.online.reads.entries import CachedEntity, Coverage
from tondo.features.online.reads.views import ViewReader
from tondo.features.online.store import Cell
from tondo.features.user_code.failures import FailureExamples, collect_failures

_OVERFLOW_MARKER = encode_integer(-1)
"""The size that an overflowed ``BoundedMap`` is stored with."""


@dataclass(slots=True)
class CellErrors:
    """For each feature, the number of entities whose value cannot be computed."""

    counts: Counter[str] = field(default_factory=Counter)
    failures: FailureExamples = field(default_factory=dict)

    def count(self, view: FeatureView, cut: int, cells: Iterable[Cell]) -> Iterator[Cell]:
        """Yields the cells unchanged, and counts their errors as of ``cut`` (UTC µs)."""
        cells = self._count(view, cut, cells)
        while True:  # cells are computed lazily, so functions run while they are read
            with collect_failures(self.failures):
                batch = list(islice(cells, 1_000))
            if not batch:
                return
            yield from batch

    def _count(self, view: FeatureView, cut: int, cells: Iterable[Cell]) -> Iterator[Cell]:
        causes = _error_causes(view)
        fallible_features = tuple(
            name
            for name in view.features
            if causes[f"{view.name}:{name}"] and not _calls_function_when_read(view, name)
        )
        if not fallible_features:
            yield from cells
            return
        plan = ViewPlan.from_view(view.name, view, view.entity.keys, fallible_features)
        reader = ViewReader(plan)
        coverage = Coverage(reader.slots)
        needs_overflow = all(isinstance(cause, SizeLimit) for cause in chain(*causes.values()))
        for key, cell in cells:
            # Evaluating a cell costs as much as computing it, and most cannot have an error.
            if not needs_overflow or _OVERFLOW_MARKER in cell:
                entry = CachedEntity((cell,), coverage)
                for name, value in zip(reader.names, reader.values(entry, cut), strict=True):
                    if value[1] == "error" and name in view.features:
                        self.counts[f"{view.name}:{name}"] += 1
            yield key, cell

    def add(self, other: CellErrors) -> None:
        """Adds the errors of other entities."""
        self.counts.update(other.counts)
        self.failures.update(other.failures | self.failures)

    def remarks(self, view: FeatureView, entities: int, *, is_incremental: bool) -> list[Finding]:
        """Summarizes the errors and their causes. ``entities`` is the number of cells counted."""
        noun = "entity" if entities == 1 else "entities"
        total_label = f"{entities:,} {'updated ' if is_incremental else ''}{noun}"
        hint = (
            "A function's failures are stored. After fixing the cause, recompute them with "
            f"`tondo features materialize {view.name} --full`."
        )
        remarks = error_remarks(
            _error_causes(view),
            self.counts,
            total_label,
            failures=self.failures,
            recompute_hint=hint,
        )
        return remarks + key_failure_remarks([view], self.failures, hint)


def _calls_function_when_read(view: FeatureView, name: str) -> bool:
    """Such a feature is not stored, and checking it would cost a call for every entity."""
    if name in view.aggregations:
        return False
    plan = ViewPlan.from_view(view.name, view, view.entity.keys, (name,))
    return calls_python(*(expr for _, expr in plan.derived))


def _error_causes(view: FeatureView) -> ErrorCauses:
    features = tuple(view.features)
    return view_error_causes(ViewPlan.from_view(view.name, view, view.entity.keys, features))
