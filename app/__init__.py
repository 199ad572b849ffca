"""The control plane: desired state, the reconciliation loop and the command line."""

from __future__ import annotations

from importlib import import_module

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from tondo.app.errors import AppError, SettingsError, Usage

import_module("tondo")  # which makes `import app` mean `tondo.app`

__all__ = ["AppError", "SettingsError", "Usage"]


def __getattr__(name: str) -> Any:
    """Imports the errors lazily, because `import tondo` runs this file."""
    if name in __all__:
        from tondo.app import errors

        return getattr(errors, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
