"""Selects the files of a pinned input, and finds out how it differs from an earlier version."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from functools import cached_property, partial

from tondo.features.definitions.external_tables import Query
from tondo.features.definitions.sources import Source
from tondo.features.derived.changes import (
    changed_days,
    changed_times,
    daily_checksums,
    summarize_checksums,
)
from tondo.features.derived.duplicates import drop_duplicates
from tondo.features.derived.planning import InputVersion
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.row_files import scratch_layout
from tondo.features.derived.workspace import Workspace
from tondo.features.errors import NotFound
from tondo.features.offline.events import open_event_table
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.external.table import ExternalTable
from tondo.features.offline.tables.changes import ReadTables, UnknownChanges
from tondo.features.offline.tables.derived_state import ExternalVersion, InputState
from tondo.features.values.time_ranges import END, START, Ranges, overlaps, since


class PinnedInput:
    """One snapshot of an input. An external table is copied once, so that it cannot change."""

    def __init__(self, version: InputVersion, workspace: Workspace) -> None:
        self.source = version.source
        self._version = version
        self._snapshot = version.state.snapshot
        self._workspace = workspace
        self._lake = workspace.lake
        self._deduplicated_paths: dict[str, list[str]] = {}
        self._unchanged_state: InputState | None = None

    def select(self, ranges: Ranges | None = None, cut: int | None = None) -> RowFiles:
        """Returns the rows that count. ``ranges`` do not apply to a table without times."""
        ranges = None if self.source.has_facts else ranges
        paths = [path for path, span in self._event_spans.items() if overlaps(ranges, *span)]
        if cut is not None and self.source.at is None:
            spans = self._spans(self.source.available_at, self._snapshot)
            paths = [path for path in paths if spans[path][0] <= cut]
        if self._may_have_duplicates:
            paths = self._without_duplicates(paths)
        return RowFiles(self.source, tuple(paths), ranges, cut)

    def all_files(self) -> RowFiles:
        """Returns all rows, without the cost of dropping duplicates."""
        return RowFiles(self.source, tuple(self._event_spans))

    def changes_since(self, previous: InputState) -> Ranges:
        """Returns the event times of the rows that changed, other than by expiring."""
        if self.source.at is not None:
            times = self._external_changes(previous)
            self._unchanged_state = None if times else previous
            return times
        if previous.snapshot == self._snapshot:
            return ()
        old_paths = self._spans(self.source.event_time, previous.snapshot).keys()
        added, removed = self._event_spans.keys() - old_paths, old_paths - self._event_spans.keys()
        return self._changed_times(added, removed)

    def state(self) -> InputState:
        """Returns the record from which the next run finds the changes."""
        if self.source.at is None:
            return self._version.state
        if self._unchanged_state is not None:
            return replace(self._version.state, checksums=self._unchanged_state.checksums)
        return replace(self._version.state, checksums=summarize_checksums(self._daily_checksums))

    def _external_changes(self, previous: InputState) -> Ranges:
        """Compares the files that changed or, if the table cannot tell which, all days."""
        # A database can change between taking its bookmark and copying its rows.
        if previous.external is not None and not isinstance(self.source.at, Query):
            if replace(previous, checksums=()) == self._version.state:
                return ()
            if not self.source.is_hybrid:
                table, scratch = open_external(self.source, self._lake), self._workspace.scratch
                task = partial(_copy_changes, table, previous.external, self._snapshot, scratch)
                if files := self._workspace.run("read changes", task):
                    return self._changed_times(*files)
        return changed_days(self._daily_checksums, previous.checksums)

    def _changed_times(self, added: Collection[str], removed: Collection[str]) -> Ranges:
        if not added and not removed:
            return ()
        related: Collection[str] = ()
        if self._may_have_duplicates:
            related = self._event_spans if removed else self._files_sharing_ids(added)
        files = (RowFiles(self.source, tuple(sorted(paths))) for paths in (added, removed, related))
        times = self._workspace.run("find changes", partial(changed_times, *files))
        return since(times, self._version.expired_before) or ()

    @property
    def _may_have_duplicates(self) -> bool:
        is_unique = self.source.derived is not None and self.source.duplicate_window is None
        return bool(self.source.id_columns) and not is_unique

    @cached_property
    def _event_spans(self) -> dict[str, tuple[int, int]]:
        if self.source.at is None:
            return self._spans(self.source.event_time, self._snapshot)
        table = open_event_table(self.source, self._lake)
        read = partial(table.pieces, self._snapshot, list(self.source.columns))
        task = partial(_copy_rows, read, self.source, self._workspace.scratch)
        # Other nodes may not reach the lake's catalog, which a hybrid source needs.
        paths = (
            task() if self.source.is_hybrid else self._workspace.run("read external table", task)
        )
        return dict.fromkeys(paths, (START, END))

    @cached_property
    def _daily_checksums(self) -> dict[int, int]:
        return self._workspace.run("find changes", partial(daily_checksums, self.select()))

    def _spans(self, column: str, snapshot: int) -> dict[str, tuple[int, int]]:
        files = self._lake.ranges(self.source.table, column, snapshot=snapshot) if snapshot else []
        return {file.path: (first, last) for file, first, last in files}

    def _without_duplicates(self, paths: list[str]) -> list[str]:
        if new_paths := [path for path in paths if path not in self._deduplicated_paths]:
            others, scratch = self._files_sharing_ids(new_paths), self._workspace.scratch
            task = partial(drop_duplicates, self.source, new_paths, others, scratch)
            self._deduplicated_paths |= self._workspace.run("drop duplicates", task)
        return [copy for path in paths for copy in self._deduplicated_paths[path]]

    def _files_sharing_ids(self, paths: Collection[str]) -> list[str]:
        """Returns the other files whose ranges of numeric ids overlap those of ``paths``."""
        others = sorted(self._event_spans.keys() - set(paths))
        for column in self.source.id_columns if others and self.source.at is None else ():
            if self.source.columns[column] in ("int", "time"):
                spans = self._spans(column, self._snapshot)
                ids = tuple((spans[path][0], spans[path][1] + 1) for path in paths)
                others = [path for path in others if overlaps(ids, *spans[path])]
        return others


def _copy_rows(read: ReadTables, source: Source, scratch: str) -> list[str]:
    return [file.path for file in scratch_layout(scratch, source.columns).write(read())]


def _copy_changes(
    table: ExternalTable, previous: ExternalVersion, snapshot: int, scratch: str
) -> list[list[str]] | None:
    """Returns copies of the added rows and of the removed ones, or None if they are unknown."""
    try:
        changes = table.changes(previous.snapshot, snapshot, previous.bookmark, table.names())
        return [_copy_rows(r, table.source, scratch) for r in (changes.added, changes.removed)]
    except NotFound, UnknownChanges:
        return None
