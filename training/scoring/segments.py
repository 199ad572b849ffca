"""Divides joined rows into a model's segments."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

import pyarrow as pa

from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.resolution import convert_output_units
from tondo.features.errors import BadInput, DefinitionError, NotFound
from tondo.features.findings import Finding
from tondo.features.language.expressions import Col, Expr
from tondo.features.values.dtypes import from_arrow
from tondo.training.canvas import CanvasModel
from tondo.training.definition.segment_definitions import (
    column_names,
    feature_refs,
    segment_expressions,
)
from tondo.training.package.arrays import Ints
from tondo.training.package.columns import compute_column, output_types, resolve_refs
from tondo.training.scoring.binning import Binning, fit_binning

MIN_SEGMENT_ROWS = 50


def segment_rows(model: CanvasModel, plan: ServicePlan, rows: pa.Table) -> dict[str, Ints]:
    """Returns the row indexes of each segment with enough rows, keyed by ``name=value``.

    ``rows`` have the outputs of ``plan``. Segments that need other features are skipped.
    """
    segments, skipped_names = {}, external_segments(model, plan)
    for name, expr in segment_expressions(model.segments).items():
        if name in skipped_names:
            continue
        values = segment_values(name, expr, plan, rows)
        # A spine's integers are usually codes, such as store IDs, whose order means nothing.
        is_code = isinstance(expr, Col) and expr.name == name and pa.types.is_integer(values.type)
        for value, indexes in (Binning() if is_code else fit_binning(values)).split(values).items():
            if len(indexes) >= MIN_SEGMENT_ROWS:
                segments[f"{name}={value}"] = indexes
    return segments


def external_segments(model: CanvasModel, plan: ServicePlan) -> dict[str, Expr]:
    """Returns the segments that read a feature that ``plan`` does not have."""
    outputs = {output.ref for output in plan.outputs}
    expressions = segment_expressions(model.segments)
    return {name: e for name, e in expressions.items() if not outputs.issuperset(feature_refs(e))}


def resolve_segment_plan(model: CanvasModel, plan: ServicePlan, library: Library) -> ServicePlan:
    """Returns a plan for the features that only segments read, given the model's ``plan``."""
    refs = {ref for expr in external_segments(model, plan).values() for ref in feature_refs(expr)}
    refs -= {output.ref for output in plan.outputs}
    try:
        return replace(resolve(library, ",".join(sorted(refs))), lag=plan.lag, delay=plan.delay)
    except (BadInput, NotFound) as error:
        raise type(error)(f"the segments of {model.family}: {error.what}", error.hint) from None


def small_segment_remarks(model: CanvasModel, segments: Iterable[str]) -> list[Finding]:
    """Warns about each of the model's segment definitions that produced none of ``segments``."""
    names = list(segments)
    return [
        Finding(
            "few-test-rows",
            f"There are no results by {name}, because none of its segments has {MIN_SEGMENT_ROWS} "
            "test rows.",
            subject=name,
        )
        for name in segment_expressions(model.segments)
        if not any(segment.startswith(f"{name}=") for segment in names)
    ]


def segment_values(
    name: str, expr: Expr, plan: ServicePlan, rows: pa.Table
) -> pa.Array | pa.ChunkedArray:
    """Computes a segment's expression for rows that have the outputs of ``plan``."""
    resolved = resolve_refs(expr)
    if isinstance(resolved, Col):
        return rows.column(resolved.name)
    schema = {column: from_arrow(rows.schema.field(column).type) for column in column_names(expr)}
    try:
        return compute_column(
            convert_output_units(plan, resolved, schema), schema | output_types(plan), rows
        )
    except DefinitionError as error:
        raise DefinitionError(f"segment {name!r}: {error.what}", error.hint) from None
