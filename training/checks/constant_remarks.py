"""Warns when a model's expressions compare a column to a constant that matches no rows."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import TondoError
from tondo.features.findings import Finding
from tondo.features.language.composition import aggregations_in
from tondo.features.language.expressions import Call, Expr
from tondo.features.offline.checks.text_constants import LiteralCheck
from tondo.features.offline.checks.value_origins import NameScope, TableScanner
from tondo.features.offline.events import open_event_table
from tondo.features.offline.joining.external_events import external_ranges
from tondo.features.offline.lake import Lake
from tondo.features.offline.stored_events import EventTable
from tondo.features.offline.training_set import load_training_set
from tondo.features.values.dtypes import from_arrow
from tondo.training.canvas import CanvasModel
from tondo.training.rows.spine import spine_table


def model_constant_remarks(
    model: CanvasModel, plan: ServicePlan, lake: Lake, folder: Path
) -> list[Finding]:
    """Returns warnings about constants that match no rows.

    Checks the model's features, columns, labels and filter. ``folder`` contains the training set.
    """
    training_set = load_training_set(folder)
    ranges = external_ranges([plan], training_set.spine, training_set.join_column)
    checker = LiteralCheck(lake, training_set.snapshots, ranges)
    outputs = checker.add_plan(plan, training_set.path)
    for name, expr in (model.columns or {}).items():
        checker.add(f"The column {name}", expr, outputs)
    with suppress(TondoError):  # an external table may have changed since it was read
        _add_spine(checker, model, lake)
    return checker.remarks()


def _add_spine(checker: LiteralCheck, model: CanvasModel, lake: Lake) -> None:
    spine = model.spine
    labels = [(f"The label {name}".rstrip(), expr) for name, expr in spine.column_labels().items()]
    expressions = [*labels, ("The spine's where=", spine.where)]
    _add_expressions(checker, spine.place, spine_table(model, lake), expressions)
    for name, label in spine.window_labels().items():
        inputs = (expr for each in aggregations_in(label.outcome) for expr in each.expressions())
        table, subject = open_event_table(label.source, lake), f"The label {name}".rstrip()
        _add_expressions(checker, label.source.table, table, [(subject, e) for e in inputs])


def _add_expressions(
    checker: LiteralCheck,
    table_name: str,
    table: EventTable,
    expressions: Iterable[tuple[str, Expr | None]],
) -> None:
    calls = [(name, expr) for name, expr in expressions if isinstance(expr, Call)]
    names = sorted({name for _, call in calls for name in call.names()})
    if not names:
        return

    def read_columns(columns: list[str]) -> Iterable[pa.Table]:
        return table.pieces(table.latest(), columns)

    schema = next(iter(read_columns(names)), pa.table({})).schema
    dtypes = {column.name: from_arrow(column.type) for column in schema}
    scope = NameScope(TableScanner(table_name, dtypes, read_columns))
    for name, call in calls:
        checker.add(name, call, scope)
