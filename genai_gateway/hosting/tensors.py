"""Reads safetensors files with NumPy alone, which has no type for their usual 16-bit floats."""

from __future__ import annotations

import math
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import numpy.typing as npt
import orjson

from tondo.genai_gateway.hosting.spec import HostingError

Weights = npt.NDArray[np.float32]
_STORED_TYPES = {"BF16": "<u2", "F16": "<f2", "F32": "<f4"}
_MAX_HEADER_BYTES = 100_000_000


@dataclass(frozen=True, slots=True)
class StoredTensor:
    """A tensor's place in a file."""

    name: str
    shape: tuple[int, ...]
    path: Path
    dtype: str
    offset: int

    def read(self) -> Weights:
        """Returns its values."""
        count = math.prod(self.shape)
        values = np.fromfile(self.path, _STORED_TYPES[self.dtype], count, offset=self.offset)
        if self.dtype == "BF16":  # the upper half of a 32-bit float
            values = (values.astype(np.uint32) << 16).view(np.float32)
        return values.astype(np.float32, copy=False).reshape(self.shape)


def list_tensors(path: Path) -> list[StoredTensor]:
    """Reads a file's header. Raises HostingError if the file is damaged or already quantized."""
    try:
        with path.open("rb") as file:
            length = int.from_bytes(file.read(8), "little")
            header = orjson.loads(file.read(min(length, _MAX_HEADER_BYTES)))
        header.pop("__metadata__", None)
        end = 8 + length + max(entry["data_offsets"][1] for entry in header.values())
        tensors = [
            StoredTensor(name, (*e["shape"],), path, e["dtype"], 8 + length + e["data_offsets"][0])
            for name, e in header.items()
        ]
    except ValueError, LookupError, TypeError, AttributeError:
        end, tensors = -1, []
    if end != path.stat().st_size:
        raise HostingError(f"{path} is damaged or incomplete", "Copy or download it again.")
    if other_types := {tensor.dtype for tensor in tensors} - _STORED_TYPES.keys():
        raise HostingError(
            f"{path.name} has weights of type {min(other_types)}, which cannot be converted",
            "Use the model's original weights, or a GGUF file.",
        )
    return tensors
