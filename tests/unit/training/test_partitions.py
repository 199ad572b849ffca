"""Routing rows to their partitions' models, and what happens when one of those fails."""

from __future__ import annotations

import zipfile
from dataclasses import replace
from unittest.mock import patch

import numpy as np
import pytest
import xgboost

from tondo.features import col
from tondo.features.errors import DamagedData, DefinitionError
from tondo.training import CanvasModel, RandomSplit, Spine
from tondo.training.dataset import TrainingRows, write_rows
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.partitions import PARTITIONS_FILE, Partition, PartitionFiles, Partitions
from tondo.training.package.runtimes import open_tree_model
from tondo.training.package.runtimes.partitions import PartitionedRuntime
from tondo.training.package.writer import open_unpackaged
from tondo.training.progress import ignore_progress
from tondo.training.trainers.port import PartitionJob, TrainingJob
from tondo.training.trainers.xgboost import LocalTrainer

COLUMNS = MatrixColumn("x", col("x")), MatrixColumn("city", col("city"), categories=(*"abcd",))
VALUE = Answer("value")


def booster(seed):
    matrix = np.random.default_rng(seed).normal(size=(50, 2)) * [1, 0]
    return xgboost.train({"nthread": 1}, xgboost.DMatrix(matrix, matrix[:, 0] + seed), 3)


def content(seed):
    return bytes(booster(seed).save_raw("ubj"))


def rows(random, count):
    codes = random.choice([0, 1, 2, 3, np.nan], count)
    return np.column_stack([random.normal(size=count), codes]).astype(np.float32)


def test_each_row_gets_the_score_of_its_own_model():
    boosters, random = {0: booster(0), 2: booster(2), None: booster(9)}, np.random.default_rng(0)
    parts = [Partition(name, content(k) * (k in boosters)) for k, name in enumerate("abcd")]
    with open_unpackaged("xgboost", content(9), Partitions("city", parts), COLUMNS, VALUE) as model:
        for count in (0, *[1] * 12, *[2] * 12, 300):
            matrix = rows(random, count)
            expected = [
                boosters.get(r[1], boosters[None]).inplace_predict(r[None])[0] for r in matrix
            ]
            assert model.predict(matrix).tolist() == expected


def test_a_damaged_partition_affects_no_other(tmp_path):
    path = tmp_path / PARTITIONS_FILE
    with zipfile.ZipFile(path, "w") as archive:
        for code in range(3):
            archive.writestr(f"{code}/model.ubj", content(code))
    original = path.read_bytes()
    with patch.object(
        PartitionFiles, "read", autospec=True, side_effect=PartitionFiles.read
    ) as read:
        model = PartitionedRuntime(
            open_tree_model("xgboost", content(9)), tmp_path, COLUMNS, "city"
        )
        matrix = np.array([[0, 0], [0, 1], [0, 3]], np.float32)
        path.write_bytes(original.replace(content(1), content(1)[::-1]))
        assert len(model.predict(matrix[::2])) == 2
        assert [call.args[1] for call in read.call_args_list] == [0]
    with pytest.raises(DamagedData, match="partition 'b' cannot be loaded"):
        model.predict(matrix)
    assert "'b'" in model.health_warning()
    assert len(model.predict(matrix[::2])) == 2
    path.unlink()  # as when a node's cache evicts the package
    matrix[0, 1] = 2
    assert model.predict(matrix[:1]) == booster(2).inplace_predict(matrix[:1])
    model.close()


def test_a_failed_fit_affects_no_other(tmp_path):
    matrix = rows(np.random.default_rng(0), 500)
    path = write_rows(tmp_path / "rows", TrainingRows(matrix, matrix[:, 0].astype(float)))
    partitions = PartitionJob("city", ((0, "a", 5), (1, "b", 5), (2, "c", 2)))
    job = TrainingJob("job", path, path, {"objective": "reg:squarederror"}, 5, 0, 25, 0, "rmse")
    job = replace(
        job, answer=VALUE, categories=(0, 4), columns=("x", "city"), partitions=partitions
    )

    class FailsForB(LocalTrainer):
        def load_rows(self, job, shard=0, shards=1):
            if job.name == "b":
                raise TrainingError("no luck")
            return super().load_rows(job)

    parts = FailsForB().fit(job, ignore_progress).partitions.parts
    assert [(p.rounds, p.reason) for p in parts] == [(5, ""), (0, "failed: no luck"), (2, "")]
    own = matrix[matrix[:, 1] == 0]
    plain = xgboost.train({"nthread": 1}, xgboost.DMatrix(own, own[:, 0]), 5)
    scores = open_tree_model("xgboost", parts[0].model).predict(own)
    assert scores.tolist() == plain.inplace_predict(own).tolist()


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"min_rows": 100}, "min_rows needs partition_by"),
        ({"partition_by": "city", "min_rows": 0}, "at least 2"),
        ({"partition_by": "city", "framework": "torch"}, "needs xgboost or lightgbm"),
        ({"partition_by": "city", "start_from": "@champion"}, "start_from"),
    ],
)
def test_what_cannot_be_partitioned_is_refused(fields, message):
    with pytest.raises(DefinitionError, match=message):
        CanvasModel("a.b", "service", Spine("lake.rows", label="y"), RandomSplit("id"), **fields)
