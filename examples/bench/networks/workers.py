"""Compares two of Tondo's workers with two of Lightning, on Ray Train with Ray Data."""

from __future__ import annotations

import statistics
import time
from itertools import pairwise
from pathlib import Path
from typing import Any

import lightning
import ray.data
import ray.train
import torch
from ray.train.lightning import RayDDPStrategy, RayLightningEnvironment, prepare_trainer
from ray.train.torch import TorchTrainer

from tondo.examples.bench.networks.problem import (
    BATCH_SIZE,
    ReadyTensors,
    build_module,
    create_job,
    ready_tensors,
)
from tondo.examples.bench.report import Json
from tondo.examples.eta.models.deep.network import loss
from tondo.training.on_ray import RayTrainer

_EPOCHS, _WORKERS = 5, 2


def compare_workers(folder: Path, rows: int) -> Json:
    """Returns the rows per second of both, from the time between the ends of epochs.

    Lightning gets encoded rows in Ray's memory, and neither validates nor saves checkpoints.
    """
    job, ends = create_job(folder, rows, _EPOCHS), dict[int, float]()
    RayTrainer(folder / "tondo", workers=_WORKERS, framework="torch").fit(
        job, lambda progress: ends.update({progress.done: time.perf_counter()})
    )
    first, last = min(ends), max(ends)
    columns = {name: each.numpy() for name, each in ready_tensors(job.train).items()}
    dataset = ray.data.from_blocks([_block(columns, part) for part in range(2 * _WORKERS)])
    result = TorchTrainer(
        _train_with_lightning,
        scaling_config=ray.train.ScalingConfig(
            num_workers=_WORKERS, resources_per_worker={"CPU": 0.5}
        ),
        run_config=ray.train.RunConfig(storage_path=str(folder / "lightning")),
        datasets={"train": dataset},
    ).fit()
    return {
        "module_workers_rows_per_s": round(rows * (last - first) / (ends[last] - ends[first])),
        "lightning_rows_per_s": round(rows / result.return_value),
    }


def _block(columns: dict[str, Any], part: int) -> Any:
    from ray.data.block import BlockAccessor

    return BlockAccessor.batch_to_block({k: v[part :: 2 * _WORKERS] for k, v in columns.items()})


class _Lit(lightning.LightningModule):
    def __init__(self) -> None:
        super().__init__()
        self.network, self.ends = build_module(), list[float]()

    def training_step(self, batch: dict[str, torch.Tensor], index: int) -> torch.Tensor:
        return loss(self.network(ReadyTensors(batch)), batch).mean()

    def on_train_epoch_end(self) -> None:
        self.ends.append(time.perf_counter())

    def configure_optimizers(self) -> torch.optim.Optimizer:
        return torch.optim.AdamW(self.parameters(), lr=0.003, fused=True)


def _train_with_lightning() -> float:
    """Returns the median seconds of an epoch."""
    torch.set_num_threads(1)
    batches = ray.train.get_dataset_shard("train").iter_torch_batches(
        batch_size=BATCH_SIZE // _WORKERS, local_shuffle_buffer_size=20 * BATCH_SIZE
    )
    trainer = lightning.Trainer(
        max_epochs=_EPOCHS,
        accelerator="cpu",
        strategy=RayDDPStrategy(),
        plugins=[RayLightningEnvironment()],
        barebones=True,
    )
    prepare_trainer(trainer).fit(module := _Lit(), batches)
    return statistics.median(end - start for start, end in pairwise(module.ends))
