"""Saves and restores a network's training, and loads the weights of a parent version."""

from __future__ import annotations

import math
import warnings
from collections.abc import Mapping
from dataclasses import dataclass, field

import torch
from safetensors.torch import load, save

from tondo.training.definition.metrics import AnyMetric, is_higher_better
from tondo.training.errors import TrainingError
from tondo.training.package.runtimes.mlp import Mlp
from tondo.training.package.runtimes.network import Network
from tondo.training.trainers.optimizers import Optimization
from tondo.training.trainers.parallel import gather, shard_like
from tondo.training.trainers.resumable import Checkpoint, best_round

_BEST_PREFIX, _CURRENT_PREFIX, _OPTIMIZER_PREFIX = "best.", "now.", "optimizer."
"""Prefixes of the tensor names in a checkpoint."""
_STEPS = "steps"
Tensors = dict[str, torch.Tensor]


@dataclass(slots=True, eq=False)
class TrainingState:
    """Tracks the curves, the weights of the best epoch, and the steps done after each epoch."""

    metric: AnyMetric
    network: Network
    optimization: Optimization
    curves: dict[str, list[float]] = field(default_factory=dict)
    best: Tensors = field(default_factory=dict)
    steps: list[int] = field(default_factory=list)

    def end_epoch(self, value: float, others: Mapping[str, float]) -> None:
        """Records an epoch's values, and copies its tensors if it is the best so far."""
        values = {str(self.metric): value, **others}
        for name in {**self.curves, **values}:
            curve = self.curves.setdefault(name, [math.nan] * len(self.steps))
            curve.append(values.get(name, math.nan))
        self.steps.append(self.optimization.steps)
        self.optimization.count_epoch(value, is_higher_better(self.metric))
        if best_round(self.curves[str(self.metric)], self.metric) == len(self.steps) - 1:
            self.best = _trainable_state(self.network)

    def progress(self, model: bytes = b"") -> Checkpoint:
        """Returns a checkpoint with the curves."""
        curves = {name: tuple(values) for name, values in self.curves.items()}
        return Checkpoint(model, len(self.steps), curves)

    def checkpoint(self) -> Checkpoint:
        """Returns a checkpoint with all the state needed to resume. All workers must call this."""
        tensors = {_BEST_PREFIX + name: tensor for name, tensor in self.best.items()}
        tensors |= {_CURRENT_PREFIX + k: v for k, v in _trainable_state(self.network).items()}
        for index, state in sorted(self.optimization.optimizer.state_dict()["state"].items()):
            tensors |= {
                f"{_OPTIMIZER_PREFIX}{index}.{name}": gather(value)
                for name, value in sorted(state.items())
                if value is not None
            }
        return self.progress(save(tensors | {_STEPS: torch.tensor(self.steps)}))

    def restore(self, start: Checkpoint) -> None:
        """Resumes from a checkpoint, unless it is empty."""
        if not start.model:
            return
        tensors, targets = load(start.model), self.network.state_dict()
        self.curves = {name: list(values) for name, values in start.curve.items()}
        self.best = _with_prefix(tensors, _BEST_PREFIX)
        self.steps = tensors.get(_STEPS, torch.zeros(start.rounds, dtype=torch.int64)).tolist()
        current = _with_prefix(tensors, _CURRENT_PREFIX)
        self.network.load_state_dict(
            {name: shard_like(each, targets[name]) for name, each in current.items()}, strict=False
        )
        self._replay_schedules()
        optimizer, weights = self.optimization.optimizer, self.optimization.weights()
        state: dict[int, Tensors] = {}
        for name, tensor in _with_prefix(tensors, _OPTIMIZER_PREFIX).items():
            index, _, key = name.partition(".")
            state.setdefault(int(index), {})[key] = shard_like(tensor, weights[int(index)])
        optimizer.load_state_dict({**optimizer.state_dict(), "state": state})

    def _replay_schedules(self) -> None:
        """Repeats the schedulers' steps, because only pickle could store their state."""
        with warnings.catch_warnings(action="ignore"):  # of steps without the optimizer's
            for steps, value in zip(self.steps, self.curves[str(self.metric)], strict=True):
                while self.optimization.steps < steps:
                    self.optimization.count_step()
                self.optimization.count_epoch(value, is_higher_better(self.metric))


def best_tensors(checkpoint: Checkpoint) -> Tensors:
    """Returns the trained tensors of a checkpoint's best epoch."""
    return _with_prefix(load(checkpoint.model), _BEST_PREFIX)


def save_weights(network: Network, metadata: dict[str, str] | None = None) -> bytes:
    """Returns all of a network's tensors as safetensors."""
    return bytes(save({k: gather(v) for k, v in network.state_dict().items()}, metadata))


def continue_from(network: Network, content: bytes, model_name: str) -> None:
    """Loads a parent version's tensors. Raises TrainingError if its layers are different.

    An embedding's new rows start as its row for unknown values, so predictions start the same.
    """
    parent, state = load(content), network.state_dict()
    is_built_in = any(isinstance(layer, Mlp) for layer in network.modules())
    layers = dict(network.named_modules(remove_duplicate=False))
    for name in sorted(parent.keys() | state.keys()):
        old, new = parent.get(name), state.get(name)
        if old is not None and new is not None and old.shape != new.shape:
            path = name.rpartition(".")[0]
            is_embedding = isinstance(layers.get(path), torch.nn.Embedding | torch.nn.EmbeddingBag)
            if is_embedding and len(old) < len(new):
                unknown = old[-1] if is_built_in else old[0]
                parent[name] = old = torch.cat([old, unknown.repeat(len(new) - len(old), 1)])
        if old is None or new is None or old.shape != new.shape:
            before, now = ("missing" if t is None else list(t.shape) for t in (old, new))
            raise TrainingError(
                f"{model_name} cannot continue from its parent: the tensor "
                f"{name.removeprefix('module.')} was {before}, and is now {now}",
                "Keep the parent's layers, or train from scratch with --set start_from=none.",
            )
    network.load_state_dict(parent)


def _with_prefix(tensors: Tensors, prefix: str) -> Tensors:
    return {name[len(prefix) :]: t for name, t in tensors.items() if name.startswith(prefix)}


def _trainable_state(network: Network) -> Tensors:
    """Copies the network's tensors, without frozen parameters."""
    frozen_names = {name for name, each in network.named_parameters() if not each.requires_grad}
    return {k: gather(v) for k, v in network.state_dict().items() if k not in frozen_names}
