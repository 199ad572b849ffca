"""Samples logged predictions separately for each version and reporting interval.

A canary or a quiet day thus keeps all of its predictions, however busy the others were.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
import pyarrow as pa

from tondo.features.batch.queries import Ints
from tondo.features.offline.shuffle.buckets import assign_buckets

MAX_PREDICTIONS = 500_000
"""The approximate number of predictions to evaluate per log table."""
_HASH_RANGE = 1 << 31


class Stratum(NamedTuple):
    """A model version and the start (UTC µs) of a reporting interval, or 0 for the whole period."""

    version: int
    start: int


@dataclass(slots=True)
class StratumCount:
    """The number of predictions in a stratum, and the time (UTC µs) of the first."""

    predictions: int
    first_time: int


def split_by_stratum(log: pa.Table, every: int) -> Iterator[tuple[Stratum, Ints]]:
    """Yields each stratum's row indices in order. ``every`` is the interval in µs, or 0."""
    times, versions = log["at"].cast(pa.int64()).to_numpy(), log["version"].to_numpy()
    starts = times // every * every if every else np.zeros_like(times)
    order = np.lexsort((starts, versions))
    is_boundary = (np.diff(versions[order]) != 0) | (np.diff(starts[order]) != 0)
    for indices in np.split(order, np.flatnonzero(is_boundary) + 1):
        if len(indices):
            yield Stratum(int(versions[indices[0]]), int(starts[indices[0]])), indices


def count_strata(batches: Iterable[pa.Table], every: int) -> dict[Stratum, StratumCount]:
    """Counts the predictions in each stratum."""
    counts: dict[Stratum, StratumCount] = {}
    for log in batches:
        times = log["at"].cast(pa.int64()).to_numpy()
        for stratum, indices in split_by_stratum(log, every):
            first_time = int(times[indices].min())
            count = counts.setdefault(stratum, StratumCount(0, first_time))
            count.predictions += len(indices)
            count.first_time = min(count.first_time, first_time)
    return counts


def sample_strata(
    batches: Iterable[pa.Table],
    counts: Mapping[Stratum, StratumCount],
    every: int,
    unit_columns: Sequence[str],
) -> pa.Table:
    """Samples about ``MAX_PREDICTIONS`` of the counted rows, by a hash of ``unit_columns``."""
    quota = _stratum_quota([count.predictions for count in counts.values()])
    if quota is None:
        return pa.concat_tables(batches)
    samples = []
    for log in batches:
        rates = np.empty(log.num_rows)
        for stratum, indices in split_by_stratum(log, every):
            rates[indices] = quota / counts[stratum].predictions
        draws = assign_buckets(log.select(unit_columns), _HASH_RANGE) / _HASH_RANGE
        samples.append(log.filter(pa.array(draws < rates)))
    return pa.concat_tables(samples)


def _stratum_quota(sizes: Collection[int]) -> float | None:
    """Returns the most rows that a stratum may keep, or None if all rows fit.

    Large strata share equally what the small ones leave of the budget.
    """
    budget = MAX_PREDICTIONS
    for index, size in enumerate(sorted(sizes)):
        quota = budget / (len(sizes) - index)
        if size > quota:
            return quota
        budget -= size
    return None
