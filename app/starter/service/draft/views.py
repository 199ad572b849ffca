"""The kinds of feature views that a drafted project has."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from tondo.app.starter.service.draft.sentinels import real_times
from tondo.app.starter.service.draft.tables import Column, Table
from tondo.features.durations import DAY, HOUR

_WINDOWS = (90 * DAY, 30 * DAY, 7 * DAY, DAY, HOUR)
_LONGEST_WINDOW = 50 * 365 * DAY
"""Placeholders such as 9999-12-31 would otherwise give windows that ``apply`` refuses."""


@dataclass(frozen=True, slots=True)
class History:
    """What happened to an entity before: the events of a table with the same ``keys``.

    ``columns`` has those keys in the table to learn from. ``windows`` are in µs: events are counted
    in all of them, and ``numbers`` averaged in the first. Without one, all events count.
    ``categories`` has the values of text columns that are counted separately.
    """

    keys: tuple[str, ...]
    columns: tuple[str, ...]
    table: Table
    time: str
    windows: Sequence[int]
    numbers: Sequence[str]
    categories: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Facts:
    """What a table says about an entity: its one row with these ``keys``, or the latest one.

    ``columns`` has those keys in the table to learn from. ``categories`` are those ``features``
    that are numbered ids, which the model reads as text. Without features, it only learns whether
    an entity is listed.
    """

    keys: tuple[str, ...]
    columns: tuple[str, ...]
    table: Table
    time: str
    features: Sequence[str]
    categories: Sequence[str] = ()


def usual_window(times: Column, entities: int) -> int:
    """The shortest window in which an entity has a few events, but at most a sixth of the time."""
    usual = 5 * _span(times) * entities // max(1, len(times.times))
    fitting = fitting_windows(times)
    return min((window for window in fitting if window >= usual), default=fitting[0])


def fitting_windows(times: Column) -> list[int]:
    """The windows that are at most a sixth of the time that the events cover, the longest first.

    Those would be empty for data such as yearly figures, which get one window of three periods.
    """
    windows = [window for window in _WINDOWS if window <= max(HOUR, _span(times) // 6)]
    gaps = np.diff(np.unique(times.times))
    if len(gaps) and gaps.min() >= max(DAY, windows[0]):
        return [min(3 * (int(np.median(gaps)) // DAY + 1) * DAY, _LONGEST_WINDOW)]
    return windows


def _span(times: Column) -> int:
    return int(np.ptp(real_times(times.times)))
