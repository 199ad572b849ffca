"""Finds the conditions under which the arguments of ``when`` and its relatives are needed.

Columns normally compute every branch for every row. A Python function may be slow, or hang on the
rows that a condition keeps from it, so it is called only where a single row would call it.
"""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.language.columns import Mask, MaskedColumn, any_of

GUARDING_OPS = frozenset({"coalesce", "fill_null", "if"})


def unneeded_rows(op: str, earlier_args: Sequence[MaskedColumn]) -> Mask:
    """Returns the rows whose result does not depend on the argument after ``earlier_args``."""
    first = earlier_args[0]
    if op == "if":
        is_true: Mask = first.values & ~first.nulls
        return first.errors | (~is_true if len(earlier_args) == 1 else is_true)
    return any_of(arg.errors | ~arg.nulls for arg in earlier_args)
