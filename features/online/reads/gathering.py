# compiled with mypyc
"""Copies the finished rows of a request's entities into a block, with its own features."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, final

from mypy_extensions import i64, mypyc_attr

from tondo.features.algebra.interface import ValueAndState
from tondo.features.algebra.rows import ALWAYS, FinishedRow, ValueWriter, pack_row
from tondo.features.errors import DamagedData
from tondo.features.online.reads.cache import ROWS_PER_TURN
from tondo.features.online.reads.derived import UNKNOWN_VALUE, DerivedEvaluator, Row
from tondo.features.online.reads.entries import TIER_STORE, Loaded, Lookup, entry_of
from tondo.features.online.reads.views import ViewReader
from tondo.features.system.interpreter import share_gil

DegradedValues = Callable[[int, Lookup, Row, int], Any]
"""See ``Degrader.values``."""


@final
@mypyc_attr(acyclic=True)
class Gathered:
    """The parts of a block.

    Attributes:
        irregular: The query time (µs) of each row that may be degraded or has another time than
            the block, by the row's number.
    """

    def __init__(self) -> None:
        self.values: Final = ValueWriter()
        self.positions: Final[list[Any]] = []
        self.irregular: Final[dict[int, int]] = {}


@final
class _Run:
    """Consecutive values in a view's row or, if ``view`` is −1, among the request's features."""

    def __init__(self, view: i64, start: i64) -> None:
        self.view: Final = view
        self.start: Final = start
        self.stop = start + 1


@final
class _View:
    """A view's reader. Entries whose watermark is more than ``max_age`` (µs) behind are late."""

    def __init__(self, reader: ViewReader, max_age: int) -> None:
        self.reader: Final = reader
        self.includes_request: Final = reader.includes_request
        self.null: Final = pack_row(reader.null)
        self._max_age: Final = min(max_age, ALWAYS)

    def read(self, lookup: Lookup, request: Row, time: int) -> FinishedRow | None:
        """Returns an entity's values, or None if they cannot be served as they are."""
        if lookup is None:
            return self.null
        entry = entry_of(lookup)
        if entry is None or (isinstance(lookup, Loaded) and lookup.tier != TIER_STORE):
            return None
        coverage = entry.coverage
        if (
            not coverage.is_published
            or not coverage.floor < time <= coverage.through + self._max_age
            or entry.skewed_until >= time
        ):
            return None
        try:
            if not self.includes_request:
                return self.reader.row(entry, time, time)
            values = self.reader.certain_values(entry, request, time)
        except DamagedData:
            return None
        return None if values is None else pack_row(values)


@final
class Gatherer:
    """Gathers the ``outputs``: indexes into the views' features and then the request's.

    With ``advances``, a row's time is moved past the newest event of its entities' heads.
    """

    def __init__(
        self,
        views: list[ViewReader],
        max_ages: list[int],
        features: list[DerivedEvaluator],
        outputs: list[int],
        degraded_values: DegradedValues,
        advances: bool,
    ) -> None:
        self._views: Final = [_View(view, max_ages[index]) for index, view in enumerate(views)]
        self._features: Final = features
        self._degraded_values: Final = degraded_values
        self._advances: Final = advances
        places = [_Run(n, i) for n, view in enumerate(views) for i in range(len(view.names))]
        self._places: Final = places + [_Run(-1, index) for index in range(len(features))]
        self._outputs: Final = _merge_runs([self._places[index] for index in outputs])

    def gather(
        self, requests: list[Row], lookups: list[Lookup], times: list[int], at: int, is_masked: bool
    ) -> Gathered:
        """Gathers rows as of their ``times``, for a block as of ``at``."""
        views, result = self._views, Gathered()
        out, count = result.values, len(views)
        rows = [view.null for view in views]
        previous: list[Lookup] = [None for _ in views]
        positions: list[Any] = [None for _ in views]
        shared: object = None  # rows share one tuple for as long as their positions are the same
        own: list[ValueAndState] = [UNKNOWN_VALUE for _ in self._features]
        can_reuse = True
        for number, request in enumerate(requests):
            if number % ROWS_PER_TURN == ROWS_PER_TURN - 1:
                share_gil()
            time = times[number]
            if self._advances:
                time = advanced_time(time, lookups, number * count, (number + 1) * count)
            is_irregular = time != at
            for index, view in enumerate(views):
                lookup = lookups[number * count + index]
                is_same = lookup is previous[index] and not view.includes_request
                if is_same and can_reuse and not is_irregular:
                    continue
                previous[index] = lookup
                row = None if is_masked else view.read(lookup, request, time)
                if row is None:
                    row = pack_row(list(self._degraded_values(index, lookup, request, time)))
                    is_irregular = True
                rows[index], entry = row, entry_of(lookup)
                position = None if entry is None else entry.coverage.position
                if position is not positions[index]:
                    positions[index], shared = position, None
            self._write_row(rows, own, request, time, out)
            if shared is None:
                shared = tuple(positions)
            result.positions.append(shared)
            if is_irregular or out.has_error:
                result.irregular[number], out.has_error = time, False
            can_reuse = not is_irregular
        return result

    def _write_row(
        self,
        rows: list[FinishedRow],
        own: list[ValueAndState],
        request: Row,
        time: int,
        out: ValueWriter,
    ) -> None:
        for number, feature in enumerate(self._features):
            if feature.field is None:
                inputs = [self._value(self._places[i], rows, own, request) for i in feature.inputs]
                own[number] = feature.evaluate(inputs, request, time)
        for run in self._outputs:
            if run.view < 0:
                for index in range(run.start, run.stop):
                    value, state = self._own_value(index, own, request)
                    out.add(value, state)
            else:
                out.copy_from_row(rows[run.view], run.start, run.stop)

    def _value(
        self, place: _Run, rows: list[FinishedRow], own: list[ValueAndState], request: Row
    ) -> ValueAndState:
        if place.view < 0:
            return self._own_value(place.start, own, request)
        return rows[place.view].value(place.start)

    def _own_value(self, index: i64, own: list[ValueAndState], request: Row) -> ValueAndState:
        """Most request features are plain fields, which are not worth a place in ``own``."""
        feature = self._features[index]
        return own[index] if feature.field is None else feature.read_field(request)


def advanced_time(time: int, lookups: list[Lookup], start: int, stop: int) -> int:
    """Returns a query time (UTC µs), moved past the newest event in the heads of some entities."""
    for index in range(start, stop):
        if (entry := entry_of(lookups[index])) is not None:
            time = max(time, entry.coverage.newest + 1)
    return time


def _merge_runs(places: list[_Run]) -> list[_Run]:
    runs: list[_Run] = []
    for place in places:
        if runs and runs[-1].view == place.view and runs[-1].stop == place.start:
            runs[-1].stop = place.stop
        else:
            runs.append(_Run(place.view, place.start))
    return runs
