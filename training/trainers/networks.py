"""The base class and helpers for neural network trainers."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, ClassVar

import torch
from safetensors.torch import save

from tondo.features.errors import BadInput
from tondo.training.dataset import TrainingRows, read_parts, read_rows
from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.devices import CPU, training_refusal
from tondo.training.package.runtimes import temporary_model
from tondo.training.package.runtimes.int8 import MIN_INT8_WEIGHTS, quantize_module
from tondo.training.package.runtimes.network import Network
from tondo.training.package.runtimes.torch import load_module
from tondo.training.package.structure.tensors import Architecture, read_architecture
from tondo.training.trainers.epochs import (
    Diverged,
    Examples,
    TrainingLoop,
    TwoTowerLoop,
    checkpoint_tensors,
    predict_scores,
)
from tondo.training.trainers.loading import collect_rows, is_on_disk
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
    def build_architecture(self, job: TrainingJob, columns: int) -> Architecture:
        """Returns the network's module class and constructor arguments."""

    @abstractmethod
    def network(self, job: TrainingJob, architecture: Architecture) -> Network:
        """Builds the untrained network. Only trainable weights may be randomly initialized."""

    @abstractmethod
    def examples(self, network: Network, rows: TrainingRows) -> Examples:
        """Converts rows to the network's training inputs."""

    def initialize(self, network: Network, job: TrainingJob, rows: TrainingRows) -> Network:
        """Initializes the network's data-dependent state, such as input scaling."""
        return network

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
        settings, (train_rows, validation_rows, *_) = self._resolve_settings(job), rows
        with _use_threads_and_seed(job):
            network = self.network(job, self.build_architecture(job, train_rows.matrix.shape[1]))
            network = self.initialize(network, job, train_rows).to(self.device)
            optimizer = torch.optim.AdamW(
                [param for param in network.parameters() if param.requires_grad],
                lr=settings["learning_rate"],
                weight_decay=settings["weight_decay"],
                fused=True,
            )
            loop_class = TwoTowerLoop if job.answer.kind == "retrieval" else TrainingLoop
            loop = loop_class(job, settings["batch_size"], self.device)
            examples = self.examples(network, train_rows), self.examples(network, validation_rows)
            try:
                return loop.train(network, optimizer, *examples, start, save, is_urgent)
            except Diverged as error:
                hint = error.hint + self.outlier_hint(network, job, train_rows)
                raise TrainingError(error.what, hint) from None

    def finish(
        self, job: TrainingJob, last: Checkpoint, seconds: float, attempts: int = 1
    ) -> FittedModel:
        matrix = read_rows(job.validate).matrix
        architecture = self.build_architecture(job, matrix.shape[1])
        with _use_threads_and_seed(job):
            network = self.network(job, architecture).eval()
            network.load_state_dict(checkpoint_tensors(last), strict=False)
            model = save(network.state_dict(), architecture.metadata())
            expected_scores = predict_scores(network.double(), torch.from_numpy(matrix).double())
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
        return (
            quantize_network(fitted_model) if self._resolve_settings(job)["int8"] else fitted_model
        )

    def _resolve_settings(self, job: TrainingJob) -> Mapping[str, Any]:
        return resolve_network_settings(job.name, self.framework, job.parameters)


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
def _use_threads_and_seed(job: TrainingJob) -> Iterator[None]:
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
