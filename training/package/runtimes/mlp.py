"""Multilayer perceptrons and two-tower networks over numeric and categorical inputs."""

from __future__ import annotations

import itertools
import math
from collections.abc import Mapping, Sequence
from typing import Any

import torch
from torch.nn.functional import normalize

from tondo.training.package.columns import CATEGORY_DROPOUT
from tondo.training.package.runtimes.network import Network
from tondo.training.package.structure.tensors import MAX_Z_SCORE

_INIT_STD = 0.01
_INITIAL_SCALE = 5.0
_TOWER_INIT_STD = 0.3


class Mlp(Network):
    """A multilayer perceptron over standardized columns and missing-value indicators.

    The ``center`` and ``spread`` buffers hold the training mean and standard deviation. Each item
    in ``embeddings`` is (column, category count, width). An embedding's last vector represents
    missing or unseen categories, and is trained by randomly masking known ones.
    """

    def __init__(
        self,
        columns: int,
        hidden: Sequence[int] = (64, 32),
        is_probability: bool = True,
        outputs: int = 1,
        embeddings: Sequence[tuple[int, int, int]] = (),
    ) -> None:
        super().__init__(is_probability, outputs)
        self.register_buffer("center", torch.zeros(columns))
        self.register_buffer("spread", torch.ones(columns))
        self._embedded_columns = [column for column, _, _ in embeddings]
        self.embeddings = torch.nn.ModuleList(
            torch.nn.Embedding(size + 1, width) for _, size, width in embeddings
        )
        for table in self.embeddings:
            torch.nn.init.normal_(table.weight, std=_INIT_STD)  # a rare category is like a new one
        widths = [2 * columns + sum(width for _, _, width in embeddings), *hidden]
        layers: list[torch.nn.Module] = []
        for width, next_width in itertools.pairwise(widths):
            layers += [torch.nn.Linear(width, next_width), torch.nn.ReLU()]
        self.layers = torch.nn.Sequential(*layers, torch.nn.Linear(widths[-1], outputs))

    def scale(self, center: torch.Tensor, spread: torch.Tensor) -> None:
        """Sets the mean and standard deviation used to standardize each column."""
        self.center.copy_(center)
        self.spread.copy_(spread)

    def raw(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the last layer's output: logits or standardized predictions."""
        return self._apply_layers(self.inputs(rows))

    def precompute_inputs(self, rows: torch.Tensor) -> torch.Tensor:
        """Precomputes the first layer's inputs, unless they use embeddings."""
        return rows if self._embedded_columns else self.inputs(rows)

    def raw_from_precomputed(self, ahead: torch.Tensor) -> torch.Tensor:
        """Returns the raw output for the result of ``precompute_inputs``."""
        return self.raw(ahead) if ahead.shape[1] == len(self.center) else self._apply_layers(ahead)

    def _apply_layers(self, inputs: torch.Tensor) -> torch.Tensor:
        outputs = self.layers(inputs)
        return outputs.squeeze(1) if outputs.shape[1] == 1 else outputs

    def inputs(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the first layer's inputs: scaled values, missing indicators and embeddings."""
        is_missing = torch.isnan(rows)
        z_scores = ((rows - self.center) / self.spread).clamp(-MAX_Z_SCORE, MAX_Z_SCORE)
        imputed_values = torch.where(is_missing, torch.zeros_like(z_scores), z_scores)
        vectors = [
            self._embed(rows[:, column], table)
            for column, table in zip(self._embedded_columns, self.embeddings, strict=True)
        ]
        return torch.cat([imputed_values, is_missing.to(rows.dtype), *vectors], 1)

    def _embed(self, codes: torch.Tensor, table: torch.nn.Embedding) -> torch.Tensor:
        unknown_code = table.num_embeddings - 1
        is_known = (codes >= 0) & (codes < unknown_code)
        if self.training:
            is_known &= torch.rand_like(codes) >= CATEGORY_DROPOUT
        return table(torch.where(is_known, codes, unknown_code).long())


class Tower(Mlp):
    """One side of a two-tower network, which outputs a unit vector.

    A tower only gets a training signal from rows that the other tower already distinguishes. Its
    embeddings therefore start far apart, and a skip connection links its inputs to its output.
    """

    def __init__(self, columns: int, outputs: int, **kwargs: Any) -> None:
        super().__init__(columns, outputs=outputs, **kwargs)
        for table in self.embeddings:
            torch.nn.init.normal_(table.weight, std=_TOWER_INIT_STD)
        self.direct = torch.nn.Linear(self.layers[0].in_features, outputs, bias=False)

    def forward(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns unit-length embeddings of shape (rows, outputs)."""
        inputs = self.inputs(rows)
        return normalize(self.layers(inputs) + self.direct(inputs), dim=1)


class Towers(Network):
    """A two-tower network that scores query-item pairs by cosine similarity.

    ``items`` are the item's column indexes. ``query`` and ``item`` are the arguments of each
    Tower. A positive scale and a bias, both trained, turn the cosine into log-odds.
    """

    def __init__(
        self,
        columns: int,
        items: Sequence[int],
        query: Mapping[str, Any],
        item: Mapping[str, Any],
        is_probability: bool = True,
    ) -> None:
        super().__init__(is_probability)
        self._items = list(items)
        self._others = [index for index in range(columns) if index not in self._items]
        self.query, self.item = Tower(**query), Tower(**item)
        self.log_scale = torch.nn.Parameter(torch.tensor(math.log(_INITIAL_SCALE)))
        self.bias = torch.nn.Parameter(torch.tensor(0.0))

    def scale(self, center: torch.Tensor, spread: torch.Tensor) -> None:
        """Sets the mean and standard deviation used to standardize both towers' columns."""
        self.query.scale(center[self._others], spread[self._others])
        self.item.scale(center[self._items], spread[self._items])

    def vectors(self, rows: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        """Returns each row's query and item embeddings."""
        return self.query(rows[:, self._others]), self.item(rows[:, self._items])

    def raw(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns each pair's logit: the scaled cosine similarity plus a bias."""
        query, item = self.vectors(rows)
        return self.log_scale.exp() * (query * item).sum(1) + self.bias
