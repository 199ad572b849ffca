"""Refuses a load that would count events twice, and says how to replace or add its rows."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property, partial

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.findings import Finding
from tondo.features.findings.reporting import finding_rules
from tondo.features.offline.ingest import (
    ALL_TIME,
    REASON_COLUMN,
    StagedLoad,
    TimeRange,
    conflict_reason,
    range_conditions,
)
from tondo.features.offline.lake import Lake
from tondo.features.offline.loading.comparison import count_duplicate_rows
from tondo.features.offline.loading.loaded_files import current_digests, has_other_options
from tondo.features.offline.loading.repeats import (
    Repeats,
    find_overlapping_files,
    match_stored_rows,
    without_ids,
)
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.reading.column import ConversionWarnings
from tondo.features.reading.format import Format
from tondo.features.reading.table import TypedRows
from tondo.features.values.number_text import format_row_count
from tondo.features.values.timestamps import format_timestamp


@dataclass(frozen=True, slots=True)
class LoadRequest:
    """The options of a load. ``span`` is the range to replace, and ``paths`` are for hints."""

    span: TimeRange | None
    stream: bool
    again: bool
    allow_duplicates: bool
    format: Format
    paths: Sequence[str]


class RepeatCheck:
    """Compares a load's rows with the stored ones, and its files with each other."""

    def __init__(
        self, lake: Lake, load: StagedLoad, request: LoadRequest, *, has_views: bool
    ) -> None:
        self._lake, self._load, self._request = lake, load, request
        self._source = source = load.plan.source
        # Views read only the latest fact per key, so repeated facts are harmless.
        self._counts_rows = bool(load.report.rows) and not (source.has_facts and has_views)
        self._is_append = request.span is None and lake.describe(source.table).rows > 0

    @cached_property
    def stored(self) -> Repeats:
        """The rows that are already stored, and that no id would keep from counting twice."""
        load, ids = self._load, self._source.id_columns
        if not (self._counts_rows and self._is_append):
            return Repeats()
        if ids and not load.rows.null_counts(ids).nulls.total():
            return Repeats()
        return match_stored_rows(self._lake, self._source, load.rows.read, load.columns)[1]

    def findings(self) -> Iterator[Finding]:
        """Yields the proofs and suspicions of repeated rows."""
        unfilled = [*self._check_new_columns()]
        yield from unfilled
        if self._request.allow_duplicates:
            return
        if self.stored.count:
            yield self._stored_finding(can_add=not unfilled)
        elif self._counts_rows and self._request.again and not self._source.id_columns:
            yield from self._check_options()
        if self._counts_rows and len(self._load.plan.todo) > 1:
            yield from self._check_files()

    def _stored_finding(self, *, can_add: bool) -> Finding:
        source, count = self._source, self.stored.count
        if self.stored.may_be_chance:
            message = (
                f"this load has {format_row_count(count)} equal to stored rows of {source.table}. "
                "Equal rows also occur within a load here, so they count as separate events"
            )
            return Finding("duplicate-rows", message, subject=source.name)
        cause = "the source has no event_id"
        if source.id_columns:
            cause = (
                f"they or the stored rows lack a value in event_id ({', '.join(source.id_columns)})"
            )
        return Finding(
            "duplicate-rows",
            f"{source.table} already has {count:,} of these rows. They would count twice, "
            f"because {cause}",
            "\n".join([self._replace_hint(), *[self._add_hint()] * can_add]),
            source.name,
            "error",
        )

    def _check_options(self) -> Iterator[Finding]:
        """Reports a loaded file whose rows look new only because it is now read differently."""
        source, files = self._source, self._load.plan.todo
        table, format = self._lake.describe(source.table), files[0].format
        is_loaded = current_digests(table) & {*self._load.plan.digests}
        if is_loaded and has_other_options(table, format) and not format.sheet:
            yield Finding(
                "duplicate-rows",
                f"{source.table} already has the rows of these files, which were read with other "
                "options. They would count twice, because the source has no event_id",
                f"To replace all of the table with them: {self._commands(replace='all')}\n"
                + self._add_hint(),
                source.name,
                "error",
            )

    def _check_new_columns(self) -> Iterator[Finding]:
        """Reports known events whose values for a new column would become dead letters."""
        source, load = self._source, self._load
        if not (load.report.conflicting and self._is_append) or source.has_facts:
            return

        def read_conflicts(columns: Sequence[str]) -> Iterator[pa.Table]:
            for rows in load.dead_letters([*columns, REASON_COLUMN]):
                yield rows.filter(pc.equal(rows[REASON_COLUMN], conflict_reason(source)))

        matches = match_stored_rows(self._lake, source, read_conflicts, load.columns)[0]
        if names := ", ".join(matches.filled_columns):
            yield Finding(
                "missing-history",
                f"{source.table} already has {matches.fills.sum():,} of these rows, but without "
                f"a value in {names}. A load does not change stored rows",
                self._replace_hint(),
                names,
                "error",
            )

    def _check_files(self) -> Iterator[Finding]:
        source, files = self._source, self._load.plan.todo
        if source.id_columns and not self._load.rows.null_counts(source.id_columns).nulls.total():
            return
        if not (count := count_duplicate_rows(without_ids(self._load.rows.read, source), source)):
            return
        overlap = find_overlapping_files([partial(self._read, file) for file in files], source)
        if overlap is None:
            yield Finding(
                "duplicate-rows",
                f"these files contain {format_row_count(count)} identical to another row in "
                f"all columns of {source.name}, and all copies are counted",
                "If the files overlap, declare the id columns with event_id= in the source, apply "
                f"it, and run: tondo features ingest {source.name} FILE --replace all",
                subject=source.name,
            )
            return
        first, second, count = overlap
        yield Finding(
            "duplicate-rows",
            f"{files[first].file.name} and {files[second].file.name} overlap in "
            f"{format_row_count(count)} without an id, which would count twice",
            "Leave out the rows that one of them repeats, or declare the id columns with "
            f"event_id= in the source.\n{self._add_hint()}",
            source.name,
            "error",
        )

    def _read(self, file: TypedRows) -> Iterator[pa.Table]:
        tables = replace(file, remarks=ConversionWarnings()).tables()  # it has made its remarks
        return iter(without_ids(lambda columns: tables, self._source)(()))

    def _replace_hint(self) -> str:
        source, plan = self._source, self._load.plan
        span = ALL_TIME if source.has_facts else self._load.time_range
        table = LakeEvents(self._lake, source.table)
        pieces = table.pieces(table.latest(), [source.event_time], range_conditions(source, span))
        stored_rows = format_row_count(sum(map(len, pieces)))
        # A replacement also reads the files that this load skips, so it must not be given them.
        is_local = finding_rules.get().reads_project_file
        paths = [str(rows.file.path) if is_local else rows.file.name for rows in plan.todo]
        commands = self._commands(paths if plan.skipped else (), replace=_format_range(span))
        place = "the table" if source.has_facts else "their time range"
        return f"To replace the {stored_rows} stored in {place}: {commands}"

    def _add_hint(self) -> str:
        request = self._request
        commands = self._commands(
            replace=request.span and _format_range(request.span),
            stream=request.stream,
            again=request.again,
            allow_duplicates=True,
        )
        return f"To add them anyway, as separate events: {commands}"

    def _commands(self, paths: Sequence[str] = (), **options: object) -> str:
        """Formats a load for the command line, and on a second line for Python."""
        name, options = self._source.name, {**self._request.format.given(), **options}
        words = ["tondo", "features", "ingest", name, *(paths or self._request.paths or ["FILE"])]
        arguments = [repr(name), repr(paths) if paths else "rows"]
        for option, value in options.items():
            if value and isinstance(value, str | bool):
                words += [f"--{option.replace('_', '-')}", *(() if value is True else [str(value)])]
                arguments.append(f"{option}={value!r}")
        return f"{shlex.join(words)}\n  In Python: store.ingest({', '.join(arguments)})"


def _format_range(span: TimeRange) -> str:
    return "all" if span == ALL_TIME else "/".join(map(format_timestamp, span))
