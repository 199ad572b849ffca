"""Draws a uniform random sample from rows that do not fit in memory."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

MAX_SAMPLE_ROWS = 200_000


@dataclass(frozen=True, slots=True)
class RowSample:
    """Sampled rows, and the number of rows that they were drawn from."""

    rows: pa.Table
    total: int

    @property
    def is_partial(self) -> bool:
        """Whether any rows were omitted."""
        return bool(self.rows.num_rows < self.total)


def sample_rows(batches: Iterable[pa.Table]) -> RowSample:
    """Samples up to ``MAX_SAMPLE_ROWS`` rows from one or more batches, preserving their order.

    Each row draws a random priority, and the lowest priorities win. The same rows in the same order
    give the same sample, however they are batched. Empty batches may have a different schema.
    """
    # Hashing the contents instead would keep or drop identical rows together, which skews shares.
    random, priorities, total = np.random.default_rng(0), np.empty(0), 0
    rows, threshold = pa.table({}), 1.0
    for batch in batches:
        if total and not batch.num_rows:
            continue
        draws = random.random(batch.num_rows)
        candidates = batch.filter(pa.array(draws <= threshold))
        rows = pa.concat_tables([rows, candidates]) if total else candidates
        priorities = np.concatenate([priorities, draws[draws <= threshold]])
        total += batch.num_rows
        if len(priorities) > MAX_SAMPLE_ROWS:
            winners = np.sort(np.argpartition(priorities, MAX_SAMPLE_ROWS)[:MAX_SAMPLE_ROWS])
            rows, priorities = rows.take(winners), priorities[winners]
            threshold = priorities.max()
    return RowSample(rows, total)
