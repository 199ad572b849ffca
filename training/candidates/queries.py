"""A recommender's queries: the rows of its spine, which have a user and a time but no item."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

import numpy as np

from tondo.features.aggregations.count import count
from tondo.features.batch.timeline import format_time
from tondo.features.definitions.labels import Label
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.values.frozen import FrozenMap
from tondo.training.canvas import CanvasModel, Gates
from tondo.training.dataset import split_rows
from tondo.training.package.candidates.plan import CandidatePlan
from tondo.training.rows.groups import group_ids
from tondo.training.rows.labeled_spine import LabeledSpine, read_times


def query_model(model: CanvasModel) -> CanvasModel:
    """Returns a model whose rows are the queries, labeled with the user's number of events.

    They are mature and known at the same times as their pairs.
    """
    label = model.spine.label
    assert isinstance(label, Label)
    columns = (*model.segment_columns, *label.row_columns)
    keys = {name: label.keys[name] for name in model.row_keys}
    label = replace(label, outcome=count(), on=keys)
    spine = replace(model.spine, label=label, group=model.row_keys[0])
    # As segments, the columns that only the pairs read stay in the rows.
    extras = tuple({name: None for name in columns if name != model.item})
    return replace(model, spine=spine, candidates=None, item="", segments=extras, gates=Gates())


def query_inputs(
    service: ServicePlan, filled_columns: Collection[str], plan: ServicePlan | None = None
) -> ServicePlan:
    """Returns ``plan``, or an empty one, with the inputs of a request for the best items."""
    keys, fields = (
        FrozenMap({name: dtype for name, dtype in columns.items() if name not in filled_columns})
        for columns in (service.key_columns, service.request_columns)
    )
    ids = FrozenMap(service.optional_columns)
    plan = plan or ServicePlan(service.name, (), (), ())
    return replace(plan, unread=keys, unread_fields=fields, unread_ids=ids)


def distinct_queries(model: CanvasModel, spine: LabeledSpine) -> LabeledSpine:
    """Keeps the first row of each user and time, such as one line of each basket."""
    _, first_rows = np.unique(group_ids(spine.rows, model.group_columns), return_index=True)
    return replace(spine, rows=spine.rows.take(first_rows))


def after_towers(
    model: CanvasModel, spine: LabeledSpine, plan: CandidatePlan, learned_until: int
) -> LabeledSpine:
    """Omits the queries whose outcomes the towers may have learned.

    They would be found too easily, which inflates the metrics and the ranker's trust in the
    similarity. Raises BadInput if no training query is left.
    """
    assert plan.nearest is not None
    name, time = plan.nearest.model, model.spine.time
    is_kept = read_times(spine.rows, time) >= learned_until
    if is_kept.all():
        return spine
    train_times = read_times(split_rows(model, spine.rows)["train"], time)
    reason = f"{name} learned from events until {format_time(learned_until)}"
    if train_times.max() < learned_until:
        end = f"{np.datetime64(int(train_times.min()), 'us').astype('datetime64[s]')}Z"
        raise BadInput(
            f"{model.family}: {reason}, so it knows the outcomes of the whole train period",
            f"Give the towers a split whose validate period ends by {end}, without "
            'refit="all", and name that version in Nearest.',
        )
    text = f"Omitted {int((~is_kept).sum()):,} row(s) of the spine, because {reason}."
    note = Finding("row-selection", text, subject=name)
    return replace(spine, rows=spine.rows.filter(is_kept), notes=(*spine.notes, note))
