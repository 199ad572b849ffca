"""Trains a Lightning module with Tondo's loop. Lightning itself is never imported here."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import Any

import torch

from tondo.training.errors import TrainingError
from tondo.training.trainers.batches import Batch, BatchStream
from tondo.training.trainers.modules.network import OwnNetwork, Tensors
from tondo.training.trainers.modules.objective import ModuleObjective, report_user_errors
from tondo.training.trainers.optimizers import Optimization, Schedule
from tondo.training.trainers.parallel import rank_and_size
from tondo.training.trainers.port import TrainingJob

_TRAINING_HOOKS = (
    *("on_fit_", "on_train_", "on_before_", "on_after_", "optimizer_", "lr_scheduler_step"),
    *("backward", "setup", "configure_model", "configure_gradient", "configure_callbacks"),
)
"""The prefixes of Lightning's methods that could change what is learned."""


class LightningObjective(ModuleObjective):
    """Takes the loss from ``training_step``, and the optimizer from ``configure_optimizers``."""

    def __init__(self, network: OwnNetwork, job: TrainingJob) -> None:
        super().__init__(network, job)
        _refuse_unused_hooks(network.module)
        self._run, self._batch_index = _Run(job.rounds), 0
        self._logged: dict[str, list[Any]] = defaultdict(list)
        network.module.trainer, network.module.log = self._run, self._log
        network.module.log_dict = self._log_all

    def loss(self, batch: Batch) -> torch.Tensor:
        group = batch.group if self.job.answer.kind == "ranking" else None
        extras = [each for each in (batch.weight, group) if each is not None]
        rows = Tensors(self.network, batch.inputs), self.by_name(batch.label), *extras
        result = self.network.module.training_step(rows, self._batch_index)
        self._batch_index += 1
        loss = result.get("loss") if isinstance(result, Mapping) else result
        if not isinstance(loss, torch.Tensor) or loss.dim():
            raise TrainingError("training_step did not return the loss", "Return a single number.")
        return loss

    def check(self, stream: BatchStream) -> None:
        self._run.num_training_batches = stream.batch_count()
        super().check(stream)
        self.end_epoch(0.0)  # forgets what the trial has logged

    def optimization(self, settings: Mapping[str, Any]) -> Optimization:
        # Lightning keeps its own note of the device, which FSDP does not update.
        self.network.module.to(self.network.center.device)
        with report_user_errors():
            optimizer, schedulers = _read_optimizers(self.network.module.configure_optimizers())
        schedules = [
            Schedule(**{key: each[key] for key in Schedule._fields if key in each})
            if isinstance(each, Mapping)
            else Schedule(each)
            for each in schedulers
        ]
        self._run.optimization = Optimization(optimizer, settings["gradient_clip"], schedules)
        self._run.optimizers = [optimizer]
        return self._run.optimization

    def end_epoch(self, train_loss: float) -> Mapping[str, float]:
        values = {name: _average(logged) for name, logged in self._logged.items()}
        self._logged.clear()
        self._batch_index = 0
        return {"train_loss": train_loss, **values}

    def _log_all(self, values: Mapping[str, Any], *arguments: Any, **options: Any) -> None:
        for name, value in values.items():
            self._log(name, value)

    def _log(self, name: str, value: Any, *arguments: Any, **options: Any) -> None:
        # The prefix keeps it apart from the validation metric of the same name.
        name = name if name.startswith("train") else f"train_{name}"
        self._logged[name].append(value.detach() if isinstance(value, torch.Tensor) else value)


class _Run:
    """A stand-in for a Lightning module's ``trainer``."""

    def __init__(self, epochs: int) -> None:
        self.max_epochs, self.num_training_batches = epochs, 0
        self.global_rank, self.world_size = rank_and_size()
        self.is_global_zero = self.global_rank == 0
        self.optimization: Optimization | None = None
        self.optimizers: list[torch.optim.Optimizer] = []

    @property
    def current_epoch(self) -> int:
        return self.optimization.epochs if self.optimization else 0

    @property
    def global_step(self) -> int:
        return self.optimization.steps if self.optimization else 0

    @property
    def estimated_stepping_batches(self) -> int:
        return self.max_epochs * self.num_training_batches


def _average(values: list[Any]) -> float:
    if hasattr(metric := values[-1], "compute"):  # one of TorchMetrics, which keeps its own sums
        value = float(metric.compute())
        metric.reset()
        return value
    return float(sum(values)) / len(values)


def _read_optimizers(result: Any) -> tuple[torch.optim.Optimizer, list[Any]]:
    """Reads any of the forms that ``configure_optimizers`` may return, for one optimizer."""
    schedulers: Any = []
    if isinstance(result, list | tuple) and len(result) == 2 and isinstance(result[0], list):
        result, schedulers = result
    if isinstance(result, list | tuple) and len(result) == 1:
        (result,) = result
    if isinstance(result, Mapping):
        result, schedulers = result.get("optimizer"), result.get("lr_scheduler", [])
    if not isinstance(result, torch.optim.Optimizer):
        raise TrainingError(
            "configure_optimizers must return exactly one optimizer",
            "Give parts of the network their own settings with its parameter groups.",
        )
    return result, [*schedulers] if isinstance(schedulers, list | tuple) else [schedulers]


def _refuse_unused_hooks(module: Any) -> None:
    """Raises TrainingError if the module relies on a part of Lightning's loop that Tondo lacks."""
    base = next(
        (each for each in type(module).__mro__ if each.__name__ == "LightningModule"), object
    )
    names = [
        name
        for name in dir(base)
        if name.startswith(_TRAINING_HOOKS)
        and getattr(type(module), name) is not getattr(base, name)
    ]
    names += [] if getattr(module, "automatic_optimization", True) else ["manual optimization"]
    if names:
        raise TrainingError(
            f"{type(module).__name__} uses {', '.join(names)}, which Tondo's loop does not support",
            "Move that code into __init__, training_step or configure_optimizers. To limit "
            "gradients, set the parameter gradient_clip.",
        )
