"""Finds stored rows that are missing a view's input column, for example after a rename."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

import pyarrow as pa

from tondo.features.definitions.nested import feature_aggregations
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.offline.checks.column_periods import (
    PARTIAL_CHECK_PREFIX,
    column_period_remarks,
)
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.hybrid.boundary import read_boundary
from tondo.features.offline.lake import Condition, Lake, PendingRows, TableInfo
from tondo.features.offline.loading.loaded_files import unfilled_columns
from tondo.features.offline.null_counts import NullCounts


def missing_history_remarks(
    view: FeatureView, lake: Lake, snapshot: int | None = None, where: Sequence[Condition] = ()
) -> Iterator[Finding]:
    """Reports rows that a view skips or misreads, such as rows that lack a column.

    ``snapshot`` defaults to the latest. For a lake table, only file statistics are read. For an
    external one, ``where`` limits the rows to read.
    """
    source = view.source
    columns = [name for name in view.columns_read() if name not in source.joined]
    if source.at is not None:
        if source.is_hybrid:
            snapshot = read_boundary(lake, source, snapshot).snapshot if snapshot else None
            source = source.external_part
            columns = [name for name in columns if name in source.columns]
        external_table = open_external(source, lake)
        snapshot = external_table.latest() if snapshot is None else snapshot
        required_columns = [
            *dict.fromkeys((*_time_columns(source), *view.stored_key_columns, *source.id_columns))
        ]
        if where:
            counts = NullCounts()
            for rows in external_table.pieces(snapshot, required_columns, where):
                counts.rows += rows.num_rows
                counts.add_nulls(rows)
        else:
            counts = external_table.null_counts(snapshot, required_columns, columns)
        for remark in _ColumnGaps(view, counts).remarks():
            yield remark.about(remark.subject, PARTIAL_CHECK_PREFIX) if where else remark
        value_columns = {
            name for aggregation in view.aggregations.values() for name in aggregation.columns()
        }
        unchecked_columns = [
            n for n in columns if n in value_columns - {*required_columns} and not counts.absent[n]
        ]
        yield from column_period_remarks(external_table, snapshot, unchecked_columns, where)
        yield from external_table.reading_remarks(snapshot, columns, where)
    elif table := _describe_nonempty_table(source, lake, snapshot):
        iceberg: Any = lake
        counts = iceberg.null_counts(source.table, columns, snapshot=snapshot)
        yield from _ColumnGaps(view, counts, table).remarks()


def spine_history_remarks(table: str, columns: Sequence[str], lake: Lake) -> Iterator[Finding]:
    """Reports a model's input columns that were missing from some loads of a lake table."""
    if not hasattr(lake, "null_counts") or table not in lake.tables():
        return
    iceberg: Any = lake
    info = lake.describe(table)
    stored_columns = [name for name in columns if name in info.schema.names]
    counts, unfilled_names = iceberg.null_counts(table, stored_columns), unfilled_columns(info)
    for name in stored_columns:
        if count := (counts.empty if name in unfilled_names else counts.absent)[name]:
            yield Finding(
                "missing-history",
                f"{count:,} of the {counts.rows:,} rows of {table} were stored without the "
                f"column {name!r}, so models see nulls for those rows",
                "To backfill the column, reload the rows with --replace",
                subject=name,
            )


def missing_id_remarks(source: Source, rows: PendingRows) -> Iterator[Finding]:
    """Warns about rows that cannot be deduplicated because they have no event id."""
    if source.id_columns:
        yield from _id_remarks(
            source, rows.null_counts([*_time_columns(source), *source.id_columns])
        )


def _describe_nonempty_table(source: Source, lake: Lake, snapshot: int | None) -> TableInfo | None:
    if snapshot == 0 or not hasattr(lake, "null_counts") or source.table not in lake.tables():
        return None
    table = lake.describe(source.table)
    return table if table.rows else None


@dataclass(frozen=True, slots=True)
class _ColumnGaps:
    """Reports nulls in a view's input columns. ``table`` is None for external tables."""

    view: FeatureView
    counts: NullCounts
    table: TableInfo | None = None

    def remarks(self) -> Iterator[Finding]:
        view, source = self.view, self.view.source
        required_columns = dict.fromkeys((*_time_columns(source), *view.stored_key_columns))
        for name in required_columns:
            yield from self._skipped_row_remarks(name)
        yield from _id_remarks(source, self.counts)
        yield from self._sequence_remarks()
        yield from self._before_image_remarks()
        for name in view.columns_read():
            dependent_features = dict.fromkeys(
                feature for feature, each in feature_aggregations(view) if name in each.columns()
            )
            is_metadata_column = name in (source.sequence, *source.id_columns, source.before_image)
            if name not in required_columns and (dependent_features or not is_metadata_column):
                features = ", ".join(
                    f"{view.name}:{feature}" for feature in dependent_features or ["*"]
                )
                yield from self._missing_value_remarks(name, features)

    def _skipped_row_remarks(self, name: str) -> Iterator[Finding]:
        source, count = self.view.source, self.counts.nulls[name]
        if count and count == self.counts.rows:
            yield self._no_history_remark(name, f"{self.view.name}:*")
        elif count:
            # Some events have no key by nature, such as the orders of guests.
            is_data_error = name in _time_columns(source) or self._count_never_loaded(name)
            yield Finding(
                "rows-without-key",
                f"{_format_row_count(source, self.counts, count)} no value in {name!r}, so "
                f"{self.view.name}:* skips them"
                + (f". To include them, {self._fix_hint}" if is_data_error else ""),
                subject=source.name,
            )

    def _missing_value_remarks(self, name: str, features: str) -> Iterator[Finding]:
        counts, table = self.counts, self.view.source.table
        if counts.rows and counts.empty[name] == counts.rows:
            yield self._no_history_remark(name, features)
        elif count := self._count_never_loaded(name):
            qualifier = "before it had" if count == counts.absent[name] else "without"
            yield Finding(
                "missing-history",
                f"{count:,} of the {counts.rows:,} rows of {table} were stored {qualifier} "
                f"the column {name!r}, so they contribute nothing to {features}",
                f"To backfill the column, {self._fix_hint}",
                subject=name,
            )

    def _sequence_remarks(self) -> Iterator[Finding]:
        source = self.view.source
        depends_on_order = any(
            a.kind in ("first", "last") or a.event_count for a in self.view.aggregations.values()
        )
        if (
            source.sequence
            and depends_on_order
            and (count := self._count_never_loaded(source.sequence))
        ):
            yield Finding(
                "missing-history",
                f"{_format_row_count(source, self.counts, count)} no value in "
                f"{source.sequence!r} (sequence=), so first() and last() in {self.view.name} "
                "order them by value when timestamps are tied",
                f"To backfill the column, {self._fix_hint}",
                subject=source.sequence,
            )

    def _before_image_remarks(self) -> Iterator[Finding]:
        """Reports rows without the before-image flag, if that column may have been renamed."""
        source = self.view.source
        flag = source.before_image
        if flag is None or not (count := self._count_never_loaded(flag)):
            return
        if self.table is None or any(
            column.type == pa.bool_() and column.name != flag for column in self.table.schema
        ):
            yield Finding(
                "missing-history",
                f"{_format_row_count(source, self.counts, count)} no value in {flag!r} "
                "(before_image=), so these rows do not retract earlier rows",
                f"If they should, {self._fix_hint}",
                subject=flag,
            )

    def _no_history_remark(self, name: str, features: str) -> Finding:
        return Finding(
            "missing-history",
            f"column {name!r} is null in every row of {self.view.source.table}, so {features} has "
            "no history",
            f"If the column was renamed, keep its old name in the source, or {self._fix_hint}",
            subject=name,
        )

    def _count_never_loaded(self, name: str) -> int:
        """Counts the rows loaded without this column, excluding rows with an explicit null."""
        is_unfilled = self.table is not None and name in unfilled_columns(self.table)
        return (self.counts.empty if is_unfilled else self.counts.absent)[name]

    @property
    def _fix_hint(self) -> str:
        return _reload_hint(self.view.source, self.counts)


def _id_remarks(source: Source, counts: NullCounts) -> Iterator[Finding]:
    for name in source.id_columns:
        if name not in _time_columns(source) and (count := counts.nulls[name]):
            yield Finding(
                "missing-history",
                f"{_format_row_count(source, counts, count)} no value in {name!r} "
                "(event_id=), so these events cannot be deduplicated",
                f"To add the ids, {_reload_hint(source, counts)}",
                subject=name,
            )


def _time_columns(source: Source) -> tuple[str, str]:
    return source.event_time, source.available_at


def _format_row_count(source: Source, counts: NullCounts, count: int) -> str:
    verb = "has" if count == 1 else "have"
    return f"{count:,} of the {counts.rows:,} rows of {source.table} {verb}"


def _reload_hint(source: Source, counts: NullCounts) -> str:
    if source.at is not None:
        return "populate the column in the external table"
    command = f"tondo features ingest {source.name} FILE --replace"
    if source.has_facts or counts.nulls[source.event_time]:  # no range has rows without a time
        return f"reload all rows: {command} all"
    return f"reload the rows: {command} FROM/UNTIL"
