"""The version whose training a run continues."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from tondo.features.errors import BadInput
from tondo.training.package.answer import Answer
from tondo.training.package.columns import MatrixColumn

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel

FROM_SCRATCH_HINT = "To train from scratch, add --set start_from=none."


@dataclass(frozen=True, slots=True, eq=False)
class Parent:
    """A model to continue from. It is plain data, so that it travels with a training frame.

    Attributes:
        name: Its version, as ``family:number``.
        digest: Its package's digest.
        content: Its model file, or the weights of a user's network.
        columns: Its inputs, with their vocabularies.
        outputs: The outputs of its feature service, including those that it does not read.
        learned_until: Its training cutoff (UTC µs), if it was refitted on all rows.
        refit: What a refit on all rows continues from, if this is a version's held-out model.
    """

    name: str
    digest: str
    content: bytes
    columns: tuple[MatrixColumn, ...]
    outputs: tuple[str, ...]
    answer: Answer
    learned_until: int | None = None
    refit: Parent | None = None


def cannot_continue(model: CanvasModel, parent: str, reason: str) -> BadInput:
    """Returns the error for a parent that does not fit the model."""
    return BadInput(f"{model.family} cannot start from {parent}: {reason}", FROM_SCRATCH_HINT)
