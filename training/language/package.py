"""The package of a fine-tuned model: a LoRA adapter as ``peft`` stores it, and a manifest."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson

from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.serial import to_data
from tondo.features.errors import DamagedData
from tondo.training.package.manifest import ADAPTER_FORMAT, parse_stored_plan
from tondo.training.package.package import MANIFEST_FILE, read_json

WEIGHTS_FILE, CONFIG_FILE = "adapter_model.safetensors", "adapter_config.json"


@dataclass(frozen=True, slots=True, eq=False)
class AdapterManifest:
    """What is needed to serve an adapter as it was trained.

    Attributes:
        base: The base model's name with its commit, or its folder.
        base_digest: Identifies the base model's files.
        prompt: The template, in the format of the gateway's stored prompts.
        sample_tokens: The length of the prompt's ``sample_messages`` in training.
        control_tokens: Texts that the tokenizer does not read as text, such as the end of a turn.
    """

    family: str
    base: str
    base_digest: str
    prompt: dict[str, Any]
    plan: ServicePlan
    sample_tokens: int
    control_tokens: tuple[str, ...]


def feature_lookup(plan: ServicePlan) -> dict[str, Any]:
    """Returns the part of a template that says how the gateway gets a service's features."""
    fields = [*plan.request_columns, *plan.optional_columns]
    return {"service": plan.name, "entities": [*plan.key_columns], "request": fields}


def sample_messages(prompt: Mapping[str, Any]) -> list[dict[str, str]]:
    """Returns messages in a prompt's roles, on which a server must agree with the training."""
    return [{"role": each["role"], "content": "Count these tokens."} for each in prompt["messages"]]


def write_adapter(
    folder: Path, manifest: AdapterManifest, weights: bytes, config: Mapping[str, Any]
) -> None:
    """Writes a package into a new folder."""
    data = {
        "format": ADAPTER_FORMAT,
        "family": manifest.family,
        "framework": "language",
        "base": {"model": manifest.base, "digest": manifest.base_digest},
        "prompt": manifest.prompt,
        "control_tokens": manifest.control_tokens,
        "plan": to_data(manifest.plan),
        "sample": {"messages": sample_messages(manifest.prompt), "tokens": manifest.sample_tokens},
    }
    folder.mkdir(parents=True)
    (folder / MANIFEST_FILE).write_bytes(orjson.dumps(data))
    (folder / CONFIG_FILE).write_bytes(orjson.dumps(config))
    (folder / WEIGHTS_FILE).write_bytes(weights)


def read_adapter_manifest(folder: Path) -> AdapterManifest:
    """Raises DamagedData unless the folder is an adapter's package."""
    data = read_json(folder / MANIFEST_FILE)
    if data.get("format") != ADAPTER_FORMAT:
        raise DamagedData("the version is not a language model", "Train the family again.")
    base, plan = data["base"], parse_stored_plan(data["plan"])
    return AdapterManifest(
        data["family"],
        base["model"],
        base["digest"],
        data["prompt"],
        plan,
        data["sample"]["tokens"],
        tuple(data["control_tokens"]),
    )


def adapter_config(rank: int, alpha: float, modules: Sequence[str]) -> dict[str, Any]:
    """Returns ``peft``'s description of an adapter, which vLLM reads too."""
    return {
        "peft_type": "LORA",
        "task_type": "CAUSAL_LM",
        "r": rank,
        "lora_alpha": alpha,
        "target_modules": sorted(modules),
        "bias": "none",
    }
