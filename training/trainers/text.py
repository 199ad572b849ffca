"""Fine-tunes the last layers of a pretrained transformer, with a new output layer."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import orjson
import torch
from safetensors.torch import load_file

from tondo.features.errors import BadInput
from tondo.training.dataset import TrainingRows
from tondo.training.package.runtimes.network import Network
from tondo.training.package.runtimes.transformer import TextNetwork
from tondo.training.package.structure.tensors import Architecture
from tondo.training.trainers.epochs import Examples
from tondo.training.trainers.loading import is_on_disk
from tondo.training.trainers.network_state import Tensors
from tondo.training.trainers.networks import BuiltInTrainer, output_arguments
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.pretrained import pretrained_file

_BATCH_SIZE = 32
_POSITION_OFFSETS = {"bert": 0, "camembert": 2, "roberta": 2, "xlm-roberta": 2}
"""The position embedding offset of each supported model type."""
_SUBLAYER_NAMES = {
    "self_attn.out_proj": "attention.output.dense",
    "norm1": "attention.output.LayerNorm",
    "linear1": "intermediate.dense",
    "linear2": "output.dense",
    "norm2": "output.LayerNorm",
}
"""Maps PyTorch's sublayer names to the transformers library's."""
_MAX_CACHE_BYTES = 2 << 30


class TextTrainer(BuiltInTrainer):
    """Fine-tunes a transformer on text. Each matrix row is a sequence of token IDs.

    Parameters are ``pretrained`` (a name on Hugging Face or a folder), ``max_tokens``,
    ``tuned_layers``, ``learning_rate``, ``batch_size`` and ``weight_decay``.
    """

    framework = "text"

    def build_architecture(self, job: TrainingJob, columns: int) -> Architecture:
        settings = self._resolve_settings(job)
        arguments = read_arguments(settings["pretrained"], columns, settings["tuned_layers"])
        return Architecture("text", {**arguments, **output_arguments(job.answer)})

    def network(self, job: TrainingJob, columns: int) -> Network:
        """Builds the pretrained network with all but its last layers frozen."""
        architecture = self.build_architecture(job, columns)
        network = TextNetwork(**architecture.arguments)
        weights = read_tensors(self._resolve_settings(job)["pretrained"], architecture.arguments)
        network.load_state_dict(weights, strict=False)
        network.requires_grad_(False)
        network.upper.requires_grad_(True)
        network.answer.requires_grad_(True)
        return network

    def examples(self, network: Network, rows: TrainingRows) -> Examples:
        """Precomputes the frozen layers' outputs if they fit in memory, else returns tokens."""
        tokens = torch.from_numpy(rows.matrix)
        mask = ~torch.isnan(tokens)
        length, width = 1 + int(mask[:, 1:].any(0).sum()), network.words.embedding_dim
        if is_on_disk(rows.matrix) or len(tokens) * length * width * 4 > _MAX_CACHE_BYTES:
            return Examples(tokens, rows)
        vectors = torch.full((len(tokens), length, width), torch.nan)
        network.eval().to(self.device)
        with torch.no_grad():
            for batch in torch.argsort(mask.sum(1)).split(_BATCH_SIZE):
                hidden_states = network.read(tokens[batch].to(self.device))
                vectors[batch, : hidden_states.shape[1]] = hidden_states.cpu()
        network.cpu()
        return Examples(vectors, rows)


def read_arguments(name: str, columns: int, tuned_layers: int) -> dict[str, Any]:
    """Returns the TextNetwork arguments for a pretrained model and ``columns`` tokens.

    ``tuned_layers`` is the number of layers to train. Raises BadInput if the model type is
    unsupported, or has too few layers or positions.
    """
    config = _read_config(name)
    kind, layers = config.get("model_type"), config.get("num_hidden_layers", 0)
    if kind not in _POSITION_OFFSETS or config.get("hidden_act") != "gelu":
        raise BadInput(
            f"the pretrained model {name} is of type {kind}, which cannot be fine-tuned",
            f"Choose a model of type {', '.join(_POSITION_OFFSETS)} with gelu activation.",
        )
    limit = config["max_position_embeddings"] - _POSITION_OFFSETS[kind]
    if columns > limit or tuned_layers > layers:
        raise BadInput(
            f"pretrained model {name} supports at most {layers} tuned layers and {limit} tokens",
            "Lower max_tokens or tuned_layers.",
        )
    return {
        "columns": columns,
        "words": config["vocab_size"],
        "width": config["hidden_size"],
        "heads": config["num_attention_heads"],
        "inner": config["intermediate_size"],
        "layers": layers,
        "tuned": tuned_layers,
        "epsilon": config["layer_norm_eps"],
    }


def read_tensors(name: str, arguments: Mapping[str, Any]) -> Tensors:
    """Loads the pretrained weights for a TextNetwork, except for its output layer."""
    weights = _normalize_names(load_file(pretrained_file(name, "model.safetensors")))
    offset, columns = _POSITION_OFFSETS[_read_config(name)["model_type"]], arguments["columns"]
    positions = weights["embeddings.position_embeddings.weight"][offset : offset + columns]
    tensors = {
        "words.weight": weights["embeddings.word_embeddings.weight"],
        "places.weight": positions + weights["embeddings.token_type_embeddings.weight"][0],
        "norm.weight": weights["embeddings.LayerNorm.weight"],
        "norm.bias": weights["embeddings.LayerNorm.bias"],
    }
    frozen_layers = arguments["layers"] - arguments["tuned"]
    for layer in range(arguments["layers"]):
        prefix = f"lower.{layer}" if layer < frozen_layers else f"upper.{layer - frozen_layers}"
        layer_tensors = _layer_weights(weights, f"encoder.layer.{layer}")
        tensors |= {f"{prefix}.{key}": tensor for key, tensor in layer_tensors.items()}
    return tensors


def _read_config(name: str) -> Any:
    return orjson.loads(pretrained_file(name, "config.json").read_bytes())


def _normalize_names(tensors: Tensors) -> Tensors:
    """Strips the model prefix from tensor names and updates legacy LayerNorm names."""
    legacy_names = {"LayerNorm.gamma": "LayerNorm.weight", "LayerNorm.beta": "LayerNorm.bias"}
    renamed_tensors = {}
    for name, tensor in tensors.items():
        key = name.removeprefix("bert.").removeprefix("roberta.")
        for old_name, new_name in legacy_names.items():
            key = key.replace(old_name, new_name)
        renamed_tensors[key] = tensor
    return renamed_tensors


def _layer_weights(weights: Tensors, name: str) -> Tensors:
    layer_tensors = {}
    for param in ("weight", "bias"):
        qkv_tensors = [
            weights[f"{name}.attention.self.{projection}.{param}"]
            for projection in ("query", "key", "value")
        ]
        layer_tensors[f"self_attn.in_proj_{param}"] = torch.cat(qkv_tensors)
        for torch_name, pretrained_name in _SUBLAYER_NAMES.items():
            layer_tensors[f"{torch_name}.{param}"] = weights[f"{name}.{pretrained_name}.{param}"]
    return layer_tensors
