"""The network of the example ``eta``, and generated rows for it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa
import torch

from tondo.examples.eta.models.deep.network import IDS, SEQUENCES, DeepEta, loss
from tondo.training.dataset import Split, read_rows, write_split
from tondo.training.package.answer import Answer
from tondo.training.trainers.modules.network import OwnNetwork, Tensors
from tondo.training.trainers.modules.spec import LENGTH_SUFFIX, Input, NetworkSpec
from tondo.training.trainers.port import TrainingJob

SEED, BATCH_SIZE, EVENTS = 2013, 512, 8
_CATEGORIES, _NUMBERS = 100, 4
ANSWER = Answer("values", ("minutes", "late"), kinds=("value", "probability"))
_INPUTS = {
    **{f"number{index}": Input("number") for index in range(_NUMBERS)},
    **dict.fromkeys(IDS, Input("category", (), _CATEGORIES + 1)),
    **dict.fromkeys(SEQUENCES, Input("category", (EVENTS,), _CATEGORIES + 1)),
    **dict.fromkeys(SEQUENCES.values(), Input("number", (EVENTS,))),
    **{name + LENGTH_SUFFIX: Input("number") for pair in SEQUENCES.items() for name in pair},
}


def create_job(folder: Path, rows: int, epochs: int) -> TrainingJob:
    """Writes ``rows`` training rows and a tenth as many for validation."""
    rng = np.random.default_rng(SEED)
    paths = []
    for name, size in (("train", rows), ("validate", rows // 10)):
        matrix = np.hstack([*_columns(rng, size)], dtype=np.float32)
        minutes = 20 * matrix[:, 0] + rng.normal(size=size)
        split = Split(pa.table({}), matrix, np.column_stack([minutes, minutes > 15]))
        paths.append(write_split(folder / f"{name}-{rows}.parquet", split))
    return TrainingJob(
        "network",
        paths[0],
        paths[1],
        parameters={"batch_size": BATCH_SIZE},
        rounds=epochs,
        early_stopping=0,
        report_every=1,
        seed=SEED,
        metric="mae",
        answer=ANSWER,
        network=NetworkSpec(DeepEta, loss, _INPUTS),
    )


def _columns(rng: np.random.Generator, size: int) -> Iterator[np.ndarray]:
    for name, each in _INPUTS.items():
        shape = (size, *(each.shape or (1,)))
        if name.endswith(LENGTH_SUFFIX):
            yield np.full(shape, EVENTS)
        else:
            yield rng.integers(0, _CATEGORIES, shape) if each.categories else rng.normal(size=shape)


def build_module() -> DeepEta:
    """Returns the untrained network, without Tondo around it."""
    return OwnNetwork(DeepEta, _INPUTS, ANSWER).module  # type: ignore[no-any-return]


class ReadyTensors(dict[str, torch.Tensor]):
    """A minimal ``Tensors`` over precomputed tensors."""

    @property
    def numbers(self) -> torch.Tensor:
        """The single numbers."""
        return self["numbers"]

    def mask(self, name: str) -> torch.Tensor:
        """The positions of a sequence that hold an event."""
        return self[f"{name}_mask"]

    def unscale(self, output: torch.Tensor, label: str) -> torch.Tensor:
        """Converts an output to minutes."""
        return output * 20.0 + 1.0


def ready_tensors(path: Path) -> ReadyTensors:
    """Reads a split as the tensors of the network and its labels."""
    rows, network = read_rows(path), OwnNetwork(DeepEta, _INPUTS, ANSWER)
    x = Tensors(network, network.precompute_inputs(torch.from_numpy(rows.matrix)))
    labels = torch.from_numpy(rows.label.astype(np.float32).T.copy())
    return ReadyTensors(
        {name: x[name] for name in (*IDS, *SEQUENCES, *SEQUENCES.values())}
        | {f"{name}_mask": x.mask(name) for name in SEQUENCES}
        | {"numbers": x.numbers, **dict(zip(ANSWER.names, labels, strict=True))}
    )
