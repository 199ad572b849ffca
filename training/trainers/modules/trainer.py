"""Trains a user's module with the loop of the built-in networks."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

import torch

from tondo.training.dataset import TrainingRows
from tondo.training.package.runtimes.network import Network
from tondo.training.trainers.modules.lightning import LightningObjective
from tondo.training.trainers.modules.network import OwnNetwork
from tondo.training.trainers.modules.objective import ModuleObjective, report_user_errors
from tondo.training.trainers.modules.spec import NetworkSpec
from tondo.training.trainers.network_state import save_weights
from tondo.training.trainers.networks import NetworkTrainer
from tondo.training.trainers.objectives import Objective
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.settings import resolve_module_settings


class ModuleTrainer(NetworkTrainer):
    """Trains a job's ``network``. Its result has only weights, which ``export_network`` serves."""

    def __init__(self, spec: NetworkSpec, device: str) -> None:
        super().__init__(device)
        self._spec = spec

    def network(self, job: TrainingJob, columns: int) -> OwnNetwork:
        _, arguments = resolve_module_settings(job.name, self._spec.module, job.parameters)
        with report_user_errors():
            return OwnNetwork(
                partial(self._spec.module, **arguments), self._spec.inputs, job.answer
            )

    def serialize(self, job: TrainingJob, network: Network, columns: int) -> bytes:
        return save_weights(network)

    def initialize(self, network: Network, job: TrainingJob, rows: TrainingRows) -> None:
        super().initialize(network, job, rows)
        network.scale(rows.matrix)
        if job.answer.kinds:  # logits have no unit
            network.target.view(2, -1)[:, network.probabilities] = torch.tensor([[0.0], [1.0]])

    def objective(self, network: Network, job: TrainingJob) -> Objective:
        assert isinstance(network, OwnNetwork)
        is_lightning = hasattr(network.module, "training_step") and not self._spec.loss
        return (LightningObjective if is_lightning else ModuleObjective)(network, job)

    def scorer(self, network: Network) -> Callable[[torch.Tensor], torch.Tensor]:
        return network

    def _resolve_settings(self, job: TrainingJob) -> Mapping[str, Any]:
        return resolve_module_settings(job.name, self._spec.module, job.parameters)[0]
