"""Trains PyTorch networks on numeric and categorical features."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
import torch

from tondo.training.dataset import TrainingRows
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.runtimes import temporary_model
from tondo.training.package.runtimes.modules import module_class
from tondo.training.package.runtimes.network import Network
from tondo.training.package.structure.tensors import MAX_Z_SCORE, Architecture, read_architecture
from tondo.training.package.towers import TOWER_NAMES
from tondo.training.trainers.loading import column_scales, float_chunks
from tondo.training.trainers.modules.trainer import ModuleTrainer
from tondo.training.trainers.networks import BuiltInTrainer, NetworkTrainer, output_arguments
from tondo.training.trainers.port import TrainingJob

_MAX_EMBEDDING_WIDTH = 32
_MAX_LISTED_COLUMNS = 5


class TorchTrainer(BuiltInTrainer):
    """Trains fully connected networks, with an embedding for each categorical column.

    Parameters are ``hidden`` (the widths of the layers), ``learning_rate``, ``batch_size`` and
    ``weight_decay``. A job with ``items`` trains two towers, whose vectors have the length
    ``vector``.
    """

    framework = "torch"

    def _trainer_for(self, job: TrainingJob) -> NetworkTrainer:
        return self if job.network is None else ModuleTrainer(job.network, self.device)

    def build_architecture(self, job: TrainingJob, columns: int) -> Architecture:
        settings, outputs = self._resolve_settings(job), output_arguments(job.answer)
        parent = _parent_arguments(job)
        if not job.items:
            arguments = _mlp_arguments(settings, job, range(columns), outputs, parent)
            return Architecture("mlp", arguments)
        query_columns = [index for index in range(columns) if index not in job.items]
        towers = {
            side: _mlp_arguments(
                settings, job, indexes, {"outputs": settings["vector"]}, parent.get(side, {})
            )
            for side, indexes in zip(TOWER_NAMES, (query_columns, job.items), strict=True)
        }
        return Architecture("towers", {"columns": columns, "items": job.items, **towers, **outputs})

    def network(self, job: TrainingJob, columns: int) -> Network:
        architecture = self.build_architecture(job, columns)
        network: Network = module_class(architecture.module)(**architecture.arguments)
        return network

    def initialize(self, network: Network, job: TrainingJob, rows: TrainingRows) -> None:
        """Also scales the inputs, and sets a two-tower model's bias to the prior log odds."""
        super().initialize(network, job, rows)
        mean, std = _mean_and_std(job, rows.matrix)
        network.scale(torch.from_numpy(mean), torch.from_numpy(std))
        if job.items and network.is_probability:
            log_odds = torch.logit(torch.tensor(rows.label.mean()), eps=1e-6)
            torch.nn.init.constant_(network.bias, log_odds.item())

    def outlier_hint(self, network: Network, job: TrainingJob, rows: TrainingRows) -> str:
        """Returns a hint naming the columns with extreme outliers, or ""."""
        mean, std = _mean_and_std(job, rows.matrix)
        max_z = np.zeros(len(mean))
        for chunk in float_chunks(rows.matrix):
            z_scores = np.nanmax(np.abs(chunk - mean) / std, axis=0, initial=0.0)
            max_z = np.maximum(max_z, z_scores)
        names = job.columns or [f"column {index}" for index in range(len(max_z))]
        outlier_columns = [
            names[index] for index in np.argsort(-max_z) if max_z[index] > MAX_Z_SCORE
        ]
        if not outlier_columns:
            return ""
        return (
            f" Some values of {', '.join(outlier_columns[:_MAX_LISTED_COLUMNS])} are over "
            f"{MAX_Z_SCORE:g} "
            "standard deviations from the mean. Apply clip() or log() to these columns."
        )


def _mean_and_std(job: TrainingJob, matrix: Matrix) -> tuple[Floats, Floats]:
    """Categorical columns get an infinite standard deviation, which scales their codes to 0."""
    center, std = column_scales(matrix)
    std[np.flatnonzero(job.categories)] = np.inf
    return center, std


def _parent_arguments(job: TrainingJob) -> Mapping[str, Any]:
    if not job.start:
        return {}
    with temporary_model("torch", job.start) as path:
        return read_architecture(path).arguments


def _mlp_arguments(
    settings: Mapping[str, Any],
    job: TrainingJob,
    indexes: Sequence[int],
    outputs: Mapping[str, Any],
    parent: Mapping[str, Any],
) -> dict[str, Any]:
    """Returns the arguments for an Mlp with the given input columns and outputs.

    Embedding width grows with a column's cardinality, up to a limit (fastai's rule of thumb).
    It stays the same as in the ``parent``, whose other layers depend on it.
    """
    widths = {column: width for column, _, width in parent.get("embeddings", ())}
    sizes = [job.categories[index] if job.categories else 0 for index in indexes]
    embeddings = [
        [column, size, widths.get(column) or min(_MAX_EMBEDDING_WIDTH, round(1.6 * size**0.56))]
        for column, size in enumerate(sizes)
        if size
    ]
    arguments = {"columns": len(indexes), "hidden": list(settings["hidden"]), **outputs}
    return {**arguments, "embeddings": embeddings} if embeddings else arguments
