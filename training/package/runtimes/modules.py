"""The registry of PyTorch module classes that packages can reference.

A PyTorch package contains only tensors. Its module class must be built in or registered under the
``tondo.modules`` entry point group.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib.metadata import entry_points
from typing import Any

import torch

from tondo.features.errors import DamagedData
from tondo.features.values.naming import did_you_mean
from tondo.training.package.runtimes.int8 import quantize_module
from tondo.training.package.runtimes.mlp import Mlp, Tower, Towers
from tondo.training.package.runtimes.transformer import TextNetwork

ENTRY_POINT_GROUP = "tondo.modules"


class Int8Network(torch.nn.Module):  # type: ignore[misc]
    """Wraps a network and quantizes its large layers to 8-bit weights."""

    def __init__(self, columns: int, module: str, arguments: Mapping[str, Any]) -> None:
        super().__init__()
        self.network = module_class(module)(**arguments)
        quantize_module(self.network)

    def forward(self, rows: torch.Tensor) -> torch.Tensor:
        """Returns the wrapped network's predictions."""
        return self.network(rows)


_BUILT_IN_MODULES = {
    "int8": Int8Network,
    "mlp": Mlp,
    "text": TextNetwork,
    "tower": Tower,
    "towers": Towers,
}


def is_built_in(module: torch.nn.Module) -> bool:
    """Whether a module contains no plugin's code."""
    if isinstance(module, Int8Network):
        return is_built_in(module.network)
    return type(module) in _BUILT_IN_MODULES.values()


def module_class(name: str) -> type[torch.nn.Module]:
    """Looks up a built-in or plugin module class. Raises DamagedData if not found."""
    if name in _BUILT_IN_MODULES:
        return _BUILT_IN_MODULES[name]
    plugins = {
        entry_point.name: entry_point for entry_point in entry_points(group=ENTRY_POINT_GROUP)
    }
    if name in plugins:
        module: type[torch.nn.Module] = plugins[name].load()
        return module
    hint = did_you_mean(name, [*_BUILT_IN_MODULES, *plugins], "modules")
    raise DamagedData(f"PyTorch module class {name!r} is not installed", hint)
