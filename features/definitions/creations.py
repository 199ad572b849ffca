"""Records the definitions that user code creates, in order to report unused definitions."""

from __future__ import annotations

import dataclasses
import inspect
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from pathlib import Path
from types import FrameType
from typing import Any

_FEATURES_DIR = Path(__file__).parents[1]


@dataclasses.dataclass(frozen=True, slots=True)
class Creation:
    """A definition and the top-level statement that created it.

    ``original`` is the definition it was copied from, and ``is_original_bound`` is true if a module
    variable held that original. ``is_internal`` is true if Tondo created the definition.
    """

    definition: Any
    file: Path
    line: int
    original: Any
    is_original_bound: bool
    is_internal: bool


_creations: ContextVar[list[Creation] | None] = ContextVar("creations", default=None)


@contextmanager
def collect_creations(creations: list[Creation] | None) -> Iterator[None]:
    """Collects definitions created inside the block. Pass None to disable recording."""
    token = _creations.set(creations)
    try:
        yield
    finally:
        _creations.reset(token)


def record_creation(definition: Any) -> None:
    """Adds a valid definition to the current recording, if any. Call it in ``__post_init__``."""
    creations = _creations.get()
    if creations is None:
        return
    frames = list(_walk_stack(inspect.currentframe()))[3:]  # above __post_init__ and __init__
    original = None
    while frames[0].f_globals is vars(dataclasses):
        frame = frames.pop(0)
        original = frame.f_locals[frame.f_code.co_varnames[0]]  # the first argument of replace()
    module_frame = next(
        (frame for frame in frames if frame.f_code.co_name == "<module>"), frames[-1]
    )
    creations.append(
        Creation(
            definition,
            file=Path(module_frame.f_globals.get("__file__") or ""),
            line=module_frame.f_lineno,
            original=original,
            is_original_bound=any(value is original for value in module_frame.f_globals.values()),
            is_internal=Path(frames[0].f_code.co_filename).is_relative_to(_FEATURES_DIR),
        )
    )


def _walk_stack(frame: FrameType | None) -> Iterator[FrameType]:
    while frame is not None:
        yield frame
        frame = frame.f_back
