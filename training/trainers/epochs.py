"""The training loop for all neural networks, with data parallelism and early stopping."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import nullcontext
from dataclasses import dataclass
from typing import Any

import numpy as np
import torch

from tondo.training.dataset import TrainingRows
from tondo.training.definition.metrics import Metric
from tondo.training.errors import TrainingError
from tondo.training.package.arrays import Floats
from tondo.training.trainers.batches import Batch, BatchStream
from tondo.training.trainers.network_state import TrainingState
from tondo.training.trainers.objectives import Objective
from tondo.training.trainers.optimizers import Optimization
from tondo.training.trainers.parallel import (
    copy_from_first_worker,
    distribute,
    rank_and_size,
    sum_over_workers,
)
from tondo.training.trainers.resumable import Checkpoint, UrgencyCheck, never_urgent, should_stop

_MAX_EPOCHS = 100_003
SCORING_BATCHES = 8
"""Scoring takes this many batches at a time, since it keeps no activations for gradients."""


class Diverged(TrainingError):
    """Raised when a network's weights become NaN or infinite."""


@dataclass(frozen=True, slots=True, eq=False)
class Examples:
    """Network inputs with their labels and groups."""

    inputs: torch.Tensor
    rows: TrainingRows


@dataclass(frozen=True, slots=True, eq=False)
class TrainingLoop:
    """Minimizes an objective on ``device``.

    Each worker computes a shard of every batch, so the worker count affects only rounding and the
    draws of random layers.
    """

    objective: Objective
    settings: Mapping[str, Any]
    device: str = "cpu"

    def train(
        self,
        train: Examples,
        validate: Examples,
        start: Checkpoint,
        save_now: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        """Trains from checkpoint ``start`` and returns the final checkpoint.

        ``save_now`` is called every ``report_every`` epochs, after the last epoch and whenever
        ``is_urgent`` returns True. Raises Diverged if the network diverges, or TrainingError if the
        validation metric is undefined.
        """
        objective, job, stream = self.objective, self.objective.job, self._open_stream(train)
        objective.check(stream)
        parallel = distribute(objective, self.settings.get("strategy", "ddp"), self.device)
        optimization = objective.optimization(self.settings)
        state, checkpoint = TrainingState(job.metric, objective.network, optimization), start
        state.restore(start)
        while not should_stop(state.progress(), job):
            # Each epoch has its own seed, so that a resumed run draws the same numbers.
            epoch, workers = len(state.steps), rank_and_size()[1]
            seed = (job.seed * _MAX_EPOCHS + epoch) % 2**64
            loss = self._train_epoch(parallel.train(), optimization, stream.epoch(seed), workers)
            # Statistics such as BatchNorm's differ by worker, and a checkpoint has only rank 0's.
            copy_from_first_worker(*objective.buffers())
            state.end_epoch(self._validate(validate, epoch), objective.end_epoch(loss))
            is_due = (epoch + 1) % job.report_every == 0 or should_stop(state.progress(), job)
            if is_urgent(epoch + 1) or is_due:
                checkpoint = state.checkpoint()
                save_now(checkpoint)
        return checkpoint

    def _open_stream(self, examples: Examples) -> BatchStream:
        rows, group = examples.rows, None
        if rows.group is not None:
            group = torch.from_numpy(np.unique(rows.group, return_inverse=True)[1])
        return BatchStream(
            self.objective.network,
            examples.inputs,
            label=self.objective.targets(rows.label),
            weight=None if rows.weight is None else torch.tensor(rows.weight).float(),
            group=group,
            size=self.settings["batch_size"],
            device=self.device,
            is_whole=self.objective.needs_whole_batches,
        )

    def _train_epoch(
        self,
        parallel: torch.nn.Module,
        optimization: Optimization,
        batches: Iterator[Batch],
        workers: int,
    ) -> float:
        """Takes a step for each batch, and returns the mean loss."""
        precision = self.settings.get("precision", "auto")
        is_mixed = precision == "bfloat16" or (precision == "auto" and self.device != "cpu")
        context = torch.autocast(self.device, torch.bfloat16) if is_mixed else nullcontext()
        total, count = torch.zeros((), device=self.device), 0
        for batch in batches:
            with context:
                loss = parallel(batch)
            if workers > 1:  # the gradients are averaged, but the shards may differ in size
                loss = loss * (batch.share * workers)
            loss.backward()
            optimization.step()
            total += loss.detach()
            count += 1
        return float(sum_over_workers(total)) / (count * workers)

    def _validate(self, examples: Examples, epoch: int) -> float:
        """Computes the validation metric, with the same result on all workers."""
        job, scores = self.objective.job, self._predict(examples.inputs)
        if not np.isfinite(scores).all():
            message = f"{job.name}: the network diverged in epoch {epoch + 1}"
            raise Diverged(message, "Lower learning_rate.")
        value = self.objective.measure(examples.rows, scores) if rank_and_size()[0] == 0 else None
        shared = torch.tensor(
            [np.nan if value is None else value], dtype=torch.float64, device=self.device
        )
        copy_from_first_worker(shared)
        if shared.isnan().item() and not isinstance(job.metric, Metric):
            raise TrainingError(
                f"{job.name}: {job.metric} cannot be measured on the validation rows",
                "Check that the validation rows include both classes, or lower the learning rate.",
            )
        return float(shared.item())

    def _predict(self, inputs: torch.Tensor) -> Floats:
        """Scores rows, of which each worker takes its share."""
        (rank, workers), scores = rank_and_size(), None
        size = SCORING_BATCHES * self.settings["batch_size"]
        self.objective.eval()
        with torch.no_grad():
            for start in range(0, len(inputs), size):
                rows = slice(start + rank, start + size, workers)
                share = inputs[rows]
                # FSDP needs the same number of calls on all workers.
                part = self.objective((share if len(share) else inputs[:1]).to(self.device))
                if scores is None:
                    scores = part.new_zeros((len(inputs), *part.shape[1:]), dtype=torch.float32)
                scores[rows] = part[: len(share)]
        return np.asarray(sum_over_workers(scores).cpu().numpy(), dtype=np.float64)
