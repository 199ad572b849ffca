"""The loss of a user's module, and the checks that it passes before training starts."""

from __future__ import annotations

import traceback
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import numpy as np
import torch

from tondo.features.errors import TondoError
from tondo.training.errors import TrainingError
from tondo.training.package.arrays import Floats
from tondo.training.package.parity import FLOAT32_TOLERANCE, spread_difference
from tondo.training.package.reasons import summarize_error
from tondo.training.trainers.batches import Batch, BatchStream
from tondo.training.trainers.modules.network import OwnNetwork
from tondo.training.trainers.objectives import Objective, usual_loss, weighted_mean
from tondo.training.trainers.port import TrainingJob

_TRIAL_ROWS = 13
"""A number that no layer is likely to have, so that swapped dimensions fail."""


class ModuleObjective(Objective):
    """A user's module with the user's loss, or the usual one. Labels keep their unit."""

    def __init__(self, network: OwnNetwork, job: TrainingJob) -> None:
        super().__init__(network, job)
        self._function = job.network.loss if job.network else None

    def targets(self, label: Floats) -> torch.Tensor:
        is_class = self.job.answer.kind == "classes"
        return torch.from_numpy(label.astype(np.int64 if is_class else np.float32))

    def loss(self, batch: Batch) -> torch.Tensor:
        outputs = self.network.raw_from_precomputed(batch.inputs)
        if self._function is None:
            return self._usual_loss(outputs, batch)
        groups = [batch.group] if self.job.answer.kind == "ranking" else []
        losses = self._function(self.by_name(outputs), self.by_name(batch.label), *groups)
        if not isinstance(losses, torch.Tensor):
            message = f"the loss returned a {type(losses).__name__}, not a tensor"
            raise TrainingError(message, "Return one tensor, computed with PyTorch's functions.")
        if batch.weight is None:
            return losses.mean() if losses.dim() else losses
        if losses.shape[:1] != batch.weight.shape:
            raise TrainingError(
                "the spine has weights, but the loss does not return a number for each row",
                'Leave out mean(), or pass reduction="none".',
            )
        return weighted_mean(losses, batch.weight)

    def _usual_loss(self, outputs: torch.Tensor, batch: Batch) -> torch.Tensor:
        """Measures errors in standard deviations, so that no output outweighs the others."""
        if self.job.answer.kind in ("value", "values", "quantiles"):
            std = self.network.target.view(2, -1)[1]
            std = std if batch.label.dim() > 1 else std[0]
            outputs, batch = outputs / std, batch._replace(label=batch.label / std)
        return usual_loss(self.job.answer, outputs, batch)

    def by_name(self, values: torch.Tensor) -> Any:
        """Returns the outputs or labels as a dict, if the spine names its labels."""
        if self.job.answer.kind != "values":
            return values
        columns = values.unbind(1) if values.dim() > 1 else [values]
        return dict(zip(self.job.answer.names, columns, strict=True))

    def check(self, stream: BatchStream) -> None:
        """Tries the module, so that a mistake does not look like a worker's failure."""
        batch = stream.sample(_TRIAL_ROWS)
        with report_user_errors(), torch.random.fork_rng(devices=[]):
            self.eval()
            if not self.loss(batch).requires_grad:
                raise TrainingError(
                    "the loss does not depend on any of the module's weights",
                    "Compute it from the outputs, without detach(), item() or argmax().",
                )
            with torch.no_grad():
                predict = self.network.raw_from_precomputed
                together = predict(batch.inputs)
                alone = torch.cat([*map(predict, batch.inputs.split(1))])
        if together.isfinite().all():
            check_independent_rows(together.double().numpy(), alone.double().numpy())

    def end_epoch(self, train_loss: float) -> Mapping[str, float]:
        return {"train_loss": train_loss}


def check_independent_rows(together: Floats, alone: Floats) -> None:
    """Raises TrainingError if rows get other predictions in a batch than one by one."""
    if (difference := spread_difference(together, alone)) > FLOAT32_TOLERANCE:
        raise TrainingError(
            f"the module's prediction for a row changes by {difference:.2g} when it is alone",
            "A served row must not depend on others, or on chance. Pass batch_first=True to "
            "recurrent and attention layers, reduce along dim=1, and use nn.Dropout for dropout.",
        )


@contextmanager
def report_user_errors() -> Iterator[None]:
    """Turns an exception of the user's code into a TrainingError that names its line."""
    try:
        yield
    except TondoError, torch.OutOfMemoryError:
        raise
    except Exception as error:
        own_folder = str(Path(__file__).parent)
        places = [
            f"{frame.filename}:{frame.lineno}: "
            for frame in traceback.extract_tb(error.__traceback__)
            if not frame.filename.startswith((own_folder, "<"))
            and "site-packages" not in frame.filename
            and not frame.filename.endswith("contextlib.py")
        ]
        raise TrainingError(
            f"{''.join(places[-1:])}{type(error).__name__}: {summarize_error(error)}",
            "Fix the error in the module or its loss.",
        ) from error
