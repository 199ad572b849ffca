"""Describes which tables a model's spine copies values from, so that erasure can find them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from tondo.app.catalog.row_origins import RowLineage
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Col
from tondo.training.canvas import CanvasModel
from tondo.training.rows.groups import RETRIEVED
from tondo.training.rows.spine import KNOWN_AT, LABEL
from tondo.training.rows.weights import WEIGHT

_SELECTING_KINDS = ("first", "last", "max", "min", "mode", "top_k")
"""The aggregations that return values of their input."""


def spine_origins(model: CanvasModel, names: Iterable[str]) -> Iterator[RowLineage]:
    """Yields the lineage of a spine's columns. The label is included, since it may be a key."""
    spine = model.spine
    if spine.every is not None:  # the times are not the table's
        names = model.row_keys
    added = {LABEL, WEIGHT, KNOWN_AT, RETRIEVED}
    if candidates := model.candidates:
        added |= {candidates.item, candidates.nearest.score if candidates.nearest else ""}
    columns = {name: name for name in names if name not in added}
    if isinstance(expr := spine.column_labels().get(""), Col):
        columns[LABEL] = expr.name
    yield RowLineage(spine.place, columns, model.family)
    for label in spine.window_labels().values():
        yield RowLineage(label.source.table, label.keys, model.family)
        if model.answer_kind != "classes":
            continue
        for aggregation in aggregations_in(label.outcome):  # such as the next shop that is visited
            if aggregation.kind in _SELECTING_KINDS and isinstance(aggregation.of, Col):
                yield RowLineage(label.source.table, {LABEL: aggregation.of.name}, model.family)
