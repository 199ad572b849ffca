"""The training loop for neural networks, with data parallelism and early stopping."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

import numpy as np
import torch
from safetensors.torch import load, save
from torch import distributed
from torch.nn import functional

from tondo.training.dataset import TrainingRows
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.runtimes.network import Network
from tondo.training.scoring.metrics import Outcomes, measure, quantile_levels
from tondo.training.scoring.scores import in_batch_item_ranks
from tondo.training.trainers.loading import is_on_disk, rows_per_chunk
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    UrgencyCheck,
    best_round,
    never_urgent,
    should_stop,
)
from tondo.training.trainers.validation import ValidationRows

_MAX_EPOCHS = 100_003
_BEST_PREFIX, _CURRENT_PREFIX, _OPTIMIZER_PREFIX = "best.", "now.", "optimizer."
"""Prefixes of the tensor names in a checkpoint."""
Tensors = dict[str, torch.Tensor]
LossFunction = Callable[[torch.Tensor, torch.Tensor], torch.Tensor]
"""Takes raw outputs and labels, and returns the mean loss or that of each row and output."""


class Diverged(TrainingError):
    """Raised when a network's weights become NaN or infinite."""


@dataclass(frozen=True, slots=True, eq=False)
class Examples:
    """Network inputs with their labels and groups."""

    inputs: torch.Tensor
    rows: TrainingRows


@dataclass(frozen=True, slots=True, eq=False)
class _TrainingTensors:
    """The training rows as tensors. ``group`` holds each row's zero-based group index."""

    inputs: torch.Tensor
    label: torch.Tensor
    group: torch.Tensor | None
    weight: torch.Tensor | None


@dataclass(frozen=True, slots=True, eq=False)
class TrainingLoop:
    """The training loop for a job's network on ``device``. ``batch`` is the batch size.

    Each worker computes a shard of every batch, so the worker count affects only rounding.
    """

    job: TrainingJob
    batch: int
    device: str = "cpu"

    def train(
        self,
        network: Network,
        optimizer: torch.optim.Optimizer,
        train: Examples,
        validate: Examples,
        start: Checkpoint,
        save_now: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        """Trains from checkpoint ``start`` and returns the final checkpoint.

        Numeric labels are standardized first. ``save_now`` is called every ``report_every`` epochs,
        after the last epoch and whenever ``is_urgent`` returns True. Raises Diverged if the network
        diverges, or TrainingError if the validation metric is undefined.
        """
        job, state, checkpoint = (
            self.job,
            _TrainingState(self.job.metric, network, optimizer),
            start,
        )
        label, group = self._prepare_targets(network, train.rows.label), None
        if train.rows.group is not None:
            group = torch.from_numpy(np.unique(train.rows.group, return_inverse=True)[1])
        state.restore(start)
        # A GPU gets its rows batch by batch, and preprocesses them at negligible cost.
        should_precompute = self.device == "cpu" and not is_on_disk(train.rows.matrix)
        inputs = network.precompute_inputs(train.inputs) if should_precompute else train.inputs
        weight = None if train.rows.weight is None else torch.tensor(train.rows.weight).float()
        tensors = _TrainingTensors(inputs, label, group, weight)
        while not state.should_stop(job):
            # Seed each epoch separately so that resumed runs are reproducible.
            torch.manual_seed(job.seed * _MAX_EPOCHS + len(state.curve))
            network.train()
            for batch in _shuffled_batches(len(label), group, self.batch):
                self._train_step(network, optimizer, tensors, batch)
            state.add(self._validate(network.eval(), validate, len(state.curve)))
            epochs_done = len(state.curve)
            if (
                epochs_done % job.report_every == 0
                or state.should_stop(job)
                or is_urgent(epochs_done)
            ):
                checkpoint = state.checkpoint()
                save_now(checkpoint)
        return checkpoint

    def _train_step(
        self,
        network: Network,
        optimizer: torch.optim.Optimizer,
        tensors: _TrainingTensors,
        batch: torch.Tensor,
    ) -> None:
        optimizer.zero_grad()
        shard = _worker_shard(batch, tensors.group)
        if len(shard):
            loss = self._compute_loss(network, tensors, batch, shard)
            (loss * _shard_weight(shard, batch, tensors.group)).backward()
        _sum_gradients(network)
        optimizer.step()

    def _compute_loss(
        self, network: Network, tensors: _TrainingTensors, batch: torch.Tensor, shard: torch.Tensor
    ) -> torch.Tensor:
        """Returns the mean loss over ``shard``. ``batch`` and ``shard`` are row indices."""
        group = None if tensors.group is None else tensors.group[shard].to(self.device)
        with torch.autocast(self.device, torch.bfloat16, enabled=self.device != "cpu"):
            outputs = network.raw_from_precomputed(
                tensors.inputs.index_select(0, shard).to(self.device)
            )
        label = tensors.label[shard].to(self.device)
        if self.job.answer.kind == "ranking":
            return _listnet_loss(outputs.float(), label, group)
        if tensors.weight is None:  # PyTorch's own mean rounds differently from one taken here
            return _loss_function(self.job.answer, "mean")(outputs.float(), label)
        losses = _loss_function(self.job.answer, "none")(outputs.float(), label)
        # The weights of all rows average 1. Dividing by those of a batch would bias the gradient.
        return (losses.reshape(len(shard), -1).T * tensors.weight[shard].to(self.device)).mean()

    def _prepare_targets(self, network: Network, label: Floats) -> torch.Tensor:
        """Returns the targets. Standardizes numeric labels and sets ``network.target``."""
        raw_labels = torch.from_numpy(label.astype(np.float32))
        if network.is_probability or self.job.answer.kind == "ranking":
            return raw_labels
        std = label.std(axis=0)
        scale = np.stack([label.mean(axis=0), np.where(std > 0, std, 1.0)])
        network.target.view(2, -1).copy_(torch.from_numpy(scale.reshape(2, -1)))
        target = network.target.cpu()
        target = target if label.ndim > 1 else target.view(2, -1)[:, 0]
        return (raw_labels - target[0]) / target[1]

    def _validate(self, network: Network, examples: Examples, epoch: int) -> float:
        """Computes the validation metric on rank 0 and broadcasts it to all workers."""
        value = self._compute_metric(network, examples) if _rank_and_size()[0] == 0 else 0.0
        if _rank_and_size()[1] > 1:
            buffer = torch.tensor([value], dtype=torch.float64, device=self.device)
            distributed.broadcast(buffer, 0)
            value = buffer.item()
        if np.isinf(value):
            message = f"{self.job.name}: the network diverged in epoch {epoch + 1}"
            raise Diverged(message, "Lower learning_rate.")
        if np.isnan(value) and not isinstance(self.job.metric, Metric):
            raise TrainingError(
                f"{self.job.name}: {self.job.metric} cannot be measured on the validation rows",
                "Check that the validation rows include both classes, or lower the learning rate.",
            )
        return value

    def _iter_chunks(self, examples: Examples) -> Iterator[torch.Tensor]:
        """Yields input tensors moved to the training device, in chunks for on-disk data."""
        for chunk in examples.inputs.split(rows_per_chunk(examples.rows.matrix)):
            yield chunk.to(self.device)

    def _compute_metric(self, network: Network, examples: Examples) -> float:
        """Computes the validation metric. Returns infinity on divergence and NaN if undefined."""
        score = np.concatenate(
            [predict_scores(network, chunk) for chunk in self._iter_chunks(examples)]
        )
        if not np.isfinite(score).all():
            return np.inf
        value = ValidationRows(self.job, examples.rows).measure(self.job, self.job.metric, score)
        return np.nan if value is None else float(value)


class TwoTowerLoop(TrainingLoop):
    """Trains a two-tower network with in-batch negatives. Labels identify the chosen items.

    Popular items appear as negatives most often, so each item's log frequency is subtracted from
    its scores (logQ correction). Validation ranks only the items in the validation rows, which is
    enough to compare epochs.
    """

    __slots__ = ()

    def _prepare_targets(self, network: Network, label: Floats) -> torch.Tensor:
        """Returns each row's item index and that item's log frequency."""
        _, item_ids, counts = np.unique(label, return_inverse=True, return_counts=True)
        return torch.from_numpy(np.column_stack([item_ids, np.log(counts[item_ids] / len(label))]))

    def _compute_loss(
        self, network: Network, tensors: _TrainingTensors, batch: torch.Tensor, shard: torch.Tensor
    ) -> torch.Tensor:
        with torch.autocast(self.device, torch.bfloat16, enabled=self.device != "cpu"):
            query, item = network.vectors(tensors.inputs[batch].to(self.device))
        item_ids, log_frequency = tensors.label[batch].to(self.device).T
        score = network.log_scale.exp() * query.float() @ item.float().T - log_frequency.float()
        off_diagonal = torch.eye(len(batch), device=self.device) == 0
        score = score.masked_fill((item_ids[:, None] == item_ids) & off_diagonal, -torch.inf)
        rows = torch.isin(batch, shard).to(self.device).nonzero().squeeze(1)
        return functional.cross_entropy(score[rows], rows)

    def _compute_metric(self, network: Network, examples: Examples) -> float:
        with torch.inference_mode():
            vectors = [network.vectors(chunk) for chunk in self._iter_chunks(examples)]
        query, item = (
            np.asarray(torch.cat(side).cpu().numpy(), dtype=np.float64)
            for side in zip(*vectors, strict=True)
        )
        if not np.isfinite(query).all() or not np.isfinite(item).all():
            return np.inf
        label = examples.rows.label
        outcomes = Outcomes(label, in_batch_item_ranks(query, item, label))
        return measure(self.job.metric, outcomes, self.job.answer) or 0.0


@dataclass(slots=True, eq=False)
class _TrainingState:
    """Tracks the validation curve and the weights of the best epoch."""

    metric: AnyMetric
    network: Network
    optimizer: torch.optim.Optimizer
    curve: list[float] = field(default_factory=list)
    best: Tensors = field(default_factory=dict)

    def add(self, value: float) -> None:
        """Records an epoch's metric, and copies its tensors if it is the best so far."""
        self.curve.append(value)
        if best_round(self.curve, self.metric) == len(self.curve) - 1:
            self.best = {
                name: tensor.clone() for name, tensor in _trainable_state(self.network).items()
            }

    def should_stop(self, job: TrainingJob) -> bool:
        """Whether training has reached the last epoch or the early stopping criterion."""
        return should_stop(
            Checkpoint(b"", len(self.curve), {str(self.metric): tuple(self.curve)}), job
        )

    def checkpoint(self) -> Checkpoint:
        """Returns a checkpoint with all the state needed to resume."""
        tensors = {_BEST_PREFIX + name: tensor for name, tensor in self.best.items()}
        tensors |= {
            _CURRENT_PREFIX + name: tensor
            for name, tensor in _trainable_state(self.network).items()
        }
        for index, param_state in self.optimizer.state_dict()["state"].items():
            tensors |= {
                f"{_OPTIMIZER_PREFIX}{index}.{name}": tensor for name, tensor in param_state.items()
            }
        return Checkpoint(save(tensors), len(self.curve), {str(self.metric): tuple(self.curve)})

    def restore(self, start: Checkpoint) -> None:
        """Resumes from a checkpoint, unless it is empty."""
        if not start.model:
            return
        self.curve = list(start.curve[str(self.metric)])
        self.best = checkpoint_tensors(start, _BEST_PREFIX)
        self.network.load_state_dict(checkpoint_tensors(start, _CURRENT_PREFIX), strict=False)
        state: dict[int, Tensors] = {}
        for name, tensor in checkpoint_tensors(start, _OPTIMIZER_PREFIX).items():
            index, _, state_key = name.partition(".")
            state.setdefault(int(index), {})[state_key] = tensor
        self.optimizer.load_state_dict({**self.optimizer.state_dict(), "state": state})


def checkpoint_tensors(checkpoint: Checkpoint, prefix: str = _BEST_PREFIX) -> Tensors:
    """Returns the checkpoint's tensors with a given prefix, by default the best epoch's."""
    tensors = load(checkpoint.model)
    return {name[len(prefix) :]: t for name, t in tensors.items() if name.startswith(prefix)}


def predict_scores(network: Network, inputs: torch.Tensor) -> Floats:
    """Returns the network's predictions as float64."""
    with torch.inference_mode():
        return np.asarray(network(inputs).cpu().numpy(), dtype=np.float64)


def _trainable_state(network: Network) -> Tensors:
    """Returns the network's state dict without frozen parameters."""
    frozen_names = {name for name, param in network.named_parameters() if not param.requires_grad}
    return {name: t for name, t in network.state_dict().items() if name not in frozen_names}


def _shuffled_batches(
    row_count: int, group: torch.Tensor | None, size: int
) -> Sequence[torch.Tensor]:
    """Returns shuffled batches of row indices, without splitting ranking groups."""
    if group is None:
        return list(torch.randperm(row_count).split(size))
    group_rank = torch.randperm(int(group.max()) + 1)[group]
    order = torch.argsort(group_rank, stable=True)
    group_start = torch.searchsorted(group_rank[order], group_rank[order])
    _, sizes = torch.unique_consecutive(group_start // size, return_counts=True)
    return list(order.split(sizes.tolist()))


def _rank_and_size() -> tuple[int, int]:
    """Returns this worker's rank and the world size."""
    if not distributed.is_initialized():
        return 0, 1
    return distributed.get_rank(), distributed.get_world_size()


def _worker_shard(batch: torch.Tensor, group: torch.Tensor | None) -> torch.Tensor:
    """Returns this worker's shard of a batch, without splitting ranking groups."""
    rank, world_size = _rank_and_size()
    return batch[rank::world_size] if group is None else batch[group[batch] % world_size == rank]


def _shard_weight(shard: torch.Tensor, batch: torch.Tensor, group: torch.Tensor | None) -> float:
    """Returns a shard's weight in the batch loss: its fraction of the rows or ranking groups."""
    if group is None:
        return len(shard) / len(batch)
    return len(group[shard].unique()) / len(group[batch].unique())


def _sum_gradients(network: Network) -> None:
    """Sums gradients across workers with an all-reduce."""
    if _rank_and_size()[1] == 1:
        return
    for parameter in network.parameters():
        if parameter.requires_grad:
            parameter.grad = (
                torch.zeros_like(parameter) if parameter.grad is None else parameter.grad
            )
            distributed.all_reduce(parameter.grad)


def _loss_function(output_spec: Answer, reduction: str) -> LossFunction:
    """Returns the loss function for an output kind. Numeric labels must be standardized."""
    if output_spec.kind == "probability":
        return partial(functional.binary_cross_entropy_with_logits, reduction=reduction)
    if output_spec.kind == "classes":
        return lambda logits, label: functional.cross_entropy(
            logits, label.long(), reduction=reduction
        )
    if output_spec.kind == "quantiles":
        return _pinball_loss(output_spec, reduction)
    return partial(functional.mse_loss, reduction=reduction)


def _pinball_loss(output_spec: Answer, reduction: str) -> LossFunction:
    quantiles = torch.from_numpy(quantile_levels(output_spec)).float()

    def loss(outputs: torch.Tensor, label: torch.Tensor) -> torch.Tensor:
        residual = label.unsqueeze(1) - outputs.reshape(len(label), -1)
        level = quantiles.to(residual.device)
        losses = torch.maximum(level * residual, (level - 1) * residual)
        return losses.mean() if reduction == "mean" else losses

    return loss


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
