"""Quantizes the large layers of a network to 8-bit weights.

Each layer also quantizes its inputs, row by row. The integer sums are exact in float32, so a score
depends on neither the batch nor the processor.
"""

from __future__ import annotations

import torch
from torch.nn import functional

MIN_INT8_WEIGHTS = 1 << 20
"""The minimum number of weights to quantize. In smaller layers, the overhead exceeds the gain."""
_INT8_MAX, _EPSILON = 127, 1e-30
_MAX_KERNEL_ROWS, _ALIGNMENT = 32, 64
"""The largest batch for which PyTorch's int8 kernel is fastest, and the weight alignment.

The kernel crashes unless weight rows are 16-byte aligned; 64 bytes is a cache line.
"""


class Int8Linear(torch.nn.Module):  # type: ignore[misc]
    """A linear layer with int8 weights. ``scale`` dequantizes each output's weights."""

    weight: torch.Tensor

    def __init__(self, weight: torch.Tensor, bias: torch.Tensor) -> None:
        super().__init__()
        int8_weight, scale = _quantize(weight.detach())
        self.register_buffer("weight", int8_weight)
        self.register_buffer("scale", scale)
        self.register_buffer("bias", bias.detach())

    def forward(self, rows: torch.Tensor) -> torch.Tensor:
        """Applies the layer to a tensor of shape (…, inputs), preserving its dtype."""
        flat_rows = rows.reshape(-1, rows.shape[-1]).float()
        scales = _row_scales(flat_rows)
        outputs = (
            self._quantized_matmul((flat_rows / scales).round_()) * scales * self.scale.float()
        )
        return (
            (outputs + self.bias.float()).reshape(*rows.shape[:-1], len(self.weight)).to(rows.dtype)
        )

    def _quantized_matmul(self, quantized_inputs: torch.Tensor) -> torch.Tensor:
        """Multiplies quantized inputs by the weights, and rounds the result to bfloat16."""
        if (
            len(quantized_inputs) <= _MAX_KERNEL_ROWS
            and quantized_inputs.shape[1] % _ALIGNMENT == 0
            and quantized_inputs.device.type == "cpu"
        ):
            if self.weight.data_ptr() % _ALIGNMENT:  # weights loaded from a file may be unaligned
                self.weight = self.weight.clone()
            ones = torch.ones(len(self.weight), dtype=torch.bfloat16)
            return torch._weight_int8pack_mm(quantized_inputs.bfloat16(), self.weight, ones).float()
        return (quantized_inputs @ self.weight.float().T).bfloat16().float()


class Int8Embedding(torch.nn.Module):  # type: ignore[misc]
    """An embedding table with int8 weights."""

    def __init__(self, weight: torch.Tensor) -> None:
        super().__init__()
        int8_weight, scale = _quantize(weight.detach())
        self.num_embeddings, self.embedding_dim = weight.shape
        self.register_buffer("weight", int8_weight)
        self.register_buffer("scale", scale)

    def forward(self, places: torch.Tensor) -> torch.Tensor:
        """Returns the dequantized vectors at the given indexes."""
        return self.weight[places] * self.scale[places][..., None]


class Int8Layer(torch.nn.Module):  # type: ignore[misc]
    """A transformer layer with int8 weights. Attention runs in full precision."""

    def __init__(self, layer: torch.nn.TransformerEncoderLayer) -> None:
        super().__init__()
        attention = layer.self_attn
        self.heads = attention.num_heads
        # The attention's input and output projections. Saved weights use these attribute names.
        self.asked = Int8Linear(attention.in_proj_weight, attention.in_proj_bias)
        self.told = Int8Linear(attention.out_proj.weight, attention.out_proj.bias)
        self.inner = Int8Linear(layer.linear1.weight, layer.linear1.bias)
        self.outer = Int8Linear(layer.linear2.weight, layer.linear2.bias)
        self.norm1, self.norm2 = layer.norm1, layer.norm2

    def forward(self, vectors: torch.Tensor, src_key_padding_mask: torch.Tensor) -> torch.Tensor:
        """Applies the encoder layer; see ``torch.nn.TransformerEncoderLayer``."""
        batch_size, token_count, width = vectors.shape
        qkv = self.asked(vectors).view(batch_size, token_count, 3, self.heads, width // self.heads)
        query, key, value = qkv.permute(2, 0, 3, 1, 4)
        mask = ~src_key_padding_mask[:, None, None]
        attention = functional.scaled_dot_product_attention(query, key, value, attn_mask=mask)
        vectors = self.norm1(vectors + self.told(attention.transpose(1, 2).reshape(vectors.shape)))
        return self.norm2(vectors + self.outer(functional.gelu(self.inner(vectors))))


def quantize_module(module: torch.nn.Module) -> int:
    """Quantizes a module's large layers in place, and returns how many were replaced."""
    count = 0
    for name, layer in module.named_children():
        int8_layer = _quantize_layer(layer)
        if int8_layer is None:
            count += quantize_module(layer)
        else:
            setattr(module, name, int8_layer)
            count += 1
    return count


def _quantize_layer(layer: torch.nn.Module) -> torch.nn.Module | None:
    """Returns an int8 version of a layer, or None if it is small or unsupported."""
    if sum(parameter.numel() for parameter in layer.parameters()) < MIN_INT8_WEIGHTS:
        return None
    if isinstance(layer, torch.nn.TransformerEncoderLayer):
        return Int8Layer(layer)
    if isinstance(layer, torch.nn.Embedding):
        return Int8Embedding(layer.weight)
    if isinstance(layer, torch.nn.Linear) and layer.bias is not None:
        return Int8Linear(layer.weight, layer.bias)
    return None


def _quantize(weight: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    """Returns int8 weights and each row's scale."""
    scales = _row_scales(weight)
    return (weight / scales).round().to(torch.int8), scales[:, 0]


def _row_scales(rows: torch.Tensor) -> torch.Tensor:
    """Returns the scale that maps each row to the range [-127, 127]."""
    return rows.abs().amax(1, keepdim=True).clamp(min=_EPSILON) / _INT8_MAX
