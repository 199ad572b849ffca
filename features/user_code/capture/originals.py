"""Keeps the live functions behind recent captures, so that a trial can compare the two."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from types import ModuleType
from typing import Any

from tondo.features.user_code.bundles import Bundle

_MAX_ORIGINALS = 1_000


@dataclass(frozen=True, slots=True)
class Original:
    """A function with the import path and project modules that it had when it was captured.

    Attributes:
        project_digest: Changes with any edit to those modules.
    """

    function: Callable[..., Any]
    load: Callable[..., Any] | None
    constants: Mapping[str, Any]
    capture_again: Callable[[], Bundle]
    import_path: Sequence[str]
    modules: Mapping[str, ModuleType]
    project_digest: str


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
