"""Recomputes the derived tables that read an erased entity, and removes their earlier snapshots.

Their code may rename, drop or aggregate the key, so deleting rows by key is not enough. The tables
are recorded before their inputs are cleaned, because only the erased rows reveal them.
"""

from __future__ import annotations

import shutil
from collections.abc import Collection, Iterator, Sequence
from functools import partial
from itertools import permutations

import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.catalog.derivations import derived_sources
from tondo.app.data.derived import TableRun, job_folders, run_table
from tondo.app.data.features import kept_tables
from tondo.app.errors import Conflict, TondoError
from tondo.app.governance.erasure.service.derived_copies import erase_copies
from tondo.app.governance.erasure.service.locations import LocationResult, mark_erased
from tondo.app.governance.erasure.service.scope import ErasureScope
from tondo.app.governance.erasure.service.stale_views import record_views_of_table
from tondo.app.governance.erasure.service.survey import Survey
from tondo.app.installation.jobs.files import read_error
from tondo.app.installation.pending_erasures import edit_pending, read_pending
from tondo.app.times import format_time
from tondo.features.definitions.sources import DEAD_LETTERS_SUFFIX, Source
from tondo.features.derived.side_tables import empty_derived_table, locate_inputs
from tondo.features.offline.lake import Condition
from tondo.features.offline.tables.derived_state import read_state
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.maintenance import EXPIRED, RetentionPlan
from tondo.features.system.progress import ProgressCallback
from tondo.features.values.naming import declared_table


class DerivedTableEraser:
    """Cleans the derived tables in one scope, over the passes of an erasure."""

    def __init__(self, scope: ErasureScope, erasure_ids: Collection[str]) -> None:
        self._scope, self._platform, self._erasure_ids = scope, scope.platform, erasure_ids
        settings = scope.platform.settings
        # A copy's definitions may be older, and must not overwrite the original's tables.
        shares_lake = scope.is_copy and bool(settings.state.url or settings.storage.url)
        self._inputs_by_table = {} if shares_lake else scope.lineage.derived_tables()
        self._started_at = scope.platform.clock.now()
        self._problems: dict[str, str] = {}
        self._recomputed_tables, self._held_tables = set[str](), set[str]()

    def record(self, survey: Survey, is_first_pass: bool = False) -> None:
        """Durably records the tables to recompute, and those that would bring rows back."""
        if not self._inputs_by_table:
            return
        stale_tables, held_tables = set[str](), self._held_tables
        for table, inputs in self._inputs_by_table.items():
            if not self._scope.runtime.is_live:  # else this would hold up the paused streams
                self._finish_runs(table)
            matches = [each for each in inputs if survey.rows.get(each.table)]
            has_key = table in survey.changed
            if has_key and table in self._recomputed_tables and not matches:
                held_tables.add(table)
                self._problems[table] = (
                    "its code gets the key from an input column that is not known as the "
                    "entity's. Add a view of that input whose key= names the column"
                )
            if matches or has_key or (is_first_pass and self._has_lost_inputs(table, inputs)):
                stale_tables.add(table)
        stale_tables.update(
            table
            for table, inputs in self._inputs_by_table.items()
            if any(each.table in stale_tables for each in inputs)
        )
        with edit_pending(self._platform.home) as pending:
            pending.stale_tables = sorted(stale_tables.union(pending.stale_tables))
            holds = pending.held_tables | dict.fromkeys(
                self._erasure_ids, tuple(sorted(held_tables))
            )
            pending.held_tables = {name: tables for name, tables in holds.items() if tables}

    def recompute(self, on_progress: ProgressCallback) -> list[LocationResult]:
        """Cleans the recorded tables, upstream first. One that fails stays recorded."""
        if not (stale_tables := self._stale_tables()):
            return []
        definitions = self._platform.active_definitions()
        sources = {s.table: s for s in derived_sources(definitions.library.sources())}
        sources |= kept_tables(definitions)
        results = list[LocationResult]()
        for table in dict.fromkeys([*sources, *stale_tables]):
            if table in stale_tables and table not in self._problems:
                on_progress(f"recomputing {table}", 0, 0)
                results += self._clean(table, sources.get(table), on_progress)
        for folder in job_folders(self._platform.home).glob("*"):
            if read_error(folder) is not None:  # its caller was killed before reading it
                shutil.rmtree(folder, ignore_errors=True)
        return results

    def leftovers(self) -> Iterator[tuple[str, str]]:
        """Yields each table that may still have the entity's data, with a message."""
        for table in self._stale_tables():
            problem = self._problems.get(table, "an input still had the entity's rows")
            yield (
                table,
                f"derived table {table} may still have erased data: {problem}, then erase again",
            )
        for table, horizon in self._horizons():
            if self._has_unknown_key_column(table, horizon):
                yield (
                    table,
                    (
                        f"derived table {table} has the key in rows before {format_time(horizon)}, "
                        "whose inputs have expired: add a view whose key= names that column, or "
                        "drop those days with keep=, then erase again"
                    ),
                )

    def remains(self) -> Iterator[str]:
        """Describes the rows that could be erased only by key."""
        for table, horizon in self._horizons():
            yield (
                f"rows of {table} before {format_time(horizon)} may still count the erased "
                "events: their inputs have expired, so they cannot be recomputed"
            )

    def _stale_tables(self) -> list[str]:
        tables = read_pending(self._platform.home).stale_tables
        return [table for table in tables if table in self._inputs_by_table]

    def _has_lost_inputs(self, table: str, inputs: Sequence[Source]) -> bool:
        """Whether a snapshot was computed from rows that the survey could no longer see."""
        lake, tables = self._platform.lake(), self._platform.tables()
        if table not in tables:
            return False
        retained_ids = {0}
        for source in inputs:
            is_stored = source.at is None and source.table in tables
            if is_stored and not lake.summary(source.table, None).get(EXPIRED):
                retained_ids.update(each.id for each in lake.history(source.table).snapshots)
        relevant_tables = {each.table for each in inputs if self._scope.lineage.reads_entity(each)}
        states = (read_state(lake, table, each.id) for each in lake.history(table).snapshots)
        return any(
            each.table in relevant_tables
            and (each.table not in tables or each.snapshot not in retained_ids)
            for state in filter(None, states)
            for each in state.inputs.values()
        )

    def _finish_runs(self, table: str) -> None:
        """Waits for a run in flight, and removes the files of those that were killed."""
        from tondo.features.derived.workspace import Workspace

        lake, source = self._platform.iceberg_lake(), self._scope.lineage.sources[table][-1].item
        with lake.rewriting(table), Workspace(lake, source, None):
            pass

    def _clean(
        self, table: str, source: Source | None, on_progress: ProgressCallback
    ) -> Iterator[LocationResult]:
        self._finish_runs(table)
        lake = self._platform.lake()
        snapshots = lake.history(table).snapshots if table in lake.tables() else ()
        if any(read_state(lake, table, each.id) for each in reversed(snapshots)):
            try:
                how = self._replace_rows(table, source, on_progress)
            except TondoError:  # its message may contain a key; deriving again shows it
                if source is None:
                    raise
                self._problems[table] = (
                    "it could not be recomputed. Fix what "
                    f"`tondo features derive {source.name} --full` reports"
                )
                return
            mark_erased(self._platform, table)
            record_views_of_table(self._scope, declared_table(table))
            yield from erase_copies(self._scope, table)
            try:
                for name in {table, table + DEAD_LETTERS_SUFFIX}.intersection(lake.tables()):
                    self._scope.runtime.when_unlocked(partial(self._remove_history, name))
            except Conflict:
                self._problems[table] = "an earlier snapshot is in use. Wait for running jobs"
                return
            rows = max(0, snapshots[-1].rows - lake.describe(table).rows)
            owners = tuple(sorted(self._scope.lineage.table(table).projects - {""}))
            yield LocationResult(
                "derived table",
                table,
                f"{how}, earlier snapshots removed",
                len(snapshots),
                rows,
                projects=owners,
            )
        with edit_pending(self._platform.home) as pending:
            pending.stale_tables = [name for name in pending.stale_tables if name != table]

    def _replace_rows(
        self, table: str, source: Source | None, on_progress: ProgressCallback
    ) -> str:
        lake = self._platform.lake()
        if source is None:
            empty_derived_table(lake, table)
            return "emptied, because no source derives it any more"
        is_kept = table != declared_table(table)
        source = locate_inputs(lake, source) if is_kept else source
        if any(each.table in self._stale_tables() for each in source.inputs.values()):
            raise Conflict(f"an input of {source.name} could not be cleaned")
        state = read_state(lake, table)
        skip_check = state is not None and state.check.status == "skipped"
        run_table(
            self._platform,
            TableRun(
                source.name,
                full=True,
                skip_check=skip_check,
                is_erasure=True,
                side_table=table if is_kept else "",
                erased_before=self._started_at,
            ),
            on_progress,
        )
        self._recomputed_tables.add(table)
        return "recomputed"

    def _remove_history(self, table: str) -> None:
        """Expires all but the latest snapshot, and sweeps. Raises Conflict if one is being read."""
        lake = self._platform.lake()
        snapshots = lake.history(table).snapshots[:-1]
        tags = frozenset(tag for each in snapshots for tag in each.tags)
        plan = RetentionPlan(untag=tags, gone=frozenset(each.id for each in snapshots))
        lake.retain(table, plan, 0)
        if any(each.id in plan.gone for each in lake.history(table).snapshots):
            raise Conflict(f"an earlier snapshot of {table} is being read")
        columns = lake.describe(table).schema.names[-1:]
        lake.erase(table, columns, lambda rows: pa.repeat(False, rows.num_rows))

    def _horizons(self) -> Iterator[tuple[str, int]]:
        for table in self._inputs_by_table:
            state = read_state(self._platform.lake(), table)
            if state is not None and state.horizon is not None:
                yield table, state.horizon

    def _has_unknown_key_column(self, table: str, horizon: int) -> bool:
        lineage, subject = self._scope.lineage, self._scope.subject
        events = LakeEvents(self._platform.lake(), table)
        names = [name for name in events.names() if not name.startswith("__")]
        if any(map(set(names).issuperset, lineage.table(table).erased)):
            return False
        subject = subject.with_key_columns(permutations(names, len(subject.entity.keys)))
        where = [Condition(lineage.sources[table][-1].item.event_time, "<", horizon)]
        batches = events.pieces(events.latest(), names, where)
        return any(pc.any(subject.row_mask(rows)).as_py() for rows in batches)
