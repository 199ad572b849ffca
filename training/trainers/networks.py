"""The base class and helpers for neural network trainers."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain
from typing import Any, ClassVar

import numpy as np
import torch
from safetensors.torch import save

from tondo.features.errors import BadInput
from tondo.training.dataset import TrainingRows, read_parts
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.devices import CPU, training_refusal
from tondo.training.package.runtimes import temporary_model
from tondo.training.package.runtimes.int8 import MIN_INT8_WEIGHTS, quantize_module
from tondo.training.package.runtimes.network import Network
from tondo.training.package.runtimes.torch import load_module
from tondo.training.package.structure.tensors import Architecture, read_architecture
from tondo.training.trainers.epochs import SCORING_BATCHES, Diverged, Examples, TrainingLoop
from tondo.training.trainers.loading import collect_rows, is_on_disk
from tondo.training.trainers.network_state import best_tensors, continue_from, save_weights
from tondo.training.trainers.objectives import Objective, TwoTowerObjective
from tondo.training.trainers.port import FittedModel, TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    LoadedRows,
    ResumableTrainer,
    UrgencyCheck,
    best_round,
    never_urgent,
)
from tondo.training.trainers.settings import resolve_network_settings


class NetworkTrainer(ResumableTrainer):
    """Base class for neural network trainers. One round of a job is one epoch.

    On a GPU (``device="cuda"``), the layers compute in bfloat16 where that is safe.
    """

    framework: ClassVar[str]
    """The framework name, which determines the accepted parameters."""

    def select_device(self, parameters: Mapping[str, Any]) -> str:
        if self.device != CPU and not torch.cuda.is_available():
            raise training_refusal(
                "PyTorch cannot find one", "Check the driver, and that PyTorch is a CUDA build."
            )
        return self.device

    @abstractmethod
    def network(self, job: TrainingJob, columns: int) -> Network:
        """Builds the untrained network. Only trainable weights may be randomly initialized."""

    @abstractmethod
    def serialize(self, job: TrainingJob, network: Network, columns: int) -> bytes:
        """Returns the trained network as safetensors."""

    def examples(self, network: Network, rows: TrainingRows) -> Examples:
        """Converts rows to the network's training inputs."""
        return Examples(torch.from_numpy(rows.matrix), rows)

    def initialize(self, network: Network, job: TrainingJob, rows: TrainingRows) -> None:
        """Sets the state that depends on the data, such as the scale of numeric labels."""
        if job.answer.kind in ("value", "values", "quantiles"):
            std = rows.label.std(axis=0)
            scale = np.stack([rows.label.mean(axis=0), np.where(std > 0, std, 1.0)])
            network.target.view(2, -1).copy_(torch.from_numpy(scale.reshape(2, -1)))

    def objective(self, network: Network, job: TrainingJob) -> Objective:
        """Pairs the network with its loss."""
        return (TwoTowerObjective if job.answer.kind == "retrieval" else Objective)(network, job)

    def scorer(self, network: Network) -> Callable[[torch.Tensor], torch.Tensor]:
        """Returns a function that predicts with the precision of the runtime."""
        network.double()
        return lambda rows: network(rows.double())

    def outlier_hint(self, network: Network, job: TrainingJob, rows: TrainingRows) -> str:
        """Returns a hint about outliers that may have made the network diverge, or ""."""
        return ""

    def load_rows(self, job: TrainingJob, shard: int = 0, shards: int = 1) -> LoadedRows:
        """Loads all rows on every worker, because a shuffled batch can include any row."""
        self.select_device(job.parameters)
        train_rows, validation_rows = (
            collect_rows(job, read_parts(file, 0, 1)) for file in (job.train, job.validate)
        )
        return LoadedRows(train_rows, validation_rows, is_on_disk(train_rows.matrix))

    def train(
        self,
        rows: LoadedRows,
        job: TrainingJob,
        start: Checkpoint,
        save: Callable[[Checkpoint], None],
        is_urgent: UrgencyCheck = never_urgent,
    ) -> Checkpoint:
        if (trainer := self._trainer_for(job)) is not self:
            return trainer.train(rows, job, start, save, is_urgent)
        settings, (train_rows, validation_rows, *_) = self._resolve_settings(job), rows
        with use_threads_and_seed(job):
            network = self._starting_network(job, train_rows.matrix.shape[1])
            if not job.start:
                self.initialize(network, job, train_rows)
            loop = TrainingLoop(self.objective(network, job), settings, self.device)
            examples = self.examples(network, train_rows), self.examples(network, validation_rows)
            try:
                return loop.train(*examples, start, save, is_urgent)
            except Diverged as error:
                hint = error.hint + self.outlier_hint(network, job, train_rows)
                raise TrainingError(error.what, hint) from None

    def finish(
        self, job: TrainingJob, last: Checkpoint, seconds: float, attempts: int = 1
    ) -> FittedModel:
        if (trainer := self._trainer_for(job)) is not self:
            return trainer.finish(job, last, seconds, attempts)
        settings, parts = self._resolve_settings(job), read_parts(job.validate)
        first_part = next(parts)
        columns, size = first_part.matrix.shape[1], SCORING_BATCHES * settings["batch_size"]
        with use_threads_and_seed(job):
            network = self._starting_network(job, columns).eval()
            network.load_state_dict(best_tensors(last), strict=False)
            model, score = self.serialize(job, network, columns), self.scorer(network)
            expected_scores = np.concatenate(
                [predict_scores(score, part.matrix, size) for part in chain([first_part], parts)]
            )
        fitted_model = FittedModel(
            model=model,
            best_round=best_round(last.curve[str(job.metric)], job.metric),
            curve=last.curve,
            seconds=seconds,
            framework="torch",
            framework_version=str(torch.__version__),
            attempts=attempts,
            expected=expected_scores,
        )
        return quantize_network(fitted_model) if settings.get("int8") else fitted_model

    def _trainer_for(self, job: TrainingJob) -> NetworkTrainer:
        """Callers choose a trainer by framework, which does not say whose network it is."""
        return self

    def _starting_network(self, job: TrainingJob, columns: int) -> Network:
        network = self.network(job, columns)
        if job.start:
            continue_from(network, job.start, job.name)
        return network

    def _resolve_settings(self, job: TrainingJob) -> Mapping[str, Any]:
        return resolve_network_settings(job.name, self.framework, job.parameters)


class BuiltInTrainer(NetworkTrainer):
    """Trains a network whose class comes with Tondo, so that a package needs only its tensors."""

    @abstractmethod
    def build_architecture(self, job: TrainingJob, columns: int) -> Architecture:
        """Returns the network's module class and constructor arguments."""

    def serialize(self, job: TrainingJob, network: Network, columns: int) -> bytes:
        return save_weights(network, self.build_architecture(job, columns).metadata())


def predict_scores(
    score: Callable[[torch.Tensor], torch.Tensor], matrix: Matrix, size: int
) -> Floats:
    """Returns a network's predictions as float64, computed ``size`` rows at a time."""
    with torch.no_grad():
        parts = [score(torch.tensor(matrix[i : i + size])) for i in range(0, len(matrix), size)]
    return np.asarray(torch.cat(parts).double().numpy())


def quantize_network(fitted_model: FittedModel) -> FittedModel:
    """Quantizes a network's weights to int8. Raises BadInput if no layer is large enough."""
    with temporary_model("torch", fitted_model.model) as path:
        architecture, module = read_architecture(path), load_module(path)
    if not quantize_module(module):
        raise BadInput(
            f"int8 quantization requires a layer with at least {MIN_INT8_WEIGHTS:,} weights, "
            "because it slows down smaller layers",
            "Remove the int8 parameter.",
        )
    inner_spec = {"module": architecture.module, "arguments": dict(architecture.arguments)}
    wrapper = Architecture("int8", {"columns": architecture.arguments["columns"], **inner_spec})
    tensors = {f"network.{name}": tensor for name, tensor in module.state_dict().items()}
    return replace(fitted_model, model=save(tensors, wrapper.metadata()), expected=None)


def output_arguments(answer: Answer) -> dict[str, Any]:
    """Returns a Network's output arguments. ``outputs`` is omitted for a single output."""
    extra_arguments = {} if answer.is_single else {"outputs": len(answer.names)}
    return {"is_probability": answer.kind in ("probability", "classes"), **extra_arguments}


@contextmanager
def use_threads_and_seed(job: TrainingJob) -> Iterator[None]:
    """Temporarily applies the job's thread count and random seed to PyTorch.

    Raises TrainingError if the block runs out of memory.
    """
    previous_threads = torch.get_num_threads()
    torch.set_num_threads(job.threads)
    try:
        with torch.random.fork_rng(devices=[]):
            torch.manual_seed(job.seed)
            yield
    except RuntimeError as error:
        # PyTorch reports a CPU allocation failure as a plain RuntimeError.
        if not isinstance(error, torch.OutOfMemoryError) and "allocate memory" not in str(error):
            raise
        message = f"{job.name}: not enough memory for the network"
        raise TrainingError(message, "Lower batch_size, or choose a smaller network.") from error
    finally:
        torch.set_num_threads(previous_threads)
