"""Reads the module class and arguments from a safetensors file's metadata.

The safetensors library itself checks all offsets and sizes.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
from safetensors import SafetensorError, safe_open
from safetensors.numpy import load_file, save

from tondo.features.errors import DamagedData

MAX_Z_SCORE = 10.0
"""Built-in networks clip their inputs to this many standard deviations from the mean."""


@dataclass(frozen=True, slots=True)
class Architecture:
    """The name of a module class and its arguments, which always include ``columns``."""

    module: str
    arguments: Mapping[str, Any]

    def metadata(self) -> dict[str, str]:
        """Returns the file metadata as one entry, since entry order is not deterministic."""
        data = {"class": self.module, "arguments": dict(self.arguments)}
        return {"module": orjson.dumps(data).decode()}


def check_tensors(path: Path, columns: int) -> None:
    """Raises DamagedData if a file is corrupt or expects a different number of columns."""
    width = read_architecture(path).arguments.get("columns")
    if width != columns:
        raise DamagedData(f"the network expects {width} columns, not {columns}")


def read_architecture(path: Path) -> Architecture:
    """Reads the architecture from a file's metadata. Raises DamagedData if it is missing."""
    try:
        with safe_open(path, framework="numpy") as file:
            metadata = file.metadata() or {}
        data = orjson.loads(metadata["module"])
        if isinstance(data["class"], str) and isinstance(data["arguments"], dict):
            return Architecture(data["class"], data["arguments"])
    except SafetensorError as error:
        raise DamagedData(f"the file is truncated or not a safetensors file: {error}") from error
    except KeyError, TypeError, ValueError:
        pass
    raise DamagedData(
        "the file's metadata does not specify a module class",
        'Save it with metadata={"module": \'{"class": "mlp", "arguments": {"columns": 8}}\'}.',
    )


def extract_submodule(path: Path, name: str, architecture: Architecture) -> bytes:
    """Extracts a submodule as a standalone safetensors file."""
    prefix = f"{name}."
    tensors = load_file(path).items()
    submodule_tensors = {
        key.removeprefix(prefix): value for key, value in tensors if key.startswith(prefix)
    }
    return save(submodule_tensors, architecture.metadata())
