"""Reports the rows that erasure cannot match, because a view computes their entity key."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

import pyarrow as pa

from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.features.algebra.entity_keys import event_keys
from tondo.features.definitions.key_mappings import is_computed_column
from tondo.features.definitions.subject import Subject
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.events import open_event_table
from tondo.features.user_code.failures import FunctionUnavailable


def rows_with_computed_key(scope: ErasureScope) -> Iterator[str]:
    """Yields a message for each view that still computes an erased key from stored rows."""
    for view in scope.platform.library().views():
        columns = scope.lineage.view_key_columns(view)
        if not any(map(is_computed_column, chain(*columns))):
            continue
        try:
            count = _count_rows(scope, view, scope.subject.with_key_columns(columns))
        except FunctionUnavailable:  # its message may contain a key
            yield (
                f"the function in the key of view {view.name} cannot run, so "
                f"{view.source.table} was not checked: fix the function, then erase again"
            )
            continue
        if count:
            inputs = ", ".join(view.key_inputs)
            yield (
                f"{view.source.table} has {count:,} rows from which view {view.name} computes the "
                f"key: erase them as an entity with the key {inputs}, then erase again"
            )


def _count_rows(scope: ErasureScope, view: FeatureView, subject: Subject) -> int:
    if view.source.at is None and view.source.table not in scope.platform.tables():
        return 0
    table = open_event_table(view.source, scope.platform.lake())
    batches = table.pieces(table.latest(), view.columns_read({}))
    keys = (pa.table(event_keys(view, rows), list(view.event_key_columns)) for rows in batches)
    return sum(rows.filter(subject.row_mask(rows)).num_rows for rows in keys)
