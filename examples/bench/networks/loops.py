"""Measures the speed and the memory of training in one process."""

from __future__ import annotations

import statistics
import time
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import psutil
import torch

from tondo.examples.bench.networks.problem import (
    BATCH_SIZE,
    ReadyTensors,
    build_module,
    create_job,
    ready_tensors,
)
from tondo.examples.bench.report import Json, measure, run_in_new_process
from tondo.examples.eta.models.deep.network import loss
from tondo.training.progress import ignore_progress
from tondo.training.trainers.epochs import SCORING_BATCHES
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import Checkpoint
from tondo.training.trainers.torch import TorchTrainer

_EPOCHS = 8


def compare_speed(folder: Path, rows: int) -> Json:
    """Returns the rows per CPU second of Tondo's loop and of a plain one, which take turns.

    Both validate after each epoch. Tondo's time also includes its checkpoint.
    """
    job, trainer = create_job(folder, rows, _EPOCHS), TorchTrainer()
    train, validate, module = ready_tensors(job.train), ready_tensors(job.validate), build_module()
    optimizer = torch.optim.AdamW(module.parameters(), lr=0.003, fused=True)
    turns: list[tuple[float, float]] = []

    def plain_epoch(checkpoint: Checkpoint) -> None:
        start = time.process_time()
        module.train()
        for batch in torch.randperm(rows).split(BATCH_SIZE):
            x = ReadyTensors({name: each[batch] for name, each in train.items()})
            optimizer.zero_grad()
            loss(module(x), x).mean().backward()
            optimizer.step()
        module.eval()
        with torch.no_grad():
            for batch in torch.arange(rows // 10).split(SCORING_BATCHES * BATCH_SIZE):
                module(ReadyTensors({name: each[batch] for name, each in validate.items()}))
        turns.append((start, time.process_time()))

    trainer.train(trainer.load_rows(job), job, Checkpoint(), plain_epoch)
    ours = statistics.median(after[0] - before[1] for before, after in pairwise(turns))
    plain = statistics.median(end - start for start, end in turns[1:])
    return {"module_rows_per_s": round(rows / ours), "plain_module_rows_per_s": round(rows / plain)}


def compare_memory(folder: Path, rows: int) -> Json:
    """Returns a trainer's peak private memory with ``rows`` rows, and with ten times as many."""
    jobs = (create_job(folder, count, epochs=1) for count in (rows, 10 * rows))
    small, large = (run_in_new_process(_peak_memory, job) for job in jobs)
    return {"module_memory_bytes": small, "module_memory_10x_bytes": large}


def _peak_memory(job: TrainingJob) -> int:
    def private_bytes() -> int:
        """Leaves out mapped files, whose pages the system takes back when it needs them."""
        memory = psutil.Process().memory_info()
        return int(memory.rss - getattr(memory, "shared", 0))

    job = replace(job, parameters={"batch_size": 4 * BATCH_SIZE})
    _, usage = measure(lambda: TorchTrainer().fit(job, ignore_progress), private_bytes)
    return usage.peak_memory_bytes
