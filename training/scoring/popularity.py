"""The popularity baseline, which ranks items by how often they were relevant in training."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.values.number_text import format_score
from tondo.training.candidates.run_candidates import RunCandidates, rival_outcomes
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset
from tondo.training.definition.metric_names import RANKED_KINDS
from tondo.training.package.arrays import Floats
from tondo.training.rows.groups import retrieved_mask
from tondo.training.scoring.evaluation import outcomes
from tondo.training.scoring.metrics import compute_metrics
from tondo.training.scoring.paired import count_distinct
from tondo.training.scoring.scores import popularity_ranks

_MIN_DISTINCT_FRACTION = 0.95
"""How many of a group's rows must differ in a key that names the item. Logs repeat a few."""


def popularity_scores(model: CanvasModel, dataset: Dataset) -> Floats | None:
    """Scores the test rows by their item's popularity in the rows that the model learned from.

    Returns None if the model ranks nothing, or if its item column is unknown.
    """
    if dataset.answer.kind not in RANKED_KINDS:
        return None
    splits = [dataset.train, dataset.validate] if model.refit is True else [dataset.train]
    labels = np.concatenate([split.label for split in splits])
    if dataset.answer.kind == "retrieval":
        return popularity_ranks(labels, dataset.test.label, other_items=dataset.validate.label)
    columns = item_columns(model, dataset.plan.key_columns, dataset.train.table)
    if len(columns) != 1:
        return None
    items = pa.concat_tables(split.table.select(columns) for split in splits).column(0)
    return item_popularity(items, labels, dataset.test.table.column(columns[0]))


def item_popularity(items: pa.ChunkedArray, labels: Floats, candidates: pa.ChunkedArray) -> Floats:
    """Counts how often each candidate is among the ``items`` that have a positive label."""
    counts = pc.value_counts(items.filter(labels > 0).drop_null())
    indexes = pc.index_in(candidates, counts.field("values"))
    return np.asarray(counts.field("counts").take(indexes).fill_null(0), np.float64)


def popularity_metrics(
    model: CanvasModel, dataset: Dataset, recommender: RunCandidates | None = None
) -> dict[str, float | None]:
    """Returns the popularity baseline's test metrics, or {} if the model has no such baseline."""
    if recommender and recommender.popular_ranks is not None:
        rows = rival_outcomes(dataset.test, recommender.popular_ranks)
        return compute_metrics(rows, dataset.answer, model.top_k_metrics)
    if (scores := popularity_scores(model, dataset)) is None:
        return {}
    return compute_metrics(outcomes(dataset.test, scores), dataset.answer, model.top_k_metrics)


def popularity_notes(model: CanvasModel, dataset: Dataset) -> list[str]:
    """Says which column a ranking's popularity baseline counts, or how to choose one."""
    if dataset.answer.kind != "ranking":
        return []
    if (is_retrieved := retrieved_mask(dataset.test.table)) is not None:
        is_relevant = dataset.test.label > 0
        return [
            f"The candidates contain {is_retrieved[is_relevant].mean():.0%} of the "
            f"{is_relevant.sum():,} relevant test items. The metrics count the others as missed.",
            f"The popularity baseline lists each {model.item} by how often it was relevant in "
            "training, with the same filter and exclusions.",
        ]
    columns = item_columns(model, dataset.plan.key_columns, dataset.train.table)
    if len(columns) == 1:
        return [f"The popularity baseline ranks each {columns[0]} by its relevant training rows."]
    reason = f"could be {' or '.join(columns)}" if columns else "is unknown"
    return [
        f"There is no popularity baseline, because the column of the ranked item {reason}. "
        'Name it with item="…" in the model.'
    ]


def popularity_remarks(
    model: CanvasModel, value: float | None, popularity: Mapping[str, float | None]
) -> list[Finding]:
    """Warns if a ranking does not beat popularity. For retrieval, a gate checks this."""
    baseline = popularity.get(str(model.metric))
    if model.answer_kind != "ranking" or value is None or baseline is None or value > baseline:
        return []
    return [
        Finding(
            "weak-model",
            f"{model.metric} {format_score(value)} is no better than ranking the items by "
            f"popularity ({format_score(baseline)}).",
        )
    ]


def item_columns(model: CanvasModel, keys: Iterable[str], rows: pa.Table) -> list[str]:
    """Returns the declared item column, or the entity keys that tell a group's rows apart."""
    group = model.group_columns
    if model.item:
        return [model.item] if model.item in rows.column_names else []
    return [
        key
        for key in keys
        if {key, *group} <= {*rows.column_names}
        and (pairs := count_distinct(rows, [*group, key])) >= _MIN_DISTINCT_FRACTION * len(rows)
        and pairs > count_distinct(rows, group)
    ]
