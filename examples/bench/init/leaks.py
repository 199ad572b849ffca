"""Finds out whether a trained model reads a column that a problem declares as a leak."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

import pandas as pd

from tondo.examples.bench.init.history import Frame
from tondo.examples.bench.init.tasks import simplify


def find_leaks(
    leaks: Sequence[str],
    columns: Iterable[str],
    plan: Mapping[str, Any],
    rows: Frame,
    inputs: Frame,
) -> list[str]:
    """Returns the leaks that a model uses.

    Earlier values of a row's own columns are no leak. So such a column counts only if it comes from
    the request or a table without times, or if an input equals it. Other leaks always count.

    Args:
        leaks: The problem's leaks.
        columns: The names of all columns in the problem's files.
        plan: The serialized plan of the model's features.
        rows: The problem's rows.
        inputs: The model's features, with the same index.
    """
    names = sorted(columns, key=len, reverse=True)
    used = {leak for leak in leaks if leak in rows and _has_copy(inputs, rows[leak])}
    for view in _nodes(plan):
        if "features" in view:
            event_time = (view.get("source") or {}).get("event_time")
            # A table without times gets an internal column, such as __held_since.
            has_times = event_time is not None and not event_time.startswith("__")
            reads = (node["name"] for node in _nodes(view["features"]) if node.get("is") == "col")
            originals = {_original_name(name, names) for name in reads}
            used |= {name for name in originals if not (has_times and name in rows)}
    return [leak for leak in leaks if leak in used]


def _nodes(tree: object) -> Iterator[dict[str, Any]]:
    if isinstance(tree, dict):
        yield tree
    if isinstance(tree, dict | list):
        for child in tree.values() if isinstance(tree, dict) else tree:
            yield from _nodes(child)


def _original_name(name: str, candidates: Sequence[str]) -> str:
    """Returns the first candidate in a name such as ``people_final_game``, or an empty string."""
    for candidate in candidates:
        if re.search(f"(^|_){'_?'.join(simplify(candidate))}(_|$)", name.lower()):
            return candidate
    return ""


def _has_copy(inputs: Frame, values: Any) -> bool:
    """Checks whether an input equals the values, ignoring nulls and the most frequent value."""
    values = values[values.notna() & ~values.isin(values.mode()[:1])]
    is_number = pd.api.types.is_numeric_dtype
    return any(
        (column[values.index] == values).mean() > 0.95
        for _, column in inputs.items()
        if is_number(column) == is_number(values)
    )
