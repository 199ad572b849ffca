"""Updates a network's weights, and its learning rate."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import torch
from torch.optim.lr_scheduler import ReduceLROnPlateau


class Schedule(NamedTuple):
    """A scheduler that advances after every ``frequency`` steps or epochs."""

    scheduler: Any
    interval: str = "epoch"
    frequency: int = 1


@dataclass(slots=True, eq=False)
class Optimization:
    """An optimizer with its schedules, and the numbers of steps and epochs that it has done.

    ``gradient_clip`` is the largest norm of all gradients together, or 0 for no limit.
    """

    optimizer: torch.optim.Optimizer
    gradient_clip: float = 0.0
    schedules: Sequence[Schedule] = ()
    steps: int = 0
    epochs: int = 0

    def step(self) -> None:
        """Applies the gradients, and clears them."""
        if self.gradient_clip:
            torch.nn.utils.clip_grad_norm_(self.weights(), self.gradient_clip)
        self.optimizer.step()
        self.optimizer.zero_grad()
        self.count_step()

    def weights(self) -> list[torch.Tensor]:
        """Returns the weights in the order of the optimizer's state."""
        return [weights for group in self.optimizer.param_groups for weights in group["params"]]

    def count_step(self) -> None:
        """Advances the schedules that follow the steps."""
        self.steps += 1
        for each in self.schedules:
            if each.interval == "step" and self.steps % each.frequency == 0:
                each.scheduler.step()

    def count_epoch(self, metric: float, is_higher_better: bool) -> None:
        """Advances the schedules that follow the epochs, or the validation metric."""
        self.epochs += 1
        for scheduler, interval, frequency in self.schedules:
            if interval == "step" or self.epochs % frequency:
                continue
            if isinstance(scheduler, ReduceLROnPlateau):
                scheduler.mode = "max" if is_higher_better else "min"
                if self.epochs == frequency:  # its initial best value follows the user's mode
                    scheduler.best = -torch.inf if is_higher_better else torch.inf
                scheduler.step(metric)
            else:
                scheduler.step()


def default_optimization(network: torch.nn.Module, settings: Mapping[str, Any]) -> Optimization:
    """Returns AdamW with a constant learning rate."""
    optimizer = torch.optim.AdamW(
        [weights for weights in network.parameters() if weights.requires_grad],
        lr=settings["learning_rate"],
        weight_decay=settings["weight_decay"],
        fused=True,
    )
    return Optimization(optimizer, settings.get("gradient_clip", 0.0))
