"""Compares versions on the test rows that they have in common.

Each is scored with the features of its own training set, and none was trained on those rows.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.models.inspection.results import ComparedRun
from tondo.app.models.inspection.service.changes import describe_changes
from tondo.app.models.inspection.service.holdout import Holdout
from tondo.app.terminal.text import format_count
from tondo.features.offline.shuffle.buckets import assign_buckets
from tondo.training.definition.metrics import AnyMetric, Metric
from tondo.training.evaluation_page.numbers import paired_difference
from tondo.training.gates.comparison import MIN_UNSEEN_ROWS
from tondo.training.gates.import_leakage import IMPORTED_KEY
from tondo.training.gates.label_change import VersionLabel, describe_label_change
from tondo.training.gates.learned_rows import identity_columns, row_identity_keys
from tondo.training.package.arrays import Ints
from tondo.training.rows.spine import LABEL
from tondo.training.scoring.metrics import Outcomes, compute_metrics
from tondo.training.scoring.paired import metric_improvement, row_times


def compare_holdouts(
    holdouts: Sequence[Holdout], training_sets: Path, custom: Metric | None = None
) -> list[ComparedRun]:
    """Compares each version with the first, by the first one's primary metric and weights.

    ``custom`` is that metric if it is the project's own. Without it, a built-in one stands in.
    Raises BadInput if labels or outputs differ, or if too few rows are shared.
    """
    first, metric = holdouts[0], custom or holdouts[0].built_in_metric
    for other in holdouts:
        _check_comparable(first, other, training_sets)
    (outcomes, times), rows = _shared_outcomes(holdouts), list[ComparedRun]()
    for holdout, scored in zip(holdouts, outcomes, strict=True):
        metrics = compute_metrics(scored, holdout.answer, [metric])
        difference, low, high, verdict = None, None, None, ""
        if rows:
            difference, margin = paired_difference(outcomes[0], scored, first.answer, metric, times)
            low, high = difference - margin, difference + margin
            verdict = "unclear" if margin else "same"
            if abs(difference) > margin:
                verdict = "better" if metric_improvement(metric, difference, 0) > 0 else "worse"
        rows.append(
            {
                "version": holdout.version.name,
                "run": holdout.version.lineage.run_id,
                "metric": str(metric),
                "value": metrics[str(metric)],
                "difference": difference,
                "low": low,
                "high": high,
                "verdict": verdict,
                "rows": len(scored.label),
                "testRows": holdout.evaluation["rows"]["test"],
                "metrics": metrics,
                **describe_changes(first, holdout),
                "notes": [*_notes(first, holdout, metric)],
            }
        )
    return rows


def match_rows(tables: Sequence[pa.Table]) -> list[Ints]:
    """Returns each table's indexes of the rows that all tables have, in the first one's order.

    Equal rows are paired in order. If their number differs, there is no telling which of them is
    missing, so all are omitted.
    """
    keys = [row_identity_keys(table, table.column_names) for table in tables]
    distinct = keys[0].unique()
    codes = [pc.index_in(each, distinct).fill_null(len(distinct)).to_numpy() for each in keys]
    counts = np.stack([np.bincount(each, minlength=len(distinct) + 1) for each in codes])
    is_shared = (counts == counts[0]).all(axis=0)
    orders = [np.argsort(each, kind="stable") for each in codes]
    indexes = [order[is_shared[each[order]]] for each, order in zip(codes, orders, strict=True)]
    return [each[np.argsort(indexes[0])] for each in indexes]


def _check_comparable(first: Holdout, other: Holdout, training_sets: Path) -> None:
    if other.answer.kind == "ranking" and not other.group:
        message = f"{other.version.name} is from a release that did not record its ranking groups"
        raise BadInput(message, "Train it again, or use measure_difference().")
    old, new = (
        VersionLabel(each.version.target, each.version.lineage.training_set)
        for each in (first, other)
    )
    reason = "" if old == new else describe_label_change(old, new, training_sets)
    if first.answer != other.answer and not first.answer.kind == other.answer.kind == "classes":
        outputs = (each.answer.describe() for each in (first, other))
        reason = reason or f"their outputs differ ({' versus '.join(outputs)})"
    if first.answer.kind == "ranking" and first.group != other.group:
        groups = ", ".join(" and ".join(each.group) for each in (first, other))
        reason = reason or f"they rank within different groups ({groups})"
    if first.version.inputs.get("item") != other.version.inputs.get("item"):
        reason = reason or "only one of them finds its own candidates"
    if reason:
        raise BadInput(
            f"{first.version.name} and {other.version.name} are not comparable, because {reason}",
            "Compare runs with the same label and the same kind of answer.",
        )


def _shared_outcomes(holdouts: Sequence[Holdout]) -> tuple[list[Outcomes], Ints]:
    """Returns each version's outcomes for the rows that all have, and the times of those rows."""
    first = holdouts[0]
    names = [name for name in first.spine_columns if all(name in h.spine_columns for h in holdouts)]
    names = identity_columns(first.rows.select(names), first.rows)
    if item := first.version.inputs.get("item"):  # a pair's similarity depends on the version
        names = [*first.group, item]
    indexes = match_rows([_identities(each.rows, names) for each in holdouts])
    count = len(indexes[0]) if names else 0
    if count < min(MIN_UNSEEN_ROWS, *(each.rows.num_rows for each in holdouts)):
        versions = ", ".join(each.version.name for each in holdouts)
        raise BadInput(
            f"{versions} have {format_count(count, 'test row')} in common, too few to compare them",
            "Score them on the newer one's test rows with tondo models compare, or "
            "store.measure_difference.",
        )
    entity = None
    if keys := first.evaluation.get("resampled"):
        entity = assign_buckets(first.rows.select(keys), 2**31 - 1)[indexes[0]]
    outcomes = [each.outcomes.take(rows) for each, rows in zip(holdouts, indexes, strict=True)]
    group, weight = outcomes[0].group, outcomes[0].weight
    # The bootstrap is paired only if all versions number their groups and entities alike.
    outcomes = [replace(each, group=group, entity=entity, weight=weight) for each in outcomes]
    layout = first.evaluation.get("layout")
    times = row_times(first.rows, layout["time"] if layout else "")[indexes[0]]
    if first.items is None:
        return outcomes, times
    # With many items, only a sample is ranked.
    is_ranked = np.all([np.isfinite(each.score[:, 0]) for each in outcomes], axis=0)
    return [each.take(is_ranked) for each in outcomes], times[is_ranked]


def _identities(rows: pa.Table, names: Sequence[str]) -> pa.Table:
    """Includes the label, so that a row whose label was corrected between two runs is omitted."""
    label = rows.column(LABEL)
    if pa.types.is_nested(label.type):
        label = pc.binary_join(label.cast(pa.list_(pa.string())), " ")
    return rows.select(names).append_column(LABEL, label)


def _notes(first: Holdout, holdout: Holdout, metric: AnyMetric) -> Iterator[str]:
    if holdout is first and (name := first.version.primary_metric) != str(metric):
        yield f"compared by {metric}, because the project no longer defines {name}"
    if (weight := first.version.inputs.get("weight")) != holdout.version.inputs.get("weight"):
        yield f"measured like the first: {f'weighted by {weight}' if weight else 'unweighted'}"
    if holdout.registered.is_refit:
        yield "refitted on all rows, so the held-out model was compared"
    if IMPORTED_KEY in holdout.version.lineage.parameters:
        yield "imported, so it is unknown which rows it was trained on"
    if first.items and holdout.items and len(first.items) != len(holdout.items):
        yield f"ranks {len(holdout.items):,} items instead of {len(first.items):,}"
