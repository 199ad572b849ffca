"""Finds the entity whose rows resemble each other, such as a patient with several visits."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np

from tondo.training.drafting.profile.ids import is_category
from tondo.training.drafting.profile.key_names import is_person_name
from tondo.training.drafting.profile.measures import (
    correlation,
    count_groups,
    group_agreement,
    group_codes,
    group_means,
    key_codes,
)
from tondo.training.drafting.tables import DraftColumn, Floats, Ints, Table
from tondo.training.drafting.target.outcomes import Outcome

_SAMPLE_SIZE = 50_000
_MIN_GROUPS, _MIN_PEOPLE = 20, 6
_MIN_REPEATS, _MIN_NON_NULL_FRACTION = 10, 0.98
_HIGH_AGREEMENT, _MIN_AGREEMENT = 0.9, 0.1
"""Within-group agreement thresholds for near-identical and for correlated rows."""
_MAX_MEASUREMENTS = 8
_MAX_GROUP_FRACTION = 0.2
"""A value in more than this fraction of rows is a default or a cap, not a subject."""


@dataclass(frozen=True, slots=True)
class RowGrouping:
    """An entity with multiple rows, such as a patient.

    ``has_one_outcome`` is true if all of an entity's rows have the same label, so that a model
    could score well just by memorizing the entity.
    """

    key: tuple[str, ...]
    has_one_outcome: bool


def find_subject(
    table: Table,
    outcome: Outcome,
    columns: Sequence[str],
    ids: Mapping[str, tuple[str, ...]],
    key: Sequence[str],
) -> RowGrouping | None:
    """Finds the entity to group by when splitting, or None if rows are independent.

    ``key`` overrides the detection. ``ids`` maps each id column to its full key, which may include
    a tenant.
    """
    outcome = replace(outcome, column=_head(outcome.column))
    if key:
        codes = key_codes(table, key)[:_SAMPLE_SIZE]
        return RowGrouping(
            tuple(key), _has_one_label_per_group(group_agreement(codes, outcome.numbers()), outcome)
        )
    head_columns = [_head(table.columns[name]) for name in columns]
    numeric_columns = [c for c in head_columns if c.dtype in ("int", "float") and c.name not in ids]
    numeric_columns = [c for c in numeric_columns if c.distinct_count >= _MIN_GROUPS][
        : _MAX_MEASUREMENTS + 1
    ]
    measurements = {column.name: column.floats for column in numeric_columns}
    ranks = {}
    for column in _group_candidates(head_columns):
        codes = group_codes(map(_head, table.select(ids.get(column.name, [column.name]))))
        others = [values for name, values in measurements.items() if name != column.name]
        is_panel = _is_panel_key(column, head_columns)
        if rank := _rank_subject(
            column, codes, others, outcome, is_id=column.name in ids, is_panel=is_panel
        ):
            ranks[column.name] = rank
    best_column = max(ranks, key=lambda name: ranks[name], default="")
    return RowGrouping((best_column,), ranks[best_column][0]) if best_column else None


def _rank_subject(
    column: DraftColumn,
    codes: Ints,
    measurements: Sequence[Floats],
    outcome: Outcome,
    *,
    is_id: bool,
    is_panel: bool,
) -> tuple[bool, bool, bool, int] | None:
    """Returns a sort key that starts with whether each group has one label, or None."""
    if count_groups(codes) > column.non_null_count - _MIN_REPEATS:
        return None
    agreement = group_agreement(codes, labels := outcome.numbers())
    has_same_label = _has_one_label_per_group(agreement, outcome)
    is_person = is_id and _may_identify_people(column)
    attributes = [each for each in measurements if group_agreement(codes, each) > _HIGH_AGREEMENT]
    attributes = attributes if len(attributes) >= max(2, len(measurements) / 2) else []
    if is_id:
        is_similar = agreement > _MIN_AGREEMENT and (bool(attributes) or not is_category(column))
        is_subject = is_person or has_same_label or is_similar
    else:
        signals = [*attributes, *([labels[:, 0]] if has_same_label else [])]
        is_balanced = int(np.bincount(codes + 1)[1:].max()) < _MAX_GROUP_FRACTION * len(codes)
        is_subject = is_balanced and (
            is_panel or any(_has_arbitrary_order(column, each) for each in signals)
        )
    min_fraction = 0.8 if has_same_label else _MIN_NON_NULL_FRACTION
    if not is_subject or column.non_null_count < min_fraction * len(codes):
        return None
    # If a coarser id decides the outcome, as a household may, its rows stay together.
    size = -column.distinct_count if is_id and has_same_label else column.distinct_count
    return has_same_label, is_id, is_person and not has_same_label, size


def _is_panel_key(column: DraftColumn, columns: Sequence[DraftColumn]) -> bool:
    """Checks whether a column's values have one row for most values of another, such as an age."""
    rows = len(column.values)
    return any(
        other.distinct_count < column.distinct_count <= 1.25 * rows / other.distinct_count
        and count_groups(group_codes([column, other])) == rows
        for other in columns
        if other.distinct_count > 1
    )


def _may_identify_people(column: DraftColumn) -> bool:
    """Checks whether a column's name suggests a person or is just ``id``."""
    return is_person_name(column.name) or column.name == "id"


def _head(column: DraftColumn) -> DraftColumn:
    """Returns a column's first rows. Random sampling would break up adjacent groups."""
    return (
        column
        if len(column.values) <= _SAMPLE_SIZE
        else replace(column, values=column.values[:_SAMPLE_SIZE])
    )


def _group_candidates(columns: Sequence[DraftColumn]) -> Iterator[DraftColumn]:
    for column in columns:
        min_groups = _MIN_PEOPLE if _may_identify_people(column) else _MIN_GROUPS
        if (
            column.has_key_type
            and min_groups <= column.distinct_count <= column.non_null_count - _MIN_REPEATS
        ):
            yield column


def _has_one_label_per_group(agreement: float, outcome: Outcome) -> bool:
    """Checks whether a ``group_agreement`` score implies one label per group."""
    # A quantity may legitimately be almost constant, as latitude is within a state.
    return agreement > (0.999 if outcome.answer == "value" else _HIGH_AGREEMENT)


def _has_arbitrary_order(column: DraftColumn, values: Floats) -> bool:
    """Checks whether a column's numeric order is unrelated to ``values``, as is true of ids."""
    if column.dtype == "str":
        return True
    keys = column.floats
    ranks = np.where(np.isnan(keys), -1, np.unique(keys, return_inverse=True)[1])
    means = group_means(ranks, values)
    return correlation(means[1:], means[:-1]) < 0.5
