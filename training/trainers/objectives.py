"""Loss functions and validation metrics for networks."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import torch
from torch.nn import functional

from tondo.training.dataset import TrainingRows
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.runtimes.network import Network
from tondo.training.scoring.metrics import Outcomes, measure, quantile_levels
from tondo.training.scoring.scores import in_batch_item_ranks
from tondo.training.trainers.batches import Batch, BatchStream
from tondo.training.trainers.optimizers import Optimization, default_optimization
from tondo.training.trainers.parallel import rank_and_size
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.validation import ValidationRows


class Objective(torch.nn.Module):  # type: ignore[misc]
    """A network with the usual loss for its kind of output.

    It is a module, so that DDP and FSDP see every use of the network's weights.
    """

    needs_whole_batches = False
    """Whether a row's loss depends on the rows of other workers."""

    def __init__(self, network: Network, job: TrainingJob) -> None:
        super().__init__()
        self.network, self.job = network, job

    def forward(self, rows: Batch | torch.Tensor) -> torch.Tensor:
        """Returns a batch's mean loss, or the predictions for a matrix."""
        return self.loss(rows) if isinstance(rows, Batch) else self.predict(rows)

    def targets(self, label: Floats) -> torch.Tensor:
        """Converts the labels to the scale of the network's raw output."""
        mean, std = self.network.target.view(2, -1)
        labels = torch.from_numpy(label.astype(np.float32))
        return (labels - mean) / std if label.ndim > 1 else (labels - mean[0]) / std[0]

    def loss(self, batch: Batch) -> torch.Tensor:
        """Returns a batch's mean loss."""
        outputs = self.network.raw_from_precomputed(batch.inputs).float()
        return usual_loss(self.job.answer, outputs, batch)

    def predict(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns what ``measure`` needs for each row."""
        return self.network(rows)

    def measure(self, rows: TrainingRows, scores: Floats) -> float | None:
        """Computes the metric for early stopping, or None if it is undefined."""
        return ValidationRows(self.job, rows).measure(self.job, self.job.metric, scores)

    def check(self, stream: BatchStream) -> None:
        """Raises TrainingError if the network cannot be trained on these rows."""

    def optimization(self, settings: Mapping[str, Any]) -> Optimization:
        """Creates the optimizer. The weights must be on their device, and sharded if need be."""
        return default_optimization(self.network, settings)

    def end_epoch(self, train_loss: float) -> Mapping[str, float]:
        """Returns the epoch's values for the run's curves, besides the validation metric."""
        return {}


class TwoTowerObjective(Objective):
    """A two-tower network with in-batch negatives. Labels identify the chosen items.

    Popular items appear as negatives most often, so each item's log frequency is subtracted from
    its scores (logQ correction). Validation ranks only the items in the validation rows, which is
    enough to compare epochs.
    """

    needs_whole_batches = True

    def targets(self, label: Floats) -> torch.Tensor:
        """Returns each row's item index and that item's log frequency."""
        _, item_ids, counts = np.unique(label, return_inverse=True, return_counts=True)
        return torch.from_numpy(np.column_stack([item_ids, np.log(counts[item_ids] / len(label))]))

    def loss(self, batch: Batch) -> torch.Tensor:
        query, item = self.network.vectors(batch.inputs)
        (item_ids, log_frequency), device = batch.label.T, batch.label.device
        with torch.autocast(device.type, enabled=False):
            cosines = self.network.log_scale.exp() * query.float() @ item.float().T
        off_diagonal = torch.eye(len(query), device=device) == 0
        is_same_item = (item_ids[:, None] == item_ids) & off_diagonal
        score = (cosines - log_frequency.float()).masked_fill(is_same_item, -torch.inf)
        rank, workers = rank_and_size()
        rows = torch.arange(min(rank, len(query) - 1), len(query), workers, device=device)
        return functional.cross_entropy(score[rows], rows)

    def predict(self, rows: torch.Tensor) -> torch.Tensor:
        return torch.cat(self.network.vectors(rows), 1)

    def measure(self, rows: TrainingRows, scores: Floats) -> float | None:
        query, item = np.hsplit(scores, 2)
        outcomes = Outcomes(rows.label, in_batch_item_ranks(query, item, rows.label))
        return measure(self.job.metric, outcomes, self.job.answer) or 0.0


def usual_loss(answer: Answer, outputs: torch.Tensor, batch: Batch) -> torch.Tensor:
    """Returns the mean loss for logits, or for numbers on the scale of the batch's labels."""
    if answer.kind == "ranking":
        return _listnet_loss(outputs, batch.label, batch.group)
    if batch.weight is None:  # PyTorch's own mean rounds differently from one taken here
        return _losses(answer, outputs, batch.label, "mean")
    return weighted_mean(_losses(answer, outputs, batch.label, "none"), batch.weight)


def weighted_mean(losses: torch.Tensor, weight: torch.Tensor) -> torch.Tensor:
    """Averages the losses of rows, or of rows and outputs."""
    # The weights of all rows average 1. Dividing by those of a batch would bias the gradient.
    return (losses.reshape(len(weight), -1).T * weight).mean()


def _losses(
    answer: Answer, outputs: torch.Tensor, label: torch.Tensor, reduction: str
) -> torch.Tensor:
    if answer.kind == "probability":
        return functional.binary_cross_entropy_with_logits(outputs, label, reduction=reduction)
    if answer.kind == "classes":
        return functional.cross_entropy(outputs, label.long(), reduction=reduction)
    if answer.kind == "quantiles":
        residual = label.unsqueeze(1) - outputs.reshape(len(label), -1)
        level = outputs.new_tensor(quantile_levels(answer))
        losses = torch.maximum(level * residual, (level - 1) * residual)
    elif answer.kinds:
        columns = zip(
            answer.kinds,
            outputs.reshape(len(label), -1).T,
            label.reshape(len(label), -1).T,
            strict=True,
        )
        losses = torch.stack([_losses(Answer(k), x, y, "none") for k, x, y in columns], 1)
    else:
        return functional.mse_loss(outputs, label, reduction=reduction)
    return losses.mean() if reduction == "mean" else losses


def _listnet_loss(
    logits: torch.Tensor, label: torch.Tensor, group: torch.Tensor | None
) -> torch.Tensor:
    """Computes the ListNet loss: cross entropy between each group's gains and softmax scores.

    Gains are 2^label - 1, as in NDCG. A group with no gain adds no loss.
    """
    _, index = torch.unique(group, return_inverse=True)
    zeros = logits.new_zeros(int(index.max()) + 1)
    group_max = zeros.scatter_reduce(0, index, logits.detach(), "amax", include_self=False)
    shifted_logits = logits - group_max[index]
    exp_sums = zeros.scatter_add(0, index, shifted_logits.exp())
    gain = torch.exp2(label) - 1
    group_gains = zeros.scatter_add(0, index, gain)
    target = gain / group_gains.clamp(min=1e-9)[index]
    return -(target * (shifted_logits - exp_sums[index].log())).sum() / len(zeros)
