"""Computes the segments that a model declares from logged requests."""

from __future__ import annotations

import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Col, Expr, Ref
from tondo.training.comparison.batch import ComparedBatch
from tondo.training.definition.segment_definitions import column_names, feature_refs
from tondo.training.scoring.segments import segment_values


def compute_model_segment(
    name: str, expr: Expr, batch: ComparedBatch, time_column: str
) -> tuple[str, pa.ChunkedArray] | None:
    """Returns a segment's column name and values, or None if requests lack what it needs.

    It reads the served features if they suffice, and otherwise the candidate's.
    """
    columns = batch.columns()
    if isinstance(expr, Col | Ref):
        return (expr.name, columns[expr.name]) if expr.name in columns else None
    fields = {time_column: batch.log["at"]} | {c: columns[c] for c in batch.fields.column_names}
    for side in (batch.before, batch.after):
        available = {*fields, *side.features.column_names}
        if side.plan is None or not available >= {*column_names(expr), *feature_refs(expr)}:
            continue
        rows = pa.table(fields | {o.column: side.features[o.ref] for o in side.plan.outputs})
        try:
            values = pa.table({name: segment_values(name, expr, side.plan, rows)})[name]
        except DefinitionError:  # this version has a feature with another type
            continue
        return f"{name} (computed)" if name in columns else name, values
    return None
