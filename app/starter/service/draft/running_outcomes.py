"""Detects running and rolling label aggregates that include the current row's label."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

import numpy as np

from tondo.app.starter.service.draft.measures import (
    Ints,
    is_numeric,
    key_codes,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY, HOUR
from tondo.training.package.arrays import Floats

_MAX_SCAN_ROWS, _SAMPLE_SIZE, _MIN_CHANGES = 200_000, 3_000, 30
_MAX_KEYS, _MAX_CLASSES = 8, 3
_ROW_WINDOW_SIZES = (*range(2, 16), 20, 21, 24, 25, 28, 30, 50, 52, 60, 90, 100, _SAMPLE_SIZE)
_TIME_WINDOWS = (HOUR, *(days * DAY for days in (1, 3, 7, 14, 28, 30, 60, 90, 180, 365)))
_DECAY_FACTORS = (0.3, 0.5, 0.7, 0.8, 0.9, 0.95)
_EXCLUDE_THRESHOLD, _WARN_THRESHOLD = 0.01, 0.25
"""The unexplained variance below which a column is left out, or gets a warning."""


def drop_running_label_aggregates(
    table: Table,
    names: Sequence[str],
    time: str,
    ids: Mapping[str, tuple[str, ...]],
    screening: Screening,
) -> list[str]:
    """Drops columns that are running label aggregates. Near matches only get a warning."""
    candidates = [n for n in names if n not in ids and not screening.is_kept(table.name, n)]
    label, leaks = screening.evidence.outcome.column.name, set()
    group_columns = [n for n in names if table.columns[n].has_key_type]
    group_columns = [n for n in group_columns if table.columns[n].distinct_count <= table.rows / 2]
    group_columns.sort(key=lambda name: (name not in ids, is_numeric(table.columns[name])))
    keys = [ids.get(name, (name,)) for name in group_columns[:_MAX_KEYS]]
    keys += [tuple(group_columns[:2]), ()]
    outcomes = screening.evidence.outcome.numbers()
    matches = sorted(_find_matches(table, candidates, time, keys, outcomes), reverse=True)
    for name, (fit_error, key) in {
        name: (fit_error, key) for fit_error, name, key in matches
    }.items():
        key_clause = f" for the same {' and '.join(key)}" if key else ""
        description = f"a running mean or sum of {label}{key_clause} that includes the current row"
        if fit_error > _EXCLUDE_THRESHOLD:
            fix = "If so, the score is too high: compute it from earlier rows only."
            screening.warn(table.name, name, f"Check: {name} may be {description}. {fix}")
        elif screening.exclude_unless_kept(table.name, name, f"it seems to be {description}"):
            leaks.add(name)
    return [name for name in names if name not in leaks]


def _find_matches(
    table: Table, names: Sequence[str], time: str, keys: Sequence[tuple[str, ...]], outcomes: Floats
) -> Iterator[tuple[float, str, tuple[str, ...]]]:
    """Yields (fit error, column, key) for each column that resembles a running aggregate."""
    columns = [
        c for c in (table.columns[n] for n in names) if is_numeric(c) and c.distinct_count > 2
    ]
    times = to_floats(table.columns[time]) if time else np.zeros(table.rows)
    labeled_rows = np.flatnonzero(~np.isnan(times) & ~np.isnan(outcomes[:, 0]))
    labeled_rows = labeled_rows[np.argsort(times[labeled_rows], kind="stable")][:_MAX_SCAN_ROWS]
    for key in dict.fromkeys(keys) if columns else ():
        codes = key_codes(table, key) if key else np.zeros(table.rows, np.int64)
        rows = labeled_rows[codes[labeled_rows] >= 0]
        rows = rows[np.argsort(codes[rows], kind="stable")][:_SAMPLE_SIZE]
        repeat_rows = np.flatnonzero(np.diff(codes[rows]) == 0) + 1
        for labels in outcomes[rows].T[:_MAX_CLASSES] if len(repeat_rows) else ():
            aggregates = np.column_stack([*_running_aggregates(labels, codes[rows], times[rows])])
            for column in columns:
                fit_error = _best_fit_error(
                    to_floats(take_rows(column, rows)), aggregates, labels, repeat_rows
                )
                if fit_error < _WARN_THRESHOLD:
                    yield fit_error, column.name, key


def _running_aggregates(labels: Floats, codes: Ints, times: Floats) -> Iterator[Floats]:
    """Yields rolling and cumulative label aggregates. Rows must be sorted by key, then time."""
    ends = np.arange(len(labels)) + 1
    group_starts, group_ends = np.searchsorted(codes, codes), np.searchsorted(codes, codes, "right")
    spans = [(ends - length, ends) for length in _ROW_WINDOW_SIZES]
    spans += [(ends - 1 - radius, np.minimum(ends + radius, group_ends)) for radius in (1, 2, 3)]
    sort_keys = codes + 1j * times  # complex numbers sort like pairs
    spans += [
        (np.searchsorted(sort_keys, sort_keys - 1j * window, "right"), ends)
        for window in _TIME_WINDOWS
    ]
    cumulative_sums = np.concatenate([[0], np.cumsum(labels)])
    for start, end in spans:
        clamped_start = np.maximum(start, group_starts)
        sums = cumulative_sums[end] - cumulative_sums[clamped_start]
        yield from (sums, sums / (end - clamped_start))
    counts = ends - group_starts
    yield (cumulative_sums[ends] - cumulative_sums[group_starts] + 5 * labels.mean()) / (
        counts + 5
    )  # with a prior
    for decay in _DECAY_FACTORS:
        moving_average = np.convolve(labels, (1 - decay) * decay ** np.arange(200))[: len(labels)]
        residual_weight = decay**counts
        moving_average = (
            moving_average - residual_weight * np.concatenate([[0], moving_average])[group_starts]
        )
        yield from (
            moving_average / (1 - residual_weight),
            moving_average + residual_weight * labels[group_starts],
        )


def _best_fit_error(values: Floats, aggregates: Floats, labels: Floats, repeat_rows: Ints) -> float:
    """Returns the lowest fit error of any aggregate, or 1 if a leak-free baseline is similar."""
    rows = repeat_rows[~np.isnan(values[repeat_rows] - values[repeat_rows - 1])]
    if np.count_nonzero(values[rows] - values[rows - 1]) < _MIN_CHANGES:
        return 1.0
    close_aggregates = aggregates[
        :, _residual_variance(values[rows], aggregates[rows]) < _WARN_THRESHOLD
    ]
    if not close_aggregates.size:
        return 1.0
    # A good predictor resembles the label itself, and a proper history is one row behind.
    baselines = np.column_stack([labels, np.roll(labels, 1), np.roll(close_aggregates, 1, axis=0)])
    best_error = _fit_error(values, close_aggregates, rows)
    return best_error if 2 * best_error + 1e-9 < _fit_error(values, baselines, rows) else 1.0


def _fit_error(values: Floats, candidates: Floats, rows: Ints) -> float:
    """Returns the lowest fit error (1 - r²) between ``values`` and any candidate column.

    Both the values and their first differences must fit, since trends alone correlate too easily.
    """
    delta_errors = _residual_variance(
        values[rows] - values[rows - 1], candidates[rows] - candidates[rows - 1]
    )
    return float(np.maximum(delta_errors, _residual_variance(values[rows], candidates[rows])).min())


def _residual_variance(values: Floats, candidates: Floats) -> Floats:
    """Returns 1 - r² between ``values`` and each column of ``candidates``."""
    values, candidates = values - values.mean(), candidates - candidates.mean(axis=0)
    scales = (values @ values) * np.einsum("ij,ij->j", candidates, candidates)
    products = np.einsum("i,ij->j", values, candidates)
    return np.asarray(1 - products**2 / np.where(scales > 0, scales, np.inf))
