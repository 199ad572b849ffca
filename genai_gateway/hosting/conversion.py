"""Converts Llama and Qwen models, and their LoRA adapters, into llama.cpp's format GGUF.

llama.cpp's own converters are not part of its packages, and need PyTorch.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import gguf
import numpy as np

from tondo.genai_gateway.hosting.sources import read_settings
from tondo.genai_gateway.hosting.spec import HostingError, ProgressCallback
from tondo.genai_gateway.hosting.tensors import StoredTensor, Weights, list_tensors
from tondo.genai_gateway.hosting.vocabulary import GGUF_HINT, write_vocabulary

_ARCHITECTURES = {
    "LlamaForCausalLM": gguf.MODEL_ARCH.LLAMA,
    "Qwen2ForCausalLM": gguf.MODEL_ARCH.QWEN2,
    "Qwen3ForCausalLM": gguf.MODEL_ARCH.QWEN3,
}
_F32, _F16, _Q8 = (gguf.GGMLQuantizationType[name] for name in ("F32", "F16", "Q8_0"))
_Q8_BLOCK = 32


class _Tensor(NamedTuple):
    name: str
    shape: tuple[int, ...]
    kind: Any
    read: Callable[[], Weights]


@dataclass(frozen=True, slots=True)
class Architecture:
    """A model's ``config.json``. Raises HostingError unless the model can be converted exactly."""

    config: Mapping[str, Any]

    def __post_init__(self) -> None:
        if (name := self._name) not in _ARCHITECTURES:
            problem = f"the architecture {name}"
        elif self._rope_type not in ("default", "llama3"):
            problem = f"{self._rope_type} scaling of positions"
        elif self.config.get("use_sliding_window"):
            problem = "a sliding window"
        elif self.config.get("hidden_act", "silu") != "silu":
            problem = f"the activation {self.config['hidden_act']}"
        elif self.config.get("quantization_config"):
            problem = "quantized weights"
        else:
            return
        raise HostingError(f"models with {problem} cannot be converted for llama.cpp", GGUF_HINT)

    @property
    def layers(self) -> int:
        """The number of transformer blocks."""
        return int(self.config["num_hidden_layers"])

    @property
    def heads(self) -> int:
        """The number of attention heads."""
        return int(self.config["num_attention_heads"])

    @property
    def key_value_heads(self) -> int:
        """The number of heads of keys and values."""
        return int(self.config.get("num_key_value_heads") or self.heads)

    @property
    def head_size(self) -> int:
        """The number of values in a head."""
        return int(self.config.get("head_dim") or self.config["hidden_size"] // self.heads)

    def create_writer(self, path: Path) -> Any:
        """Returns a GGUF writer for this architecture."""
        return gguf.GGUFWriter(path, gguf.MODEL_ARCH_NAMES[_ARCHITECTURES[self._name]])

    def write_settings(self, writer: Any) -> None:
        """Adds the model's dimensions and constants to a writer."""
        config = self.config
        writer.add_block_count(self.layers)
        writer.add_context_length(config["max_position_embeddings"])
        writer.add_embedding_length(config["hidden_size"])
        writer.add_feed_forward_length(config["intermediate_size"])
        writer.add_head_count(self.heads)
        writer.add_head_count_kv(self.key_value_heads)
        writer.add_key_length(self.head_size)
        writer.add_value_length(self.head_size)
        writer.add_rope_dimension_count(self.head_size)
        writer.add_rope_freq_base(self._rope["rope_theta"])
        writer.add_layer_norm_rms_eps(config["rms_norm_eps"])

    def tensor_namer(self) -> Callable[[str], str]:
        """Returns a function from Transformers' names of tensors to llama.cpp's."""
        names = gguf.get_tensor_name_map(_ARCHITECTURES[self._name], self.layers)

        def rename(name: str) -> str:
            if (new_name := names.get_name(name, (".weight", ".bias"))) is None:
                raise HostingError(f"the tensor {name} cannot be converted", GGUF_HINT)
            return str(new_name)

        return rename

    def read_outputs(self, tensor: StoredTensor) -> Weights:
        """Reads a tensor whose rows are a layer's outputs, in llama.cpp's order.

        For Llama it rotates neighboring values, and Transformers those half a head apart.
        """
        weights = tensor.read()
        is_rotated = ".q_proj." in tensor.name or ".k_proj." in tensor.name
        if not is_rotated or self._name != "LlamaForCausalLM":
            return weights
        halves = weights.reshape(-1, 2, self.head_size // 2, *weights.shape[1:])
        return halves.swapaxes(1, 2).reshape(weights.shape)

    def frequency_divisors(self) -> Weights | None:
        """Returns how Llama 3 slows each frequency of the positions down, or None."""
        if self._rope_type != "llama3":
            return None
        rope, exponents = self._rope, np.arange(0, self.head_size, 2) / self.head_size
        wavelengths = 2 * math.pi * rope["rope_theta"] ** exponents
        turns = rope["original_max_position_embeddings"] / wavelengths
        low, high = rope["low_freq_factor"], rope["high_freq_factor"]
        unchanged = np.clip((turns - low) / (high - low), 0, 1)
        return np.asarray(1 / (unchanged + (1 - unchanged) / rope["factor"]), np.float32)

    @property
    def _name(self) -> str:
        return str((self.config.get("architectures") or ["unknown"])[0])

    @property
    def _rope(self) -> dict[str, Any]:
        """Transformers 5 stores these settings together, and earlier releases apart."""
        settings = self.config.get("rope_parameters") or self.config.get("rope_scaling") or {}
        return {"rope_theta": self.config.get("rope_theta", 10_000.0), **settings}

    @property
    def _rope_type(self) -> str:
        return str(self._rope.get("rope_type") or self._rope.get("type") or "default")


def convert_model(
    files: Sequence[Path], target: Path, report: ProgressCallback, *, is_quantized: bool
) -> None:
    """Writes the model in the folder of these files of weights. It holds one tensor at a time."""
    folder = files[0].parent
    architecture = Architecture(read_settings(folder, "config.json"))
    writer, rename = architecture.create_writer(target), architecture.tensor_namer()
    architecture.write_settings(writer)
    write_vocabulary(writer, folder, architecture.config["vocab_size"])
    tensors = []
    for stored in (tensor for file in files for tensor in list_tensors(file)):
        if stored.name.endswith("rotary_emb.inv_freq"):  # older models store this constant
            continue
        can_quantize = is_quantized and stored.shape[-1] % _Q8_BLOCK == 0
        kind = _F32 if len(stored.shape) == 1 else _Q8 if can_quantize else _F16
        read = partial(architecture.read_outputs, stored)
        tensors.append(_Tensor(rename(stored.name), stored.shape, kind, read))
    if (divisors := architecture.frequency_divisors()) is not None:
        tensors.append(_Tensor("rope_freqs.weight", divisors.shape, _F32, divisors.copy))
    _write(writer, tensors, report)


def convert_adapter(folder: Path, target: Path, architecture: Architecture) -> None:
    """Writes the LoRA adapter that ``peft`` saved in a folder."""
    writer, rename = architecture.create_writer(target), architecture.tensor_namer()
    writer.add_type(gguf.GGUFType.ADAPTER)
    writer.add_string(gguf.Keys.Adapter.TYPE, "lora")
    alpha = read_settings(folder, "adapter_config.json")["lora_alpha"]
    writer.add_float32(gguf.Keys.Adapter.LORA_ALPHA, float(alpha))
    tensors = []
    for stored in list_tensors(folder / "adapter_model.safetensors"):
        layer, half, _ = stored.name.removeprefix("base_model.model.").rsplit(".", 2)
        read = partial(architecture.read_outputs, stored) if half == "lora_B" else stored.read
        name = f"{rename(f'{layer}.weight')}.{half.lower()}"
        tensors.append(_Tensor(name, stored.shape, _F32, read))
    _write(writer, tensors, lambda *_: None)


def _write(writer: Any, tensors: Sequence[_Tensor], report: ProgressCallback) -> None:
    sizes = [math.prod(gguf.quant_shape_to_byte_shape(t.shape, t.kind)) for t in tensors]
    for tensor, size in zip(tensors, sizes, strict=True):
        writer.add_tensor_info(tensor.name, tensor.shape, np.dtype("f4"), size, tensor.kind)
    try:
        writer.write_header_to_file()
        writer.write_kv_data_to_file()
        writer.write_ti_data_to_file()
        for index, tensor in enumerate(tensors):
            report("converting the model", sum(sizes[:index]), sum(sizes))
            writer.write_tensor_data(gguf.quantize(tensor.read(), tensor.kind))
    finally:
        writer.close()
