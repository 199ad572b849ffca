"""Embeddings, a GRU over each sequence of landings, and two heads."""

from collections.abc import Mapping
from typing import Any

import torch
from torch import nn
from torch.nn import functional

IDS = ("trip__carrier", "trip__origin", "trip__dest")
SEQUENCES = {
    "plane__last_dest": "plane__last_arr_delay",
    "airport__last_carrier": "airport__last_arr_delay",
}


class DeepEta(nn.Module):  # type: ignore[misc]
    """Predicts the arrival delay in minutes, and whether it will exceed 15."""

    def __init__(self, inputs: Any, width: int = 64, memory: int = 16) -> None:
        super().__init__()
        tables = {name: nn.Embedding(inputs[name].categories, 8) for name in (*IDS, *SEQUENCES)}
        self.tables = nn.ModuleDict(tables)
        self.grus = nn.ModuleDict({name: nn.GRU(9, memory, batch_first=True) for name in SEQUENCES})
        size = inputs.numbers + 8 * len(IDS) + memory * len(SEQUENCES)
        self.layers = nn.Sequential(nn.Linear(size, width), nn.ReLU(), nn.Linear(width, 2))

    def forward(self, x: Any) -> dict[str, torch.Tensor]:
        """Returns the minutes, and the logit of being late."""
        parts = [x.numbers, *(self.tables[name](x[name]) for name in IDS)]
        for ids, delays in SEQUENCES.items():
            events = torch.cat([self.tables[ids](x[ids]), x[delays][..., None]], 2)
            # The newest event is first in the list, and should be the last that the GRU reads.
            parts.append(self.grus[ids]((events * x.mask(ids)[..., None]).flip(1))[1][0])
        minutes, late = self.layers(torch.cat(parts, 1)).unbind(1)
        return {"minutes": x.unscale(minutes, "minutes"), "late": late}


def loss(predicted: Mapping[str, torch.Tensor], label: Mapping[str, torch.Tensor]) -> torch.Tensor:
    """A Huber loss in which arriving later than predicted costs a fifth more, plus the log loss."""
    errors = functional.smooth_l1_loss(predicted["minutes"], label["minutes"], reduction="none")
    costs = torch.where(label["minutes"] > predicted["minutes"], 1.2, 1.0) * errors
    return costs / 20 + functional.binary_cross_entropy_with_logits(
        predicted["late"], label["late"]
    )
