"""Turns recomputed rows into one commit: an append if no stored row has to go."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.derived.computation import Computation
from tondo.features.derived.connection import quote
from tondo.features.derived.database import open_database, query_batches
from tondo.features.derived.duplicates import check_unique
from tondo.features.derived.output import VIOLATION_COLUMN
from tondo.features.derived.recomputation import RowFiles
from tondo.features.derived.row_files import micros, range_mask, read_row_groups
from tondo.features.derived.workspace import Workspace
from tondo.features.errors import Conflict, NotFound
from tondo.features.offline.iceberg.lake import IcebergLake
from tondo.features.offline.iceberg.staging import LakeFile
from tondo.features.offline.ingest import (
    REASON_COLUMN,
    REPLACED_AT_KEY,
    dead_letter_name,
    dead_letter_spec,
    range_conditions,
)
from tondo.features.offline.lake import (
    COMMIT_KIND_KEY,
    REMOVED_ROWS_KEY,
    REPEATED_ROWS_KEY,
    source_table_spec,
)
from tondo.features.offline.tables.data_files import FileLayout, WrittenFile
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.system.lake_files import fsync_files, resolve_file_system
from tondo.features.values.time_ranges import END, START, Ranges, complement, overlaps


@dataclass(frozen=True, slots=True)
class TableUpdate:
    """The files to add and remove. The row counts exclude rows that only move between them."""

    new_files: Sequence[WrittenFile]
    old_files: Sequence[LakeFile]
    added_rows: int
    removed_rows: int

    def new_bytes(self) -> int:
        """Returns the size of the files to add."""
        paths = (resolve_file_system(file.path) for file in self.new_files)
        return sum(filesystem.get_file_info(path).size for filesystem, path in paths)


def stored_files(lake: IcebergLake, source: Source, ranges: Ranges | None) -> list[LakeFile]:
    """Returns the files of a source's table that may have rows in the ranges."""
    try:
        if ranges is None or source.event_time not in lake.describe(source.table).schema.names:
            return lake.files(source.table)
        spans = lake.ranges(source.table, source.event_time)
    except NotFound:
        return []
    return [file for file, first, last in spans if overlaps(ranges, first, last)]


def check_ids(lake: IcebergLake, run: Computation, replaced: Ranges | None) -> None:
    """Raises BadInput if the table would have duplicate ids, or would violate ``unique``."""
    source = run.source
    retained = () if replaced is None else complement(replaced)
    for columns in dict.fromkeys(filter(None, (source.identity_columns, source.unique_columns))):
        may_collide = retained and source.event_time not in columns
        files = stored_files(lake, source, retained) if may_collide else []
        old_rows = _all_rows(source, files, retained)
        new_rows = _all_rows(source, run.written.files)
        run.run("check ids", partial(check_unique, columns, new_rows, old_rows))


def plan_update(
    lake: IcebergLake, run: Computation, replaced: Ranges | None, *, may_append: bool
) -> TableUpdate:
    """Prepares the replacement of the stored rows in ``replaced`` (None is all) by the result."""
    source, new_files = run.source, run.written.files
    old_files = stored_files(lake, source, replaced)
    if old_files and may_append:
        old_rows = _all_rows(source, old_files, replaced)
        task = partial(_write_gained_rows, old_rows, new_files, run.layout)
        if (gained_files := run.run("compare", task)) is not None:
            return TableUpdate(gained_files, (), count_rows(gained_files), 0)
    moved_files: list[WrittenFile] = []
    if old_files and replaced is not None:
        other_days = _all_rows(source, old_files, complement(replaced))
        moved_files = run.run("rewrite", partial(_write_in_time_order, other_days, run.layout))
    removed_rows = count_rows(old_files) - count_rows(moved_files)
    return TableUpdate([*new_files, *moved_files], old_files, count_rows(new_files), removed_rows)


def commit_update(
    workspace: Workspace, run: Computation, update: TableUpdate, summary: Mapping[str, str]
) -> None:
    """Creates or extends the table, and commits the update."""
    lake, spec = workspace.lake, source_table_spec(run.source)
    if names := retyped_columns(lake, run.source):
        if state := read_state(
            lake, spec.name
        ):  # so that a crash cannot leave nulls that look valid
            unusable = replace(state, digest="", signatures={}, type_changes=state.type_changes + 1)
            lake.commit(spec.name, [], summary=unusable.to_summary())
        lake.drop_columns(spec.name, names)
    lake.create(spec)
    layout = lake.file_layout(spec, list(run.source.columns), workspace.data_prefix)
    if layout != run.layout or not layout.schema.equals(run.layout.schema, check_metadata=True):
        raise Conflict(f"the columns of {spec.name} changed while it was derived", "Try again.")
    paths = [file.path for file in update.new_files]
    workspace.remove_data_files(workspace.run_id, keep=paths)
    if update.old_files:
        fsync_files(paths)
        summary = {
            **summary,
            COMMIT_KIND_KEY: "replace",
            REMOVED_ROWS_KEY: str(update.removed_rows),
            REPLACED_AT_KEY: str(run.now),
        }
    staged_files = lake.stage_written(spec.name, workspace.run_id, update.new_files)
    old_files = [file.data for file in update.old_files]
    lake.commit(spec.name, [staged_files], summary=summary, instead_of=old_files)


def store_violations(lake: IcebergLake, run: Computation, replaced: Ranges | None) -> None:
    """Replaces the dead letters of the recomputed days, so that a retry adds none twice."""
    files = run.written.unexpected
    if files or dead_letter_name(run.source) in lake.tables():
        run.run("dead letters", partial(_replace_dead_letters, lake, run.source, files, replaced))


def retyped_columns(lake: IcebergLake, source: Source) -> list[str]:
    """Returns the source's columns that its table has with another type."""
    if source.table not in lake.tables():
        return []
    return lake.describe(source.table).spec.retyped_columns(source_table_spec(source))


def count_rows(files: Sequence[WrittenFile | LakeFile]) -> int:
    """Returns the total number of rows in the files."""
    return sum(file.rows for file in files)


def _all_rows(
    source: Source, files: Sequence[WrittenFile | LakeFile], ranges: Ranges | None = None
) -> RowFiles:
    """Includes late rows, which the table stores although features ignore them."""
    return RowFiles(replace(source, lateness=None), tuple(file.path for file in files), ranges)


def _write_gained_rows(
    old_rows: RowFiles, new_files: list[WrittenFile], layout: FileLayout
) -> list[WrittenFile] | None:
    """Returns files with only the additional rows, or None if an old row is gone."""
    with open_database({"stored": old_rows, "fresh": _all_rows(old_rows.source, new_files)}) as db:
        if not db.execute("SELECT 1 FROM stored LIMIT 1").fetchall():
            return new_files
        if db.execute("SELECT 1 FROM (FROM stored EXCEPT ALL FROM fresh) LIMIT 1").fetchall():
            return None
        return layout.write(query_batches(db, "FROM fresh EXCEPT ALL FROM stored"))


def _write_in_time_order(rows: RowFiles, layout: FileLayout) -> list[WrittenFile]:
    """Sorts the rows, so that later runs have to rewrite only the files of their own days."""
    with open_database({"stored": rows}) as db:
        query = f"FROM stored ORDER BY {quote(rows.source.event_time)}"
        return layout.write(query_batches(db, query))


def _replace_dead_letters(
    lake: IcebergLake, source: Source, files: Sequence[WrittenFile], replaced: Ranges | None
) -> None:
    def read(ranges: Ranges) -> Iterator[pa.Table]:
        for file in files:
            for rows in read_row_groups(file.path, source.columns | {VIOLATION_COLUMN: "str"}):
                mask = range_mask(micros(rows[source.event_time]), ranges)
                yield rows.filter(mask).rename_columns({VIOLATION_COLUMN: REASON_COLUMN})

    spec = dead_letter_spec(source)
    if spec.name in lake.tables():
        lake.drop_columns(spec.name, lake.describe(spec.name).spec.retyped_columns(spec))
    lake.create(spec)
    for span in ((START, END),) if replaced is None else replaced:
        conditions = [each for each in range_conditions(source, span) if START < each.value < END]
        repeated_rows = sum(map(len, read((span,)))) if source.keeps_unexpected else 0
        summary = {REPEATED_ROWS_KEY: str(repeated_rows)}
        lake.replace(spec.name, conditions, read((span,)), summary=summary)
