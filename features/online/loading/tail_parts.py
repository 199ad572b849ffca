"""The interface that lets the tasks of a full load write their cells directly to a server."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, Protocol, runtime_checkable

from tondo.features.online.provenance import Version
from tondo.features.online.store import Cell


class TailPart(NamedTuple):
    """The number of cells that one task wrote, and their size in the store's own unit."""

    cells: int
    size: int


PartWriter = Callable[[Iterable[Cell]], TailPart]
"""Writes some cells of a tail, over its own connection. It can be sent to another process.

Parts have no key in common and may be written concurrently. A retried task writes its part again.
"""


@runtime_checkable
class SupportsTailParts(Protocol):
    """An online store that may accept a tail from several processes."""

    def accepts_parts(self, view: str) -> bool:
        """Whether other processes can connect to the server that stores this view."""
        ...

    def write_tail_parts(
        self, version: Version, write_parts: Callable[[PartWriter], Sequence[TailPart]]
    ) -> int:
        """Atomically writes a version's tail, like ``write_tail``, and returns the cell count.

        ``write_parts`` runs the tasks and returns each part once. If it raises an exception, the
        version is unchanged. Cells of abandoned tasks are never read, and are eventually removed.
        """
        ...
