"""Finds other entities' events that share an id with an erased event.

Such an event may be a duplicate until the erasure, and count afterward.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import chain
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.governance.erasure.service.survey import (
    Survey,
    external_sources,
    logged_rows,
    to_log_rows,
)
from tondo.features.definitions.sources import Source
from tondo.features.definitions.subject import Subject
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.tables.lake_events import LakeEvents


def tables_with_shared_ids(survey: Survey) -> set[str]:
    """Returns the tables that have such an event, among their rows or in their stream's log."""
    if survey.scope.is_backup and survey.scope.online_store() is None:
        return set()  # it has no view to rebuild
    views = chain(*survey.scope.inventory.views.values())
    sources = {(v.item.source.table, v.item.source.id_columns): v.item.source for v in views}
    return {
        table
        for (table, id_columns), source in sources.items()
        if id_columns and survey.rows.get(table) and _has_shared_ids(survey, source)
    }


def _has_shared_ids(survey: Survey, source: Source) -> bool:
    scope, names = survey.scope, source.id_columns
    subject = scope.subject.with_key_columns(scope.lineage.table(source.table).erased)
    streams = [events for events in survey.events if events.source.table == source.table]
    own_rows = [row for events in streams for row in events.rows]
    for batch in _stored_batches(survey, source, subject):
        own_rows += to_log_rows(batch.filter(subject.row_mask(batch)))
    own_ids = {_row_id(row, names) for row in own_rows} - {None}
    candidates = chain(
        _stored_candidates(survey, source, subject, own_rows),
        *(logged_rows(survey.platform, events.source) for events in streams),
    )
    return any(_row_id(row, names) in own_ids and not subject.is_in(row) for row in candidates)


def _row_id(row: Mapping[str, Any], names: Sequence[str]) -> str | None:
    parts = [row.get(name) for name in names]
    return None if None in parts else repr(parts)  # a malformed event's parts may be unhashable


def _stored_candidates(
    survey: Survey, source: Source, subject: Subject, own_rows: Sequence[Mapping[str, Any]]
) -> Iterator[Mapping[str, Any]]:
    """Yields the rows in which each part of the id occurs in one of ``own_rows``."""
    parts = {
        name: pa.array({str(row.get(name)) for row in own_rows}, pa.string())
        for name in source.id_columns
    }
    for batch in _stored_batches(survey, source, subject):
        rows = batch
        for name, values in parts.items():
            if pa.types.is_string(rows[name].type) or pa.types.is_integer(rows[name].type):
                rows = rows.filter(pc.is_in(rows[name].cast(pa.string()), values))
        yield from to_log_rows(rows)


def _stored_batches(survey: Survey, source: Source, subject: Subject) -> Iterator[pa.Table]:
    for each in external_sources(survey.scope):
        if each.table == source.table and each.columns.keys() >= {*source.id_columns}:
            external = open_external(each.external_part, survey.platform.lake())
            needed = {*source.id_columns, *chain(*subject.columns)}
            yield from external.pieces(external.latest(), sorted(needed & each.columns.keys()))
    if source.table in survey.platform.tables():
        lake = survey.platform.lake()
        table = lake.describe(source.table)
        if set(source.id_columns) <= set(table.schema.names):
            names = dict.fromkeys([*source.id_columns, *subject.required_columns(table.schema)])
            yield from LakeEvents(lake, source.table).pieces(table.snapshot or 0, list(names))
