"""Finds the changes of a version's columns that would break or mislead clients of /v2."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.features.findings import Finding
from tondo.training.package.columns import MatrixColumn, input_names
from tondo.training.package.output_definitions import gathered_keys

POSITIONAL = "positional"
"""Whether a client's tensors say which columns and categories they have."""


def layout_remarks(
    old: Sequence[MatrixColumn], new: Sequence[MatrixColumn], tensor_use: str = ""
) -> Iterator[Finding]:
    """Yields a finding if tensors that were built for the ``old`` columns no longer fit.

    New categories and more columns are ordinary, so they count only if ``tensor_use`` says that
    there are such clients. Other columns at the same width always count: no client would notice.
    """
    if len(input_names(old)) != len(input_names(new)):
        change = "has other columns than the champion" if tensor_use else ""
    elif [each.name for each in old] != [each.name for each in new]:
        change = "has other columns in the places of the champion's"
    elif tensor_use == POSITIONAL and not all(map(_is_compatible, old, new)):
        change = "has other category codes or map keys than the champion"
    else:
        change = ""
    if change:
        yield Finding(
            "tensor-layout",
            f"This version {change}, so it would refuse or misread the tensors of /v2 clients",
            "Serve it under another name until they have reloaded the model's metadata.",
        )


def _is_compatible(old: MatrixColumn, new: MatrixColumn) -> bool:
    if gathered_keys(old.expr) != gathered_keys(new.expr):
        return False
    old_codes, new_codes = old.categories or (), new.categories or ()
    return old.expr.names() == new.expr.names() and new_codes[: len(old_codes)] == old_codes
