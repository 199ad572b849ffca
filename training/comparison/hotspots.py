"""Finds the segments in which changes concentrate.

Each column offers the values or the range that best separates changed from unchanged rows, by the
likelihood ratio of two rates against one. The bar is high, because thousands of ranges are tried.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.comparison.results import ReplaySegment
from tondo.training.comparison.tallies import ColumnTally, Selection
from tondo.training.package.arrays import Floats, Ints

_MAX_HOTSPOTS, _MAX_LISTED_VALUES, _MAX_BOUNDS = 5, 3, 48
_MIN_LOG_RATIO = 15.0
_MIN_RATE_RATIO = 1.5
_MIN_SHARE_OF_BEST = 0.2
_PREDICTIONS, _DECISIONS = 1, 2


def find_hotspots(tallies: Sequence[ColumnTally]) -> list[ReplaySegment]:
    """Returns at most one segment per column, the most distinct first.

    A new version changes nearly all predictions. In that case, changed decisions are located.
    """
    for measure in (_PREDICTIONS, _DECISIONS):
        best = [_best_segment(tally, measure) for tally in tallies]
        best.sort(key=lambda pair: -pair[0])
        if best and best[0][0] >= _MIN_LOG_RATIO:
            minimum = max(_MIN_LOG_RATIO, _MIN_SHARE_OF_BEST * best[0][0])
            return [segment for score, segment in best[:_MAX_HOTSPOTS] if score >= minimum]
    return []


def _best_segment(tally: ColumnTally, measure: int) -> tuple[float, ReplaySegment]:
    counts = tally.counts[:, [0, measure]]
    selections = list(_candidates(tally, counts))
    inside = np.array([counts[selection.cells].sum(axis=0) for selection in selections])
    scores = _log_ratios(inside, counts.sum(axis=0))
    return float(scores.max()), tally.segment(selections[scores.argmax()])


def _candidates(tally: ColumnTally, counts: Ints) -> Iterator[Selection]:
    yield tally.select_missing()
    cells, total = tally.used_cells(), counts.sum(axis=0)
    if not len(cells) or total[1] in (0, total[0]):
        return
    if tally.is_ordered:
        yield tally.select_range(cells, *_best_range(counts[cells], total))
    if not tally.is_binned:
        order = np.argsort(-_log_ratios(counts[cells], total), kind="stable")
        # Among many values, a few stand out together by chance, so each must do so alone.
        distinct = int((_log_ratios(counts[cells], total) >= _MIN_LOG_RATIO).sum())
        for size in range(1, min(distinct, _MAX_LISTED_VALUES) + 1):
            yield tally.select_values(cells[np.sort(order[:size])])


def _best_range(counts: Ints, total: Ints) -> tuple[int, int]:
    """Searches quantiles of the changed rows for the best range, then refines its bounds."""
    sums = np.concatenate([[[0, 0]], np.cumsum(counts, axis=0)])
    quantiles = np.searchsorted(sums[:, 1], np.linspace(0, sums[-1, 1], _MAX_BOUNDS))
    bounds = sorted_distinct([*np.maximum(quantiles - 1, 0), *quantiles, len(counts)])
    starts, ends = (bounds[index] for index in np.triu_indices(len(bounds), 1))
    end = int(ends[_log_ratios(sums[ends] - sums[starts], total).argmax()])
    start = int(_log_ratios(sums[end] - sums[:end], total).argmax())
    return start, start + 1 + int(_log_ratios(sums[start + 1 :] - sums[start], total).argmax())


def _log_ratios(inside: Ints, total: Ints) -> Floats:
    """Scores pairs of (rows, changed rows); 0 unless the rate is well above that of the rest."""
    outside = total - inside
    ratios = _log_likelihood(inside) + _log_likelihood(outside) - _log_likelihood(total)
    return np.where(_rate(inside) > _MIN_RATE_RATIO * _rate(outside), ratios, 0.0)


def _rate(counts: Ints) -> Floats:
    return np.asarray(counts[..., 1] / np.maximum(counts[..., 0], 1))


def _log_likelihood(counts: Ints) -> Floats:
    rows, changed, rate = counts[..., 0], counts[..., 1], np.clip(_rate(counts), 1e-15, 1 - 1e-15)
    return np.asarray(changed * np.log(rate) + (rows - changed) * np.log1p(-rate))
