"""Attaches labels to spine rows from outcome events that arrive later.

A label comes from the entity's first event that occurs at or after the row's timestamp and becomes
available within the horizon. This is equivalent to a windowed feature evaluated at the end of the
horizon, so labels reuse the feature join. Features use only earlier events, so no event contributes
to both a row's features and its label.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path

import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

from tondo.features.aggregations.first import first
from tondo.features.aggregations.last import last
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.definitions.sources import Entity, Source
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import MILLISECOND
from tondo.features.errors import BadInput
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr, col
from tondo.features.offline.join import Join
from tondo.features.offline.joining.engine import JoinReport
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.outputs import sibling_scratch_dir, write_tables
from tondo.features.values.naming import did_you_mean


@dataclass(frozen=True, slots=True)
class Label:
    """Defines how to derive a label from a source's events.

    Attributes:
        column: The label column, or an expression over the source's columns.
        horizon: The maximum delay before the label becomes available, in µs.
        on: The columns that join the source to the spine.
        is_id: Whether ``on`` is a request id instead of an entity key. If true, the latest
            value available within the horizon is used, even if it predates the row.
        name: The name of the output column.
        where: An optional filter on the events.
    """

    source: Source
    column: str | Expr
    horizon: int
    on: tuple[str, ...]
    is_id: bool = False
    name: str = "label"
    where: Expr | None = None

    @property
    def value(self) -> Expr:
        """The label as an expression."""
        return col(self.column) if isinstance(self.column, str) else self.column


def label_plan(label: Label, *, inclusive: bool = False) -> ServicePlan:
    """Builds a single-column plan that evaluates the label at the end of its horizon.

    In ``inclusive`` joins, events at a row's own time are features and therefore not labels. Raises
    DefinitionError or BadInput for columns that the source does not have.
    """
    if label.source.has_facts and not label.is_id:
        raise BadInput(
            f"source {label.source.name!r} has no event_time, so labels cannot be joined by time",
            "Set event_time= on the source, or match the label by id with --label-id COLUMN.",
        )
    if label.source.before_image:
        raise BadInput(
            f"source {label.source.name!r} has a before_image, so it cannot supply labels",
            "Load the outcomes into a source without before_image=.",
        )
    # An event that is too late for features may still be a label: only the horizon decides. By id,
    # the newest event in the table counts, however long the source keeps its rows.
    retention = None if label.is_id else label.source.keep
    source = replace(label.source, lateness=None, keep=retention)
    for name in (*label.value.names(), *label.on):
        if name not in source.columns:
            hint = did_you_mean(name, source.columns, "columns")
            raise BadInput(f"source {source.name!r} has no column {name!r}", hint)
    key_types = tuple(source.columns[name] for name in label.on)
    entity = Entity("labelled", key=label.on, type=key_types)
    view = FeatureView(
        "labels",
        entity=entity,
        source=source,
        hop=1,
        features={"label": _label_aggregation(label, inclusive)},
    )
    plan = resolve(Library.from_definitions([view]), "labels:label")
    outputs = tuple(replace(output, column=label.name) for output in plan.outputs)
    return replace(plan, outputs=outputs, lag=-label.horizon)


def with_label(plan: ServicePlan, label: Label) -> ServicePlan:
    """Adds the label's join columns to a plan.

    Text files have no types of their own, so their columns get the types that either plan needs.
    """
    return replace(plan, views=(*plan.views, *label_plan(label).views))


def _label_aggregation(label: Label, inclusive: bool) -> Aggregation:
    if label.horizon <= MILLISECOND:
        raise BadInput(f"a label horizon of {label.horizon} µs is too short", "Use hours or days.")
    value = last(label.value)
    if not label.is_id:
        value = first(label.value).over(label.horizon - inclusive)
    return value if label.where is None else value.where(label.where)


def write_labeled_spine(
    plan: ServicePlan,
    label: Label,
    spine: pa.Table | str | Path,
    out: Path,
    join: Join,
    *,
    time_column: str,
    inclusive: bool = False,
    drop: bool = False,
) -> JoinReport:
    """Adds the label column to a spine and writes the result to ``out`` as Parquet.

    Rows with no label within the horizon get a null, or are removed if ``drop`` is true. Raises
    BadInput if a feature in ``plan`` would read the label.
    """
    if label.name in {*plan.request_columns, *plan.key_columns, time_column}:
        raise BadInput(
            f"the label would leak into {plan.name}, which reads spine column {label.name!r}",
            "Rename the label.",
        )
    labeling_plan = label_plan(label, inclusive=inclusive)
    with sibling_scratch_dir(out) as folder:
        spine_path, labeled_path = folder / "rows.parquet", folder / "labelled.parquet"
        write_tables(spine_path, spine_parts(spine, with_label(plan, label), time_column))
        report = join(
            labeling_plan, spine_path, labeled_path, time_column=time_column, inclusive=inclusive
        )
        if drop:
            with pq.ParquetFile(labeled_path, pre_buffer=False) as file:
                row_groups = map(file.read_row_group, range(file.num_row_groups))
                write_tables(out, (p.filter(pc.is_valid(p.column(label.name))) for p in row_groups))
        else:
            labeled_path.replace(out)
    return report
