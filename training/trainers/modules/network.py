"""Wraps a user's module, so that it reads the same matrix as every other model."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from itertools import accumulate
from typing import Any

import numpy as np
import torch

from tondo.training.errors import TrainingError
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import CATEGORY_DROPOUT
from tondo.training.package.runtimes.network import Network
from tondo.training.package.structure.tensors import MAX_Z_SCORE
from tondo.training.trainers.loading import column_scales
from tondo.training.trainers.modules.spec import LENGTH_SUFFIX, Input, Inputs

_MAX_PIXEL, _MAX_INDEX = 255.0, 2.0**24
_INDEX_KINDS = ("category", "tokens", "bytes")


class Tensors(Mapping[str, torch.Tensor]):
    """The batch passed to a module's ``forward``: one tensor per input, with the rows first.

    Numbers are standardized, and pixels are between 0 and 1. Categories, tokens and bytes are
    int64 indexes. Whatever is missing, unknown or padding is 0.
    """

    def __init__(self, network: OwnNetwork, values: torch.Tensor) -> None:
        """``values`` has the matrix's columns, followed by whether each is missing."""
        self._network, self._values = network, values

    def __getitem__(self, name: str) -> torch.Tensor:
        is_index = self._network.inputs[name].kind in _INDEX_KINDS
        values = self._slice(name, 0)
        return (values.long() if is_index else values).contiguous()

    def __iter__(self) -> Iterator[str]:
        return iter(self._network.inputs)

    def __len__(self) -> int:
        return len(self._network.inputs)

    @property
    def numbers(self) -> torch.Tensor:
        """All single numbers side by side, followed by a 1 or 0 for whether each is missing."""
        return self._values.index_select(1, self._network.number_columns)

    def missing(self, name: str) -> torch.Tensor:
        """True where an input has no value: it is null, an unknown category, or padding."""
        return self._slice(name, self._network.width) > 0

    def mask(self, name: str) -> torch.Tensor:
        """True at the positions of a sequence that hold an item, even a null or unknown one."""
        network = self._network
        if (start := network.starts.get(name + LENGTH_SUFFIX)) is None:
            return ~self.missing(name)
        positions = torch.arange(network.inputs[name].shape[0], device=self._values.device)
        return positions < self._values[:, start : start + 1]

    def unscale(self, output: torch.Tensor, label: str = "") -> torch.Tensor:
        """Converts standardized outputs to the unit of the label, or of the one with that name."""
        mean, std = self._network.target.view(2, -1)
        if not label:
            return output * std + mean
        index = self._network.answer.names.index(label)
        return output * std[index] + mean[index]

    def _slice(self, name: str, offset: int) -> torch.Tensor:
        shape, start = self._network.inputs[name].shape, self._network.starts[name] + offset
        if not shape:
            return self._values[:, start]
        values = self._values[:, start : start + math.prod(shape)]
        return values.reshape(-1, *shape) if len(shape) > 1 else values


class OwnNetwork(Network):
    """A user's module between the encoding of its inputs and the activation of its outputs.

    The ``center`` and ``spread`` buffers hold the mean and standard deviation of the numbers.
    """

    def __init__(
        self, build: Callable[[Inputs], Any], columns: Mapping[str, Input], answer: Answer
    ) -> None:
        outputs = len(answer.names) or 1
        super().__init__(answer.kind in ("probability", "classes"), outputs)
        self.answer, self.inputs = answer, Inputs(columns, outputs)
        self._describe_columns(columns)
        is_probability = [kind == "probability" for kind in answer.kinds]
        self.register_buffer("probabilities", torch.tensor(is_probability), persistent=False)
        self.module = build(self.inputs)
        if not isinstance(self.module, torch.nn.Module):
            raise TrainingError(
                f"module returned {type(self.module).__name__}, not a torch.nn.Module",
                "Pass the network's class, or a function that returns the network.",
            )

    def _describe_columns(self, columns: Mapping[str, Input]) -> None:
        sizes = [math.prod(each.shape) for each in columns.values()]
        self.starts = dict(zip(columns, accumulate(sizes, initial=0), strict=False))
        self.width = sum(sizes)
        kinds = np.repeat(
            [each.kind if name in self.inputs else "length" for name, each in columns.items()],
            sizes,
        )
        categories = np.repeat([each.categories for each in columns.values()], sizes)
        self._is_number = kinds == "number"
        # A list's items share one scale, so that a recurrent layer sees equal values as equal.
        is_list = np.repeat([name + LENGTH_SUFFIX in columns for name in columns], sizes)
        self._pools = np.where(
            is_list, np.repeat([*self.starts.values()], sizes), range(len(kinds))
        )
        scalars = [self.starts[k] for k, each in self.inputs.items() if each == Input("number")]
        high = np.where(kinds == "category", categories - 1, _MAX_INDEX)
        self.register_buffer(
            "center", torch.tensor(np.where(kinds == "category", -1.0, 0.0)).float()
        )
        self.register_buffer(
            "spread", torch.tensor(np.where(kinds == "image", _MAX_PIXEL, 1)).float()
        )
        constants = {
            "low": torch.tensor(np.where(self._is_number, -MAX_Z_SCORE, 0.0)).float(),
            "high": torch.tensor(np.where(self._is_number, MAX_Z_SCORE, high)).float(),
            "number_columns": torch.tensor([*scalars, *(i + self.width for i in scalars)]).long(),
            "category_columns": torch.tensor(np.flatnonzero(kinds == "category")),
        }
        for name, tensor in constants.items():
            self.register_buffer(name, tensor, persistent=False)

    def scale(self, matrix: Matrix) -> None:
        """Measures the mean and standard deviation of the numbers in the training rows."""
        if self._is_number.any():
            scales = column_scales(matrix, self._pools)
            for buffer, values in zip((self.center, self.spread), scales, strict=True):
                buffer[self._is_number] = torch.from_numpy(values[self._is_number]).float()

    def forward(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns predictions of shape (rows,) or (rows, outputs)."""
        outputs = self.raw(rows)
        if self.answer.kinds:
            return torch.where(self.probabilities, torch.sigmoid(outputs), outputs)
        if not self.is_probability:
            return outputs
        return torch.sigmoid(outputs) if outputs.dim() == 1 else torch.softmax(outputs, 1)

    def raw(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the module's output: logits, or numbers in the unit of the labels."""
        return self.raw_from_precomputed(self.precompute_inputs(rows))

    def precompute_inputs(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the encoded columns, followed by whether each is missing."""
        is_missing = torch.isnan(rows)
        values = torch.clamp((rows - self.center) / self.spread, self.low, self.high)
        return torch.cat([torch.where(is_missing, 0.0, values), is_missing.to(rows.dtype)], 1)

    def mask_categories(self, ahead: torch.Tensor) -> None:
        """Makes some categories unknown, so that the module learns what to do with a new one."""
        columns = self.category_columns
        size = (round(CATEGORY_DROPOUT * len(ahead) * len(columns)),)
        if size[0]:  # drawing the places is much cheaper than a number for every value
            rows = torch.randint(len(ahead), size, device=ahead.device)
            columns = columns[torch.randint(len(columns), size, device=ahead.device)]
            ahead[rows, columns] = 0.0
            ahead[rows, columns + self.width] = 1.0

    def raw_from_precomputed(self, ahead: torch.Tensor) -> torch.Tensor:
        """Returns the raw output for the result of ``precompute_inputs``."""
        outputs, names = self.module(Tensors(self, ahead)), self.answer.names
        if isinstance(outputs, Mapping) and names and all(name in outputs for name in names):
            parts = [self._with_shape(outputs[name], ahead, 1) for name in names]
            return torch.stack(parts, 1) if len(parts) > 1 else parts[0]
        return self._with_shape(outputs, ahead, self.inputs.outputs)

    def _with_shape(self, output: Any, rows: torch.Tensor, width: int) -> torch.Tensor:
        is_tensor = isinstance(output, torch.Tensor)
        if is_tensor and width == 1 and output.dim() == 2 and output.shape[1] == 1:
            output = output.squeeze(1)
        shape = (rows.shape[0],) if width == 1 else (rows.shape[0], width)
        if is_tensor and output.shape == shape:
            return output.float()
        actual = f"the shape {list(output.shape)}" if is_tensor else f"a {type(output).__name__}"
        if isinstance(output, Mapping):
            actual = f"the outputs {', '.join(map(str, output))}"
        names = ", ".join(self.answer.names) if self.answer.kind == "values" else ""
        raise TrainingError(
            f"the module returned {actual} for {shape[0]} rows",
            f"Return a tensor of the shape {list(shape)}"
            + (f", or a dict with one number per row for each of {names}." if names else "."),
        )
