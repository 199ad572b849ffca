"""Builds a training set's spine: one row per example, with timestamp, keys and label."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.view import event_ids, valid_events
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Source
from tondo.features.durations import FOREVER
from tondo.features.errors import BadInput
from tondo.features.language.expressions import Expr
from tondo.features.language.units.conversion import Units
from tondo.features.offline.events import open_event_table
from tondo.features.offline.freshness import DataEnd, complete_until
from tondo.features.offline.lake import Condition, Lake
from tondo.features.offline.stored_events import EventTable
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.values.distinct import sorted_distinct
from tondo.features.values.dtypes import from_arrow
from tondo.features.values.naming import did_you_mean
from tondo.training.canvas import CanvasModel
from tondo.training.definition.spine_checks import row_source
from tondo.training.package.columns import compute_column
from tondo.training.rows.forecast_rows import repeat_for_horizons
from tondo.training.rows.weights import WEIGHT, weights_to_float
from tondo.training.spine_definition import Spine

LABEL = "__label"
"""The name of a training frame's label column, which contains numbers, strings or lists."""
KNOWN_AT = "__known_at"
"""The column with the time at which both a row and its label were known."""
_TRUE_STRINGS, _FALSE_STRINGS = ("yes", "y", "true", "t"), ("no", "n", "false", "f")
_MAX_EXAMPLES = 5


def spine_table(model: CanvasModel, lake: Lake) -> EventTable:
    """Returns the table of training rows. Raises BadInput if it has no time column."""
    origin = model.spine.table
    table = LakeEvents(lake, origin) if isinstance(origin, str) else open_event_table(origin, lake)
    if model.spine.time == ARRIVAL_COLUMN and ARRIVAL_COLUMN not in table.names():
        raise BadInput(
            f"the spine of {model.family} has no time column for {model.spine.place}",
            "Set the timestamp column with Spine(time=…).",
        )
    return table


def end_of_inputs(
    spine: Spine, source: Source | None, lake: Lake, snapshot: int, now: int
) -> DataEnd | None:
    """Returns after which time the label columns of a derived table come from incomplete inputs."""
    names = [name for label in spine.column_labels().values() for name in label.names()]
    if source is None or source.derived is None or not names or spine.complete_until is not None:
        return None
    return complete_until(lake, source, now, snapshot, names)


def complete_rows(model: CanvasModel, lake: Lake, sources: Iterable[Source]) -> list[Condition]:
    """Returns the filter for the rows of a derived table whose label columns are final."""
    source = row_source(model.spine, sources)
    if source is None or source.derived is None:
        return []
    end = end_of_inputs(model.spine, source, lake, spine_table(model, lake).latest(), FOREVER)
    return [Condition(source.available_at, "<=", end.time)] if end else []


def spine_columns(model: CanvasModel, plans: Iterable[ServicePlan]) -> list[str]:
    """Returns the names of the spine table columns required for training."""
    spine = model.spine
    expressions = [*spine.column_labels().values(), *([] if spine.where is None else [spine.where])]
    names = [name for expression in expressions for name in expression.names()]
    names += [name for label in spine.window_labels().values() for name in label.row_columns]
    names += filter(None, [spine.label_known_at, *spine.weight_columns])
    return list(dict.fromkeys([*_passthrough_columns(model, plans), *names]))


def columns_to_read(
    model: CanvasModel, plans: Sequence[ServicePlan], table: EventTable
) -> list[str]:
    """Returns the ``spine_columns``, and the optional ones that the table has."""
    return [*dict.fromkeys([*spine_columns(model, plans), *_id_columns(plans, table.names())])]


def read_spine(
    model: CanvasModel,
    table: EventTable,
    snapshot: int,
    plans: Sequence[ServicePlan],
    sources: Iterable[Source] = (),
    where: Sequence[Condition] = (),
) -> pa.Table:
    """Reads the spine from a table snapshot, deduplicating rows by event ID.

    ``sources`` are the applied sources; one of them may declare the table's ID columns.
    """
    columns = columns_to_read(model, plans, table)
    return build_spine(
        model, read_unique_rows(model, table, snapshot, columns, sources, where), plans
    )


def read_unique_rows(
    model: CanvasModel,
    table: EventTable,
    snapshot: int,
    columns: Sequence[str],
    sources: Iterable[Source],
    where: Sequence[Condition] = (),
) -> pa.Table:
    """Reads at least these columns of the spine's table, with the first copy of each event."""
    origin = model.spine.table
    table_sources = (
        [s for s in sources if s.table == origin] if isinstance(origin, str) else [origin]
    )
    source = next((each for each in table_sources if each.id_columns and each.schema), None)
    if source is None or not {*source.deciding_columns(columns)} <= {*table.names()}:
        return table.scan(snapshot, columns, where)
    # An event that is too late for features is still a label.
    source = replace(source, lateness=None)
    ids = event_ids(table.scan(snapshot, source.id_columns), source).drop_null()
    if len(ids.unique()) == len(ids):
        return table.scan(snapshot, columns, where)
    rows = table.scan(
        snapshot, [*dict.fromkeys([*columns, *source.deciding_columns(columns)])], where
    )
    return valid_events(rows, source)


def build_spine(model: CanvasModel, table: pa.Table, plans: Sequence[ServicePlan]) -> pa.Table:
    """Selects the rows with a label, and their time, keys, request fields, segments and label.

    Rows keep their order. Raises BadInput if the table lacks a column.
    """
    return select_labeled_rows(model, filter_rows(model, table, plans), plans)


def filter_rows(model: CanvasModel, table: pa.Table, plans: Sequence[ServicePlan]) -> pa.Table:
    """Selects the current rows that pass ``where``. Raises BadInput if a column is missing."""
    for name in spine_columns(model, plans):
        if name not in table.column_names:
            raise BadInput(
                f"{model.spine.place} has no column {name!r}, which {model.family} needs",
                "Make the model a forecast, as in Spine(…, horizon=Horizon(days(7), step=days(1)))."
                if name == FORECAST_TIME
                else did_you_mean(name, table.column_names, "columns"),
            )
    if model.spine.time == ARRIVAL_COLUMN:
        _check_needs_no_time(model, plans)
        table = _select_latest_rows(table, model.split.columns)
    if model.spine.where is not None:
        table = table.filter(evaluate_column(model.spine.where, table))
    return table


def select_labeled_rows(
    model: CanvasModel, table: pa.Table, plans: Sequence[ServicePlan]
) -> pa.Table:
    """Adds ``LABEL`` and any ``WEIGHT``. Drops unlabeled rows, and the columns not needed.

    A forecast gets each row once for every horizon.
    """
    columns = _passthrough_columns(model, plans)
    columns = [*dict.fromkeys([*columns, *_id_columns(plans, table.column_names)])]
    columns += [KNOWN_AT] if KNOWN_AT in table.column_names else []
    values = {name: evaluate_column(expr, table) for name, expr in model.spine.labels().items()}
    spine = table.select(columns).append_column(LABEL, label_column(model, values))
    if (weight := model.spine.weight_expression) is not None:
        spine = spine.append_column(WEIGHT, weights_to_float(evaluate_column(weight, table)))
    has_label = pc.invert(pc.is_null(spine.column(LABEL), nan_is_null=True))
    if model.spine.group:
        has_label = pc.and_(has_label, pc.is_valid(spine.column(model.spine.group)))
    spine, horizon = spine.filter(has_label), model.spine.horizon
    _check_binary_outputs(model, spine.column(LABEL))
    return repeat_for_horizons(spine, model.spine.time, horizon) if horizon else spine


def _check_needs_no_time(model: CanvasModel, plans: Sequence[ServicePlan]) -> None:
    """An external table's rows have no time of arrival, as of which to read other features."""
    origin = model.spine.table
    views = (each.view for plan in plans for each in plan.views)
    dated = [view.name for view in views if not (view.source.has_facts and view.source.at)]
    if dated and not isinstance(origin, str) and origin.at is not None:
        raise BadInput(
            f"the rows of {model.spine.place} have no time as of which to read view {dated[0]}",
            "Name a time column with Spine(time=…), or load the rows into a lake table.",
        )


def _select_latest_rows(table: pa.Table, key_columns: Sequence[str]) -> pa.Table:
    """Keeps only the most recently loaded rows for each value of the ``key_columns`` columns."""
    arrivals = table.column(ARRIVAL_COLUMN).to_numpy()
    rows = table.select([*key_columns, ARRIVAL_COLUMN]).append_column(
        "__row", pa.array(np.arange(len(arrivals)))
    )
    groups = rows.group_by([*key_columns]).aggregate([(ARRIVAL_COLUMN, "max"), ("__row", "list")])
    indexes = pc.list_flatten(groups.column("__row_list")).to_numpy()
    sizes = pc.list_value_length(groups.column("__row_list")).to_numpy()
    latest_arrivals = np.repeat(groups.column(f"{ARRIVAL_COLUMN}_max").to_numpy(), sizes)
    return table.take(pa.array(np.sort(indexes[arrivals[indexes] == latest_arrivals])))


def _id_columns(plans: Iterable[ServicePlan], names: Sequence[str]) -> list[str]:
    """Returns the columns by which ``including_request()`` recognizes a row's own event."""
    return [name for plan in plans for name in plan.optional_columns if name in names]


def _passthrough_columns(model: CanvasModel, plans: Iterable[ServicePlan]) -> list[str]:
    """Returns the table columns that are copied into the spine."""
    spine = model.spine
    inputs = [name for plan in plans for name in (*plan.key_columns, *plan.request_columns)]
    inputs = [name for name in inputs if name != FORECAST_TIME or not spine.horizon]
    extra_columns = [
        *model.segment_columns,
        *model.naive_columns,
        model.item,
        *model.split.columns,
        spine.served,
        spine.group,
    ]
    extra_columns += spine.entity_columns
    return [name for name in dict.fromkeys([spine.time, *inputs, *extra_columns]) if name]


def _check_binary_outputs(model: CanvasModel, labels: pa.ChunkedArray) -> None:
    """Raises BadInput if the label of a probability among several outputs is neither 0 nor 1."""
    for index, (name, kind) in enumerate(
        zip(model.spine.labels(), model.output_kinds, strict=False)
    ):
        if kind == "probability":
            values = sorted_distinct(pc.list_element(labels, index).to_numpy())
            if not np.isin(values, (0, 1)).all():
                raise invalid_label_error(model, values.tolist(), name)


def label_column(model: CanvasModel, values: Mapping[str, Any]) -> Any:
    """Builds the training label column from the label values by name.

    Classes and items become strings. Multiple targets become a list, which is null if any is null.
    """
    if model.answer_kind in ("classes", "retrieval", "text"):
        return values[""].cast(pa.string())
    numbers = [labels_to_float(model, value, name) for name, value in values.items()]
    if model.answer_kind != "values":
        return numbers[0]
    rows = np.column_stack([number.to_numpy(zero_copy_only=False) for number in numbers])
    lists = pa.FixedSizeListArray.from_arrays(pa.array(rows.ravel()), len(numbers))
    is_complete = pa.array(~np.isnan(rows).any(axis=1))
    return pc.if_else(is_complete, lists.cast(pa.list_(pa.float64())), None)


def labels_to_float(
    model: CanvasModel, values: pa.Array | pa.ChunkedArray, output: str = ""
) -> Any:
    """Converts label values to float64; true and "yes" become 1, false and "no" become 0.

    Raises BadInput for other text and for values that are not numbers.
    """
    numbers = values.cast(pa.int8()) if pa.types.is_boolean(values.type) else values
    if pa.types.is_string(values.type):
        strings = pc.utf8_lower(values)
        numbers = pc.if_else(pc.is_in(strings, pa.array(_FALSE_STRINGS)), "0", values)
        numbers = pc.if_else(pc.is_in(strings, pa.array(_TRUE_STRINGS)), "1", numbers)
    try:
        return pc.cast(numbers, pa.float64(), safe=False)
    except pa.ArrowInvalid, pa.ArrowNotImplementedError:
        raise invalid_label_error(
            model, pc.unique(values.drop_null()).to_pylist(), output
        ) from None


def invalid_label_error(model: CanvasModel, values: Sequence[object], output: str = "") -> BadInput:
    """Returns the error for an unusable label, or that of one ``output``, listing its values."""
    name = next(iter(model.spine.labels().values())).names()[0]
    examples = [f"{v:g}" if isinstance(v, float) else repr(v) for v in values[:_MAX_EXAMPLES]]
    ellipsis = ", …" if len(values) > _MAX_EXAMPLES else ""
    if output:
        hint = "Make its label a comparison, which is true or false."
        return BadInput(
            f"{model.family} cannot train on the label of the output {output!r}, "
            f"which has the values {', '.join(examples)}{ellipsis}",
            hint if isinstance(values[0], str) else f'{hint} For a number, use the kind "value".',
        )
    if model.spine.window_labels():
        return BadInput(
            f"{model.family} cannot train on the label {model.spine.label_text()}, "
            f"which has the values {', '.join(examples)}{ellipsis}",
            'Predict a number with answer="value" or a class with answer="classes", or make the '
            "outcome a comparison, such as count() > 0.",
        )
    comparison = f"col({name!r}) {'==' if isinstance(values[0], str) else '>'} {examples[0]}"
    hint = f'Treat each value as a class with answer="classes", or compare it: label={comparison}.'
    return BadInput(
        f"{model.family} cannot train on the label {name!r} of {model.spine.place}, "
        f"which has the values {', '.join(examples)}{ellipsis}",
        hint if isinstance(values[0], str) else f'{hint} To predict a number, set answer="value".',
    )


def evaluate_column(expr: Expr, table: pa.Table) -> pa.Array:
    """Computes an expression over a table's columns."""
    schema = {name: from_arrow(table.schema.field(name).type) for name in expr.names()}
    return compute_column(Units(schema).convert(expr), schema, table)
