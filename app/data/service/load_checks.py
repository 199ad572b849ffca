"""The checks of the rows that a load has written."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path

import pyarrow.compute as pc

from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.findings.finding import run_checks
from tondo.features.offline.checks.column_history import missing_id_remarks, missing_value_remarks
from tondo.features.offline.checks.empty_facts import stale_value_remarks
from tondo.features.offline.checks.load_review import (
    LoadReader,
    added_rows_reader,
    review_loaded_rows,
)
from tondo.features.offline.checks.stored_review import before_image_remarks
from tondo.features.offline.checks.text_constants import rule_constant_remarks
from tondo.features.offline.ingest import IngestReport, range_conditions
from tondo.features.offline.loading.comparison import overlap_remarks, reload_remarks
from tondo.features.offline.tables.maintenance import MaintainedLake
from tondo.features.reading.files import list_data_files


@dataclass(frozen=True)
class Load:
    """A finished load. ``span`` is the range that it replaced, and ``is_reload`` is ``--again``."""

    lake: MaintainedLake
    library: Library
    source: Source
    views: Sequence[FeatureView]
    report: IngestReport
    span: tuple[int, int] | None
    is_reload: bool
    files: Sequence[Path]

    @property
    def snapshot(self) -> int:
        """The snapshot that it created."""
        return self.report.snapshot or 0

    @cached_property
    def previous_snapshot(self) -> int | None:
        """The snapshot before that one, if any."""
        ids = [each.id for each in self.lake.history(self.source.table).snapshots]
        return dict(zip(ids[1:], ids, strict=False)).get(self.snapshot)

    @cached_property
    def new_rows(self) -> LoadReader:
        """A reader of the rows that it added."""
        where = range_conditions(self.source, self.span) if self.span else ()
        return added_rows_reader(
            self.lake, self.source.table, self.previous_snapshot, self.snapshot, where
        )


def check_load(load: Load) -> list[Finding]:
    """Runs all checks of a load."""
    findings = list(_check_replacement(load))
    if not (load.report.rows and load.snapshot):
        return findings
    with load.lake.reading(load.source.table, load.snapshot):
        return run_checks(_ROW_CHECKS, load) + findings


def _check_replacement(load: Load) -> Iterator[Finding]:
    source = load.source
    if load.report.replaced and source.has_facts and load.views:
        yield Finding(
            "replaced-data",
            f"{source.table} has no event times, so its new rows apply to all times, including "
            "historical joins",
            "To record a change instead of a correction, load without --replace",
            subject=source.name,
        )
    if load.report.replaced and source.stream and source.id_columns and not source.duplicate_window:
        yield Finding(
            "replaced-data",
            f"stream {source.stream} remembers the ids of replaced events, and rejects them as "
            "duplicates",
            "To restore such an event, load it from a file or send it with a new id",
            subject=source.name,
        )


def _check_missing_values(load: Load) -> Iterator[Finding]:
    if not load.source.has_facts:
        used = {
            n for view in load.views for each in view.aggregations.values() for n in each.columns()
        }
        columns = [name for name in load.source.given_columns if name in used]
        yield from missing_value_remarks(
            load.new_rows, load.source, columns, load.lake, load.snapshot
        )


def _check_overlapping_files(load: Load) -> Iterator[Finding]:
    # Views only read the latest fact per key, so duplicate facts are harmless.
    is_harmless = load.source.id_columns or load.is_reload or (load.source.has_facts and load.views)
    if not is_harmless and len(list_data_files(load.files)) > 1:
        yield from overlap_remarks(load.new_rows, load.source)


def _check_before_images(load: Load) -> Iterator[Finding]:
    flag = load.source.before_image
    if flag and any(pc.any(rows[flag]).as_py() for rows in load.new_rows([flag])):
        all_rows = added_rows_reader(load.lake, load.source.table, None, load.snapshot)
        yield from before_image_remarks(all_rows, load.source, load.views)


def _check_against_earlier_rows(load: Load) -> Iterator[Finding]:
    if not load.previous_snapshot or load.span:
        return
    source, views = load.source, load.views
    earlier_rows = partial(added_rows_reader, load.lake, source.table, None, load.previous_snapshot)
    with load.lake.reading(source.table, load.previous_snapshot):
        if source.has_facts:
            yield from stale_value_remarks(load.new_rows, earlier_rows(), source, views)
        if not (source.event_id or load.is_reload or load.report.doubled):
            yield from reload_remarks(load.new_rows, earlier_rows, source, views, load.report.rows)


def _shared_table_warnings(library: Library, source: Source) -> list[Finding]:
    """Warns if another source uses the same table, which is often a copy-and-paste mistake."""
    sources = (each for each in library.definitions() if isinstance(each, Source))
    if all(other.table != source.table or other.name == source.name for other in sources):
        return []
    # The other source stays unnamed, as its project may be hidden from the caller.
    return [
        Finding(
            "shared-table",
            f"another source also reads {source.table}, so this load and any --replace affect "
            "both sources",
            "If they contain different events, set a separate table= on each source",
            subject=source.name,
        )
    ]


_ROW_CHECKS: Sequence[Callable[[Load], Iterable[Finding]]] = (
    lambda load: review_loaded_rows(load.new_rows, load.source, load.views),
    lambda load: missing_id_remarks(load.source, load.lake, load.snapshot),
    lambda load: rule_constant_remarks(
        load.source, load.new_rows, load.report.broken_rules, load.lake
    ),
    lambda load: _shared_table_warnings(load.library, load.source),
    _check_missing_values,
    _check_overlapping_files,
    _check_before_images,
    _check_against_earlier_rows,
)
