"""Variants of a model are cheaper, and as good as they claim."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tondo.features import ref
from tondo.features.testing import ManualClock
from tondo.training import steps
from tondo.training.compression.variants import Variant, build_variants, select_variant
from tondo.training.dataset import TrainingFrame, TrainingRows, read_rows
from tondo.training.progress import ProgressReporter, ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.torch import TorchTrainer
from tondo.training.trainers.xgboost import LocalTrainer

ROWS = 4_000
LIMIT = 0.01


def frame_of(rows: int, seed: int) -> pa.Table:
    """Delays for which the destination and the number of flights mean nothing."""
    frame, random = flights_frame(rows, seed), np.random.default_rng(seed)
    mean, evening, distance = (
        np.nan_to_num(frame.column(name).to_numpy().astype(float))
        for name in ("carrier_delay__mean_3h", "leg__evening", "leg__distance")
    )
    label = random.random(rows) < 1 / (1 + np.exp(2.6 - 0.2 * mean - 2 * evening - distance / 900))
    place = frame.column_names.index("__label")
    return frame.set_column(place, "__label", pa.array(label.astype(float)))


class Noting(LocalTrainer):
    """A trainer that notes the names of its jobs."""

    def __init__(self) -> None:
        super().__init__()
        self.names: list[str] = []

    def fit(self, job: TrainingJob, report: ProgressReporter) -> FittedModel:
        self.names.append(job.name)
        return super().fit(job, report)


@pytest.fixture(scope="module")
def context(tmp_path_factory: pytest.TempPathFactory) -> RunContext:
    """The run of a large forest."""
    folder = tmp_path_factory.mktemp("run")
    pq.write_table(frame_of(ROWS, 0), folder / "frame")
    large = {"max_depth": 6, "eta": 0.02, "subsample": 0.5}
    model = flights_model(ROWS, parameters=large, rounds=300, early_stopping=0, report_every=300)
    frame = TrainingFrame(flights_plan(), (folder / "frame",), {})
    return RunContext(model, frame, "r", folder, Noting(), ManualClock(0), ignore_progress)


@pytest.fixture(scope="module")
def found(context: RunContext) -> Mapping[str, Variant]:
    """Its variants, of which the student has also seen 500 requests and the test rows again."""
    dataset = steps.prepare(context)
    package = steps.assemble(context, dataset, steps.train(context, dataset))
    served = pa.concat_tables([frame_of(500, 1), dataset.test.table])
    made, not_made = build_variants(context, 3, package, LIMIT, served)
    assert not_made == {}
    return {one.name: one for one in made}


def test_pruning_leaves_out_what_says_nothing(
    context: RunContext, found: Mapping[str, Variant]
) -> None:
    """Exactly the two useless columns are gone; the model is as good without them.

    On a cluster, a training goes on with the checkpoints of its name, so each has its own.
    """
    assert isinstance(context.trainer, Noting)
    assert len(set(context.trainer.names)) == len(context.trainer.names) > 2
    pruned = found["pruned"]
    assert set(pruned.model.without) == {"carrier_delay:flights_3h", "leg:dest"}
    assert (found["original"].columns, pruned.columns) == (5, 3)
    assert pruned.loss <= LIMIT


def test_a_student_is_small_and_fast(context: RunContext, found: Mapping[str, Variant]) -> None:
    """It learned from served rows, but from none that it is tested on, and is the one to take."""
    original, student = found["original"], found["student"]
    assert student.loss <= LIMIT
    assert student.profile["package_bytes"] < original.profile["package_bytes"] / 3
    assert student.profile["batch_row_us"] < original.profile["batch_row_us"] / 2
    assert student.model.parameters["student_of"] == 3
    lesson: TrainingRows = read_rows(context.folder / "student" / "data" / "train.parquet")
    assert len(lesson.label) == ROWS * 6 // 10 + 500
    assert select_variant(list(found.values()), LIMIT) == (
        student,
        "student is the cheapest variant within 0.01 of the original's auc",
    )


def test_the_original_stays_if_nothing_is_as_good_and_cheaper(found: Mapping[str, Variant]) -> None:
    """The reason says which of both is missing."""
    original, pruned, _ = found.values()
    worse = replace(pruned, loss=0.001)
    assert select_variant([original, worse], 0.0)[0] is original
    assert "no variant is within 0 of" in select_variant([original, worse], 0.0)[1]
    slow = replace(worse, profile={**original.profile, "row_us": 1e6})
    assert select_variant([original, slow], 0.01)[0] is original
    assert "is cheaper" in select_variant([original, slow], 0.01)[1]


@pytest.mark.thorough
def test_a_large_network_can_be_trained_in_8_bits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The variant is what a training with that setting gives, so that it can be rebuilt."""
    monkeypatch.setattr("tondo.training.compression.variants._BENCHMARK_PASSES", 1)
    pq.write_table(frame_of(600, 0), tmp_path / "frame")
    frame = TrainingFrame(flights_plan(), (tmp_path / "frame",), {})
    wide = {"hidden": [1_030, 1_024]}
    column = {"mean": ref("carrier_delay:mean_3h")}
    model = flights_model(600, framework="torch", columns=column, parameters=wide, rounds=1)
    context = RunContext(
        model, frame, "r", tmp_path, TorchTrainer(), ManualClock(0), ignore_progress
    )
    dataset = steps.prepare(context)
    package = steps.assemble(context, dataset, steps.train(context, dataset))
    made, not_made = build_variants(context, 1, package, 0.0)
    small = next(one for one in made if one.name == "int8")
    assert not_made == {"pruned": "every column is needed"}
    assert abs(small.loss) < LIMIT
    assert small.profile["package_bytes"] < made[0].profile["package_bytes"] / 3
    again = replace(small.model, train=None)
    trained = steps.train(
        replace(context, model=again), steps.prepare(replace(context, model=again))
    )
    assert small.model.train is not None
    assert trained.model == small.model.train(context, dataset).model
