"""The checks of a load's rows, which run before its commit."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.definitions.library import Library
from tondo.features.definitions.sources import Source
from tondo.features.definitions.views import FeatureView
from tondo.features.findings import Finding
from tondo.features.findings.finding import run_checks
from tondo.features.offline.checks.column_history import missing_id_remarks
from tondo.features.offline.checks.column_periods import load_period_remarks
from tondo.features.offline.checks.empty_facts import stale_value_remarks
from tondo.features.offline.checks.load_repeats import LoadRequest, RepeatCheck
from tondo.features.offline.checks.load_review import added_rows_reader, review_loaded_rows
from tondo.features.offline.checks.stored_review import before_image_remarks
from tondo.features.offline.checks.text_constants import rule_constant_remarks
from tondo.features.offline.ingest import IngestReport, StagedLoad, range_conditions
from tondo.features.offline.lake import Condition, Lake, exclude_rows
from tondo.features.offline.loading.comparison import reload_remarks
from tondo.features.offline.loading.known_rows import LoadReader


@dataclass(frozen=True)
class Load:
    """A load that is about to be committed."""

    lake: Lake
    library: Library
    source: Source
    views: Sequence[FeatureView]
    staged: StagedLoad
    request: LoadRequest

    @property
    def report(self) -> IngestReport:
        """What it would do."""
        return self.staged.report

    @property
    def new_rows(self) -> LoadReader:
        """A reader of the rows that it would add."""
        return self.staged.rows.read

    @cached_property
    def snapshot(self) -> int:
        """The table's current snapshot, or 0."""
        return self.lake.describe(self.source.table).snapshot or 0

    @cached_property
    def repeats(self) -> RepeatCheck:
        """The comparison of its rows with the stored ones."""
        return RepeatCheck(self.lake, self.staged, self.request, has_views=bool(self.views))

    def stored_rows(self, where: Sequence[Condition] = ()) -> LoadReader:
        """Returns a reader of the rows that the table has now."""
        if not self.snapshot:
            return lambda columns: ()
        return added_rows_reader(self.lake, self.source.table, None, self.snapshot, where)


def check_load(load: Load) -> list[Finding]:
    """Runs all checks of a load."""
    with load.lake.reading(load.source.table, load.snapshot):
        row_checks = _ROW_CHECKS if load.report.rows else ()
        return [*load.repeats.findings(), *run_checks([*row_checks, _check_replacement], load)]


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
        counts = load.staged.rows.null_counts(columns)
        yield from load_period_remarks(load.new_rows, load.source.event_time, counts)


def _check_before_images(load: Load) -> Iterator[Finding]:
    source, span, flag = load.source, load.request.span, load.source.before_image
    if not (flag and any(pc.any(rows[flag]).as_py() for rows in load.new_rows([flag]))):
        return

    def read_after_commit(columns: Sequence[str]) -> Iterator[pa.Table]:
        for rows in load.stored_rows()([*dict.fromkeys([*columns, source.event_time])]):
            yield exclude_rows(rows, range_conditions(source, span)) if span else rows
        yield from load.new_rows(columns)

    findings = [*before_image_remarks(read_after_commit, source, load.views)]
    # A stream subtracts a before-image even without its row. That row is known to be missing only
    # if the table has the whole history, and this load is to blame only if none was missing before.
    is_proof = (
        findings
        and not (source.matches_retractions or source.keep or source.is_hybrid)
        and not any(before_image_remarks(load.stored_rows(), source, load.views))
    )
    for each in findings:
        yield (
            Finding(each.code, each.message, each.hint, each.subject, "error") if is_proof else each
        )


def _check_against_earlier_rows(load: Load) -> Iterator[Finding]:
    source, views, request = load.source, load.views, load.request
    if not load.snapshot or request.span:
        return
    if source.has_facts:
        yield from stale_value_remarks(
            load.new_rows, load.stored_rows(), source, views, load.staged.columns
        )
    is_intended = request.allow_duplicates or (request.again and source.has_facts)
    if source.event_id or is_intended or load.repeats.stored.count:
        return
    if source.has_facts or 2 * load.repeats.stored.candidates > load.report.rows:
        yield from reload_remarks(load.new_rows, load.stored_rows, source, views, load.report.rows)


def _shared_table_warnings(library: Library, source: Source) -> list[Finding]:
    """Warns if another source uses the same table, which is often a copy-and-paste mistake."""
    if all(other.table != source.table or other.name == source.name for other in library.sources()):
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
    lambda load: review_loaded_rows(
        load.new_rows, load.source, load.views, is_streamed=load.request.stream
    ),
    lambda load: missing_id_remarks(load.source, load.staged.rows),
    lambda load: rule_constant_remarks(
        load.source, load.new_rows, load.report.broken_rules, load.lake
    ),
    lambda load: _shared_table_warnings(load.library, load.source),
    _check_missing_values,
    _check_before_images,
    _check_against_earlier_rows,
)
