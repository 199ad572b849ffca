"""Detects tables that are another split of the training table, such as a test set."""

from __future__ import annotations

import re

from tondo.training.drafting.profile.event_times import find_event_time
from tondo.training.drafting.profile.ids import is_row_id, looks_like_id
from tondo.training.drafting.profile.key_names import is_row_number_name, key_stem
from tondo.training.drafting.profile.measures import matching_rows
from tondo.training.drafting.tables import DraftColumn, Table

_SPLIT_NAME_PATTERN = re.compile(
    r"(^|_)(test|train|val|valid|validation|eval|holdout|unlabell?ed)(ing)?(_|$)"
)
_MIN_OTHER_OVERLAP, _MIN_MAIN_OVERLAP, _MIN_COLUMNS = 0.8, 0.6, 3
"""Thresholds for similar schemas: the fraction of each table's columns shared, and their count."""


def is_other_split(table: Table, main: Table, label: str) -> bool:
    """Checks whether a table is another split of ``main``, such as a test set.

    A table of earlier events with the same columns, such as last year's orders, is treated as
    history instead.
    """
    names = set(table.columns) - {label}
    shared_names = names & set(main.columns)
    if not shared_names or len(shared_names) < _MIN_OTHER_OVERLAP * len(names):
        return False
    has_enough_overlap = len(shared_names) >= max(
        _MIN_COLUMNS, _MIN_MAIN_OVERLAP * (len(main.columns) - 1)
    )
    is_similar = has_enough_overlap and not all(
        looks_like_id(main.columns[name]) for name in shared_names
    )
    if is_similar and _SPLIT_NAME_PATTERN.search(table.name):
        return True
    if find_event_time(table):
        return False
    pairs = [(main.columns[name].as_key, table.columns[name].as_key) for name in shared_names]
    id_pairs = [(a, b) for a, b in pairs if is_row_id(a) and a.dtype == b.dtype]
    if any(_have_common_values(a, b) for a, b in id_pairs if not is_row_number_name(a.name)):
        return False
    # A sample submission has only ids and the label.
    is_disjoint = any(
        not _have_common_values(a, b)
        for a, b in id_pairs
        if key_stem(a.name) or shared_names == names
    )
    return is_similar or (is_disjoint and label in table.columns)


def _have_common_values(left: DraftColumn, right: DraftColumn) -> bool:
    return bool((matching_rows([left], [right]) >= 0).any())
