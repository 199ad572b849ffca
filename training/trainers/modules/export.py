"""Turns a trained module into an ONNX model, or else into a class for an isolated process."""

from __future__ import annotations

import logging
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager, redirect_stderr
from dataclasses import replace
from io import StringIO
from typing import Any

import numpy as np
import torch
from safetensors.torch import load

from tondo.features.findings import Finding
from tondo.training.dataset import Dataset
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.devices import CPU
from tondo.training.package.parity import FLOAT32_TOLERANCE, spread_difference
from tondo.training.package.reasons import summarize_error
from tondo.training.package.runtimes import open_runtime, temporary_model
from tondo.training.package.structure import check_structure
from tondo.training.trainers.modules.isolated import pack_network
from tondo.training.trainers.modules.network import OwnNetwork
from tondo.training.trainers.modules.objective import check_independent_rows, report_user_errors
from tondo.training.trainers.modules.trainer import ModuleTrainer
from tondo.training.trainers.networks import predict_scores, use_threads_and_seed
from tondo.training.trainers.port import FittedModel, TrainingJob

_CHECKS = ((1, 64), (2, 64), (7, 256), (64, 8_192))
"""Batch sizes, each with the most test rows that are compared at that size."""


def export_network(
    job: TrainingJob, fitted: FittedModel, dataset: Dataset, requirements: Sequence[str]
) -> FittedModel:
    """Returns a trained module in a form that a replica can serve.

    Raises TrainingError if its predictions depend on the other rows of a batch.
    """
    assert job.network is not None
    matrix = dataset.test.matrix
    # Shuffled, so that the smaller checks also span the whole test period.
    rows = matrix[np.random.default_rng(0).permutation(len(matrix))[: _CHECKS[-1][1]]]
    with use_threads_and_seed(job):
        network = ModuleTrainer(job.network, CPU).network(job, matrix.shape[1]).eval()
        network.load_state_dict(load(fitted.model))
        with report_user_errors():
            expected = predict_scores(network, rows, _CHECKS[-1][0])
            alone = predict_scores(network, rows[: _CHECKS[0][1]], 1)
        if np.isfinite(expected).all():  # otherwise the gates report the model
            check_independent_rows(expected[: len(alone)], alone)
        try:
            content = _convert(network, rows)
            _compare(content, dataset, rows, dataset.answer.sort_quantiles(expected))
        except Exception as error:  # the exporter has no common error class
            reason = _root_cause(error)
        else:
            return replace(fitted, model=content, framework="onnx", weights=fitted.model)
    packed = pack_network(job, fitted.model, dataset, requirements, reason)
    remark = Finding(
        "not-exported",
        f"the module is served in a process of its own, which is slower, because it could not be "
        f"exported to ONNX: {reason}",
        "To export it, avoid code whose steps depend on the values, such as pack_padded_sequence, "
        "item() or an if on a tensor. Multiply a sequence by x.mask(NAME) instead of packing it.",
    )
    return replace(
        fitted,
        model=packed.model,
        framework=packed.framework,
        columns=packed.columns,
        weights=fitted.model,
    ).with_remarks(remark)


def _convert(network: OwnNetwork, rows: Matrix) -> bytes:
    from onnx_ir.passes.common import ClearMetadataAndDocStringPass

    example = torch.from_numpy(np.resize(rows, (3, rows.shape[1])))
    with _quiet_exporter():
        program = torch.onnx.export(
            network,
            (example,),
            input_names=["rows"],
            dynamic_shapes=({0: torch.export.Dim.DYNAMIC},),
            verbose=False,
        )
    # The exporter's notes have the paths of the user's files, which would change the digest.
    ClearMetadataAndDocStringPass()(program.model)
    return bytes(program.model_proto.SerializeToString())


def _compare(content: bytes, dataset: Dataset, rows: Matrix, expected: Floats) -> None:
    """Raises an error unless the runtime that will serve the file agrees with PyTorch."""
    with temporary_model("onnx", content) as file:
        check_structure("onnx", file, rows.shape[1])
        runtime = open_runtime("onnx", file.parent, dataset.answer)
    with closing(runtime):
        for size, count in _CHECKS:
            scores = _in_batches(runtime.predict, rows[:count], size)
            if (difference := spread_difference(expected[:count], scores)) > FLOAT32_TOLERANCE:
                raise ValueError(f"in batches of {size}, predictions differ by {difference:.2g}")


def _in_batches(predict: Callable[[Matrix], Floats], rows: Matrix, size: int) -> Floats:
    return np.concatenate([predict(rows[i : i + size]) for i in range(0, len(rows), size)])


def _root_cause(error: Any) -> str:
    """The exporter wraps an error in pages of advice for reporting it."""
    return _root_cause(error.__cause__) if error.__cause__ else summarize_error(error)


@contextmanager
def _quiet_exporter() -> Iterator[None]:
    """Hides the exporter's messages about its internals, and the graphs that it prints."""
    level = logging.root.manager.disable
    logging.disable(logging.ERROR)
    try:
        with warnings.catch_warnings(action="ignore"), redirect_stderr(StringIO()):
            yield
    finally:
        logging.disable(level)
