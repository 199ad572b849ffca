"""Lists of numbers are inputs of a model, one for each item."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
import xgboost

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    Library,
    Source,
    approx_quantiles,
    col,
    last,
    ref,
    resolve,
)
from tondo.features.definitions.plan import OutputFeature
from tondo.features.errors import BadInput, DamagedData
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.gates.promotion import Hold
from tondo.training.package import Package, compile_rows, compile_table, input_names, matrix_columns
from tondo.training.run import RunResult
from tondo.training.trainers.native_import import ImportOptions, import_native_model
from tondo.training.trainers.port import FittedModel, Trainer
from tondo.training.trainers.torch import TorchTrainer
from tondo.training.trainers.xgboost import LocalTrainer

ROWS = 2_000
PLAN = flights_plan()
EMBEDDED = replace(
    PLAN, outputs=(*PLAN.outputs, OutputFeature("dest__vector", "dest", "vector", "list<float>"))
)
"""A service with a list that no definition limits."""


def frame_of(folder: Path, length: int = 3, shift: float = 0.0) -> TrainingFrame:
    """Joined rows whose label is decided by the second item of the list alone."""
    vectors = np.random.default_rng(length).normal(size=(ROWS, length))
    lists: list[object] = vectors.tolist()
    lists[::10] = [None] * len(lists[::10])
    table = flights_frame(ROWS).drop_columns(["__label"])
    table = table.append_column("__label", pa.array((vectors[:, 1] > shift).astype(float)))
    path = folder / f"frame-{length}.parquet"
    pq.write_table(table.append_column("dest__vector", pa.array(lists)), path)
    return TrainingFrame(EMBEDDED, (path,), {})


def run(
    folder: Path,
    frame: TrainingFrame,
    trainer: Trainer,
    champion: Package | None = None,
    **more: object,
) -> RunResult:
    """A whole run."""
    return trained(folder, frame, flights_model(ROWS, **more), trainer, champion)


def test_a_list_has_as_many_inputs_as_its_definition_or_data_say() -> None:
    """``k`` and the quantiles count even if no list was full yet; text and maps stay out."""
    source = Source(
        "s", table="lake.s", event_time="at", schema={"k": str, "x": float, "at": "time"}
    )
    features = {
        "last_4": last(col("x"), k=4),
        "flags": last(col("x") > 0, k=2),
        "spread": approx_quantiles(col("x"), [0.1, 0.9]),
        "names": last(col("k"), k=2),
        "by_k": last(col("x")).by("k"),
    }
    view = FeatureView("v", entity=Entity("k", key="k"), source=source, features=features)
    plan = resolve(Library.from_definitions([FeatureService("svc", [view])]), "svc")
    assert input_names(matrix_columns(plan)) == (
        *("v__last_4[0]", "v__last_4[1]", "v__last_4[2]", "v__last_4[3]"),
        *("v__flags[0]", "v__flags[1]", "v__spread[0]", "v__spread[1]"),
    )
    rows = pa.table({"dest__vector": pa.array([[1.0], None, [1.0, 2.0], []])})
    chosen = {"v": ref("dest:vector"), "far": ref("leg:distance") > 500}
    assert input_names(matrix_columns(EMBEDDED, chosen, rows)) == ("v[0]", "v[1]", "far")


def test_a_list_without_any_item_is_left_out() -> None:
    """Training rows that have no vector yet do not stop the other inputs."""
    empty = {"dest__vector": pa.array([None, []], pa.list_(pa.float64()))}
    rows = pa.table({"leg__dest": ["BOS", "MIA"], **empty})
    assert input_names(matrix_columns(EMBEDDED, None, rows)) == input_names(matrix_columns(PLAN))


def test_a_longer_list_is_never_cut() -> None:
    """In a table and in a request, an item that the model has no input for is an error."""
    rows = pa.table({"dest__vector": [[1.0, 2.0]]})
    columns = matrix_columns(EMBEDDED, {"v": ref("dest:vector")}, rows)
    longer = [1.0, 2.0, 3.0]
    message = r"'v' has 3 items, but the maximum in training was 2"
    with pytest.raises(DamagedData, match=message):
        compile_table(EMBEDDED, columns)(pa.table({"dest__vector": [None, longer]}))
    with pytest.raises(DamagedData, match=message):
        compile_rows(EMBEDDED, columns)([(*[None] * len(PLAN.outputs), longer)])


@pytest.mark.parametrize(
    "framework", ["xgboost", pytest.param("torch", marks=pytest.mark.thorough)]
)
def test_a_model_learns_from_the_items(tmp_path: Path, framework: str) -> None:
    """The label depends on one item only; rows without a list are scored, too."""
    trainer = TorchTrainer() if framework == "torch" else LocalTrainer()
    settings = {"framework": framework, "parameters": {}, "rounds": 15}
    result = run(tmp_path, frame_of(tmp_path), trainer, **settings)
    assert result.version.primary is not None
    assert result.version.primary > 0.9
    assert result.version.inputs["features"][-1] == "dest__vector"
    assert "left_out" not in result.version.inputs
    watched = result.package.baseline().features
    assert [name for name in watched if "[" in name] == [f"dest__vector[{i}]" for i in range(3)]


@pytest.mark.thorough
def test_a_champion_of_shorter_lists_does_not_stop_the_next_model(tmp_path: Path) -> None:
    """Vectors that became longer can be learnt. The old model has no score, which is no defeat."""
    champion = run(tmp_path / "a", frame_of(tmp_path, 2), LocalTrainer(), rounds=3).package
    same = run(tmp_path / "b", frame_of(tmp_path, 2), LocalTrainer(), champion, rounds=3)
    longer = run(tmp_path / "c", frame_of(tmp_path, 3), LocalTrainer(), champion, rounds=3)
    assert same.champion is not None
    assert longer.champion is None
    assert isinstance(longer.decision, Hold)
    assert "could not be compared: a list in 'dest__vector' has 3 items" in longer.decision.why


def test_a_model_from_elsewhere_can_read_lists(tmp_path: Path) -> None:
    """The number of inputs is known from the data only, and compared with that of the file."""
    frame = frame_of(tmp_path)
    table = pq.read_table(frame.paths[0])
    numbers = {column.name: column.expr for column in matrix_columns(EMBEDDED)}
    matrix = compile_table(EMBEDDED, matrix_columns(EMBEDDED, numbers, table))(table)
    rows = xgboost.DMatrix(matrix, label=table["__label"].to_numpy())
    xgboost.train({"objective": "binary:logistic"}, rows, 5).save_model(tmp_path / "theirs.ubj")

    def train(context: object, dataset: Dataset) -> FittedModel:
        return import_native_model(tmp_path / "theirs.ubj", dataset, ImportOptions())

    result = run(tmp_path, frame, LocalTrainer(), columns=numbers, train=train)
    assert result.version.primary is not None
    assert result.version.primary > 0.9
    with pytest.raises(BadInput, match="reads 7 columns, but the family has 6"):
        run(tmp_path / "b", frame_of(tmp_path, 2), LocalTrainer(), columns=numbers, train=train)
