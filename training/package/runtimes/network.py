"""The base class for built-in networks, which converts raw outputs to predictions."""

from __future__ import annotations

import torch


class Network(torch.nn.Module):  # type: ignore[misc]
    """Base class for networks that map ``raw`` outputs to probabilities or unscaled targets.

    A single output gives one number per row. The ``target`` buffer holds the mean and standard
    deviation of numeric labels.
    """

    def __init__(self, is_probability: bool = True, outputs: int = 1) -> None:
        super().__init__()
        self.is_probability = is_probability
        target = torch.tensor([0.0, 1.0])
        per_output_target = target[:, None].repeat(1, outputs)
        self.register_buffer("target", target if outputs == 1 else per_output_target)

    def forward(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns predictions of shape (rows,) or (rows, outputs)."""
        raw_output = self.raw(rows)
        if not self.is_probability:
            return raw_output * self.target[1] + self.target[0]
        return torch.sigmoid(raw_output) if raw_output.dim() == 1 else torch.softmax(raw_output, 1)

    def raw(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the last layer's output: logits or standardized predictions."""
        raise NotImplementedError

    def precompute_inputs(self, rows: torch.Tensor) -> torch.Tensor:
        """Precomputes the non-trainable part of the forward pass."""
        return rows

    def raw_from_precomputed(self, ahead: torch.Tensor) -> torch.Tensor:
        """Returns the raw output for the result of ``precompute_inputs``."""
        return self.raw(ahead)

    def mask_categories(self, ahead: torch.Tensor) -> None:
        """Makes random categories unknown in precomputed inputs, unless the layers do that."""
