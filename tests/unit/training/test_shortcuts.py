"""The optimizations of retraining give the same results as plain implementations."""

from __future__ import annotations

import threading
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.derived_lake import DAY, HOUR, LINES, DerivedLake
from tondo.features.offline.join import join_local
from tondo.training import CanvasModel, Label, RollingSplit, Spine
from tondo.training.caching.cache import StepCache
from tondo.training.head_start import head_starts, result_of, start_early
from tondo.training.package import bins_of
from tondo.training.rows.labeled_spine import read_labeled_spine
from tondo.training.scoring.scores import CalibrationBin, auc, calibration


@pytest.mark.parametrize("dtype", [np.float32, np.float64])
@pytest.mark.parametrize("size", [2, 9, 57, 1_003])
def test_metrics_and_histograms_are_exact(size: int, dtype: type) -> None:
    rng = np.random.default_rng(size)
    score = rng.choice([-0.0, 0, 1, *rng.random(size // 3)], size).astype(dtype).astype(float)
    label = rng.permutation(size) % 2.0
    leads = score[label == 1, None] - score[label == 0]
    assert auc(label, score) == ((np.sign(leads) + 1) / 2).mean()
    parts = filter(len, np.array_split(np.argsort(score, kind="stable"), 10))
    expected = [CalibrationBin(score[p].mean(), label[p].mean(), len(p)) for p in parts]
    assert [*calibration(label, score)] == expected
    values = np.append(score, [-np.inf, np.inf, np.inf])
    bins = bins_of([*values, np.nan])
    assert bins.counts == (*np.bincount(np.searchsorted(bins.edges, values)),)


def test_a_head_start_is_used_only_for_the_same_objects() -> None:
    has_started, rows, here = threading.Event(), [1], threading.current_thread()

    def find_thread(rows):
        has_started.set()
        return threading.current_thread()

    with head_starts():
        start_early(divmod, 1, 0)
        start_early(find_thread, rows)
        assert has_started.wait(60)
        assert (thread := result_of(find_thread, rows)) is not here
        assert result_of(find_thread, [1]) is here
        with pytest.raises(ZeroDivisionError):
            result_of(divmod, 1, 0)
    assert not thread.is_alive()
    assert result_of(find_thread, rows) is here


@pytest.mark.thorough
def test_labels_are_computed_again_only_if_their_inputs_change(tmp_path: Path) -> None:
    world, cache, rng = DerivedLake(tmp_path), StepCache(tmp_path / "s"), np.random.default_rng(0)
    world.add((rng.integers(0, [9, 2_000, 5], (400, 3)) * [1, HOUR, 1] + [0, 1, 0]).tolist())
    label = Label(LINES, f.count() == 0, within=f.days(3), on=f.Entity("k", key="k", type=int))

    def is_joined(now=100 * DAY, **options) -> bool:
        spine = Spine(LINES, **{"every": f.days(7), "label": label, **options})
        model, plans = CanvasModel("a.b", "s", spine, RollingSplit(*[f.days(14)] * 3)), []

        def join(plan, *arguments, **options):
            plans.append(plan)
            return join_local(plan, world.lake, *arguments, **options)

        actual = read_labeled_spine(model, world.lake, now=now, join=join, cache=cache)
        expected = read_labeled_spine(model, world.lake, now=now)
        for name in ("rows", "messages", "immature", "complete_until"):
            assert getattr(actual, name) == getattr(expected, name)
        return bool(plans)

    assert is_joined()
    assert not is_joined(now=101 * DAY)
    assert is_joined(now=50 * DAY)
    assert is_joined(active_within=f.days(2))
    assert is_joined(active_within=f.days(2), where=f.col("x") > 2)
    assert is_joined(label=replace(label, outcome=f.count() > 1))
    world.add([(20, 30 * DAY + 1, 0)])
    assert is_joined()
    assert not is_joined()
    world.lake.erase(LINES.table, ["k"], lambda rows: pa.array(rows["k"].to_numpy() == 3))
    assert is_joined()
