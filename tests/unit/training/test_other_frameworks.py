"""Networks: trained, measured, packaged and registered like any other model."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from safetensors.numpy import save_file

from tests.support.training.learnable_flights import (
    flights_frame,
    flights_model,
    flights_plan,
    write_flights,
)
from tests.support.training.trained import trained
from tondo.features import ref
from tondo.features.errors import BadInput, DamagedData, DefinitionError
from tondo.training.dataset import Split, TrainingFrame, make_dataset, read_rows, write_split
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.columns import category_sizes
from tondo.training.package.parity import check_parity
from tondo.training.package.runtimes import open_runtime
from tondo.training.package.structure.tensors import Architecture
from tondo.training.progress import ignore_progress
from tondo.training.rows.spine import LABEL
from tondo.training.run import RunResult
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import Checkpoint
from tondo.training.trainers.torch import TorchTrainer

ROWS = 2_000


@pytest.fixture(scope="module")
def frame(tmp_path_factory: pytest.TempPathFactory) -> TrainingFrame:
    """Joined rows to learn from."""
    path = write_flights(tmp_path_factory.mktemp("frame") / "frame.parquet", ROWS)
    return TrainingFrame(flights_plan(), (path,), {"id": "set", "snapshots": {}})


@pytest.fixture(scope="module")
def job(tmp_path_factory: pytest.TempPathFactory, frame: TrainingFrame) -> TrainingJob:
    """A small network to train."""
    folder, data = tmp_path_factory.mktemp("job"), make_dataset(flights_model(ROWS), frame)
    train = write_split(folder / "train.parquet", data.train)
    validate = write_split(folder / "validate.parquet", data.validate)
    return TrainingJob("job", train, validate, {"hidden": [8]}, 12, 2, 5, 0, "auc")


def made(folder: Path, frame: TrainingFrame, **changes: object) -> RunResult:
    """A whole run."""
    return trained(folder, frame, flights_model(ROWS, **changes), TorchTrainer())


@pytest.mark.thorough
def test_a_network_is_served_as_it_was_trained(tmp_path: Path, frame: TrainingFrame) -> None:
    """It learns, its package gives what its trainer gave, and one that does not is refused."""
    settings = {"framework": "torch", "parameters": {"hidden": [16]}, "rounds": 12}
    result = made(tmp_path, frame, **settings)
    parity = result.package.manifest.parity
    assert (parity.served, parity.rows) == ("torch", 400)
    assert result.version.primary is not None
    assert result.version.primary > 0.65
    rows = np.zeros((3, 5), dtype=np.float32)
    with pytest.raises(DamagedData, match="differ from the trainer's"):
        check_parity(result.package.path, "torch", rows, np.full(3, 0.123))


def test_the_same_job_gives_the_same_network(job: TrainingJob) -> None:
    """Nothing but the job decides about the bytes, and the best epoch is what is kept."""
    first, second = (TorchTrainer().fit(job, ignore_progress) for _ in range(2))
    assert first.model == second.model
    assert first.best_round == int(np.argmax(first.curve["auc"]))


def test_a_network_of_a_number_learns_its_scale(job: TrainingJob) -> None:
    """A regression is measured in the label's own unit."""
    fitted = TorchTrainer().fit(
        replace(job, answer=Answer("value"), metric="rmse"), ignore_progress
    )
    assert min(fitted.curve["rmse"]) < 0.5


def test_what_a_network_does_not_know_is_said(job: TrainingJob) -> None:
    """A parameter of another library, and a framework that there is not, are errors."""
    with pytest.raises(BadInput, match="max_depth"):
        TorchTrainer().fit(replace(job, parameters={"max_depth": 3}), ignore_progress)
    with pytest.raises(DefinitionError, match="unknown framework 'jax'"):
        flights_model(framework="jax")


@pytest.mark.thorough
def test_a_key_is_learnt_as_a_vector(tmp_path: Path) -> None:
    """A network learns what no number of the key tells, for more keys than a tree could split."""
    table = flights_frame(ROWS)
    keys = np.random.default_rng(0).permutation(np.repeat(np.arange(400), 5))
    table = table.set_column(
        table.column_names.index("carrier_delay__flights_3h"),
        "carrier_delay__flights_3h",
        pa.array(keys),
    ).set_column(table.column_names.index(LABEL), LABEL, pa.array(keys % 2 * 1.0))
    pq.write_table(table, tmp_path / "keys.parquet")
    frame = TrainingFrame(flights_plan(), (tmp_path / "keys.parquet",), {"id": "", "snapshots": {}})
    settings = {
        "framework": "torch",
        "columns": {"key": ref("carrier_delay:flights_3h").cast(str)},
        "parameters": {"batch_size": 64, "learning_rate": 0.01},
        "rounds": 15,
    }
    result = made(tmp_path, frame, **settings)
    assert result.version.primary is not None
    assert result.version.primary > 0.9


def test_keys_of_high_cardinality_are_kept_for_networks(tmp_path: Path) -> None:
    """Trees know the 1,000 most frequent keys, and networks all that occur repeatedly."""
    table = flights_frame(5_000)
    place = table.column_names.index("leg__dest")
    texts = pa.array([f"user-{row % 1_500}" for row in range(5_000)])
    pq.write_table(table.set_column(place, "leg__dest", texts), tmp_path / "users.parquet")
    frame = TrainingFrame(flights_plan(), (tmp_path / "users.parquet",), {})
    columns = {"user": ref("leg:dest")}
    sizes = [
        category_sizes(make_dataset(replace(model, columns=columns), frame).columns)
        for model in (flights_model(5_000), flights_model(5_000, framework="torch", parameters={}))
    ]
    assert sizes == [(1_000,), (1_500,)]


def test_networks_of_the_first_releases_score_as_before(tmp_path: Path) -> None:
    """Tensors and arguments of a file keep their names and their meaning."""
    tensors = {
        "center": np.array([1.0, 2.0]),
        "spread": np.array([2.0, 4.0]),
        "target": np.array([10.0, 5.0]),
        "layers.0.weight": np.array([[1.0, -1.0, 0.5, 0.25]]),
        "layers.0.bias": np.array([0.5]),
        "layers.2.weight": np.array([[2.0]]),
        "layers.2.bias": np.array([-1.0]),
    }
    arguments = {"columns": 2, "hidden": [1], "is_probability": False}
    save_file(
        {name: values.astype(np.float32) for name, values in tensors.items()},
        tmp_path / "model.safetensors",
        Architecture("mlp", arguments).metadata(),
    )
    rows = np.array([[3.0, np.nan], [-1.0, 6.0]], dtype=np.float32)
    # (3 - 1) / 2 + 0.25 for the missing value + 0.5 = 1.75; the second row ends below zero.
    expected = [10 + 5 * (2 * 1.75 - 1), 10 + 5 * -1]
    assert open_runtime("torch", tmp_path).predict(rows).tolist() == expected


def test_a_network_that_diverges_says_why(job: TrainingJob, tmp_path: Path) -> None:
    """The message names the column with extreme values, and the parameter to lower."""
    rows = read_rows(job.train)
    rows.matrix[0, 2] = 1e30
    train = write_split(tmp_path / "x.parquet", Split(pa.table({}), rows.matrix, rows.label))
    names = ("delay", "flights", "distance", "evening", "dest")
    wild = replace(job, train=train, columns=names, parameters={"learning_rate": 1e30})
    with pytest.raises(TrainingError, match="diverged in epoch 1") as caught:
        TorchTrainer().fit(wild, ignore_progress)
    assert "Lower learning_rate. Some values of distance are" in caught.value.hint


@pytest.mark.parametrize("items", [(), (0, 4)], ids=["layers", "towers"])
def test_an_interrupted_network_ends_in_the_same_bytes(
    items: tuple[int, ...], frame: TrainingFrame, tmp_path: Path
) -> None:
    """Whatever checkpoint it goes on from, an epoch takes the same steps."""
    data = make_dataset(flights_model(ROWS, framework="torch", parameters={}), frame)
    files = [write_split(tmp_path / name, part) for name, part in data.splits().items()]
    sizes = category_sizes(data.columns)
    about = {"categories": sizes, "items": items}
    job = TrainingJob("job", *files[:2], {"hidden": [8]}, 6, 0, 2, 0, "logloss", **about)
    trainer, saved = TorchTrainer(), list[Checkpoint]()
    rows = trainer.load_rows(job)
    last = trainer.train(rows, job, Checkpoint(), saved.append)
    assert [one.rounds for one in saved] == [2, 4, 6]
    again = trainer.train(rows, job, saved[0], lambda _: None)
    assert (again.model, again.curve) == (last.model, last.curve)
