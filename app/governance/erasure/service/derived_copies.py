"""Erases the copies of rows that a derived table lost when an erasure recomputed it.

The code of a derived table may rename or drop the entity's key, so copies are matched by value.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial
from itertools import permutations
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.row_origins import read_origins
from tondo.app.governance.erasure.service.keyless_rows import cast_to_schema
from tondo.app.governance.erasure.service.locations import LocationResult
from tondo.app.governance.erasure.service.run_files import SPINE_COPIES
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.stale_views import reads_table
from tondo.app.governance.erasure.service.survey import covering_snapshots
from tondo.features.definitions.subject import Subject, is_compound, match_known_rows
from tondo.features.offline.lake import Lake
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.training_set import (
    SPINE_FILE,
    erase_from_parquet,
    erase_from_training_set,
    read_parquet_schema,
)


def erase_copies(scope: ErasureScope, table: str) -> Iterator[LocationResult]:
    """Cleans training sets, runs and batch predictions. The old snapshots must still exist."""
    how = f"rewritten without the rows that {table} lost"
    for folder, plan, verdict in scope.training_sets():
        is_copy = any(origin.table == table for origin in read_origins(folder))
        if is_copy or any(reads_table(each.view.source, {table}) for each in plan.views):
            subject = _copied_rows(scope, table, folder / SPINE_FILE)
            result = erase_from_training_set(folder, subject, is_stale=True)
            description = f"{how}, marked as erased" if result.rows else "marked as erased"
            owners = tuple(sorted(verdict.projects - {""}))
            yield LocationResult(
                "training set", folder.name, description, 2, result.rows, result.bytes, owners
            )
    for folder, verdict in scope.runs():
        owners = tuple(sorted(verdict.projects - {""}))
        for path in filter(Path.exists, map(folder.joinpath, SPINE_COPIES)):
            if rows := erase_from_parquet(path, _copied_rows(scope, table, path)).rows:
                yield LocationResult("training runs", "data", how, 1, rows, projects=owners)
    for name, batch in scope.inventory.batches.items():
        is_copy = any(origin.table == table for origin in batch.origins)
        if (
            is_copy
            and name in scope.platform.tables()
            and (rows := _erase_predictions(scope, table, name))
        ):
            yield LocationResult("lake table", name, how, 1, rows, projects=(batch.project,))


def _copied_rows(scope: ErasureScope, table: str, path: Path) -> Subject:
    """Returns a matcher for a file's rows that were copied from the table and are gone from it."""
    lake, subject = scope.platform.lake(), scope.subject.with_key_columns(())
    lost_rows = list[pa.Table]()
    for origin in (each for each in read_origins(path.parent) if each.table == table):
        fields = [f for f in read_parquet_schema(path) if origin.columns.get(f.name) == f.name]
        lost_rows += _lost_rows(lake, table, fields)
    return subject.with_known_rows(lost_rows)


def _erase_predictions(scope: ErasureScope, table: str, predictions: str) -> int:
    """Erases predictions for lost rows that have the key. Other rows may just have been revised."""
    lake, count = scope.platform.lake(), 0
    for rows in _lost_rows(lake, table, list(lake.describe(predictions).schema)):
        names = rows.column_names
        candidates = permutations(names, len(scope.subject.entity.keys))
        entity_rows = rows.filter(scope.subject.with_key_columns(candidates).row_mask(rows))
        matches = partial(match_known_rows, known_rows=entity_rows)
        count += scope.runtime.when_unlocked(partial(lake.erase, predictions, names, matches)).rows
    return count


def _lost_rows(lake: Lake, table: str, fields: Sequence[pa.Field]) -> Iterator[pa.Table]:
    """Yields the combinations of values in these columns that only earlier snapshots have."""
    events = LakeEvents(lake, table)
    schema = pa.schema(f for f in fields if f.name in events.names() and not is_compound(f.type))
    if not (names := schema.names):
        return
    current_rows = events.scan(events.latest(), names)
    for snapshot in list(covering_snapshots(lake.history(table).snapshots))[:-1]:
        old_rows = events.scan(snapshot, names)
        is_current = pa.array(np.arange(len(old_rows) + len(current_rows)) >= len(old_rows))
        rows = pa.concat_tables([old_rows, current_rows]).append_column("__current", is_current)
        # Unlike a join, grouping treats nulls as equal.
        groups = rows.group_by(names).aggregate([("__current", "any")])
        if lost_rows := groups.filter(pc.invert(groups["__current_any"])).select(names):
            yield cast_to_schema(lost_rows, schema)
