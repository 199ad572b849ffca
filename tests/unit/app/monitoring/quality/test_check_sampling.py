"""The samples of checks are unbiased and repeatable, and large inputs stay out of memory."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.unit.conftest import times
from tondo.features.offline.shuffle import row_sample, spill
from tondo.serving.monitoring import quality_sample
from tondo.serving.monitoring.quality_sample import count_strata, sample_strata


def numbered_batches(sizes: list[int]) -> Iterator[pa.Table]:
    """Yields tables of the given sizes with consecutive row numbers."""
    for size, end in zip(sizes, np.cumsum(sizes), strict=True):
        yield pa.table({"n": np.arange(end - size, end)})


@given(sizes=st.lists(st.integers(0, 30), min_size=1, max_size=8), limit=st.integers(1, 60))
def test_a_streamed_sample_equals_one_drawn_from_all_rows(sizes: list[int], limit: int) -> None:
    """The reference shuffles all rows and takes the first."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(row_sample, "MAX_SAMPLE_ROWS", limit)
        sample = row_sample.sample_rows(numbered_batches(sizes))
    shuffled = np.argsort(np.random.default_rng(0).random(sum(sizes)))
    assert sample.rows["n"].to_pylist() == sorted(shuffled[:limit])
    assert (sample.total, sample.is_partial) == (sum(sizes), sum(sizes) > limit)


def test_quality_samples_keep_a_canary_and_whole_requests(monkeypatch: pytest.MonkeyPatch) -> None:
    """The busy version gets the rest of the budget, evenly over time and in any row order."""
    monkeypatch.setattr(quality_sample, "MAX_PREDICTIONS", 4_400)
    requests = np.arange(40_000) // 4
    versions, ids = 1 + (requests % 100 == 7), [f"r{number}" for number in requests]
    log = pa.table({"request_id": ids, "version": versions, "at": times(requests)})
    batches = [log.slice(15_001), log.slice(0, 15_001)]
    counts = count_strata(batches, 0)
    assert [(c.predictions, c.first_time) for c in counts.values()] == [(39_600, 0), (400, 7)]
    sample = sample_strata(batches, counts, 0, ["request_id"])
    assert Counter(sample["version"].to_pylist()) == {1: pytest.approx(4_000, rel=0.1), 2: 400}
    assert set(Counter(sample["request_id"].to_pylist()).values()) == {4}
    assert sample["at"].cast(pa.int64()).to_numpy().mean() == pytest.approx(5_000, rel=0.05)
    assert sample.sort_by("at") == sample_strata([log], counts, 0, ["request_id"])


def test_spilled_rows_return_in_small_groups(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each row returns once, in the group of its bucket, and the files are removed."""
    monkeypatch.setattr(spill, "MAX_BUFFERED_ROWS", 100)
    buffer = spill.SpillBuffer(tmp_path, lambda rows: rows["n"].to_numpy() % 37)
    for batch in numbered_batches([0, 90, 300, 105, 5]):
        buffer.add(batch)
    groups = list(buffer.drain())
    assert [bucket for buckets, _ in groups for bucket in buckets] == [*range(spill.SPILL_BUCKETS)]
    for buckets, rows in groups:
        assert len(rows) <= 100
        assert sorted(rows["n"].to_pylist()) == [n for n in range(500) if n % 37 in buckets]
    assert not list(tmp_path.iterdir())
