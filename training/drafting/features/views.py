"""The feature views of a drafted project."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np

import tondo.features as f
from tondo.features.definitions.views import Feature
from tondo.features.durations import DAY, HOUR, Duration, duration
from tondo.features.findings import Finding
from tondo.features.language.expressions import Expr
from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.features.horizons import DraftHorizon
from tondo.training.drafting.profile.ids import is_identifier
from tondo.training.drafting.profile.periods import time_span
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import DraftColumn, Table
from tondo.training.writing.project_code import Statement

FeatureEntry = tuple[str, Feature]
"""The name of a feature, and its expression."""
THIS_VIEW, SERIES_VIEW = "<view>", "<series>"
NOW = f.query_time()
_WINDOW_SIZES = (90 * DAY, 30 * DAY, 7 * DAY, DAY, HOUR)
_MAX_WINDOW = 50 * 365 * DAY
"""Caps the window size, which placeholders like 9999-12-31 would make invalid."""


@dataclass(frozen=True, slots=True)
class View:
    """A feature view of ``table``, keyed by ``join.other_columns``.

    Attributes:
        time: The table's event time column, or "".
        reads: The columns that the features read.
        is_history: Whether it aggregates events. Otherwise it looks up one row.
        read_by: The request's features that read it, if only they do. They call it
            ``THIS_VIEW``, and the first view ``SERIES_VIEW``, since views have no names yet.
    """

    join: JoinKeys
    table: Table
    time: str
    features: Sequence[FeatureEntry]
    reads: Sequence[DraftColumn]
    is_history: bool = True
    read_by: Sequence[FeatureEntry] = ()


@dataclass(frozen=True, slots=True)
class Features:
    """The inputs of a drafted model.

    Attributes:
        inputs: The columns that requests supply.
        request: The features computed from them, and from the request's time.
        horizon: How far a forecast looks ahead.
        reads_labels: Whether earlier labels may be used.
        label_keys: The keys for which earlier labels are features.
        offset: The feature of the first view from which the model learns the difference, or "".
        shared: The values that several features, or the model too, refer to by name.
    """

    inputs: Sequence[DraftColumn]
    request: Sequence[FeatureEntry]
    views: Sequence[View]
    horizon: DraftHorizon | None = None
    reads_labels: bool = True
    label_keys: Sequence[tuple[str, ...]] = ()
    offset: str = ""
    shared: Sequence[Statement] = ()
    findings: Sequence[Finding] = ()


def column_value(column: DraftColumn) -> Expr:
    """Returns a column's expression, casting numeric ids to strings to make them categorical."""
    value = f.col(column.name)
    if column.is_list:
        return value.length()
    return value.cast(str) if column.dtype == "int" and is_identifier(column) else value


def age_in_days(time: Feature, now: Expr = NOW) -> Expr:
    """Returns the days from a time to the prediction."""
    return (now - time) / f.days(1)


def window_suffix(window: int) -> str:
    """Returns the end of the name of a feature with a window (µs), such as ``_7d``."""
    return f"_{duration(window)}"


def default_window(times: DraftColumn, entity_count: int) -> Duration:
    """Returns the shortest window that averages about five events per entity.

    Falls back to the longest window from ``candidate_windows``.
    """
    min_window = 5 * time_span(times) * entity_count // max(1, len(times.times))
    candidates = candidate_windows(times)
    return min((window for window in candidates if window >= min_window), default=candidates[0])


def candidate_windows(times: DraftColumn) -> list[Duration]:
    """Returns the window sizes that are at most 1/6 of the events' time span, longest first.

    Sparse data such as yearly figures gets a single window of three periods instead.
    """
    windows = [window for window in _WINDOW_SIZES if window <= max(HOUR, time_span(times) // 6)]
    gaps = np.diff(sorted_distinct(times.times))
    if len(gaps) and gaps.min() >= max(DAY, windows[0]):
        windows = [min(3 * (int(np.median(gaps)) // DAY + 1) * DAY, _MAX_WINDOW)]
    return [*map(Duration, windows)]
