"""Specifications for the feature views in a generated project."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import numpy as np

from tondo.app.starter.service.draft.sentinels import drop_placeholder_times
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.durations import DAY, HOUR

_WINDOW_SIZES = (90 * DAY, 30 * DAY, 7 * DAY, DAY, HOUR)
_MAX_WINDOW = 50 * 365 * DAY
"""Caps the window size, which placeholders like 9999-12-31 would make invalid."""


@dataclass(frozen=True, slots=True)
class HistoryView:
    """A view that aggregates an entity's earlier events, grouped by ``keys``.

    Attributes:
        columns: The matching key columns in the training table.
        windows: The window sizes (µs) for event counts. If empty, all events are used.
        numbers: The numeric columns to average over the first window.
        categories: The values to count separately, by string column.
    """

    keys: tuple[str, ...]
    columns: tuple[str, ...]
    table: Table
    time: str
    windows: Sequence[int]
    numbers: Sequence[str]
    categories: Mapping[str, Sequence[str]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class LookupView:
    """A view that looks up an entity's latest attributes.

    Attributes:
        columns: The matching key columns in the training table.
        features: The columns to look up. If empty, only the entity's presence is used.
        categories: The features that are integer ids and are treated as categorical.
    """

    keys: tuple[str, ...]
    columns: tuple[str, ...]
    table: Table
    time: str
    features: Sequence[str]
    categories: Sequence[str] = ()


def default_window(times: DraftColumn, entity_count: int) -> int:
    """Returns the shortest window that averages about five events per entity.

    Falls back to the longest window from ``candidate_windows``.
    """
    min_window = 5 * _time_span(times) * entity_count // max(1, len(times.times))
    candidates = candidate_windows(times)
    return min((window for window in candidates if window >= min_window), default=candidates[0])


def candidate_windows(times: DraftColumn) -> list[int]:
    """Returns the window sizes that are at most 1/6 of the events' time span, longest first.

    Sparse data such as yearly figures gets a single window of three periods instead.
    """
    windows = [window for window in _WINDOW_SIZES if window <= max(HOUR, _time_span(times) // 6)]
    gaps = np.diff(np.unique(times.times))
    if len(gaps) and gaps.min() >= max(DAY, windows[0]):
        return [min(3 * (int(np.median(gaps)) // DAY + 1) * DAY, _MAX_WINDOW)]
    return windows


def _time_span(times: DraftColumn) -> int:
    return int(np.ptp(drop_placeholder_times(times.times)))
