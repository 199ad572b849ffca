# compiled with mypyc
"""Copies the finished rows of a request's entities into a block, with its own features."""

from __future__ import annotations

from typing import Any, Final, final

from mypy_extensions import i64

from tondo.features.algebra.interface import ValueAndState
from tondo.features.algebra.rows import ALWAYS, FinishedRow, ValueWriter, pack_row
from tondo.features.online.reads.cache import ROWS_PER_TURN
from tondo.features.online.reads.derived import UNKNOWN_VALUE, DerivedEvaluator, Row
from tondo.features.online.reads.entries import CachedEntity
from tondo.features.online.reads.views import ViewReader
from tondo.features.system.interpreter import share_gil


@final
class _Place:
    """Where a feature's value is: in a view's row or, if ``view`` is −1, among the request's."""

    def __init__(self, view: i64, index: i64) -> None:
        self.view: Final = view
        self.index: Final = index


@final
class _View:
    """A view's reader. Entries whose watermark is more than ``max_age`` (µs) behind are late."""

    def __init__(self, reader: ViewReader, max_age: int) -> None:
        self.reader: Final = reader
        self.includes_request: Final = reader.includes_request
        self.null: Final = pack_row(reader.null)
        self.unknown: Final = pack_row(reader.unknown)
        self._max_age: Final = min(max_age, ALWAYS)

    def read(self, entry: CachedEntity, request: Row, time: int) -> FinishedRow:
        """Returns an entity's values, or ``unknown`` if they cannot be served as they are."""
        coverage = entry.coverage
        if (
            not coverage.is_published
            or not coverage.floor < time <= coverage.through + self._max_age
        ):
            return self.unknown
        if self.includes_request:
            return pack_row(self.reader.certain_values(entry, request, time))
        return self.reader.row(entry, time, time)


@final
class Gatherer:
    """Gathers the ``outputs``: indexes into the views' features and then the request's."""

    def __init__(
        self,
        views: list[ViewReader],
        max_ages: list[int],
        features: list[DerivedEvaluator],
        outputs: list[int],
    ) -> None:
        self._views: Final = [_View(view, max_ages[index]) for index, view in enumerate(views)]
        self._features: Final = features
        places = [_Place(n, i) for n, view in enumerate(views) for i in range(len(view.names))]
        self._places: Final = places + [_Place(-1, index) for index in range(len(features))]
        self._outputs: Final = [self._places[index] for index in outputs]

    def gather(
        self, requests: list[Row], lookups: list[Any], fetched: dict[Any, CachedEntity], time: int
    ) -> tuple[bytes, list[Any], list[Any]]:
        """Returns a block's data, its objects and each row's positions. Raises DamagedData.

        A row has None for its positions if any of its values is late, missing or an error.
        """
        views, out, all_positions = self._views, ValueWriter(), list[Any]()
        rows = [view.null for view in views]
        entries: list[Any] = [None for _ in views]
        positions: list[Any] = [None for _ in views]
        shared: object = None  # rows share one tuple for as long as their positions are the same
        own: list[ValueAndState] = [UNKNOWN_VALUE for _ in self._features]
        for number, request in enumerate(requests):
            if number % ROWS_PER_TURN == ROWS_PER_TURN - 1:
                share_gil()
            is_late = False
            for index, view in enumerate(views):
                entry = lookups[number * len(views) + index]
                if isinstance(entry, tuple):
                    entry = fetched.get(entry) or entry
                if entry is not entries[index] or view.includes_request:
                    entries[index], position = entry, None
                    if isinstance(entry, CachedEntity):
                        rows[index] = view.read(entry, request, time)
                        position = entry.coverage.position
                    else:
                        rows[index] = view.null if entry is None else view.unknown
                    if position is not positions[index]:
                        positions[index], shared = position, None
                is_late = is_late or rows[index] is view.unknown
            self._write_row(rows, own, request, time, out)
            if shared is None:
                shared = tuple(positions)
            all_positions.append(None if is_late or out.has_error else shared)
            out.has_error = False
        return out.data(), out.objects, all_positions

    def _write_row(
        self,
        rows: list[FinishedRow],
        own: list[ValueAndState],
        request: Row,
        time: int,
        out: ValueWriter,
    ) -> None:
        for number, feature in enumerate(self._features):
            inputs = [_value_at(self._places[index], rows, own) for index in feature.inputs]
            own[number] = feature.evaluate(inputs, request, time)
        for place in self._outputs:
            if place.view < 0:
                value, state = own[place.index]
                out.add(value, state)
            else:
                row = rows[place.view]
                out.copy(row.data, place.index, row.objects)


def _value_at(place: _Place, rows: list[FinishedRow], own: list[ValueAndState]) -> ValueAndState:
    return own[place.index] if place.view < 0 else rows[place.view].value(place.index)
