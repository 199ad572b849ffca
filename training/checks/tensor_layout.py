"""Warns if a new version changes the layout of the single input tensor of /v2 requests."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.features.findings import Finding
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.output_definitions import (
    gathered_keys,
)


def layout_remarks(old: Sequence[MatrixColumn], new: Sequence[MatrixColumn]) -> Iterator[Finding]:
    """Warns if the new model would silently misread tensors built for the ``old`` columns."""
    if len(old) == len(new) and not all(map(_is_compatible, old, new)):
        yield Finding(
            "tensor-layout",
            "This version's columns or category codes differ from the champion's, so /v2 "
            "clients that send a single tensor must reload the model's metadata.",
        )


def _is_compatible(old: MatrixColumn, new: MatrixColumn) -> bool:
    if gathered_keys(old.expr) != gathered_keys(new.expr):
        return False
    category_pairs = zip(old.categories or (), new.categories or (), strict=False)
    return old.expr.names() == new.expr.names() and all(a == b for a, b in category_pairs)
