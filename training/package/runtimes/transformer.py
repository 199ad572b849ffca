"""A BERT-style transformer encoder for tokenized text."""

from __future__ import annotations

import torch
from torch.nn import functional

from tondo.training.package.runtimes.network import Network

_BATCH_SIZE = 32
"""The number of texts per batch, which bounds memory. Sorting by length minimizes padding."""
_DROPOUT = 0.1


class TextNetwork(Network):
    """A transformer that predicts from mean-pooled token embeddings.

    Each input row contains token IDs padded with NaN. Only the last ``tuned`` layers are trained.
    """

    skips_padding = False
    """Whether to compute only real tokens. This is for inference, since it omits dropout."""

    def __init__(
        self,
        columns: int,
        words: int,
        width: int,
        heads: int,
        inner: int,
        layers: int,
        tuned: int,
        epsilon: float = 1e-12,
        is_probability: bool = True,
        outputs: int = 1,
    ) -> None:
        super().__init__(is_probability, outputs)
        self.words = torch.nn.Embedding(words, width)
        self.places = torch.nn.Embedding(columns, width)
        self.norm = torch.nn.LayerNorm(width, epsilon)
        frozen_layers, tuned_layers = (
            torch.nn.ModuleList(
                torch.nn.TransformerEncoderLayer(
                    width, heads, inner, dropout, "gelu", epsilon, batch_first=True
                )
                for _ in range(count)
            )
            for count, dropout in ((layers - tuned, 0.0), (tuned, _DROPOUT))
        )
        self.lower, self.upper = frozen_layers, tuned_layers
        self.answer = torch.nn.Linear(width, outputs)

    def raw(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the last layer's output for token IDs, or for vectors from ``read``."""
        order = torch.argsort(_token_mask(rows).sum(1), stable=True)
        batch_outputs = [self._forward_batch(batch) for batch in rows[order].split(_BATCH_SIZE)]
        return torch.cat(batch_outputs)[torch.argsort(order)]

    def read(self, tokens: torch.Tensor) -> torch.Tensor:
        """Encodes tokens with the frozen lower layers, using NaN for padding.

        The result has shape (texts, longest sequence, width).
        """
        is_empty = torch.isnan(tokens).all(1)
        # A missing text is one padding token.
        first_tokens = torch.where(is_empty, 0.0, tokens[:, 0])
        tokens = _trim_padding(torch.cat([first_tokens[:, None], tokens[:, 1:]], 1))
        mask = _token_mask(tokens)
        token_ids = torch.where(mask, tokens, 0.0).clamp(0, self.words.num_embeddings - 1).long()
        positions = (mask.cumsum(1) - 1).clamp(min=0)
        vectors = self.norm(self.words(token_ids) + self.places(positions))
        vectors = self._encode(self.lower, vectors, mask)
        return torch.where(mask[..., None], vectors, torch.nan)

    def _forward_batch(self, rows: torch.Tensor) -> torch.Tensor:
        vectors = _trim_padding(rows if rows.dim() > 2 else self.read(rows))
        mask = _token_mask(vectors)
        vectors = torch.where(mask[..., None], vectors, 0.0)
        vectors = self._encode(self.upper, vectors, mask)
        mean = torch.where(mask[..., None], vectors, 0.0).sum(1) / mask.sum(1, keepdim=True)
        outputs = self.answer(mean)
        return outputs.squeeze(1) if outputs.shape[1] == 1 else outputs

    def _encode(
        self, layers: torch.nn.ModuleList, vectors: torch.Tensor, mask: torch.Tensor
    ) -> torch.Tensor:
        if self.skips_padding and not mask.all():
            return _encode_packed(layers, vectors, mask)
        for layer in layers:
            vectors = layer(vectors, src_key_padding_mask=~mask)
        return vectors


def _encode_packed(
    layers: torch.nn.ModuleList, vectors: torch.Tensor, mask: torch.Tensor
) -> torch.Tensor:
    """Applies encoder layers to the real tokens of all texts, packed into one matrix.

    The linear layers do nearly all the work, and treat each token separately. Only attention needs
    the texts padded to one length.
    """
    text_count, length, width = vectors.shape
    indexes = mask.flatten().nonzero()[:, 0]
    tokens = vectors.flatten(0, 1).index_select(0, indexes)
    padded = vectors.new_zeros(text_count * length, 3 * width)
    for layer in layers:
        attention = layer.self_attn
        projections = functional.linear(tokens, attention.in_proj_weight, attention.in_proj_bias)
        padded.index_copy_(0, indexes, projections)
        heads = padded.view(text_count, length, 3, attention.num_heads, -1)
        query, key, value = heads.permute(2, 0, 3, 1, 4)
        context = functional.scaled_dot_product_attention(query, key, value, mask[:, None, None])
        context = context.transpose(1, 2).reshape(-1, width).index_select(0, indexes)
        tokens = layer.norm1(tokens + attention.out_proj(context))
        tokens = layer.norm2(tokens + layer.linear2(functional.gelu(layer.linear1(tokens))))
    return vectors.flatten(0, 1).index_copy(0, indexes, tokens).view(vectors.shape)


def _token_mask(rows: torch.Tensor) -> torch.Tensor:
    """Returns a mask of the non-padding positions in token IDs or vectors."""
    return ~torch.isnan(rows if rows.dim() == 2 else rows[..., 0])


def _trim_padding(rows: torch.Tensor) -> torch.Tensor:
    """Removes positions that are padding in every row, except the first position."""
    used_positions = _token_mask(rows).any(0)
    used_positions[0] = True
    return rows[:, used_positions]
