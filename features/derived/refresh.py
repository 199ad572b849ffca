"""Brings a derived table up to date: pins its inputs, computes, checks and commits once."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Literal

from tondo.features.definitions.derivations import Select
from tondo.features.definitions.fingerprint import derivation_digest
from tondo.features.definitions.sources import Source
from tondo.features.derived import planning, publishing
from tondo.features.derived.check_state import state_after_run
from tondo.features.derived.columns import result_schema
from tondo.features.derived.computation import Computation, start_engine
from tondo.features.derived.engines import Cluster
from tondo.features.derived.inputs import PinnedInput
from tondo.features.derived.recomputation import History, RowFiles
from tondo.features.derived.scope import RunScope, affected_days, limit_to_retention
from tondo.features.derived.sql import SqlEngine
from tondo.features.derived.stages import Stages
from tondo.features.derived.workspace import Workspace
from tondo.features.durations import DAY
from tondo.features.errors import BadInput, Conflict
from tondo.features.findings import Finding
from tondo.features.lineage.columns import signature
from tondo.features.offline.external.opening import last_erasure
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.iceberg.files import translate_storage_errors
from tondo.features.offline.lake import Lake
from tondo.features.offline.stored_events import with_input_schema
from tondo.features.offline.tables.added_rows import snapshot_rows
from tondo.features.offline.tables.derived_state import (
    CheckState,
    DerivedState,
    read_state,
    require_derived,
)
from tondo.features.system.clock import Clock, SystemClock
from tondo.features.system.progress import ProgressCallback, ignore_progress
from tondo.features.values.dtypes import DType
from tondo.features.values.time_ranges import complement, since

if TYPE_CHECKING:
    from tondo.features.derived.leaks.report import LeakReport


@dataclass(frozen=True, slots=True)
class DeriveReport:
    """The outcome of ``derive``.

    Attributes:
        rows: The number of rows that the table now has.
        inputs: The snapshot that was read, by table.
        pending_rows: Rows that are not available yet. A later run adds them.
        unexpected_rows: Rows of the computed days that violate ``expect``.
        days: The number of days that were computed, or None for all.
    """

    source: str
    table: str
    mode: Literal["unchanged", "incremental", "full"]
    reason: str
    inputs: Mapping[str, int]
    snapshot: int = 0
    rows: int = 0
    added_rows: int = 0
    removed_rows: int = 0
    pending_rows: int = 0
    unexpected_rows: int = 0
    days: int | None = 0
    check: LeakReport | None = None
    remarks: tuple[Finding, ...] = ()


def derive(
    lake: IcebergLake,
    source: Source,
    *,
    full: bool = False,
    check: bool = True,
    clock: Clock | None = None,
    cluster: Cluster | None = None,
    progress: ProgressCallback | None = None,
    before_commit: Callable[[Source, DeriveReport, int], None] | None = None,
    summary: Mapping[str, str] | None = None,
    erased_before: int | None = None,
) -> DeriveReport:
    """Updates one derived table from its inputs. After an error, the table is unchanged.

    Waits for another run on the same table. The source's code runs only in other processes.

    Args:
        full: Recompute and rewrite all days whose input rows have not expired.
        check: Run the leak check before the commit.
        cluster: Where to read and write rows. Without it, ``RayData`` starts a private Ray.
        before_commit: Gets the source with its schema, the report without the table's snapshot
            and row count, and the bytes to add. May raise.
        summary: More entries for the commit's summary.
        erased_before: Keep out only the rows of erasures before this time (UTC µs).
    """
    if source.derived is None:
        raise BadInput(
            f"source {source.name!r} is not derived",
            f"Load its rows with: tondo features ingest {source.name} FILE",
        )
    lake = lake.with_manifest_cache()
    with (
        translate_storage_errors(source.table),
        lake.rewriting(source.table),
        Workspace(lake, source, cluster) as workspace,
        ExitStack() as pins,
    ):
        refresh = _Refresh(source, workspace, (clock or SystemClock()).now(), pins, full=full)
        pins.enter_context(refresh.explaining_erasures())
        scope = refresh.plan()
        if scope.ranges == ():
            return refresh.skip(scope, summary or {})
        stages = Stages(source.name, progress or ignore_progress)
        stages.start_computation()
        with closing(start_engine(source, cluster, stages.report_status)) as engine:
            run = Computation(
                refresh.with_known_schema(),
                engine,
                refresh.inputs,
                workspace,
                ranges=scope.ranges,
                start=scope.start,
                now=refresh.now,
                erased_before=erased_before,
                on_recompute=stages.start_check_run,
            )
            publishing.check_ids(lake, run, scope.replaced)
            leak_report = _check_leaks(run, refresh.history(run.source, scope)) if check else None
        stages.start_commit()
        update = publishing.plan_update(lake, run, scope.replaced, may_append=refresh.may_append)
        report = refresh.report_run(run, scope, update, leak_report)
        if before_commit is not None:
            before_commit(run.source, report, update.new_bytes())
        return refresh.commit(run, scope, update, report, summary or {})


def infer_schema(lake: Lake, source: Source) -> dict[str, DType]:
    """Returns a derived source's columns without reading rows. A query is bound in a child process.

    Raises DefinitionError for an invalid query. Raises NotFound or Conflict if the columns depend
    on a table that has yet to be loaded, or on a ``RayData`` function that has yet to run.
    """
    if not isinstance(source.derived, Select):
        return dict(source.schema or require_derived(lake, source).columns)
    inputs = {}
    for name, input in source.inputs.items():
        needs_schema = input.derived is not None and input.schema is None
        typed_input = input.with_schema(infer_schema(lake, input)) if needs_schema else input
        inputs[name] = RowFiles(with_input_schema(lake, typed_input), ())
    with closing(SqlEngine(source)) as engine:
        return result_schema(source, engine.describe(inputs))


def _check_leaks(run: Computation, history: History | None) -> LeakReport:
    from tondo.features.derived.leaks.check import check_derivation

    return check_derivation(run, history)


class _Refresh:
    """The transition from a table's stored state to the one for its inputs' latest snapshots."""

    def __init__(
        self, source: Source, workspace: Workspace, now: int, pins: ExitStack, *, full: bool
    ) -> None:
        self.now = now
        self._source = source
        self._workspace = workspace
        self._lake = lake = workspace.lake
        self._state = state = read_state(lake, source.table)
        if state is None and not full and publishing.stored_files(lake, source, None):
            raise Conflict(
                f"{source.table} has rows that were not derived",
                f"Use another table=, or replace them: tondo features derive {source.name} --full",
            )
        self._versions = versions = planning.input_versions(lake, source)
        for name, version in versions.items():
            previous = state.inputs.get(name) if state else None
            for each in filter(None, (version.state, previous)):
                if version.source.has_lake_table and each.table == version.state.table:
                    pins.enter_context(lake.reading(each.table, each.snapshot))
        self.inputs = {name: PinnedInput(version, workspace) for name, version in versions.items()}
        self._horizon = planning.find_horizon(source, versions)
        self._full_reason = planning.full_run_reason(lake, source, state, versions)
        if full and not self._full_reason:
            self._full_reason = "a full run was requested"
        self.may_append = self._full_reason is None

    @contextmanager
    def explaining_erasures(self) -> Iterator[None]:
        """An erasure replaces even pinned files, which can look like a lost file or a leak."""
        try:
            yield
        except Exception:
            self._check_nothing_was_erased()
            raise

    def plan(self) -> RunScope:
        source, state, days = self._source, self._state, None
        if state is not None and not self._full_reason:
            days = affected_days(source, state, self.inputs, self.now)
        return limit_to_retention(self._lake, source, state, days, self._horizon, self.now)

    def with_known_schema(self) -> Source:
        """Reuses the inferred schema, since a few days of rows may suggest other types, or none."""
        source, state = self._source, self._state
        if source.schema is not None or state is None:
            return source
        if isinstance(source.derived, Select) and self._full_reason:
            return source
        is_same_code = not (
            planning.definition_reason(source, state)
            or planning.settings_reason(source, state, self._versions)
        )
        return source.with_schema(state.columns) if is_same_code else source

    def history(self, source: Source, scope: RunScope) -> History | None:
        """Returns the rows outside an incremental run, or None for a full run."""
        if scope.ranges is None or self._state is None:
            return None
        kept_days = since(complement(scope.ranges), scope.start)
        files = publishing.stored_files(self._lake, source, None)
        return History(
            inputs={name: input.all_files() for name, input in self.inputs.items()},
            stored=RowFiles(source, tuple(file.path for file in files), kept_days),
            input_rows=sum(version.state.rows for version in self._versions.values()),
            previous_input_rows=sum(input.rows for input in self._state.inputs.values()),
            previous_time=self._state.at,
        )

    def skip(self, scope: RunScope, summary: Mapping[str, str]) -> DeriveReport:
        """Records new input snapshots that changed no rows, so that the old ones can expire."""
        state = self._state
        assert state is not None, "the first run is a full one"
        if planning.change_reason(state, self._versions, self.now):
            inputs = {name: input.state() for name, input in self.inputs.items()}
            state = replace(state, inputs=inputs, horizon=self._horizon, at=self.now)
            if state.due is not None and state.due <= self.now:  # their days have expired
                state = replace(state, pending=(), due=None)
            self._lake.commit(self._source.table, [], summary={**summary, **state.to_summary()})
        return self._with_table(self._report(scope, "no input rows changed"))

    def report_run(
        self,
        run: Computation,
        scope: RunScope,
        update: publishing.TableUpdate,
        check: LeakReport | None,
    ) -> DeriveReport:
        state, written = self._state, run.written
        reason = self._full_reason or (
            state and planning.change_reason(state, self._versions, self.now)
        )
        warnings = (
            Finding("converted-values", f"{text} in {rows:,} of the rows")
            for text, rows in written.warnings.items()
        )
        return replace(
            self._report(scope, reason or "input rows changed"),
            added_rows=update.added_rows,
            removed_rows=update.removed_rows,
            pending_rows=written.pending_rows,
            unexpected_rows=publishing.count_rows(written.unexpected),
            check=check,
            remarks=(*scope.remarks, *warnings),
        )

    def commit(
        self,
        run: Computation,
        scope: RunScope,
        update: publishing.TableUpdate,
        report: DeriveReport,
        summary: Mapping[str, str],
    ) -> DeriveReport:
        previous, written = self._state, run.written
        check_state = previous.check if previous and self.may_append else CheckState("deferred")
        typed_source = planning.with_typed_inputs(self._source, self._versions)
        changes_types = bool(publishing.retyped_columns(self._lake, run.source))
        state = DerivedState(
            digest=derivation_digest(self._source),
            settings=planning.settings_digest(self._source, self._versions),
            run_id=self._workspace.run_id,
            at=self.now,
            inputs={name: input.state() for name, input in self.inputs.items()},
            columns=run.source.columns,
            check=state_after_run(check_state, report.check, scope.ranges, update.added_rows),
            horizon=self._horizon,
            pending=written.pending,
            due=written.due if written.pending else None,
            signatures={name: signature(typed_source, name) for name in run.source.columns},
            read_settings=planning.read_settings_digest(self._source, self._versions),
            type_changes=(previous.type_changes if previous else 0) + changes_types,
        )
        if previous is not None and scope.replaced is not None:
            self._check_same_columns(previous, state)
        self._check_nothing_was_erased()
        publishing.store_violations(self._lake, run, scope.replaced)
        summary = {**summary, **scope.marks, **state.to_summary()}
        publishing.commit_update(self._workspace, run, update, summary)
        return self._with_table(report)

    def _check_same_columns(self, previous: DerivedState, state: DerivedState) -> None:
        if lost_columns := dict(previous.columns.items() - state.columns.items()):
            raise Conflict(
                f"source {self._source.name!r} would lose column {min(lost_columns)!r} in rows "
                "that cannot be recomputed, because their input rows have expired",
                "Keep the column, or give the source a new table=.",
            )

    def _check_nothing_was_erased(self) -> None:
        for version in self._versions.values():
            table, snapshot, rows = version.state.table, version.state.snapshot, version.state.rows
            if version.source.at is None:
                is_erased = snapshot_rows(self._lake, table, snapshot) != rows
            else:
                erased_at = last_erasure(version.source, self._lake)
                is_erased = erased_at != version.state.erased_at
            if is_erased:
                raise Conflict(
                    f"rows were erased from {table} while {self._source.name!r} was derived",
                    f"Run it again: tondo features derive {self._source.name}",
                )

    def _report(self, scope: RunScope, reason: str) -> DeriveReport:
        ranges = scope.ranges
        return DeriveReport(
            source=self._source.name,
            table=self._source.table,
            mode="full" if ranges is None else "incremental" if ranges else "unchanged",
            reason=reason,
            inputs={each.state.table: each.state.snapshot for each in self._versions.values()},
            days=None if ranges is None else sum(end - start for start, end in ranges) // DAY,
            remarks=scope.remarks,
        )

    def _with_table(self, report: DeriveReport) -> DeriveReport:
        table = self._lake.describe(self._source.table)
        return replace(report, snapshot=table.snapshot or 0, rows=table.rows)
