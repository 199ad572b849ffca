"""Users' PyTorch and Lightning modules: what they receive, learn and serve."""

from __future__ import annotations

import base64
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
import torch
from PIL import Image as Picture
from safetensors.torch import load
from torch import nn
from torch.nn import functional

from tests.support.training.own_networks import (
    Branching,
    Eta,
    TwoHeads,
    encode_image,
    fit,
    job_of,
    trips_frame,
    trips_model,
)
from tests.support.training.trained import trained
from tondo.features import col, ref
from tondo.features.errors import BadInput, DefinitionError
from tondo.training import Bytes, Image, Spine
from tondo.training.definition.parameters import check_parameters
from tondo.training.errors import TrainingError
from tondo.training.gates.promotion import Promote
from tondo.training.package.binary import decode_binary
from tondo.training.package.columns import compile_rows
from tondo.training.package.samples import to_serving_rows
from tondo.training.trainers import batches
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.modules.network import Tensors
from tondo.training.trainers.modules.trainer import ModuleTrainer
from tondo.training.trainers.resumable import Checkpoint

thorough = pytest.mark.thorough
BOTH = {
    "answer": {"minutes": "value", "late": "probability"},
    "spine": Spine("lake.trips", time="at", label={"minutes": "minutes", "late": "late"}),
    "module": TwoHeads,
}


def prepared(folder: Path, label: str = "minutes", **changes):
    return job_of(folder, trips_frame(folder, label), trips_model(**changes))


def network_of(job, weights):
    network = ModuleTrainer(job.network, "cpu").network(job, 0).eval()
    network.load_state_dict(load(weights))
    return network


def test_tensors_equal_a_plain_encoding_of_the_rows(tmp_path):
    job, dataset = prepared(tmp_path)
    network = network_of(job, fit(job, rounds=1).model)
    x = Tensors(network, network.precompute_inputs(torch.tensor(dataset.test.matrix)))
    train, rows = dataset.train.table.to_pydict(), dataset.test.table.to_pydict()
    vocabulary = {column.name: column.categories for column in dataset.columns}

    def standardized(value, seen):
        seen = [each for each in seen if each is not None]
        return 0 if value is None else (value - np.mean(seen)) / np.std(seen)

    def padded(items):
        return [*(items or ()), *[None] * (4 - len(items or ()))]

    waits = [wait for each in train["trip__waits"] for wait in each]
    assert list(x) == ["km", "city", "stops", "waits"]
    for row in range(50):
        km, stops = rows["trip__km"][row], rows["trip__stops"][row]
        assert x.numbers[row].tolist() == pytest.approx(
            [standardized(km, train["trip__km"]), float(km is None)], abs=1e-5
        )
        assert x["city"][row] == 1 + vocabulary["city"].index(rows["trip__city"][row])
        assert x["stops"][row].tolist() == [
            1 + vocabulary["stops"].index(stop) if stop else 0 for stop in padded(stops)
        ]
        assert x.mask("stops")[row].tolist() == [i < len(stops or ()) for i in range(4)]
        assert x.missing("stops")[row].tolist() == [stop is None for stop in padded(stops)]
        assert x["waits"][row].tolist() == pytest.approx(
            [standardized(wait, waits) for wait in padded(rows["trip__waits"][row])], abs=1e-5
        )


def test_a_request_is_encoded_like_a_training_row(tmp_path):
    columns = {**trips_model().columns, "photo": ref("trip:photo"), "raw": ref("trip:photo")}
    encodings = {"photo": Image(4, 5), "raw": Bytes(200)}
    _, dataset = prepared(tmp_path, columns=columns, encodings=encodings)
    prepare = compile_rows(dataset.plan, dataset.columns)
    rows = to_serving_rows(dataset.plan, dataset.test.table)
    np.testing.assert_array_equal(prepare(rows), dataset.test.matrix)
    with pytest.raises(BadInput, match="'photo' is not a PNG, JPEG or WebP image"):
        prepare([(*rows[0][:-1], "AAAA")])
    with pytest.raises(BadInput, match="'photo' is not base64"):
        prepare([(*rows[0][:-1], "data:image/png;base64,AAAA")])


def test_images_are_upright_and_have_their_channels_first():
    pixels = np.random.default_rng(0).integers(0, 256, (2, 3, 3), np.uint8)
    expected = pixels.transpose(2, 0, 1).ravel().tolist()
    assert decode_binary(encode_image(pixels), (3, 2, 3)) == expected
    (exif := Picture.Exif())[0x0112] = 6  # as a phone saves a photo
    assert decode_binary(encode_image(np.rot90(pixels).copy(), exif=exif), (3, 2, 3)) == expected
    deep = encode_image(np.array([[0, 257 * 100, 65_535]], np.uint16))
    assert decode_binary(deep, (1, 1, 3)) == [0, 100, 255]
    assert decode_binary(base64.encodebytes(bytes(range(99))).decode(), (70,)) == [*range(70)]


@pytest.mark.parametrize(
    ("label", "changes", "bound"),
    [
        ("minutes", {}, 4),
        ("late", {"answer": "probability"}, 0.25),
        ("class", {"answer": "classes"}, 0.4),
        ("minutes", {"answer": "quantiles"}, 1.5),
        ("both", BOTH, 5),
        ("minutes", {"parameters": {"batch_size": 32, "precision": "bfloat16"}}, 8),
    ],
)
@pytest.mark.sampled
def test_a_module_learns_from_its_sequences(tmp_path, label, changes, bound):
    job, _ = prepared(tmp_path, label, **changes)
    curve = fit(job).curve
    assert min(curve[str(job.metric)]) < bound
    assert curve["train_loss"][-1] < curve["train_loss"][0]


def test_a_ranker_s_loss_gets_whole_groups(tmp_path):
    def loss(scores, grades, groups):
        assert not torch.is_grad_enabled() or len(groups) == 13 or len(groups) % 5 == 0
        return functional.mse_loss(scores, grades)

    spine = Spine("lake.trips", time="at", label="grade", group="search")
    job, _ = prepared(tmp_path, "grade", answer="ranking", spine=spine, loss=loss, rounds=4)
    assert max(fit(job).curve["ndcg"]) > 0.97


def test_the_loss_decides_what_is_learned(tmp_path):
    def late_is_costly(predicted, minutes):
        return torch.where(minutes > predicted, 9, 1) * (minutes - predicted).abs()

    job, dataset = prepared(tmp_path, loss=late_is_costly, early_stopping=0, rounds=3)
    assert 0.75 < np.mean(fit(job).expected > dataset.validate.label) < 0.99


class MixesRows(Eta):
    def __init__(self, inputs):
        super().__init__(inputs)
        self.gru.batch_first = False


class Misspelled(Eta):
    def forward(self, x):
        return x["kms"]


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"module": MixesRows}, "changes by .* when it is alone"),
        ({"module": Misspelled}, r"test_own_networks.py:\d+: KeyError: .*no input 'kms'.*km"),
        ({"module": lambda inputs: 3}, "returned int, not a torch.nn.Module"),
        ({"loss": lambda predicted, label: label.mean()}, "does not depend on any"),
        ({"loss": lambda predicted, label: 1.0}, "returned a float, not a tensor"),
    ],
)
def test_a_mistake_in_the_module_stops_before_training(tmp_path, changes, message):
    with pytest.raises(TrainingError, match=message):
        fit(prepared(tmp_path, **changes)[0])


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"module": nn.Linear(1, 1)}, "already built"),
        ({"framework": "lightgbm"}, "cannot be trained with"),
        ({"module": None, "loss": abs}, "needs a network of your own"),
        ({**BOTH, "module": None}, "needs a network of your own"),
        ({"answer": {"minutes": "value"}}, "must have the same names"),
        ({"parameters": {"widht": 3}}, "Eta has no parameter 'widht'"),
        ({"parameters": {"strategy": "zero"}}, "strategy cannot be 'zero'"),
        ({"module": lambda inputs, depth: None}, "missing a required argument: 'depth'"),
    ],
)
def test_a_wrong_definition_is_refused(changes, message):
    with pytest.raises((BadInput, DefinitionError), match=message):
        check_parameters(trips_model(**changes))


@pytest.mark.parametrize("count", [1, 63, 64, 65, 1_000, 20_001])
def test_rows_that_exceed_the_buffer_are_each_used_once(count, monkeypatch):
    monkeypatch.setattr(batches, "_BLOCKS_PER_BUFFER", 16)
    order = batches._shuffle_rows(count, 64, torch.Generator().manual_seed(count))
    assert sorted(order.tolist()) == [*range(count)]
    if count >= 1_000:  # a table that is sorted by time must not be learned in that order
        assert abs(np.corrcoef(order, range(count))[0, 1]) < 0.15


def test_streamed_rows_teach_as_much_as_rows_in_memory(tmp_path, monkeypatch):
    monkeypatch.setattr(batches, "BUFFER_VALUES", 2_000)
    monkeypatch.setattr(batches, "WINDOW_VALUES", 2_000)
    job, _ = prepared(tmp_path)
    on_disk = fit(job, memory=1)
    assert on_disk.from_disk
    assert on_disk.model == fit(job).model
    assert min(on_disk.curve["rmse"]) < 4


def lightning_module():
    import lightning

    class Lit(lightning.LightningModule):
        def __init__(self, inputs, learning_rate=0.1):
            super().__init__()
            self.save_hyperparameters(ignore=["inputs"])
            self.net = Eta(inputs, dropout=0.1)

        def forward(self, x):
            return self.net(x)

        def training_step(self, batch, batch_idx):
            x, minutes = batch
            loss = functional.l1_loss(self(x)[:, 0], minutes)
            rate = self.trainer.optimizers[0].param_groups[0]["lr"] if self.training else 0
            self.log_dict({"rmse": loss, "rate": rate, "epoch": self.current_epoch})
            return {"loss": loss}

        def configure_optimizers(self):
            optimizer = torch.optim.Adam(self.parameters())
            steps = self.trainer.estimated_stepping_batches
            cycle = torch.optim.lr_scheduler.OneCycleLR(
                optimizer, self.hparams.learning_rate, steps
            )
            return [optimizer], [{"scheduler": cycle, "interval": "step"}]

    return Lit


@thorough
def test_a_lightning_module_keeps_its_optimizer_and_resumes_exactly(tmp_path):
    job, _ = prepared(tmp_path, module=lightning_module(), rounds=6)
    trainer, saved = local_trainer("torch"), []
    rows = trainer.load_rows(job)
    last = trainer.train(rows, job, Checkpoint(), saved.append)
    assert last.curve["train_epoch"] == (0, 1, 2, 3, 4, 5)
    assert 0.015 < max(last.curve["train_rate"]) < 0.02
    assert last.curve["train_rate"][-1] < 0.002
    assert last.curve["rmse"][-1] < 6
    assert trainer.train(rows, job, saved[2], saved.append) == last


@thorough
def test_a_lightning_hook_that_would_be_skipped_is_refused(tmp_path):
    class Unfreezes(lightning_module()):
        def on_train_epoch_start(self):
            self.unfreeze()

    with pytest.raises(TrainingError, match="Unfreezes uses on_train_epoch_start"):
        fit(prepared(tmp_path, module=Unfreezes)[0])


@pytest.mark.parametrize("module", [Eta, None])
def test_a_warm_start_predicts_like_its_parent_although_a_vocabulary_grew(tmp_path, module):
    columns = trips_model().columns
    job, _ = prepared(tmp_path, module=module, framework="torch", columns=columns, rounds=2)
    parent, network = fit(job), job.network
    if network:
        larger = replace(network.inputs["city"], categories=40)
        network = replace(network, inputs=network.inputs | {"city": larger})
    categories = tuple(39 if index == 1 else size for index, size in enumerate(job.categories))
    grown = replace(job, start=parent.model, network=network, categories=categories, rounds=1)
    child = fit(grown, parameters={"learning_rate": 0.0})
    np.testing.assert_allclose(child.expected, parent.expected, rtol=1e-6)
    (table,) = (
        each for each in load(child.model).values() if len(each.shape) == 2 and len(each) == 40
    )
    assert (table[10:] == table[0 if module else 3]).all()
    with pytest.raises(TrainingError, match=r"cannot continue from its parent: the tensor \S+ was"):
        fit(grown, parameters={"width": 3} if module else {"hidden": [3, 3]})


class Convolution(nn.Module):
    def __init__(self, inputs):
        super().__init__()
        self.layers = nn.Sequential(nn.Conv2d(1, 2, 3), nn.Flatten(), nn.Linear(8, 1))

    def forward(self, x):
        return x.unscale(self.layers(x["photo"]))


@thorough
@pytest.mark.usefixtures("no_plots")
@pytest.mark.parametrize(
    ("label", "changes", "framework"),
    [
        ("both", BOTH, "onnx"),
        ("both", BOTH | {"module": Branching}, "python"),
        (
            "minutes",
            {
                "module": Convolution,
                "columns": {"photo": col("trip__photo")},
                "encodings": {"photo": Image(4, 4, channels=1)},
            },
            "onnx",
        ),
    ],
)
def test_a_package_predicts_what_the_module_does(tmp_path, label, changes, framework):
    frame, model = trips_frame(tmp_path, label), trips_model(**changes)
    result = trained(tmp_path, frame, model, local_trainer("torch"))
    package, (job, dataset) = result.package, job_of(tmp_path / "again", frame, model)
    assert package.manifest.framework == framework, result.remarks
    codes = {each.code for each in result.remarks} - {"label-leak", "few-test-rows"}
    assert codes == ({"not-exported"} if framework == "python" else set())
    assert isinstance(result.decision, Promote)
    assert str(Path(__file__).parents[2]).encode() not in result.fitted.model or framework != "onnx"
    vocabularies = [column.categories for column in package.encoded_columns()]
    assert vocabularies == [column.categories for column in dataset.columns]
    network = network_of(job, (package.path / "weights.safetensors").read_bytes())
    with torch.no_grad():
        expected = network(torch.tensor(dataset.test.matrix[:30])).numpy()
    runtime, rows = package.open_runtime(), to_serving_rows(dataset.plan, dataset.test.table[:30])
    served = np.concatenate([runtime.predict(package.prepare([row])) for row in rows])
    runtime.close()
    np.testing.assert_allclose(served, expected, atol=1e-3)
