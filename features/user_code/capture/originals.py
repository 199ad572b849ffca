"""Keeps the live functions behind recent captures, so that a trial can compare the two."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import ModuleType
from typing import Any

from tondo.features.user_code.bundles import Bundle
from tondo.features.user_code.capture.source import notebook_cells, read_source

_MAX_ORIGINALS = 1_000


@dataclass(frozen=True, slots=True)
class Original:
    """A function with the import path and project modules that it had when it was captured."""

    function: Callable[..., Any]
    load: Callable[..., Any] | None
    constants: Mapping[str, Any]
    capture_again: Callable[[], Bundle]
    import_path: Sequence[str]
    modules: Mapping[str, ModuleType]

    @property
    def project_digest(self) -> str:
        """A digest that changes with any edit to those modules, and with each notebook cell."""
        files = {vars(module).get("__file__") or "" for module in self.modules.values()}
        names = [*sorted(name for name in files if name.endswith(".py")), *notebook_cells()]
        return hashlib.sha256(ascii([*map(read_source, names)]).encode()).hexdigest()


_originals: dict[str, Original] = {}


def remember_original(digest: str, original: Original) -> None:
    """Records the function that a bundle was captured from."""
    _originals.pop(digest, None)
    _originals[digest] = original
    if len(_originals) > _MAX_ORIGINALS:
        del _originals[next(iter(_originals))]


def find_original(digest: str) -> Original | None:
    """Returns None unless this process ran the user's definitions, which a platform never does."""
    return _originals.get(digest)
